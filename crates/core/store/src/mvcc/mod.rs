//! The multi-version key-value store: an in-memory index of keys and revisions, the rows in
//! memtables and the database, and immutable views of both.
//!
//! ```text
//!  writer ── put, delete ──► index (revisions by key) ──┐
//!    │                       tables (rows by revision) ─┼─► View { revision, compacted } ──► reads
//!    └── entry complete: publish the next View ─────────┘
//! ```
//!
//! *Invariants.*
//! 1. `compacted <= revision`, and a read at `r` succeeds for `compacted <= r <= revision`.
//! 2. A view is published only after a complete entry, so no reader sees half a transaction.
//! 3. A view's content at revision `r` never changes. Once a compaction beyond `r` has started,
//!    reads that use the index fail instead.
//!
//! *Contract.* `server/storage/mvcc` and `server/etcdserver/txn` of etcd v3.7.

pub mod revision;

mod chunk;
pub(crate) mod compact;
mod count;
mod count_timeline;
pub(crate) mod deferred;
mod deleted;
mod deleted_key;
mod digest;
mod groups;
mod hash;
pub(crate) mod index;
#[cfg(not(feature = "no-invariants"))]
mod invariants;
mod inventory;
pub(crate) mod key_index;
mod merge;
mod pages;
mod pieces;
mod range;
mod ranked;
pub(crate) mod row;
mod row_queue;
pub(crate) mod run;
pub(crate) mod running;
mod selection;
mod sort;
mod sparse;
mod stamp;
pub(crate) mod txn;
mod view;
pub(crate) mod write;

pub use compact::{SliceWork, Swept};
pub use deferred::DeferredRows;
pub use digest::Digest;
pub use hash::HashCache;
pub use index::IndexSize;
pub use inventory::{KeyScan, KeySpace, LiveKey};
pub use range::RangeSummary;
pub use revision::RevKey;
pub use row::Parts;
pub use running::Digests;
pub use selection::{Allowance, Cursor, RowSource, Selection};
pub use txn::{TxnError, TxnPart, is_read_only, read_txn, read_txn_message, select_txn};
pub use view::{Change, View};

pub(crate) use view::Core;
