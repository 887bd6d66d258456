//! A batch of changes that are committed atomically.

use std::collections::BTreeMap;

use bytes::Bytes;

/// Rows to write and delete, grouped by bucket and sorted by key. The last change to a key wins.
///
/// Keys added in ascending order, such as revisions, are appended without a search.
#[derive(Debug, Default, Clone)]
pub struct Batch {
    buckets: BTreeMap<Bytes, Rows>,
}

/// A key and its new value. `None` deletes the key.
type Row = (Bytes, Option<Bytes>);

/// The changes to one bucket. A key is in `ascending` or in `unordered`, never in both.
#[derive(Debug, Default, Clone)]
pub(super) struct Rows {
    /// Whether the bucket is created when missing.
    pub(super) create: bool,
    /// Whether to remove the bucket with all its rows. If set, its other changes are ignored.
    pub(super) remove: bool,
    /// The changes whose key was greater than every key added earlier.
    ascending: Vec<Row>,
    /// The changes that arrived out of order. Each key is below the last key of `ascending`.
    unordered: BTreeMap<Bytes, Option<Bytes>>,
}

impl Batch {
    /// Creates the bucket unless it exists.
    pub fn create_bucket(&mut self, bucket: &[u8]) {
        self.rows(bucket).create = true;
    }

    /// Removes the bucket and all its rows, if there is one.
    pub fn remove_bucket(&mut self, bucket: &[u8]) {
        self.rows(bucket).remove = true;
    }

    /// Writes a row.
    pub fn put(&mut self, bucket: &[u8], key: Bytes, value: Bytes) {
        self.rows(bucket).set(key, Some(value));
    }

    /// Deletes a row, if there is one.
    pub fn delete(&mut self, bucket: &[u8], key: Bytes) {
        self.rows(bucket).set(key, None);
    }

    fn rows(&mut self, bucket: &[u8]) -> &mut Rows {
        if !self.buckets.contains_key(bucket) {
            self.buckets.insert(Bytes::copy_from_slice(bucket), Rows::default());
        }
        self.buckets.get_mut(bucket).expect("the bucket was inserted above")
    }

    /// The changes of a bucket in the order of their keys.
    pub fn rows_of(&self, bucket: &[u8]) -> impl Iterator<Item = (&Bytes, Option<&Bytes>)> {
        self.buckets.get(bucket).into_iter().flat_map(Rows::iter)
    }

    /// The changes grouped by bucket, ordered by bucket name.
    pub(super) fn buckets(&self) -> impl Iterator<Item = (&Bytes, &Rows)> {
        self.buckets.iter()
    }
}

impl Rows {
    /// Records a change and discards any earlier change to the same key.
    fn set(&mut self, key: Bytes, value: Option<Bytes>) {
        if self.ascending.last().is_none_or(|(last, _)| *last < key) {
            self.ascending.push((key, value));
            return;
        }
        match self.ascending.binary_search_by(|(there, _)| there.cmp(&key)) {
            Ok(at) => self.ascending[at].1 = value,
            Err(_) => _ = self.unordered.insert(key, value),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.ascending.len() + self.unordered.len()
    }

    /// All changes in key order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Bytes, Option<&Bytes>)> {
        let mut ascending =
            self.ascending.iter().map(|(key, value)| (key, value.as_ref())).peekable();
        let mut unordered =
            self.unordered.iter().map(|(key, value)| (key, value.as_ref())).peekable();
        std::iter::from_fn(move || match (ascending.peek(), unordered.peek()) {
            (Some(one), Some(other)) if other.0 < one.0 => unordered.next(),
            (Some(_), _) => ascending.next(),
            (None, _) => unordered.next(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_change_to_a_key_counts() {
        let mut batch = Batch::default();
        for (key, value) in
            [("b", "1"), ("d", "2"), ("a", "3"), ("c", "4"), ("d", "55"), ("a", "6")]
        {
            batch.put(b"x", key.into(), value.into());
        }
        batch.delete(b"x", "c".into());
        batch.delete(b"y", "z".into());
        let rows: Vec<_> = batch.rows_of(b"x").map(|(key, value)| (&key[..], value)).collect();
        let value = |text: &'static str| Bytes::from(text);
        assert_eq!(
            rows,
            [
                (&b"a"[..], Some(&value("6"))),
                (b"b", Some(&value("1"))),
                (b"c", None),
                (b"d", Some(&value("55"))),
            ]
        );
        assert!(batch.rows_of(b"y").eq([(&value("z"), None)]));
    }
}
