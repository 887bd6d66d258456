//! One level of the key tree: the keys with a prefix, grouped up to the next separator.
//!
//! *Invariants.* The keys of one entry are adjacent in key order.

use base::key::prefix_end;
use bytes::Bytes;
use memchr::memmem::Finder;

const DEFAULT_SEPARATOR: &[u8] = b"/";

/// A prefix and a separator, which together define the entries of a level.
#[derive(Debug, Clone)]
pub struct Level {
    prefix: Bytes,
    separator: Finder<'static>,
}

impl Level {
    /// Creates the level below `prefix`. An empty separator means `/`.
    pub fn new(prefix: &[u8], separator: &[u8]) -> Self {
        let separator = if separator.is_empty() { DEFAULT_SEPARATOR } else { separator };
        let separator = Finder::new(separator).into_owned();
        Self { prefix: Bytes::copy_from_slice(prefix), separator }
    }

    /// The prefix that all keys of the level have.
    pub fn prefix(&self) -> &Bytes {
        &self.prefix
    }

    /// The directory that contains `key`, with its final separator. Returns `None` if the key is an
    /// entry of this level itself.
    pub fn directory_of<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let position = self.separator.find(key.get(self.prefix.len()..)?)?;
        Some(&key[..self.prefix.len() + position + self.separator.needle().len()])
    }
}

/// The `key` and `range_end` that select the keys with `prefix` from `start` onwards. The range is
/// inverted, and therefore empty, if `start` lies beyond these keys.
pub fn range_from(prefix: &[u8], start: &[u8]) -> (Bytes, Bytes) {
    // No key is empty, so the smallest key is a single zero byte.
    let key = prefix.max(start).max(&[0]);
    (Bytes::copy_from_slice(key), prefix_end(prefix).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_ends_with_the_first_separator_after_the_prefix() {
        for (prefix, separator, key, expected) in [
            ("", "", "/a/b", Some("/")),
            ("/", "", "/a/b", Some("/a/")),
            ("/a/", "", "/a/b", None),
            ("/a/", "", "/a/", None),
            ("/a/", "", "/a//", Some("/a//")),
            ("/a", "", "/ab/c", Some("/ab/")),
            ("a:", "::", "a::b::c", Some("a::b::")),
        ] {
            let level = Level::new(prefix.as_bytes(), separator.as_bytes());
            let directory = level.directory_of(key.as_bytes());
            assert_eq!(directory, expected.map(str::as_bytes), "{prefix} {key}");
        }
    }

    #[test]
    fn a_range_starts_no_earlier_than_its_prefix() {
        assert_eq!(range_from(b"", b""), ("\0".into(), "\0".into()));
        assert_eq!(range_from(b"b/", b"a"), ("b/".into(), "b0".into()));
        assert_eq!(range_from(b"b/", b"b/x"), ("b/x".into(), "b0".into()));
    }
}
