//! Limits the number of concurrent TLS handshakes. At the limit, a new one displaces the oldest.
//!
//! A handshake takes milliseconds when both ends cooperate, so the oldest is the least likely to
//! succeed. Waiting for a free slot instead would let clients that only open connections delay all
//! other clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The set of handshakes in progress.
#[derive(Debug, Clone)]
pub(super) struct Handshakes {
    max: usize,
    open: Arc<Mutex<Open>>,
}

#[derive(Debug, Default)]
struct Open {
    next: u64,
    /// Dropping a sender displaces its handshake.
    handshakes: BTreeMap<u64, oneshot::Sender<()>>,
}

/// The slot of one handshake.
#[derive(Debug)]
pub(super) struct Slot {
    number: u64,
    handshakes: Handshakes,
    ended: oneshot::Receiver<()>,
}

impl Handshakes {
    pub(super) fn new(max: usize) -> Self {
        Self { max: max.max(1), open: Arc::default() }
    }

    /// Takes a slot for a handshake, displacing the oldest handshake if no slot is free.
    pub(super) fn enter(&self) -> Slot {
        let (sender, ended) = oneshot::channel();
        let mut open = self.open.lock();
        if open.handshakes.len() >= self.max {
            open.handshakes.pop_first();
        }
        let number = open.next;
        open.next += 1;
        open.handshakes.insert(number, sender);
        Slot { number, handshakes: self.clone(), ended }
    }

    /// The number of handshakes in progress.
    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.open.lock().handshakes.len()
    }
}

impl Slot {
    /// Waits until another handshake takes the slot.
    pub(super) async fn lost(&mut self) {
        // No value is ever sent; the receiver completes when the sender is dropped.
        drop((&mut self.ended).await);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.handshakes.open.lock().handshakes.remove(&self.number);
    }
}
