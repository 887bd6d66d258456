//! Distributes changes to watchers.
//!
//! ```text
//!              ┌────────── synced: the hub matches and queues ◄──── subscribe() ───┐
//!  publish ──► Hub                                                                 │
//!              └── queue full ──► lagging, from revision r ──► reads history ──────┘
//!                                 (the stream's own task, in bounded slices)
//! ```
//!
//! *Invariants.*
//! 1. A subscription receives every matching change from its start revision onwards exactly once,
//!    in revision order, with all changes of one revision in one batch.
//! 2. A watcher is always either subscribed or reading history. If its queue is full, the first
//!    missed revision is recorded and the watcher reads history from there.
//! 3. An event is encoded once for all watchers.
//! 4. Publishing never waits for a watcher.
//!
//! *Absent.* Allocating watch IDs, responses and progress (see crate `node`); tasks and sockets.
//!
//! *Contract.* `server/storage/mvcc/watchable_store.go` of etcd v3.7.

mod event;
mod events;
mod hub;
mod intervals;
#[cfg(not(feature = "no-invariants"))]
mod invariants;
mod matcher;
mod memory;
mod pin;
mod queue;
mod stored;

pub use event::Filter;
pub use events::{Event, Events, Position};
pub use hub::{Behind, Hub, SubscriptionId, Watched};
pub use matcher::Matcher;
pub use memory::{EVENT_OVERHEAD_BYTES, EventMemory};
pub use pin::{Hold, Pin};
pub use queue::{Batch, Drained, Lagging, Queue};
pub use stored::Stored;
