//! Generates proposal and lease IDs that differ across members and restarts, without coordination.
//!
//! A response is matched to its request by the ID alone. etcd counts from the start time, so two
//! members whose IDs end in the same 16 bits can use the same numbers at the same time, and so can
//! two runs of a member whose clock was set back. Here the counter begins at a random one of 2^48
//! numbers.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::mutant;
use crate::{LeaseId, MemberId, RequestId};

/// An ID generator. An ID consists of the low 16 bits of the member ID and a 48-bit counter
/// (etcd v3.7, `pkg/idutil/id.go`).
#[derive(Debug)]
pub struct RequestIds {
    prefix: u64,
    suffix: AtomicU64,
}

const SUFFIX_BITS: u32 = 48;
const SUFFIX_MASK: u64 = (1 << SUFFIX_BITS) - 1;

impl RequestIds {
    /// Creates the generator of `member`, which counts up from the number `random`.
    pub fn new(member: MemberId, random: u64) -> Self {
        mutant!(SameFirstRequestId, let random = 0);
        Self { prefix: member.0 << SUFFIX_BITS, suffix: AtomicU64::new(random) }
    }

    /// Returns the next proposal ID.
    pub fn next(&self) -> RequestId {
        let suffix = self.suffix.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        RequestId(self.prefix | (suffix & SUFFIX_MASK))
    }

    /// Returns whether `member` could have generated `id`. False positives are possible, because
    /// two member IDs can share their low 16 bits.
    pub const fn may_be_of(id: RequestId, member: MemberId) -> bool {
        id.0 >> SUFFIX_BITS == (member.0 << SUFFIX_BITS) >> SUFFIX_BITS
    }

    /// Returns a positive lease ID, for a grant request in which the client did not choose one.
    pub fn next_lease(&self) -> LeaseId {
        loop {
            let id = (self.next().0 & (i64::MAX as u64)).cast_signed();
            if id != 0 {
                return LeaseId(id);
            }
        }
    }
}

#[cfg(feature = "search")]
impl RequestIds {
    /// The state of the generator, for [`Self::rewind`].
    pub fn position(&self) -> u64 {
        self.suffix.load(Ordering::Relaxed)
    }

    /// Returns to an earlier state, so that a search can try another step from there.
    pub fn rewind(&self, position: u64) {
        self.suffix.store(position, Ordering::Relaxed);
    }
}

#[cfg(feature = "search")]
impl std::hash::Hash for RequestIds {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        (self.prefix, self.position()).hash(hasher);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_carry_the_member_and_a_counter() {
        let ids = RequestIds::new(MemberId(0x1234_5678_9abc_def0), 0x0102_0304_0506_0700);
        assert_eq!(ids.next().0, 0xdef0_0304_0506_0701);
        assert_eq!(ids.next().0, 0xdef0_0304_0506_0702);
        assert_eq!(ids.next_lease().0, 0x5ef0_0304_0506_0703);
        assert!(RequestIds::may_be_of(ids.next(), MemberId(0x1234_5678_9abc_def0)));
        assert!(!RequestIds::may_be_of(ids.next(), MemberId(0x1234_5678_9abc_def1)));
    }
}
