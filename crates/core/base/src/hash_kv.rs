//! The answer of `HashKV`, and the one rule that says whether two answers are comparable.
//!
//! *Invariants.* Two members with the same log, Quorate or etcd, never have hashes that
//! [`HashKv::compare`] calls different. It does not matter which of them has cached a hash, has
//! restarted, or is still compacting.
//!
//! *Contract.* `server/storage/mvcc/hash.go` of etcd v3.7.

use crate::Revision;

/// The hash of no rows: the CRC-32C of the bucket's name, `key`.
const NO_ROWS: u32 = 0x40a4_756d;

/// The hash of the key space up to a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashKv {
    /// The CRC-32C of the hashed rows.
    pub hash: u32,
    /// The compaction revision at the time of hashing, or the previous one for a compaction's hash.
    pub compact_revision: Revision,
    /// The last revision that the hash covers.
    pub hash_revision: Revision,
    /// Whether a key is known to exist at `hash_revision`.
    pub has_keys: bool,
}

/// What two hashes say about the data of their members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// The members have the same history.
    Equal,
    /// The members have different histories.
    Different,
    /// The hashes prove nothing.
    Incomparable,
}

impl HashKv {
    /// Reads the answer to a request for revision `asked`, from a member at revision `latest`. The
    /// answer's own `hash_revision` is not used, because etcd before 3.6 omits it.
    pub fn of_answer(
        asked: Revision,
        hash: u32,
        compact_revision: Revision,
        latest: Revision,
    ) -> Self {
        // 0 asks for the latest revision, unless the hash of a compaction at 0 is still cached.
        let is_cached = hash == NO_ROWS && compact_revision < Revision(0) && latest > Revision(1);
        let hash_revision = if asked == Revision(0) && !is_cached { latest } else { asked };
        Self { hash, compact_revision, hash_revision, has_keys: false }
    }

    /// Whether every intact member has this hash for these revisions. If no key exists, etcd hashes
    /// whichever compacted rows it still stores, but the hash of a compaction omits them.
    pub fn is_unambiguous(self) -> bool {
        self.has_keys || self.compact_revision <= Revision(0)
    }

    /// Hashes are comparable if they cover the same revisions after the same compaction. They prove
    /// a difference only if one of them [is unambiguous](Self::is_unambiguous).
    pub fn compare(self, other: Self) -> Comparison {
        let span = |it: Self| (it.compact_revision.max(Revision(0)), it.hash_revision);
        if span(self) != span(other) {
            Comparison::Incomparable
        } else if self.hash == other.hash {
            Comparison::Equal
        } else if self.is_unambiguous() || other.is_unambiguous() {
            Comparison::Different
        } else {
            Comparison::Incomparable
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Comparison::{Different, Equal, Incomparable};
    use super::*;

    fn hash(hash: u32, compacted: i64, at: i64, has_keys: bool) -> HashKv {
        let (compact_revision, hash_revision) = (Revision(compacted), Revision(at));
        HashKv { hash, compact_revision, hash_revision, has_keys }
    }

    #[test]
    fn only_unambiguous_hashes_of_the_same_revisions_differ() {
        for (one, other, expected) in [
            (hash(7, 3, 9, true), hash(7, 3, 9, false), Equal),
            (hash(7, 3, 9, false), hash(7, 3, 9, false), Equal),
            (hash(7, -1, 9, true), hash(7, 0, 9, true), Equal),
            (hash(7, 3, 9, true), hash(8, 3, 9, false), Different),
            (hash(7, -1, 9, false), hash(8, 0, 9, false), Different),
            (hash(7, 3, 9, false), hash(8, 3, 9, false), Incomparable),
            (hash(7, 3, 9, true), hash(8, 9, 9, true), Incomparable),
            (hash(7, 3, 9, true), hash(8, 3, 10, true), Incomparable),
        ] {
            assert_eq!(
                [one.compare(other), other.compare(one)],
                [expected; 2],
                "{one:?} {other:?}"
            );
        }
    }

    #[test]
    fn the_cached_hash_of_revision_zero_does_not_cover_the_latest_revision() {
        let covered = |asked, hash, compacted, latest| {
            let answer =
                HashKv::of_answer(Revision(asked), hash, Revision(compacted), Revision(latest));
            answer.hash_revision.0
        };
        assert_eq!(covered(0, NO_ROWS, -1, 9), 0);
        assert_eq!(covered(0, NO_ROWS, -1, 1), 1);
        assert_eq!(covered(0, NO_ROWS, 9, 9), 9);
        assert_eq!(covered(0, 7, -1, 9), 9);
        assert_eq!(covered(5, 7, -1, 9), 5);
    }
}
