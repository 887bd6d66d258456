//! Generates proposal and lease IDs that are unique across members and restarts, without
//! coordination.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::{LeaseId, MemberId, RequestId};

/// An ID generator. An ID consists of the low 16 bits of the member ID, 40 bits of the start time
/// in milliseconds, and an 8-bit counter that overflows into the time bits (etcd v3.7,
/// `pkg/idutil/id.go`).
#[derive(Debug)]
pub struct RequestIds {
    prefix: u64,
    suffix: AtomicU64,
}

const SUFFIX_BITS: u32 = 48;
const SUFFIX_MASK: u64 = (1 << SUFFIX_BITS) - 1;

impl RequestIds {
    /// Creates the generator of `member`, which started at the wall-clock time `unix_ms`.
    pub const fn new(member: MemberId, unix_ms: u64) -> Self {
        let time = unix_ms & ((1 << 40) - 1);
        Self { prefix: member.0 << SUFFIX_BITS, suffix: AtomicU64::new(time << 8) }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_carry_member_time_and_counter() {
        let ids = RequestIds::new(MemberId(0x1234_5678_9abc_def0), 0x0001_0203_0405_0607);
        assert_eq!(ids.next().0, 0xdef0_0304_0506_0701);
        assert_eq!(ids.next().0, 0xdef0_0304_0506_0702);
        assert_eq!(ids.next_lease().0, 0x5ef0_0304_0506_0703);
        assert!(RequestIds::may_be_of(ids.next(), MemberId(0x1234_5678_9abc_def0)));
        assert!(!RequestIds::may_be_of(ids.next(), MemberId(0x1234_5678_9abc_def1)));
    }
}
