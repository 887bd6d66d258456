//! Reads hand-written YAML rule files: the audit policy and the limits.
//!
//! *Invariants.* 1. Every value knows its line, and every error and warning names file and line.
//! 2. A scalar is the text that was typed: a user may be called `007` or `no`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::rc::Rc;

use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

use super::file;
use super::text::{no_break_space, yaml_hint};

/// Why a rule file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RuleError {
    /// The file cannot be read. The text names it.
    #[error("{0}")]
    Unreadable(String),
    /// The path, the line, and what is wrong there.
    #[error("{0}:{1}: {2}")]
    Invalid(String, usize, String),
}

/// In a list of users, this name matches every user, and callers without a user.
const ANY_USER: &str = "*";

/// The key that merges another mapping into this one.
const MERGE_KEY: &str = "<<";

/// How deeply lists, mappings and merges may be nested.
const DEPTH_MAX: usize = 32;

/// A value in a file.
#[derive(Debug, Clone)]
pub struct Node {
    line: usize,
    content: Content,
}

/// Collections are shared, so that aliases cannot multiply the size of a file.
#[derive(Debug, Clone)]
enum Content {
    /// No value, as in a section whose entries are all commented out.
    Empty,
    Text(Rc<str>),
    List(Rc<[Node]>),
    /// A mapping, as alternating keys and values.
    Map(Rc<[Node]>),
}

impl Node {
    /// The line of this value, counted from 1.
    pub fn line(&self) -> usize {
        self.line
    }

    /// Whether the value is missing.
    pub fn is_empty(&self) -> bool {
        matches!(self.content, Content::Empty)
    }

    /// The items of a list. A single value counts as a list of one.
    pub fn items(&self) -> &[Self] {
        match &self.content {
            Content::Empty => &[],
            Content::List(items) => items,
            Content::Text(_) | Content::Map(_) => std::slice::from_ref(self),
        }
    }
}

/// The users that a rule names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Users(Vec<String>);

impl Users {
    /// The set of all users.
    pub fn all() -> Self {
        Self(vec![ANY_USER.to_owned()])
    }

    /// Whether the rule applies to a user. The name is empty for an anonymous caller.
    pub fn contains(&self, user: &str) -> bool {
        self.0.iter().any(|name| name == ANY_USER || name == user)
    }

    /// The user names as written in the file.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }
}

/// A parsed rule file, and the warnings collected while interpreting it.
#[derive(Debug)]
pub struct RuleFile {
    path: String,
    root: Node,
    /// The suffix of errors, which names a no-break space in the file.
    hint: String,
    warnings: RefCell<Vec<String>>,
}

impl RuleFile {
    /// Reads the first document of a file.
    pub fn read(path: &str) -> Result<Self, RuleError> {
        Self::parse(path, &file::read(path).map_err(RuleError::Unreadable)?)
    }

    /// Parses the first document of `text`, and names `path` in messages.
    pub fn parse(path: &str, text: &str) -> Result<Self, RuleError> {
        let first = file::first_document(text);
        let root = build(first);
        let root = root.map_err(|(line, why)| RuleError::Invalid(path.to_owned(), line, why))?;
        let warnings = Vec::from_iter(no_break_space(first).map(|it| format!("{path}: {it}")));
        let (hint, warnings) = (yaml_hint(first, None), RefCell::new(warnings));
        let file = Self { path: path.to_owned(), root, hint, warnings };
        if !build(&text[first.len()..]).is_ok_and(|rest| rest.is_empty()) {
            let rest = Node { line: first.lines().count() + 1, content: Content::Empty };
            file.warn(&rest, "only the first document is read: move the rest into it");
        }
        Ok(file)
    }

    /// The root of the document.
    pub fn root(&self) -> &Node {
        &self.root
    }

    /// A message about a value, with file and line.
    pub fn message(&self, about: &Node, text: impl Display) -> RuleError {
        RuleError::Invalid(self.path.clone(), about.line, format!("{text}{}", self.hint))
    }

    /// Records a warning about a value that is accepted, but is probably a mistake.
    pub fn warn(&self, about: &Node, text: impl Display) {
        self.warnings.borrow_mut().push(format!("{}:{}: {text}", self.path, about.line));
    }

    /// Removes and returns the collected warnings.
    pub fn take_warnings(&self) -> Vec<String> {
        self.warnings.take()
    }

    /// The values of a mapping that may have these keys, in the order of `keys`.
    pub fn fields<'n, const N: usize>(
        &self,
        node: &'n Node,
        keys: [&str; N],
    ) -> Result<[Option<&'n Node>; N], RuleError> {
        let mut values = [None; N];
        self.collect_fields(node, &keys, &mut values, &mut BTreeSet::new(), 0)?;
        Ok(values)
    }

    fn collect_fields<'n>(
        &self,
        node: &'n Node,
        keys: &[&str],
        values: &mut [Option<&'n Node>],
        visited: &mut BTreeSet<*const Node>,
        depth: usize,
    ) -> Result<(), RuleError> {
        let pairs = match &node.content {
            Content::Empty => return Ok(()),
            Content::Map(pairs) if depth < DEPTH_MAX => pairs,
            _ => return Err(self.message(node, format!("expected keys: {}", keys.join(", ")))),
        };
        // A mapping adds nothing the second time, and aliases can repeat it exponentially often.
        if !visited.insert(pairs.as_ptr()) {
            return Ok(());
        }
        let (mut seen, mut merged) = (BTreeMap::new(), None);
        for [key, value] in pairs.as_chunks().0 {
            let name = self.text(key)?;
            if name == MERGE_KEY {
                merged = Some(value);
                continue;
            }
            let Some(index) = keys.iter().position(|known| *known == name) else {
                let known = keys.join(", ");
                return Err(self.message(key, format!("unknown key {name:?}: use {known}")));
            };
            match seen.insert(index, key.line) {
                Some(line) if depth == 0 => {
                    self.warn(key, format!("{name:?} is given twice: line {line} is ignored"));
                    values[index] = Some(value);
                }
                // The keys of a mapping take precedence over those that it merges.
                _ => values[index] = values[index].or(Some(value)),
            }
        }
        let mut merged = merged.map_or(&[][..], Node::items).iter();
        merged.try_for_each(|node| self.collect_fields(node, keys, values, visited, depth + 1))
    }

    /// The text of a scalar. Anything else is an error.
    pub fn text<'n>(&self, node: &'n Node) -> Result<&'n str, RuleError> {
        match &node.content {
            Content::Text(text) => Ok(text),
            Content::Empty => Err(self.message(node, "a value is missing")),
            _ => Err(self.message(node, "expected a single value, not a list or a mapping")),
        }
    }

    /// Reads a list of users, in which `*` matches all.
    pub fn users(&self, list: &Node) -> Result<Users, RuleError> {
        let name = |node: &Node| {
            let name = self.text(node)?;
            if name != ANY_USER && name.contains('*') {
                let why = "names one user, and is no pattern: list the users, or use \"*\" for all";
                self.warn(node, format!("{name:?} {why}"));
            }
            if name.contains(',') {
                self.warn(node, format!("{name:?} is one name: write several as [a, b]"));
            }
            Ok(name.to_owned())
        };
        list.items().iter().map(name).collect::<Result<_, _>>().map(Users)
    }

    /// Reads a key prefix, and warns if it looks like a pattern.
    pub fn prefix(&self, node: &Node) -> Result<String, RuleError> {
        let prefix = self.text(node)?;
        if let Some((before, _)) = prefix.split_once('*') {
            let why = "matches only keys with a literal *";
            self.warn(node, format!("the prefix {prefix:?} {why}: write {before:?}"));
        }
        Ok(prefix.to_owned())
    }
}

/// Builds the tree of a document. An error includes its line number.
fn build(text: &str) -> Result<Node, (usize, String)> {
    // The unfinished collections: the line, the anchor and the items of each.
    let mut open: Vec<(usize, usize, Vec<Node>)> = Vec::new();
    let mut anchors: BTreeMap<usize, Node> = BTreeMap::new();
    let mut root = Node { line: 1, content: Content::Empty };
    for parsed in Parser::new_from_str(text) {
        let (event, span) = parsed.map_err(|error| {
            let line = error.marker().line();
            let has_star = text.lines().nth(line.saturating_sub(1)).is_some_and(has_bare_star);
            let remedy = if has_star { " (put * in quotes: \"*\")" } else { "" };
            (line, format!("invalid YAML: {}{remedy}{}", error.info(), yaml_hint(text, Some(line))))
        })?;
        let line = span.start.line();
        let (node, anchor) = match event {
            Event::SequenceStart { anchor_id, .. } | Event::MappingStart { anchor_id, .. } => {
                if open.len() == DEPTH_MAX {
                    return Err((line, format!("more than {DEPTH_MAX} levels of nesting")));
                }
                open.push((line, anchor_id, Vec::new()));
                continue;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some((line, anchor, items)) = open.pop() else { continue };
                let is_list = matches!(event, Event::SequenceEnd { .. });
                let kind = if is_list { Content::List } else { Content::Map };
                (Node { line, content: kind(items.into()) }, anchor)
            }
            Event::Scalar { tag: Some(tag), .. } if tag.to_string().ends_with("binary") => {
                return Err((line, "!!binary is not supported: write the text itself".into()));
            }
            Event::Scalar { value, style, anchor_id, .. } => {
                let is_null = matches!(style, ScalarStyle::Plain { .. })
                    && matches!(&*value, "" | "~" | "null");
                let content = if is_null { Content::Empty } else { Content::Text(value.into()) };
                (Node { line, content }, anchor_id)
            }
            Event::Alias { anchor_id, .. } => match anchors.get(&anchor_id) {
                Some(node) => (Node { line, content: node.content.clone() }, 0),
                None => return Err((line, "an alias refers to a value that contains it".into())),
            },
            _ => continue,
        };
        if anchor != 0 {
            anchors.insert(anchor, node.clone());
        }
        match open.last_mut() {
            Some((_, _, items)) => items.push(node),
            None => root = node,
        }
    }
    Ok(root)
}

/// Whether a line has a `*` without quotes, which YAML takes for an alias.
fn has_bare_star(line: &str) -> bool {
    line.split([' ', '[', ']', ',', '}']).any(|word| word == "*")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapping_that_is_merged_a_trillion_times_is_read_once() {
        let level = |n: u32| format!("- &m{} {{<<: [*m{n}, *m{n}, *m{n}, *m{n}]}}\n", n + 1);
        let text = format!("- &m0 {{a: x}}\n{}", String::from_iter((0..20).map(level)));
        let file = RuleFile::parse("f", &text).unwrap();
        let [a] = file.fields(&file.root().items()[20], ["a"]).unwrap();
        assert_eq!(file.text(a.unwrap()).unwrap(), "x");
    }

    /// The users of a file with the keys `users` and `other`, and the warnings.
    fn users(text: &str) -> Result<(Vec<String>, Vec<String>), RuleError> {
        let file = RuleFile::parse("f", text)?;
        let [users, _] = file.fields(file.root(), ["users", "other"])?;
        let users = users.map(|list| file.users(list)).transpose()?.unwrap_or_default();
        Ok((users.0, file.take_warnings()))
    }

    #[test]
    fn names_are_read_as_they_are_typed() {
        for (text, expected) in [
            ("users: [007, no, 1.10, \"null\", '*']", &["007", "no", "1.10", "null", "*"][..]),
            ("users: ann", &["ann"]),
            ("users:\n# - ann\n", &[]),
            ("# nothing\n", &[]),
            ("other: &team [a, b]\nusers: *team", &["a", "b"]),
            ("other: &base {users: [a]}\n<<: *base", &["a"]),
            ("<<: {users: [a]}\nusers: [b]", &["b"]),
            ("<<: [{other: 1}, {users: [a]}, {users: [b]}]", &["a"]),
            ("---\nusers: [a]\n---\n", &["a"]),
        ] {
            let (names, warnings) = users(text).unwrap();
            assert_eq!(names, expected, "{text}");
            assert!(warnings.is_empty(), "{text}: {warnings:?}");
        }
    }

    #[test]
    fn a_character_that_only_looks_like_a_space_is_named() {
        for (text, named) in [
            ("other:\n  a: 1\n\tb: 2", "line 3 has a tab"),
            ("users:\u{a0}[a]", "line 1 has a no-break space"),
            ("other:\n\u{a0}\u{a0}a: 1", "line 2 has a no-break space"),
        ] {
            let error = users(text).unwrap_err().to_string();
            assert!(error.contains(named), "{text:?}: {error}");
        }
        assert!(users("users: [a,\u{a0}b]").unwrap().1[0].starts_with("f: line 1 has a no-break"));
    }

    #[test]
    fn mistakes_are_reported_with_file_and_line() {
        let (names, warnings) = users("users: [a]\nusers:\n- team-*\n").unwrap();
        assert_eq!(names, ["team-*"]);
        assert_eq!(warnings[0], "f:2: \"users\" is given twice: line 1 is ignored");
        assert!(warnings[1].starts_with("f:3: \"team-*\" names one user"), "{warnings:?}");
        for (text, start) in
            [("users: a, b", "f:1: \"a, b\""), ("users: a\n---\nusers: b", "f:2: only")]
        {
            assert!(users(text).unwrap().1[0].starts_with(start), "{text}");
        }
        for (text, line, part) in [
            ("users: !!binary YQ==", 1, "!!binary"),
            ("\nuser: [a]", 2, "unknown key \"user\": use users, other"),
            ("users:\n- [a]", 2, "expected a single value"),
            ("other: 1\nusers: [*]", 2, "put * in quotes"),
            ("- a", 1, "expected keys: users, other"),
            ("users: &a [*a]", 1, "alias"),
            (&("[".repeat(100) + &"]".repeat(100)), 1, "levels of nesting"),
        ] {
            let error = users(text).unwrap_err().to_string();
            assert!(error.starts_with(&format!("f:{line}: ")) && error.contains(part), "{error}");
        }
    }
}
