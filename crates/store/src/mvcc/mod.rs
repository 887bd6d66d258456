//! Keys with all their revisions: the index in memory, the rows in tables and the database, and
//! views of both that do not change.
//!
//! ```text
//!  writer ── put, delete ──► index (revisions by key) ──┐
//!    │                       tables (rows by revision) ─┼─► View { revision, compacted } ──► reads
//!    └── entry complete: publish the next View ─────────┘
//! ```
//!
//! *Invariants.*
//! 1. `compacted <= revision`; a read at `r` is answered for `compacted <= r <= revision`.
//! 2. A view is published after a complete entry: no reader sees half a transaction.
//! 3. What a view of revision `r` shows does not change while it lives; when a compaction above `r`
//!    has begun, reads through the index fail instead.
//!
//! *Contract.* `server/storage/mvcc` and `server/etcdserver/txn` of etcd v3.7.

pub mod revision;

mod chunk;
pub(crate) mod compact;
mod count;
pub(crate) mod deferred;
mod deleted;
mod groups;
mod hash;
pub(crate) mod index;
pub(crate) mod key_index;
mod merge;
mod pages;
mod pieces;
mod range;
mod recent;
pub(crate) mod row;
pub(crate) mod run;
mod selection;
mod sort;
mod sparse;
mod timeline;
pub(crate) mod txn;
mod view;
pub(crate) mod write;

pub use compact::Swept;
pub use deferred::DeferredRows;
pub use hash::{HashCache, HashKv};
pub use index::IndexSize;
pub use range::RangeSummary;
pub use revision::RevKey;
pub use row::Parts;
pub use selection::{Allowance, Cursor, RowSource, Selection};
pub use txn::{TxnError, TxnPart, is_read_only, read_txn, read_txn_message, select_txn};
pub use view::{Change, View};

pub(crate) use view::Core;
