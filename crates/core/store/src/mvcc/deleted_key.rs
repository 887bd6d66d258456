//! A put and the delete that follows it, packed into a slot of the index. Deleting millions of keys
//! would otherwise triple the memory of the index.

use base::Revision;

use super::key_index::Found;
use super::revision::RevKey;
use super::sized_rev::Payload;

/// The revisions of a deleted key that has at most one put.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(C, packed)]
pub(crate) struct DeletedKey {
    main: Revision,
    sub: u32,
    /// The numbers of revisions from the put and from the creation to the delete.
    put_age: u32,
    create_age: u32,
    put_sub: u16,
    /// The version of the put, or 0 if the put is compacted.
    version: u32,
    payload: Payload,
    is_leased: bool,
}

impl DeletedKey {
    /// Packs a put and the delete at `at`. Returns `None` if a number does not fit.
    pub(super) fn new(put: Found, at: RevKey) -> Option<Self> {
        let age = |of: Revision| u32::try_from(at.main.0.checked_sub(of.0)?).ok();
        Some(Self {
            put_age: age(put.modified.main)?,
            create_age: age(put.create)?,
            put_sub: put.modified.sub.try_into().ok()?,
            version: put.version.try_into().ok().filter(|version| *version > 0)?,
            payload: put.payload,
            is_leased: put.is_leased,
            ..Self::without_put(at)?
        })
    }

    pub(super) fn without_put(at: RevKey) -> Option<Self> {
        Some(Self { main: at.main, sub: at.sub.try_into().ok()?, ..Self::default() })
    }

    /// The revision of the delete.
    pub(super) fn at(self) -> RevKey {
        RevKey::new(self.main, i64::from(self.sub))
    }

    /// The revision at which the key was created, or that of the delete if that is unknown.
    pub(super) fn creation(self) -> Revision {
        self.before(self.create_age)
    }

    fn before(self, age: u32) -> Revision {
        Revision(self.at().main.0 - i64::from(age))
    }

    pub(super) fn put(self) -> Option<Found> {
        (self.version > 0).then(|| Found {
            modified: RevKey::new(self.before(self.put_age), i64::from(self.put_sub)),
            create: self.creation(),
            version: i64::from(self.version),
            is_leased: self.is_leased,
            payload: self.payload,
        })
    }

    /// The put with its description, and then the delete with `None`.
    pub(super) fn changes(self) -> impl DoubleEndedIterator<Item = (RevKey, Option<Found>)> {
        self.put().map(|put| (put.modified, Some(put))).into_iter().chain([(self.at(), None)])
    }

    /// The newest change at or below `at`.
    pub(super) fn newest(self, at: Revision) -> Option<(RevKey, Option<Found>)> {
        self.changes().rfind(|(change, _)| change.main <= at)
    }

    /// Drops what a compaction at `at` does not retain. Returns false if nothing is left.
    pub(super) fn compact(&mut self, at: Revision) -> bool {
        if at == self.at().main {
            self.version = 0;
        }
        at <= self.at().main
    }
}
