//! Accounts for the memory of all that watchers have not received yet: encoded events, references,
//! pinned views and send buffers.

use std::sync::Arc;

use bytes::Bytes;

use crate::sync::{AtomicUsize, Ordering};

/// The size of the budget, unless [`EventMemory::set_limit`] lowers it.
const EVENT_BYTES_MAX: usize = 512 << 20;

/// The approximate memory that an encoded event takes besides its bytes.
pub const EVENT_OVERHEAD_BYTES: usize = 192;

/// The memory budget of a member's watchers.
#[derive(Debug)]
pub struct EventMemory {
    bytes: AtomicUsize,
    limit: AtomicUsize,
}

impl EventMemory {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { bytes: 0.into(), limit: EVENT_BYTES_MAX.into() })
    }

    /// The bytes in use.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Resizes the budget.
    pub fn set_limit(&self, bytes: usize) {
        self.limit.store(bytes.min(EVENT_BYTES_MAX), Ordering::Relaxed);
    }

    /// Whether half of the budget is in use. The rest is for streams that keep up.
    pub fn is_scarce(&self) -> bool {
        self.bytes() > self.limit.load(Ordering::Relaxed) / 2
    }

    /// Whether the whole budget is in use.
    pub fn is_full(&self) -> bool {
        self.bytes() > self.limit.load(Ordering::Relaxed)
    }

    /// Charges a buffer until its last clone is dropped.
    pub fn hold(self: &Arc<Self>, buffer: Bytes) -> Bytes {
        Bytes::from_owner(self.charge(buffer.len() + EVENT_OVERHEAD_BYTES, buffer))
    }

    pub(super) fn charge<T>(self: &Arc<Self>, bytes: usize, value: T) -> Charged<T> {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Charged { value, bytes, memory: Arc::clone(self) }
    }
}

/// A value that counts against the budget until it is dropped.
#[derive(Debug)]
pub(super) struct Charged<T> {
    pub(super) value: T,
    bytes: usize,
    memory: Arc<EventMemory>,
}

impl AsRef<[u8]> for Charged<Bytes> {
    fn as_ref(&self) -> &[u8] {
        &self.value
    }
}

impl<T> Drop for Charged<T> {
    fn drop(&mut self) {
        self.memory.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
