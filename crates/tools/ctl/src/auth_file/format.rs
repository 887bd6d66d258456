//! The YAML file of users and roles.
//!
//! *Invariants.* [`read`] gives back the state that [`write()`] was given. Nothing in a file is
//! ignored, because `--prune` would delete what it describes.
//!
//! *Contract.* docs/tasks/from-git.md.

use std::collections::BTreeMap;

use base::key::{End, KeyRange, prefix_end};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use config::rule_file::{Node, RuleError, RuleFile};

use super::steps::{Access, Range, State};
use crate::explore::text;
use crate::unattended::ROOT;

/// The smallest key. As the end of a range, it means that the range has no end.
const ZERO: &[u8] = &[0];

/// The fields that name `range`, each with its bytes.
pub(super) fn fields((key, end): &Range) -> Vec<(&'static str, &[u8])> {
    let from = if key == ZERO { &key[..0] } else { &key[..] };
    match End::of(end) {
        End::Single => vec![("key", &key[..])],
        _ if !key.is_empty() && *end == prefix_end(key) => vec![("prefix", &key[..])],
        End::Unbounded => vec![("from", from)],
        End::Before(end) => vec![("from", from), ("to", end)],
    }
}

pub(super) fn write(state: &State) -> String {
    // The escapes of valid UTF-8 mean the same in Go and in YAML.
    let quote = |name: &String| text::quote(name.as_bytes());
    let mut out = "roles:\n".to_owned();
    for (role, permissions) in &state.roles {
        out += &format!("- name: {}\n  permissions:\n", quote(role));
        for (range, access) in permissions {
            let fields = fields(range);
            let is_text = fields.iter().all(|(_, bytes)| str::from_utf8(bytes).is_ok());
            out += "  - {";
            for (name, bytes) in fields {
                let shown = if is_text { bytes.to_vec() } else { STANDARD.encode(bytes).into() };
                out += &format!("{name}: {}, ", text::quote(&shown));
            }
            out +=
                &format!("access: {access}{}}}\n", if is_text { "" } else { ", encoding: base64" });
        }
    }
    out += "users:\n";
    for (user, roles) in &state.users {
        let roles = Vec::from_iter(roles.iter().map(quote)).join(", ");
        out += &format!("- {{name: {}, roles: [{roles}]}}\n", quote(user));
    }
    out
}

/// Reads the users and roles, and the password file of each user that has one.
pub(super) fn read(path: &str) -> Result<(State, BTreeMap<String, String>), String> {
    let file = RuleFile::read(path).map_err(|error| error.to_string())?;
    let listed = parse(&file).map_err(|error| error.to_string())?;
    file.take_warnings().into_iter().next().map_or(Ok(listed), Err)
}

fn parse(file: &RuleFile) -> Result<(State, BTreeMap<String, String>), RuleError> {
    let (mut state, mut password_files) = (State::default(), BTreeMap::new());
    let name_of = |entry, name: Option<&Node>| match name.map(|it| file.text(it)).transpose()? {
        None | Some("") => Err(file.message(entry, "a name is missing")),
        Some(name) => Ok(name.to_owned()),
    };
    let twice = |entry, what| Err(file.message(entry, format!("{what} is listed twice; keep one")));
    let [roles, users] = file.fields(file.root(), ["roles", "users"])?;
    for entry in items(roles) {
        let [name, listed] = file.fields(entry, ["name", "permissions"])?;
        let (name, mut permissions) = (name_of(entry, name)?, BTreeMap::new());
        for node in items(listed) {
            let (range, access) = permission(file, node)?;
            if permissions.insert(range, access).is_some() {
                return twice(node, "this range");
            }
        }
        if name == ROOT {
            return Err(file.message(entry, "the role root is built in; list it only under users"));
        } else if state.roles.insert(name, permissions).is_some() {
            return twice(entry, "this role");
        }
    }
    for entry in items(users) {
        let [name, roles, password] = file.fields(entry, ["name", "roles", "passwordFile"])?;
        let name = name_of(entry, name)?;
        if let Some(path) = password {
            password_files.insert(name.clone(), file.text(path)?.to_owned());
        }
        let roles = items(roles).iter().map(|role| file.text(role).map(str::to_owned));
        if state.users.insert(name, roles.collect::<Result<_, _>>()?).is_some() {
            return twice(entry, "this user");
        }
    }
    Ok((state, password_files))
}

fn items(list: Option<&Node>) -> &[Node] {
    list.map_or(&[], Node::items)
}

fn permission(file: &RuleFile, node: &Node) -> Result<(Range, Access), RuleError> {
    let names = ["key", "prefix", "from", "to", "access", "encoding"];
    let [key, prefix, from, to, access, encoding] =
        file.fields(node, names)?.map(|field| field.map(|it| file.text(it)).transpose());
    let (access, encoding) = (access?.and_then(Access::named), encoding?);
    let wrong = |reason| file.message(node, reason);
    let access = access.ok_or_else(|| wrong("expected access: read, write or readwrite"))?;
    let bytes = |text: &str| match encoding {
        None => Ok(text.as_bytes().to_vec()),
        Some("base64") => STANDARD.decode(text).map_err(|_| wrong("a key is not valid base64")),
        Some(_) => Err(wrong("the only encoding is base64")),
    };
    let (start, end) = match (key?, prefix?, from?, to?) {
        (Some(""), ..) | (_, Some(""), ..) | (.., Some("")) => {
            return Err(wrong("a key or prefix is empty; for every key, write from: \"\""));
        }
        (Some(key), None, None, None) => (bytes(key)?, Vec::new()),
        (None, Some(prefix), None, None) => (bytes(prefix)?, prefix_end(&bytes(prefix)?)),
        (None, None, Some(from), to) => {
            (bytes(from)?.max(ZERO.to_vec()), to.map_or(Ok(ZERO.to_vec()), bytes)?)
        }
        _ => return Err(wrong("expected one of key, prefix, and from with an optional to")),
    };
    if KeyRange::new(&start, &end).is_empty() {
        return Err(wrong("the range is empty; to must sort after from"));
    }
    Ok(((Bytes::from(start), Bytes::from(end)), access))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<State, String> {
        let state = RuleFile::parse("f", text).and_then(|file| parse(&file));
        state.map(|(state, _)| state).map_err(|error| error.to_string())
    }

    #[test]
    fn every_range_and_name_survives_the_file() {
        let odd = "no \"#\u{1b}\u{7f}\u{85}\u{a0}\u{2028}\u{e0100}😀\\\n";
        let ranges: [(&[u8], &[u8]); 8] = [
            (b"k", b""),
            (b"/a/", b"/a0"),
            (b"\0", b"\0"),
            (b"\0", b"m"),
            (b"a", b"\0"),
            (b"\xff", b"\0"),
            (b"a", b"\xfe"),
            (odd.as_bytes(), b""),
        ];
        let read = Access::named("read").unwrap();
        let permissions = ranges.map(|(key, end)| ((key.into(), end.into()), read));
        let mut state = State::default();
        state.roles = [(odd.to_owned(), permissions.into()), ("~".to_owned(), [].into())].into();
        state.users = [(odd.to_owned(), [odd.to_owned()].into()), ("007".into(), [].into())].into();
        assert_eq!(parsed(&write(&state)), Ok(state));
        assert_eq!(parsed(&write(&State::default())), Ok(State::default()));
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        for (permission, expected) in [
            ("{prefix: '', access: read}", "is empty; for every key"),
            ("{prefix: , access: read}", "a value is missing"),
            ("{prefix: a}", "expected access"),
            ("{prefix: a, key: a, access: read}", "expected one of"),
            ("{from: b, to: a, access: read}", "the range is empty"),
            ("{key: a, access: read}, {key: a, access: write}", "listed twice"),
        ] {
            let error = parsed(&format!("roles:\n- name: r\n  permissions: [{permission}]\n"));
            let error = error.unwrap_err();
            assert!(error.starts_with("f:3: ") && error.contains(expected), "{error}");
        }
        let error = parsed("users: [{name: a, password: b}]").unwrap_err();
        assert!(error.contains("passwordFile"), "{error}");
    }
}
