//! The revisions of one key, grouped into generations. A generation starts with the put that
//! creates the key and ends with its delete.
//!
//! ```text
//!  put 2, put 5, delete 7, put 9      closed: [2 5 7t]      open: [9]
//! ```
//!
//! *Invariants.*
//! 1. Revisions ascend within a generation and across generations.
//! 2. The last revision of a closed generation is a delete, and no other revision is.
//! 3. A live key with one revision needs no memory besides its slot in the index, nor after its
//!    delete, unless one of its numbers is too large for the slot.
//! 4. The length of a row can be computed from its [`Payload`] without reading the row.
//!
//! *Contract.* `server/storage/mvcc/key_index.go` of etcd v3.7.

use base::Revision;

use super::deleted_key::DeletedKey;
use super::revision::RevKey;
use super::row::Parts;
use super::sized_rev::{Payload, SizedRev};

/// The index's information about one version of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Found {
    /// The revision of the put that wrote this version.
    pub(crate) modified: RevKey,
    /// The revision at which the key was created.
    pub(crate) create: Revision,
    /// The key's version: the number of puts since its creation.
    pub(crate) version: i64,
    /// Whether any put since the key's creation had a lease. The current lease is in the row.
    pub(crate) is_leased: bool,
    /// The size of the value and lease fields.
    pub(crate) payload: Payload,
}

impl Found {
    /// The encoded size of the row fields that the index knows: all but the value and the lease.
    pub(crate) fn known_bytes(&self, key: &[u8]) -> usize {
        self.known_parts(key).row_bytes()
    }

    /// The row's fields without the value and the lease.
    pub(crate) fn known_parts<'a>(&self, key: &'a [u8]) -> Parts<'a> {
        let (create, modified, version) = (self.create, self.modified.main, self.version);
        Parts { key, create, modified, version, ..Parts::default() }
    }

    /// The length of the stored row, if the index knows it.
    pub(crate) fn row_bytes(&self, key: &[u8]) -> Option<usize> {
        Some(self.known_bytes(key) + self.payload.bytes()?)
    }
}

/// A key's creation revision and whether any put since then had a lease, packed into one integer
/// because an index holds millions of them.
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
    /// A live key with a single revision, like nearly every key after a compaction.
    One {
        /// The revision of the put.
        main: i64,
        create: Creation,
        /// The key's version: the number of puts since its creation.
        version: u32,
        /// The put's position in its transaction.
        sub: u32,
        payload: Payload,
    },
    /// A key that was deleted while it had a single revision.
    Deleted(DeletedKey),
    /// Any other key, or one whose numbers do not fit the smaller forms.
    Many(Box<Generations>),
}

/// The generations of a key: the closed ones, oldest first, and the open one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Generations {
    closed: Vec<Generation>,
    /// The current generation. Empty while the key is deleted.
    open: Generation,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Generation {
    create: Creation,
    /// The key's version after the last revision in `revs`. A delete also increments it.
    version: i64,
    revs: Vec<SizedRev>,
}

/// The revision of a key that a compaction retains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Retained {
    /// The key's newest revision at or below the compaction revision.
    pub(crate) at: RevKey,
    /// Whether that revision is a delete.
    pub(crate) tombstone: bool,
}

impl Generation {
    fn push(&mut self, at: RevKey, payload: Payload) {
        if self.revs.len() == self.revs.capacity() {
            // Grow by a quarter instead of doubling, because the index may hold millions of these.
            self.revs.reserve_exact(self.revs.len() / 4 + 1);
        }
        self.revs.push(SizedRev::new(at, payload));
        self.version += 1;
    }

    fn first(&self) -> Option<i64> {
        self.revs.first().map(|rev| rev.main.0)
    }

    fn last(&self) -> Option<RevKey> {
        self.revs.last().map(|last| last.at())
    }

    /// The position of the newest revision at or below `at`.
    fn newest(&self, at: Revision) -> Option<usize> {
        // Writes and most reads want the last revision, and a search would miss the CPU cache.
        if self.revs.last()?.main <= at {
            return Some(self.revs.len() - 1);
        }
        self.revs.partition_point(|rev| rev.main <= at).checked_sub(1)
    }

    fn found(&self, at: Revision) -> Option<Found> {
        self.newest(at).map(|position| self.put_at(position))
    }

    /// Describes the put at a position in `revs`.
    fn put_at(&self, position: usize) -> Found {
        let (rev, after) = (self.revs[position], (self.revs.len() - 1 - position) as i64);
        Found {
            modified: rev.at(),
            create: self.create.revision(),
            version: self.version - after,
            is_leased: self.create.is_leased(),
            payload: rev.payload(),
        }
    }
}

impl KeyIndex {
    /// Creates the entry for a key that is put for the first time.
    pub(crate) fn created(at: RevKey, payload: Payload) -> Self {
        Self::restored(at, at.main, 1, payload)
    }

    /// Creates the entry for a key whose oldest row in the database is a put.
    pub(crate) fn restored(at: RevKey, create: Revision, version: i64, payload: Payload) -> Self {
        let create = Creation::at(create);
        match (u32::try_from(at.sub), u32::try_from(version)) {
            (Ok(sub), Ok(version)) => Self::One { main: at.main.0, create, version, sub, payload },
            _ => Self::Many(Box::new(Generations {
                closed: Vec::new(),
                open: Generation { create, version, revs: vec![SizedRev::new(at, payload)] },
            })),
        }
    }

    /// Creates the entry for a key whose oldest row is a delete, because its puts were compacted.
    pub(crate) fn restored_tombstone(at: RevKey) -> Self {
        if let Some(deleted) = DeletedKey::without_put(at) {
            return Self::Deleted(deleted);
        }
        let revs = vec![SizedRev::new(at, Payload::default())];
        Self::Many(Box::new(Generations {
            closed: vec![Generation { create: Creation::at(at.main), version: 1, revs }],
            ..Generations::default()
        }))
    }

    /// How many revisions are retained.
    pub(crate) fn revisions(&self) -> usize {
        match self {
            Self::One { .. } => 1,
            Self::Deleted(deleted) => deleted.changes().count(),
            Self::Many(many) => {
                many.closed.iter().map(|closed| closed.revs.len()).sum::<usize>()
                    + many.open.revs.len()
            }
        }
    }

    /// How many generations are stored outside the key's slot.
    pub(crate) fn heap_generations(&self) -> usize {
        if let Self::Many(many) = self { many.closed.len() + 1 } else { 0 }
    }

    /// Whether the newest change is a put.
    pub(crate) fn is_alive(&self) -> bool {
        match self {
            Self::One { .. } => true,
            Self::Deleted(_) => false,
            Self::Many(many) => !many.open.revs.is_empty(),
        }
    }

    /// The revision at which the key was last created or deleted.
    pub(crate) fn last_lifecycle_change(&self) -> Option<Revision> {
        match self {
            Self::One { create, .. } => Some(create.revision()),
            Self::Deleted(deleted) => Some(deleted.at().main),
            Self::Many(many) if many.open.revs.is_empty() => Some(many.closed.last()?.last()?.main),
            Self::Many(many) => Some(many.open.create.revision()),
        }
    }

    /// A revision at or before the creation of every retained version. Writes do not change it.
    pub(crate) fn oldest_creation(&self) -> Revision {
        match self {
            Self::One { create, .. } => create.revision(),
            Self::Deleted(deleted) => deleted.creation(),
            Self::Many(many) => many.closed.first().unwrap_or(&many.open).create.revision(),
        }
    }

    /// Calls `show` with each generation's first retained revision and its delete revision.
    pub(crate) fn generations(&self, mut show: impl FnMut(Revision, Option<Revision>)) {
        let many = match self {
            Self::One { main, .. } => return show(Revision(*main), None),
            Self::Deleted(deleted) => {
                let first = deleted.put().map_or(deleted.at(), |put| put.modified);
                return show(first.main, Some(deleted.at().main));
            }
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
    /// The heap memory that the key needs besides its slot in the index.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::One { .. } | Self::Deleted(_) => 0,
            Self::Many(many) => {
                let revs =
                    |generation: &Generation| generation.revs.capacity() * size_of::<SizedRev>();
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
            revs.push(SizedRev::new(at, payload));
            let open = Generation { create, version: i64::from(version), revs };
            *self = Self::Many(Box::new(Generations { closed: Vec::new(), open }));
        } else if let Self::Deleted(deleted) = *self {
            let create = Creation::at(deleted.creation());
            let mut closed = Generation { create, version: 0, revs: Vec::with_capacity(2) };
            if let Some(put) = deleted.put() {
                closed.push(put.modified, put.payload);
                closed.version = put.version;
                if put.is_leased {
                    closed.create.mark_leased();
                }
            }
            closed.push(deleted.at(), Payload::default());
            *self = Self::Many(Box::new(Generations { closed: vec![closed], ..<_>::default() }));
        }
        match self {
            Self::Many(many) => many,
            _ => unreachable!("the key was converted to `Many` above"),
        }
    }

    pub(crate) fn newest(&self) -> Option<RevKey> {
        match self {
            Self::One { main, sub, .. } => Some(RevKey::new(Revision(*main), i64::from(*sub))),
            Self::Deleted(deleted) => Some(deleted.at()),
            Self::Many(many) => many.open.last().or_else(|| many.closed.last()?.last()),
        }
    }

    /// Records a put that was loaded from the database. Uses the actual row length, which may
    /// differ from the length of the canonical encoding.
    pub(crate) fn restore(&mut self, key: &[u8], at: RevKey, row_bytes: usize) {
        self.put(at, Payload::UNKNOWN);
        let known = self.get(at.main).map(|found| found.known_bytes(key));
        let payload = Payload::of(known.and_then(|known| row_bytes.checked_sub(known)));
        if let Some(newest) = self.many().open.revs.last_mut() {
            *newest = SizedRev::new(at, payload);
        }
    }

    /// Records a put.
    pub(crate) fn put(&mut self, at: RevKey, payload: Payload) {
        assert!(self.newest().is_none_or(|newest| newest < at), "revisions of a key ascend");
        let open = &mut self.many().open;
        if open.revs.is_empty() {
            open.create = Creation::at(at.main);
        }
        open.push(at, payload);
    }

    /// Marks the newest put as having a lease.
    pub(crate) fn mark_leased(&mut self) {
        match self {
            Self::One { create, .. } => create.mark_leased(),
            _ => self.many().open.create.mark_leased(),
        }
    }

    /// Records a delete. Returns false, and changes nothing, if the key is already deleted.
    pub(crate) fn delete(&mut self, at: RevKey) -> bool {
        assert!(self.newest().is_none_or(|newest| newest < at), "revisions of a key ascend");
        if !self.is_alive() {
            return false;
        }
        if let Self::One { .. } = self
            && let Some(deleted) = self.get(at.main).and_then(|put| DeletedKey::new(put, at))
        {
            *self = Self::Deleted(deleted);
            return true;
        }
        let many = self.many();
        many.open.push(at, Payload::default());
        if many.closed.len() == many.closed.capacity() {
            // Grow geometrically, because growing by one would copy all generations each time.
            many.closed.reserve_exact(many.closed.len() / 4 + 1);
        }
        many.closed.push(std::mem::take(&mut many.open));
        true
    }

    /// The version that is visible at revision `at`, or `None` if the key does not exist then.
    pub(crate) fn get(&self, at: Revision) -> Option<Found> {
        match self {
            Self::One { main, create, version, sub, payload } => (*main <= at.0).then(|| Found {
                modified: RevKey::new(Revision(*main), i64::from(*sub)),
                create: create.revision(),
                version: i64::from(*version),
                is_leased: create.is_leased(),
                payload: *payload,
            }),
            Self::Deleted(deleted) => deleted.newest(at)?.1,
            Self::Many(many) => {
                if many.open.first().is_some_and(|first| first <= at.0) {
                    return many.open.found(at);
                }
                let is_over = |closed: &Generation| closed.last().is_some_and(|end| end.main <= at);
                many.closed.get(many.closed.partition_point(is_over))?.found(at)
            }
        }
    }

    /// Calls `show` with each change from revision `from` onwards and whether it is a delete, until
    /// `show` returns false.
    pub(crate) fn changes_from(&self, from: Revision, mut show: impl FnMut(RevKey, bool) -> bool) {
        if let Self::Deleted(deleted) = self {
            deleted.changes().all(|(at, put)| at.main < from || show(at, put.is_none()));
            return;
        }
        let Self::Many(many) = self else {
            if let Some(at) = self.newest().filter(|at| at.main >= from) {
                show(at, false);
            }
            return;
        };
        let closed = many.closed[many.ending(from)..].iter().map(|closed| (closed, closed.last()));
        for (Generation { revs, .. }, delete) in closed.chain([(&many.open, None)]) {
            let first = revs.partition_point(|at| at.main < from);
            if !revs[first..].iter().all(|rev| show(rev.at(), Some(rev.at()) == delete)) {
                return;
            }
        }
    }

    /// Calls `show` with each change up to and including `upto`, newest first, until `show` returns
    /// false. A put comes with its description, and a delete with `None`.
    pub(crate) fn changes_before(
        &self,
        upto: RevKey,
        mut show: impl FnMut(RevKey, Option<Found>) -> bool,
    ) {
        if let Self::Deleted(deleted) = self {
            deleted.changes().rev().all(|(at, put)| at > upto || show(at, put));
            return;
        }
        let Self::Many(many) = self else {
            if let Some(found) = self.get(upto.main).filter(|found| found.modified <= upto) {
                show(found.modified, Some(found));
            }
            return;
        };
        let begun = many.closed.partition_point(|closed| closed.first() <= Some(upto.main.0));
        let closed = many.closed[..begun].iter().rev().map(|closed| (closed, closed.last()));
        for (generation, delete) in [(&many.open, None)].into_iter().chain(closed) {
            for position in (0..generation.revs.partition_point(|rev| rev.at() <= upto)).rev() {
                let at = generation.revs[position].at();
                if !show(at, (Some(at) != delete).then(|| generation.put_at(position))) {
                    return;
                }
            }
        }
    }

    /// Whether the index still has the change at `at`.
    pub(crate) fn retains(&self, at: RevKey) -> bool {
        match self {
            Self::One { .. } => self.newest() == Some(at),
            Self::Deleted(deleted) => deleted.changes().any(|change| change.0 == at),
            Self::Many(many) => {
                let position = many.closed.partition_point(|closed| closed.last() < Some(at));
                let revs = &many.closed.get(position).unwrap_or(&many.open).revs;
                revs.binary_search_by_key(&at, |rev| rev.at()).is_ok()
            }
        }
    }

    /// The one revision at or below `at` that a compaction at `at` retains.
    pub(crate) fn retained(&self, at: Revision) -> Option<Retained> {
        self.retained_by(at, Generations::chosen)
    }

    /// The revision that a hash at `at` treats as retained. For a key deleted and recreated at
    /// `at`, this is the delete, as in etcd (`keep` in `server/storage/mvcc/key_index.go`).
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
            Self::Deleted(deleted) => {
                let (newest, put) = deleted.newest(at)?;
                // A delete at `at` itself is retained, or a watch from `at` would miss it.
                (at <= deleted.at().main)
                    .then_some(Retained { at: newest, tombstone: put.is_none() })
            }
            Self::Many(many) => {
                let chosen = choose(many, at);
                let generation = many.closed.get(chosen).unwrap_or(&many.open);
                let position = generation.newest(at)?;
                let tombstone = chosen < many.closed.len() && position + 1 == generation.revs.len();
                Some(Retained { at: generation.revs[position].at(), tombstone })
            }
        }
    }

    /// Drops the revisions that a compaction at `at` does not retain. Returns false if none is
    /// left.
    pub(crate) fn compact(&mut self, at: Revision) -> bool {
        if let Self::Deleted(deleted) = self {
            return deleted.compact(at);
        }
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
                    *self = Self::restored(one.at(), create.revision(), version, one.payload());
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
    /// The position of the first generation that ends at or after `at`. The open generation has the
    /// position `closed.len()`.
    fn ending(&self, at: Revision) -> usize {
        let ends_before = |closed: &Generation| closed.last().is_some_and(|last| last.main < at);
        self.closed.partition_point(ends_before)
    }

    /// The generation that a compaction at `at` keeps. If that transaction deleted and recreated
    /// the key, it is the new generation. etcd keeps the old one and loses a row that its index
    /// needs.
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

    /// A payload size that is different for each revision.
    fn payload(main: i64) -> Payload {
        Payload::of(usize::try_from(main).ok())
    }

    /// Builds a key with the history: put 1, put 2, delete 3, put 4, delete 5.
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
        assert_eq!(size_of::<Generations>(), 64);
    }

    #[test]
    fn a_deleted_key_in_its_slot_answers_as_the_general_form_does() {
        let answers = |key: &KeyIndex| {
            let mut all = format!("{} {:?}", key.revisions(), key.last_lifecycle_change());
            key.generations(|first, delete| all += &format!("{first} {delete:?}"));
            for main in (0..9).map(Revision) {
                let (mut after, mut before) = (Vec::new(), Vec::new());
                key.changes_from(main, |at, tombstone| {
                    after.push((at, tombstone, key.retains(at)));
                    true
                });
                key.changes_before(RevKey::new(main, 2), |at, put| {
                    before.push((at, put));
                    true
                });
                let retained = (key.retained(main), key.retained_by_hash(main));
                all += &format!("{:?}", (key.get(main), retained, after, before));
            }
            all
        };
        for (deleted, compacted) in (3..6).flat_map(|it| (0..7).map(move |other| (it, other))) {
            let mut small = KeyIndex::restored(at(3).next(), Revision(1), 2, payload(3));
            small.mark_leased();
            let mut general = small.clone();
            general.many();
            let delete = RevKey::new(Revision(deleted), 7);
            assert!(small.delete(delete) && general.delete(delete));
            let is_left = general.compact(Revision(compacted));
            assert_eq!((small.compact(Revision(compacted)), small.heap_bytes()), (is_left, 0));
            if is_left {
                assert_eq!(answers(&small), answers(&general));
                small.put(at(7), payload(7));
                general.put(at(7), payload(7));
                assert_eq!(answers(&small), answers(&general));
            }
        }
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
    fn every_put_has_its_payload() {
        let payload = |key: &KeyIndex, main| key.get(Revision(main))?.payload.bytes();
        let mut key = KeyIndex::created(at(1), Payload::of(Some(1)));
        assert_eq!(payload(&key, 1), Some(1));
        key.put(at(2), Payload::of(Some(2)));
        assert_eq!((payload(&key, 1), payload(&key, 2)), (Some(1), Some(2)));
        assert!(key.compact(Revision(2)));
        assert_eq!((payload(&key, 2), payload(&key, 9)), (Some(2), Some(2)));
        assert!(key.delete(at(3)));
        assert_eq!((payload(&key, 2), payload(&key, 3)), (Some(2), None));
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
