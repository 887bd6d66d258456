//! The revisions of one key, in generations: a generation begins with the put that creates the
//! key and ends with its delete.
//!
//! ```text
//!  put 2, put 5, delete 7, put 9      closed: [2 5 7t]      open: [9]
//! ```
//!
//! *Invariants.*
//! 1. Revisions ascend within a generation and from one to the next.
//! 2. The last revision of a closed generation is a delete, no other one is.
//! 3. A key with one revision, alive, takes no memory beside its slot in the index.
//! 4. With the [`Payload`] of a key's newest put, the length of its row is known without the row.
//!
//! *Contract.* `server/storage/mvcc/key_index.go` of etcd v3.7.

use base::Revision;

use super::revision::RevKey;
use super::row::Parts;

/// What the index has of a key at some revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Found {
    /// The put that is visible.
    pub(crate) modified: RevKey,
    /// The put that created the key.
    pub(crate) create: Revision,
    /// How many puts since creation.
    pub(crate) version: i64,
    /// A put since creation had a lease: which one the key has now, if any, is in its row.
    pub(crate) is_leased: bool,
    /// Of the newest put only.
    pub(crate) payload: Payload,
}

impl Found {
    /// The bytes of the row that tell what the index knows of `key`.
    pub(crate) fn known_bytes(&self, key: &[u8]) -> usize {
        self.known_parts(key).row_bytes()
    }

    /// The row without value and lease.
    pub(crate) fn known_parts<'a>(&self, key: &'a [u8]) -> Parts<'a> {
        let (create, modified, version) = (self.create, self.modified.main, self.version);
        Parts { key, create, modified, version, ..Parts::default() }
    }

    /// The bytes of the row.
    pub(crate) fn row_bytes(&self, key: &[u8]) -> Option<usize> {
        Some(self.known_bytes(key) + self.payload.bytes()?)
    }
}

/// The bytes of a row that hold the value and the lease, which the index does not know; `None` when
/// they were not counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Payload(u32);

impl Payload {
    const UNKNOWN: Self = Self(u32::MAX);

    pub(crate) fn of(bytes: Option<usize>) -> Self {
        bytes.and_then(|bytes| u32::try_from(bytes).ok()).map_or(Self::UNKNOWN, Self)
    }

    pub(crate) fn bytes(self) -> Option<usize> {
        (self != Self::UNKNOWN).then_some(self.0 as usize)
    }
}

/// The revision of a key's creation, and whether a put since then had a lease: in one number,
/// because an index has millions of these.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Creation(i64);

impl Creation {
    fn at(revision: Revision) -> Self {
        Self(revision.0 << 1)
    }

    fn revision(self) -> Revision {
        Revision(self.0 >> 1)
    }

    fn is_leased(self) -> bool {
        self.0 & 1 == 1
    }

    fn mark_leased(&mut self) {
        self.0 |= 1;
    }
}

/// The revisions of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KeyIndex {
    /// One put that is not deleted: nearly every key after a compaction.
    One {
        /// The revision of the put.
        main: i64,
        create: Creation,
        /// How many puts since creation.
        version: u32,
        /// The put's position in its transaction.
        sub: u32,
        payload: Payload,
    },
    /// Anything else.
    Many(Box<Generations>),
}

/// Closed generations, oldest first, and the open one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Generations {
    closed: Vec<Generation>,
    /// Empty while the key is deleted.
    open: Generation,
    /// Of the newest put of the open generation.
    payload: Payload,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Generation {
    create: Creation,
    /// The version after the last revision; a delete counts as one.
    version: i64,
    revs: Vec<RevKey>,
}

/// The revision of a key that a compaction retains, and whether it is the delete that ends a
/// generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Retained {
    /// The newest revision at or below the compaction's.
    pub(crate) at: RevKey,
    /// It is a delete.
    pub(crate) tombstone: bool,
}

impl Generation {
    fn push(&mut self, at: RevKey) {
        if self.revs.len() == self.revs.capacity() {
            // A quarter more, not twice as much: the index may hold millions of these.
            self.revs.reserve_exact(self.revs.len() / 4 + 1);
        }
        self.revs.push(at);
        self.version += 1;
    }

    fn first(&self) -> Option<i64> {
        self.revs.first().map(|rev| rev.main.0)
    }

    fn last(&self) -> Option<RevKey> {
        self.revs.last().copied()
    }

    /// The position of the newest revision at or below `at`.
    fn newest(&self, at: Revision) -> Option<usize> {
        self.revs.partition_point(|rev| rev.main <= at).checked_sub(1)
    }

    fn found(&self, at: Revision) -> Option<Found> {
        let position = self.newest(at)?;
        let after = (self.revs.len() - 1 - position) as i64;
        Some(Found {
            modified: self.revs[position],
            create: self.create.revision(),
            version: self.version - after,
            is_leased: self.create.is_leased(),
            payload: Payload::UNKNOWN,
        })
    }
}

impl KeyIndex {
    /// A key that first appears with a put.
    pub(crate) fn created(at: RevKey, payload: Payload) -> Self {
        Self::restored(at, at.main, 1, payload)
    }

    /// A key whose first row in the database is a put with this creation and version.
    pub(crate) fn restored(at: RevKey, create: Revision, version: i64, payload: Payload) -> Self {
        let create = Creation::at(create);
        match (u32::try_from(at.sub), u32::try_from(version)) {
            (Ok(sub), Ok(version)) => Self::One { main: at.main.0, create, version, sub, payload },
            _ => Self::Many(Box::new(Generations {
                closed: Vec::new(),
                open: Generation { create, version, revs: vec![at] },
                payload,
            })),
        }
    }

    /// A key whose first row in the database is a delete: its creation was compacted.
    pub(crate) fn restored_tombstone(at: RevKey) -> Self {
        Self::Many(Box::new(Generations {
            closed: vec![Generation { version: 1, revs: vec![at], ..Generation::default() }],
            ..Generations::default()
        }))
    }

    /// How many revisions are retained.
    pub(crate) fn revisions(&self) -> usize {
        match self {
            Self::One { .. } => 1,
            Self::Many(many) => {
                many.closed.iter().map(|closed| closed.revs.len()).sum::<usize>()
                    + many.open.revs.len()
            }
        }
    }

    /// Whether the newest change is a put.
    pub(crate) fn is_alive(&self) -> bool {
        match self {
            Self::One { .. } => true,
            Self::Many(many) => !many.open.revs.is_empty(),
        }
    }

    /// When the key was last created or deleted.
    pub(crate) fn turned(&self) -> Option<Revision> {
        match self {
            Self::One { create, .. } => Some(create.revision()),
            Self::Many(many) if many.open.revs.is_empty() => Some(many.closed.last()?.last()?.main),
            Self::Many(many) => Some(many.open.create.revision()),
        }
    }

    /// Shows the first retained revision of each generation, and that of its delete.
    pub(crate) fn generations(&self, mut show: impl FnMut(Revision, Option<Revision>)) {
        let many = match self {
            Self::One { main, .. } => return show(Revision(*main), None),
            Self::Many(many) => many,
        };
        let closed = many.closed.iter().map(|closed| (closed.first(), closed.last()));
        for (first, delete) in closed.chain([(many.open.first(), None)]) {
            if let Some(first) = first {
                show(Revision(first), delete.map(|delete| delete.main));
            }
        }
    }

    #[cfg(test)]
    /// Heap memory beside the slot in the index.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::One { .. } => 0,
            Self::Many(many) => {
                let revs =
                    |generation: &Generation| generation.revs.capacity() * size_of::<RevKey>();
                size_of::<Generations>()
                    + many.closed.capacity() * size_of::<Generation>()
                    + many.closed.iter().map(revs).sum::<usize>()
                    + revs(&many.open)
            }
        }
    }

    fn many(&mut self) -> &mut Generations {
        if let Self::One { main, create, version, sub, payload } = *self {
            let at = RevKey::new(Revision(main), i64::from(sub));
            let mut revs = Vec::with_capacity(2);
            revs.push(at);
            let open = Generation { create, version: i64::from(version), revs };
            *self = Self::Many(Box::new(Generations { closed: Vec::new(), open, payload }));
        }
        match self {
            Self::Many(many) => many,
            Self::One { .. } => unreachable!("was made many"),
        }
    }

    pub(crate) fn newest(&self) -> Option<RevKey> {
        match self {
            Self::One { main, sub, .. } => Some(RevKey::new(Revision(*main), i64::from(*sub))),
            Self::Many(many) => many.open.last().or_else(|| many.closed.last()?.last()),
        }
    }

    /// Adds a put whose row has so many bytes, as it was found in the database: a row that etcd
    /// would write otherwise has its own length, too.
    pub(crate) fn restore(&mut self, key: &[u8], at: RevKey, row_bytes: usize) {
        self.put(at, Payload::UNKNOWN);
        let known = self.get(at.main).map(|found| found.known_bytes(key));
        self.many().payload = Payload::of(known.and_then(|known| row_bytes.checked_sub(known)));
    }

    /// Adds a put.
    pub(crate) fn put(&mut self, at: RevKey, payload: Payload) {
        assert!(self.newest().is_none_or(|newest| newest < at), "revisions of a key ascend");
        let many = self.many();
        many.payload = payload;
        let open = &mut many.open;
        if open.revs.is_empty() {
            open.create = Creation::at(at.main);
        }
        open.push(at);
    }

    /// Notes that the newest put has a lease.
    pub(crate) fn mark_leased(&mut self) {
        match self {
            Self::One { create, .. } => create.mark_leased(),
            Self::Many(many) => many.open.create.mark_leased(),
        }
    }

    /// Adds a delete. False, and nothing happens, when the key is already deleted.
    pub(crate) fn delete(&mut self, at: RevKey) -> bool {
        assert!(self.newest().is_none_or(|newest| newest < at), "revisions of a key ascend");
        if !self.is_alive() {
            return false;
        }
        let many = self.many();
        many.open.push(at);
        if many.closed.len() == many.closed.capacity() {
            // As for revisions: not one more each time, which would copy all of them.
            many.closed.reserve_exact(many.closed.len() / 4 + 1);
        }
        many.closed.push(std::mem::take(&mut many.open));
        true
    }

    /// What a reader at `at` sees; `None` when the key does not exist there.
    pub(crate) fn get(&self, at: Revision) -> Option<Found> {
        match self {
            Self::One { main, create, version, sub, payload } => (*main <= at.0).then(|| Found {
                modified: RevKey::new(Revision(*main), i64::from(*sub)),
                create: create.revision(),
                version: i64::from(*version),
                is_leased: create.is_leased(),
                payload: *payload,
            }),
            Self::Many(many) => {
                if many.open.first().is_some_and(|first| first <= at.0) {
                    let mut found = many.open.found(at)?;
                    if many.open.last() == Some(found.modified) {
                        found.payload = many.payload;
                    }
                    return Some(found);
                }
                let is_over = |closed: &Generation| closed.last().is_some_and(|end| end.main <= at);
                many.closed.get(many.closed.partition_point(is_over))?.found(at)
            }
        }
    }

    /// Shows the changes from revision `from` on, and whether each is a delete, until `show`
    /// returns false.
    pub(crate) fn changes_from(&self, from: Revision, mut show: impl FnMut(RevKey, bool) -> bool) {
        let Self::Many(many) = self else {
            if let Some(at) = self.newest().filter(|at| at.main >= from) {
                show(at, false);
            }
            return;
        };
        let closed = many.closed[many.ending(from)..].iter().map(|closed| (closed, closed.last()));
        for (Generation { revs, .. }, delete) in closed.chain([(&many.open, None)]) {
            let first = revs.partition_point(|at| at.main < from);
            if !revs[first..].iter().all(|at| show(*at, Some(*at) == delete)) {
                return;
            }
        }
    }

    /// Whether the change `at` is retained.
    pub(crate) fn retains(&self, at: RevKey) -> bool {
        match self {
            Self::One { .. } => self.newest() == Some(at),
            Self::Many(many) => {
                let position = many.closed.partition_point(|closed| closed.last() < Some(at));
                many.closed.get(position).unwrap_or(&many.open).revs.binary_search(&at).is_ok()
            }
        }
    }

    /// The revision that a compaction at `at` retains of those up to `at`.
    pub(crate) fn retained(&self, at: Revision) -> Option<Retained> {
        self.retained_by(at, Generations::chosen)
    }

    /// The revision that a hash at `at` takes for retained: of a key that was deleted and put again
    /// at `at` the delete, as in etcd (`keep` of `server/storage/mvcc/key_index.go`).
    pub(crate) fn retained_by_hash(&self, at: Revision) -> Option<Retained> {
        self.retained_by(at, Generations::ending)
    }

    fn retained_by(
        &self,
        at: Revision,
        choose: impl Fn(&Generations, Revision) -> usize,
    ) -> Option<Retained> {
        match self {
            Self::One { main, sub, .. } => (*main <= at.0).then(|| Retained {
                at: RevKey::new(Revision(*main), i64::from(*sub)),
                tombstone: false,
            }),
            Self::Many(many) => {
                let chosen = choose(many, at);
                let generation = many.closed.get(chosen).unwrap_or(&many.open);
                let position = generation.newest(at)?;
                let tombstone = chosen < many.closed.len() && position + 1 == generation.revs.len();
                Some(Retained { at: generation.revs[position], tombstone })
            }
        }
    }

    /// Drops what a compaction at `at` does not retain. False when nothing is left of the key.
    pub(crate) fn compact(&mut self, at: Revision) -> bool {
        let Self::Many(many) = self else { return true };
        let chosen = many.chosen(at);
        many.closed.drain(..chosen);
        let generation = match many.closed.first_mut() {
            Some(first) => first,
            None => &mut many.open,
        };
        if let Some(position) = generation.newest(at)
            && position > 0
        {
            generation.revs.drain(..position);
            generation.revs.shrink_to_fit();
        }
        if many.closed.is_empty() {
            many.closed = Vec::new();
            match (many.open.revs.as_slice(), many.open.create, many.open.version) {
                ([], ..) => return false,
                ([one], create, version) => {
                    *self = Self::restored(*one, create.revision(), version, many.payload);
                    if create.is_leased() {
                        self.mark_leased();
                    }
                }
                _ => {}
            }
        }
        true
    }
}

impl Generations {
    /// The first generation that ends at or after `at`; the open one (its position is the number
    /// of closed ones) when none does.
    fn ending(&self, at: Revision) -> usize {
        let ends_before = |closed: &Generation| closed.last().is_some_and(|last| last.main < at);
        self.closed.partition_point(ends_before)
    }

    /// The same for a compaction. A transaction may delete a key and put it again: then that of
    /// the put. (etcd chooses the other, and loses a row that its index names.)
    fn chosen(&self, at: Revision) -> usize {
        let mut chosen = self.ending(at);
        while self.closed.get(chosen).and_then(Generation::last).is_some_and(|l| l.main == at)
            && self.closed.get(chosen + 1).unwrap_or(&self.open).first() == Some(at.0)
        {
            chosen += 1;
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(main: i64) -> RevKey {
        RevKey::first_of(Revision(main))
    }

    /// Another one for each revision.
    fn payload(main: i64) -> Payload {
        Payload::of(usize::try_from(main).ok())
    }

    /// put 1, put 2, delete 3, put 4, delete 5.
    fn twice_deleted() -> KeyIndex {
        let mut key = KeyIndex::created(at(1), payload(1));
        key.put(at(2), payload(2));
        assert!(key.delete(at(3)));
        assert!(!key.delete(at(4)));
        key.put(at(4), payload(4));
        assert!(key.delete(at(5)));
        key
    }

    #[test]
    fn a_slot_is_small() {
        assert_eq!(size_of::<KeyIndex>(), 32);
        assert_eq!(size_of::<Generations>(), 72);
    }

    #[test]
    fn every_revision_is_answered() {
        let key = twice_deleted();
        let seen =
            |main| key.get(Revision(main)).map(|f| (f.modified.main.0, f.create.0, f.version));
        assert_eq!(seen(0), None);
        assert_eq!(seen(1), Some((1, 1, 1)));
        assert_eq!(seen(2), Some((2, 1, 2)));
        assert_eq!(seen(3), None);
        assert_eq!(seen(4), Some((4, 4, 1)));
        assert_eq!(seen(5), None);
        assert_eq!(seen(9), None);
        assert_eq!(key.revisions(), 5);
    }

    #[test]
    fn the_payload_is_that_of_the_newest_put() {
        let payload = |key: &KeyIndex, main| key.get(Revision(main))?.payload.bytes();
        let mut key = KeyIndex::created(at(1), Payload::of(Some(1)));
        assert_eq!(payload(&key, 1), Some(1));
        key.put(at(2), Payload::of(Some(2)));
        assert_eq!((payload(&key, 1), payload(&key, 2)), (None, Some(2)));
        assert!(key.compact(Revision(2)));
        assert_eq!((payload(&key, 2), payload(&key, 9)), (Some(2), Some(2)));
        assert!(key.delete(at(3)));
        assert_eq!((payload(&key, 2), payload(&key, 3)), (None, None));
        key.put(at(4), Payload::of(Some(usize::MAX)));
        assert_eq!(payload(&key, 4), None);
    }

    #[test]
    fn a_compaction_keeps_the_newest_and_a_tombstone_at_its_revision() {
        let retained = |main| {
            let mut key = twice_deleted();
            let found =
                key.retained(Revision(main)).map(|found| (found.at.main.0, found.tombstone));
            let alive = key.compact(Revision(main));
            (found, alive, if alive { key.revisions() } else { 0 })
        };
        assert_eq!(retained(0), (None, true, 5));
        assert_eq!(retained(1), (Some((1, false)), true, 5));
        assert_eq!(retained(2), (Some((2, false)), true, 4));
        assert_eq!(retained(3), (Some((3, true)), true, 3));
        assert_eq!(retained(4), (Some((4, false)), true, 2));
        assert_eq!(retained(5), (Some((5, true)), true, 1));
        assert_eq!(retained(6), (None, false, 0));
    }

    #[test]
    fn a_put_after_a_delete_in_one_transaction_is_retained() {
        let mut key = KeyIndex::created(at(1), payload(1));
        assert!(key.delete(at(2)));
        let put = RevKey::new(Revision(2), 1);
        key.put(put, payload(2));
        assert_eq!(key.retained(Revision(2)), Some(Retained { at: put, tombstone: false }));
        assert_eq!(
            key.retained_by_hash(Revision(2)),
            Some(Retained { at: at(2), tombstone: true })
        );
        assert_eq!(key.retained_by_hash(Revision(3)), Some(Retained { at: put, tombstone: false }));
        assert!(key.compact(Revision(2)));
        assert_eq!(key.revisions(), 1);
        assert_eq!(key.get(Revision(2)).map(|found| found.modified), Some(put));
    }

    #[test]
    fn compaction_gives_memory_back() {
        let mut key = KeyIndex::created(at(1), payload(1));
        for main in 2..100 {
            key.put(at(main), payload(main));
        }
        assert!(key.heap_bytes() > 98 * 16);
        assert!(key.compact(Revision(99)));
        let create = Creation::at(Revision(1));
        let payload = Payload::of(Some(99));
        assert_eq!(key, KeyIndex::One { main: 99, create, version: 99, sub: 0, payload });
    }

    #[test]
    fn a_lease_is_known_as_long_as_the_key_lives() {
        let leased = |key: &KeyIndex, main| key.get(Revision(main)).map(|found| found.is_leased);
        let mut key = KeyIndex::created(at(1), payload(1));
        assert_eq!(leased(&key, 1), Some(false));
        key.mark_leased();
        key.put(at(2), payload(2));
        assert_eq!((leased(&key, 1), leased(&key, 2)), (Some(true), Some(true)));
        assert_eq!(key.get(Revision(2)).map(|found| found.create), Some(Revision(1)));
        assert!(key.compact(Revision(2)));
        assert_eq!(leased(&key, 2), Some(true));
        assert!(key.delete(at(3)));
        key.put(at(4), payload(4));
        assert_eq!((leased(&key, 2), leased(&key, 4)), (Some(true), Some(false)));
        key.mark_leased();
        assert_eq!(leased(&key, 4), Some(true));
    }
}
