//! A tree of maps, lists and scalars, and its YAML form.
//!
//! *Invariants.* A YAML parser reads each stored string back as the same string.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::explore::text;

/// Decoders do not descend further, which bounds their stack and the indentation.
pub(super) const DEPTH_MAX: usize = 64;

/// Words that YAML 1.1 or 1.2 reads as a boolean or null.
const RESERVED: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];

#[derive(Clone)]
pub(super) enum Item {
    Text(String),
    /// YAML that is printed as it is, such as a number.
    Literal(String),
    List(Vec<Item>),
    Map(Vec<(String, Item)>),
}

impl Item {
    pub(super) fn null() -> Self {
        Self::Literal("null".to_owned())
    }

    /// Parses JSON. Numbers keep their digits.
    pub(super) fn from_json(json: &[u8]) -> Option<Self> {
        parse(serde_json::from_str(std::str::from_utf8(json).ok()?).ok()?, 0)
    }

    pub(super) fn child(&self, name: &str) -> Option<&Self> {
        let Self::Map(entries) = self else { return None };
        entries.iter().find(|(key, _)| key == name).map(|(_, item)| item)
    }

    pub(super) fn child_mut(&mut self, name: &str) -> Option<&mut Self> {
        let Self::Map(entries) = self else { return None };
        entries.iter_mut().find(|(key, _)| key == name).map(|(_, item)| item)
    }

    pub(super) fn yaml(&self) -> String {
        let mut out = String::new();
        self.emit("", "", &mut out);
        out
    }

    /// Appends the item's lines. `head` is the start of the first, such as `  name:` or `- `.
    fn emit(&self, head: &str, indent: &str, out: &mut String) {
        let is_after_key = head.ends_with(':');
        let space = if is_after_key { " " } else { "" };
        let mut inline = |text: &str| out.extend([head, space, text, "\n"]);
        let children: Vec<_> = match self {
            Self::Text(text) => return inline(&block(text, indent).unwrap_or_else(|| quote(text))),
            Self::Literal(text) => return inline(text),
            Self::List(items) if items.is_empty() => return inline("[]"),
            Self::Map(entries) if entries.is_empty() => return inline("{}"),
            Self::List(items) => items.iter().map(|item| ("- ".to_owned(), item)).collect(),
            Self::Map(map) => map.iter().map(|(key, item)| (quote(key) + ":", item)).collect(),
        };
        if is_after_key {
            out.extend([head, "\n"]);
        }
        let deeper = format!("{indent}  ");
        for (index, (label, child)) in children.iter().enumerate() {
            let start = if index == 0 && !is_after_key { head } else { indent };
            child.emit(&format!("{start}{label}"), &deeper, out);
        }
    }
}

fn parse(json: &RawValue, depth: usize) -> Option<Item> {
    let json = json.get();
    Some(match json.as_bytes().first()? {
        b'{' | b'[' if depth == DEPTH_MAX => return None,
        b'{' => {
            let mut entries = Vec::new();
            for (key, value) in serde_json::from_str::<BTreeMap<String, &RawValue>>(json).ok()? {
                entries.push((key, parse(value, depth + 1)?));
            }
            Item::Map(entries)
        }
        b'[' => {
            let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
            Item::List(items.iter().map(|item| parse(item, depth + 1)).collect::<Option<_>>()?)
        }
        b'"' => Item::Text(serde_json::from_str(json).ok()?),
        _ => Item::Literal(json.to_owned()),
    })
}

/// Formats a string on one line. Go's escape sequences mean the same in YAML.
pub(super) fn quote(string: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "_./@+=-".contains(c);
    let is_plain = string.starts_with(|c: char| c.is_ascii_alphabetic() || "_/".contains(c))
        && string.split([':', ' ']).all(|word| !word.is_empty() && word.chars().all(is_safe))
        && !RESERVED.iter().any(|word| word.eq_ignore_ascii_case(string));
    if is_plain { string.to_owned() } else { text::quote(string.as_bytes()) }
}

/// Formats several lines as a block scalar, if that needs no indentation or keep indicator.
fn block(string: &str, indent: &str) -> Option<String> {
    let (header, body) = string.strip_suffix('\n').map_or(("|-", string), |body| ("|", body));
    let fits = string.contains('\n')
        && !body.is_empty()
        && body.trim() == body
        && body.split(['\n', '\t']).all(|part| text::plain(part.as_bytes()).is_some());
    fits.then(|| {
        let mut out = header.to_owned();
        for line in body.split('\n') {
            out.extend(["\n", if line.is_empty() { "" } else { indent }, line]);
        }
        out
    })
}
