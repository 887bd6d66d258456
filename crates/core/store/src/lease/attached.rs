//! Which keys are attached to which lease, in a few bytes for each key.
//!
//! *Invariants.* Both sets hold the same pairs, and a key is in at most one pair.

use base::{LeaseId, mutant};
use bytes::{Buf, Bytes};

use super::packed::PackedSet;

const ID_BYTES: usize = size_of::<LeaseId>();

/// The pairs of a key and its lease.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Attached {
    /// Each pair as the key's length, the key and the lease's ID. The length keeps a key from
    /// being the prefix of another.
    by_key: PackedSet,
    /// Each pair as the lease's ID and the key.
    by_lease: PackedSet,
    len: usize,
}

fn key_first(key: &[u8], id: &[u8]) -> Vec<u8> {
    [&key.len().to_be_bytes(), key, id].concat()
}

fn lease_first(id: LeaseId, key: &[u8]) -> Vec<u8> {
    [&id.0.to_be_bytes(), key].concat()
}

impl Attached {
    /// The number of attached keys.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// An estimate of the memory in use.
    pub(super) fn bytes(&self) -> usize {
        self.by_key.bytes() + self.by_lease.bytes()
    }

    pub(super) fn lease_of(&self, key: &[u8]) -> Option<LeaseId> {
        if self.len() == 0 {
            return None;
        }
        let prefix = key_first(key, &[]);
        let pair = self.by_key.first_from(&prefix)?;
        Some(LeaseId(i64::from_be_bytes(pair.strip_prefix(&prefix[..])?.try_into().ok()?)))
    }

    /// The first key of a lease at or after `from`.
    pub(super) fn first_key(&self, id: LeaseId, from: &[u8]) -> Option<Bytes> {
        let pair = self.by_lease.first_from(&lease_first(id, from))?;
        pair.starts_with(&id.0.to_be_bytes()).then(|| Bytes::from(pair).split_off(ID_BYTES))
    }

    /// The keys of a lease, ascending.
    pub(super) fn keys(&self, id: LeaseId) -> impl Iterator<Item = Bytes> {
        let id = id.0.to_be_bytes();
        let pairs = self.by_lease.iter_from(id.into()).take_while(move |it| it.starts_with(&id));
        pairs.map(|pair| {
            let mut key = Bytes::from(pair);
            key.advance(ID_BYTES);
            key
        })
    }

    /// The leases that have keys.
    pub(super) fn leases(&self) -> impl Iterator<Item = LeaseId> {
        let first_from = |id: u64| {
            let pair = self.by_lease.first_from(&id.to_be_bytes())?;
            pair.first_chunk().copied().map(u64::from_be_bytes)
        };
        let ids = std::iter::successors(first_from(0), move |id| first_from(id.checked_add(1)?));
        ids.map(|id| LeaseId(id.cast_signed()))
    }

    /// Moves a key to a lease. ID 0 only detaches the key.
    pub(crate) fn set(&mut self, key: &[u8], id: LeaseId) {
        let old = self.lease_of(key).unwrap_or_default();
        if old == id {
            return;
        }
        if old != LeaseId::default() {
            self.by_key.remove(&key_first(key, &old.0.to_be_bytes()));
            self.len -= 1;
            mutant!(DetachLeavesKey if id == LeaseId::default(), return);
            self.by_lease.remove(&lease_first(old, key));
        }
        if id != LeaseId::default() {
            self.by_key.insert(&key_first(key, &id.0.to_be_bytes()));
            self.by_lease.insert(&lease_first(id, key));
            self.len += 1;
        }
    }

    /// Detaches all keys of a lease.
    pub(super) fn remove(&mut self, id: LeaseId) {
        let mut from = Vec::new();
        while let Some(key) = self.first_key(id, &from) {
            self.set(&key, LeaseId::default());
            from = [&key[..], &[0]].concat();
        }
    }
}
