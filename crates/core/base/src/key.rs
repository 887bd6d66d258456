//! Key ranges as they appear in requests.

/// The keys that the fields `key` and `range_end` of a request select.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyRange<'a> {
    /// The first key.
    pub start: &'a [u8],
    /// Where the range ends.
    pub end: End<'a>,
}

impl<'a> KeyRange<'a> {
    /// Interprets the fields of a request.
    #[inline]
    pub fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        Self { start: key, end: End::of(range_end) }
    }

    /// Whether `key` is in the range.
    #[inline]
    pub fn contains(self, key: &[u8]) -> bool {
        self.start <= key && !self.is_before(key)
    }

    /// Whether the range ends before `key`.
    #[inline]
    pub fn is_before(self, key: &[u8]) -> bool {
        if matches!(self.end, End::Single) { self.start < key } else { !self.end.covers(key) }
    }

    /// Whether the range contains no key at all.
    pub fn is_empty(self) -> bool {
        self.is_before(self.start)
    }

    /// The smallest key after the range, unless it is unbounded.
    pub fn exclusive_end(self) -> Option<Vec<u8>> {
        match self.end {
            End::Single => Some([self.start, &[0]].concat()),
            End::Before(end) => Some(end.to_vec()),
            End::Unbounded => None,
        }
    }
}

/// The end of a key range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End<'a> {
    /// The range consists of its start key only.
    Single,
    /// The range ends before this key.
    Before(&'a [u8]),
    /// The range includes all keys from its start key onwards.
    Unbounded,
}

impl<'a> End<'a> {
    /// Interprets the `range_end` field of a request.
    #[inline]
    pub fn of(range_end: &'a [u8]) -> Self {
        match range_end {
            [] => Self::Single,
            [0] => Self::Unbounded,
            end => Self::Before(end),
        }
    }

    /// Whether the range includes `key`, which comes after its start key.
    #[inline]
    pub fn covers(self, key: &[u8]) -> bool {
        match self {
            Self::Single => false,
            Self::Before(end) => key < end,
            Self::Unbounded => true,
        }
    }
}

/// Returns the `range_end` that selects all keys with this prefix, which is the smallest key
/// greater than all of them. If no such key exists, returns `[0]`, which etcd reads as "no upper
/// bound".
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_contains_the_keys_before_its_exclusive_end() {
        let keys = ["a", "b", "b\0", "c"];
        for (end, count) in [("", 1), ("\0", 3), ("c", 2), ("b", 0), ("a", 0)] {
            let range = KeyRange::new(b"b", end.as_bytes());
            let inside = keys.into_iter().filter(|key| range.contains(key.as_bytes()));
            assert_eq!(Vec::from_iter(inside), keys[1..][..count]);
            assert_eq!(range.is_empty(), count == 0);
            assert!(range.exclusive_end().map_or(count == 3, |end| range.is_before(&end)));
        }
    }

    #[test]
    fn a_prefix_ends_before_the_next_key() {
        assert_eq!(prefix_end(b"/members"), b"/membert");
        assert_eq!(prefix_end(b"a\xff\xff"), b"b");
        assert_eq!((prefix_end(b"\xff"), prefix_end(b"")), (vec![0], vec![0]));
    }
}
