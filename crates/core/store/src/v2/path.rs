//! The paths of v2 keys, which consist of components that each start with a slash.

use bytes::Bytes;

/// A key exceeds the bounds on its size.
#[derive(Debug, thiserror::Error)]
#[error("a key may have at most {PATH_BYTES_MAX} bytes and {DEPTH_MAX} path components")]
pub struct TooLong;

/// The most components in a path. Trees are traversed recursively, so their depth is limited.
pub const DEPTH_MAX: usize = 500;

/// The longest path. A path is used as a database row key, and this stays well below that limit.
pub const PATH_BYTES_MAX: usize = 16 << 10;

/// The non-empty components of a path, without resolving `.` and `..`.
pub(super) fn parts(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/').filter(|part| !part.is_empty())
}

/// Normalizes a path. For example, `a//b/./c/..` becomes `/a/b`.
pub fn clean(path: &[u8]) -> Bytes {
    let mut names: Vec<&[u8]> = Vec::new();
    for part in parts(path) {
        match part {
            b"." => {}
            b".." => drop(names.pop()),
            _ => names.push(part),
        }
    }
    if names.is_empty() {
        return Bytes::from_static(b"/");
    }
    let mut clean = Vec::with_capacity(path.len() + 1);
    for part in names {
        clean.push(b'/');
        clean.extend_from_slice(part);
    }
    clean.into()
}

/// Normalizes the path of a URL like [`clean`], but keeps a trailing slash.
pub fn clean_path(path: &[u8]) -> Vec<u8> {
    let mut cleaned = clean(path).to_vec();
    if path.ends_with(b"/") && cleaned != b"/" {
        cleaned.push(b'/');
    }
    cleaned
}

/// Checks that a path is within the limits on length and depth.
pub(super) fn check_bounds(path: &[u8]) -> Result<(), TooLong> {
    match path.len() > PATH_BYTES_MAX || parts(path).count() > DEPTH_MAX {
        true => Err(TooLong),
        false => Ok(()),
    }
}

/// Appends a component to the path of a directory.
pub(super) fn join(directory: &[u8], name: &[u8]) -> Bytes {
    let directory = directory.strip_suffix(b"/").unwrap_or(directory);
    [directory, b"/", name].concat().into()
}

/// Splits a path into its parent directory and its last component. Returns `None` for the root.
pub(super) fn split(path: &Bytes) -> Option<(Bytes, Bytes)> {
    let slash = path.iter().rposition(|byte| *byte == b'/')?;
    let name = path.slice(slash + 1..);
    let directory = if slash == 0 { path.slice(..1) } else { path.slice(..slash) };
    (!name.is_empty()).then_some((directory, name))
}

/// Whether `path` is a descendant of `above`, at any depth.
pub(super) fn is_below(path: &[u8], above: &[u8]) -> bool {
    let above = above.strip_suffix(b"/").unwrap_or(above);
    path.strip_prefix(above).is_some_and(|rest| rest.len() > 1 && rest[0] == b'/')
}

/// Whether `path` is hidden from watchers of `above`: a component below that starts with `_`.
pub(super) fn is_hidden(path: &[u8], above: &[u8]) -> bool {
    let above = above.strip_suffix(b"/").unwrap_or(above);
    path.strip_prefix(above).is_some_and(|rest| parts(rest).any(|part| part.starts_with(b"_")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_one_name() {
        for (written, name) in [
            ("", "/"),
            ("/", "/"),
            ("a", "/a"),
            ("//a///b/", "/a/b"),
            ("/a/./b/../c", "/a/c"),
            ("/../../a", "/a"),
        ] {
            assert_eq!(clean(written.as_bytes()), name, "{written}");
        }
    }

    #[test]
    fn parents_and_children() {
        assert_eq!(split(&"/".into()), None);
        assert_eq!(split(&"/a".into()), Some(("/".into(), "a".into())));
        assert_eq!(split(&"/a/b".into()), Some(("/a".into(), "b".into())));
        assert_eq!((join(b"/", b"a"), join(b"/a", b"b")), ("/a".into(), "/a/b".into()));
        for (path, above, below) in [
            ("/a/b", "/a", true),
            ("/a/b", "/", true),
            ("/ab", "/a", false),
            ("/a", "/a", false),
            ("/a", "/a/b", false),
        ] {
            assert_eq!(is_below(path.as_bytes(), above.as_bytes()), below, "{path} {above}");
        }
        for (path, above, hidden) in [
            ("/a/_b/c", "/a", true),
            ("/a/_b", "/", true),
            ("/a/_b/c", "/a/_b", false),
            ("/a/b_", "/a", false),
            ("/_a", "/_a", false),
        ] {
            assert_eq!(is_hidden(path.as_bytes(), above.as_bytes()), hidden, "{path} {above}");
        }
    }
}
