//! When the keys of a group were created and deleted: how many of them existed at an old revision
//! takes two binary searches.
//!
//! ```text
//!  created: 4 4 │ 9 12      deleted: 5 │ 11       3 exist now; at 7: 3 - 2 + 1
//! ```
//!
//! *Invariants.* Both lists ascend, and hold each creation and deletion after `since`, no other.
//!
//! *Absent.* Which keys these were: that is in their own revisions.

use base::Revision;

use super::chunk::Chunk;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Timeline {
    since: Revision,
    created: Vec<Revision>,
    deleted: Vec<Revision>,
}

impl Timeline {
    /// What the keys of these chunks tell of the time after `since`, which is not compacted.
    pub(super) fn of<'a>(chunks: impl Iterator<Item = &'a Chunk>, since: Revision) -> Self {
        let (mut created, mut deleted) = (Vec::new(), Vec::new());
        for slot in chunks.filter(|chunk| chunk.totals().newest() > since).flat_map(Chunk::slots) {
            slot.index.generations(|first, delete| {
                created.extend(Some(first).filter(|at| *at > since));
                deleted.extend(delete.filter(|at| *at > since));
            });
        }
        for list in [&mut created, &mut deleted] {
            list.sort_unstable();
            list.shrink_to_fit();
        }
        Self { since, created, deleted }
    }

    /// The oldest revision that it knows.
    pub(super) fn since(&self) -> Revision {
        self.since
    }

    /// How many keys existed at `at`, when `live` do now.
    pub(super) fn live_at(&self, at: Revision, live: usize) -> Option<usize> {
        let after = |list: &[Revision]| list.len() - list.partition_point(|each| *each <= at);
        (self.since <= at).then(|| live + after(&self.deleted) - after(&self.created))
    }

    /// Notes the newest change, which has created a key or deleted one.
    pub(super) fn push(&mut self, at: Revision, is_creation: bool) {
        let list = if is_creation { &mut self.created } else { &mut self.deleted };
        assert!(self.since < at && list.last() <= Some(&at), "changes only ever get newer");
        if list.len() == list.capacity() {
            // Not twice as much: until the first compaction each key is here.
            list.reserve_exact(list.len() / 4 + 16);
        }
        list.push(at);
    }

    /// Forgets what happened up to `at`.
    pub(super) fn compact(&mut self, at: Revision) {
        if at <= self.since {
            return;
        }
        self.since = at;
        for list in [&mut self.created, &mut self.deleted] {
            *list = list[list.partition_point(|each| *each <= at)..].to_vec();
        }
    }

    /// Takes out a part of it, whose keys have left the group.
    pub(super) fn subtract(&mut self, part: &Self) {
        for (list, part) in [(&mut self.created, &part.created), (&mut self.deleted, &part.deleted)]
        {
            let mut part = part.iter().peekable();
            list.retain(|at| part.next_if(|next| *next == at).is_none());
            assert!(part.next().is_none(), "a timeline has what its keys tell");
            list.shrink_to_fit();
        }
    }

    /// Takes in that of keys which have joined the group.
    pub(super) fn append(&mut self, other: &mut Self) {
        self.compact(other.since);
        other.compact(self.since);
        self.created.append(&mut other.created);
        self.deleted.append(&mut other.deleted);
        // The stable sort merges two ascending runs in one pass.
        self.created.sort();
        self.deleted.sort();
    }

    /// Its memory.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        (self.created.capacity() + self.deleted.capacity()) * size_of::<Revision>()
    }

    /// Creations and deletions that it holds.
    pub(super) fn len(&self) -> usize {
        self.created.len() + self.deleted.len()
    }
}
