//! The index's record of one change: its revision and the size of its payload, in 16 bytes.

use base::Revision;

use super::revision::RevKey;

/// The encoded size of a row's value and lease, which the index does not store. May be unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Payload(u32);

impl Payload {
    pub(super) const UNKNOWN: Self = Self(u32::MAX);

    pub(crate) fn of(bytes: Option<usize>) -> Self {
        bytes.and_then(|bytes| u32::try_from(bytes).ok()).map_or(Self::UNKNOWN, Self)
    }

    pub(crate) fn bytes(self) -> Option<usize> {
        (self != Self::UNKNOWN).then_some(self.0 as usize)
    }
}

/// A [`RevKey`] and a [`Payload`]. The payload takes the unused half of the sub revision, because
/// an index holds millions of these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SizedRev {
    pub(super) main: Revision,
    /// The sub revision in the upper 32 bits and the payload in the lower. A larger sub revision,
    /// which only a file can contain, is stored as its negative complement, without a payload.
    packed: i64,
}

impl SizedRev {
    pub(super) fn new(at: RevKey, payload: Payload) -> Self {
        let fits = i32::try_from(at.sub).is_ok();
        let packed = if fits { at.sub << 32 | i64::from(payload.0) } else { !at.sub };
        Self { main: at.main, packed }
    }

    pub(super) fn at(self) -> RevKey {
        RevKey::new(self.main, if self.packed < 0 { !self.packed } else { self.packed >> 32 })
    }

    pub(super) fn payload(self) -> Payload {
        if self.packed < 0 { Payload::UNKNOWN } else { Payload(self.packed as u32) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_sub_revision_survives_and_small_ones_keep_the_payload() {
        assert_eq!(size_of::<SizedRev>(), size_of::<RevKey>());
        for sub in [0, 1, (1 << 31) - 1, 1 << 31, 1 << 32, i64::MAX / 2] {
            for payload in [Payload(0), Payload(u32::MAX - 1), Payload::UNKNOWN] {
                let at = RevKey::new(Revision(7), sub);
                let rev = SizedRev::new(at, payload);
                let expected = if sub < 1 << 31 { payload } else { Payload::UNKNOWN };
                assert_eq!((rev.at(), rev.payload()), (at, expected));
            }
        }
    }
}
