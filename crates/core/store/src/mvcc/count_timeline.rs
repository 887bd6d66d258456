//! The revisions at which a group's keys were created and deleted. With these, counting the keys at
//! an old revision takes two binary searches.
//!
//! ```text
//!  created: 4 4 │ 9 12      deleted: 5 │ 11       3 exist now; at 7: 3 - 2 + 1
//! ```
//!
//! *Invariants.* Both lists are sorted and hold exactly the creations and deletions after `since`.
//!
//! *Absent.* Which key each revision belongs to. That is recorded in the keys' own revisions.

use base::Revision;

use super::chunk::Chunk;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct CountTimeline {
    since: Revision,
    created: Vec<Revision>,
    deleted: Vec<Revision>,
}

impl CountTimeline {
    /// Builds the timeline of the keys in `chunks` after `since`, which must not be compacted.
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

    /// The oldest revision for which the timeline can compute a count.
    pub(super) fn since(&self) -> Revision {
        self.since
    }

    /// The number of keys that existed at revision `at`, given that `live` keys exist now.
    pub(super) fn live_at(&self, at: Revision, live: usize) -> Option<usize> {
        let after = |list: &[Revision]| list.len() - list.partition_point(|each| *each <= at);
        (self.since <= at).then(|| live + after(&self.deleted) - after(&self.created))
    }

    /// Records the creation or deletion of a key at `at`, which must be the newest revision.
    pub(super) fn push(&mut self, at: Revision, is_creation: bool) {
        let list = if is_creation { &mut self.created } else { &mut self.deleted };
        assert!(self.since < at && list.last() <= Some(&at), "revisions must not decrease");
        if list.len() == list.capacity() {
            // Grow by a quarter instead of doubling: until the first compaction, every key is
            // listed.
            list.reserve_exact(list.len() / 4 + 16);
        }
        list.push(at);
    }

    /// Drops the creations and deletions up to revision `at`.
    pub(super) fn compact(&mut self, at: Revision) {
        if at <= self.since {
            return;
        }
        self.since = at;
        for list in [&mut self.created, &mut self.deleted] {
            *list = list[list.partition_point(|each| *each <= at)..].to_vec();
        }
    }

    /// Removes the entries of `part`, whose keys have moved to another group.
    pub(super) fn subtract(&mut self, part: &Self) {
        for (list, part) in [(&mut self.created, &part.created), (&mut self.deleted, &part.deleted)]
        {
            let mut part = part.iter().peekable();
            list.retain(|at| part.next_if(|next| *next == at).is_none());
            assert!(part.next().is_none(), "a timeline includes all changes of its keys");
            list.shrink_to_fit();
        }
    }

    /// Merges in the timeline of keys that have joined the group.
    pub(super) fn append(&mut self, other: &mut Self) {
        self.compact(other.since);
        other.compact(self.since);
        self.created.append(&mut other.created);
        self.deleted.append(&mut other.deleted);
        // The stable sort merges two ascending runs in one pass.
        self.created.sort();
        self.deleted.sort();
    }

    /// The heap memory of the timeline.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        (self.created.capacity() + self.deleted.capacity()) * size_of::<Revision>()
    }

    /// The number of recorded creations and deletions.
    pub(super) fn len(&self) -> usize {
        self.created.len() + self.deleted.len()
    }
}
