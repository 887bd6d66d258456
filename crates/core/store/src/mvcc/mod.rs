//! The multi-version key-value store: an in-memory index of keys and revisions, the rows in
//! memtables and the database, and immutable views of both.
//!
//! A write never changes a stored value. It adds a *row* under a new revision, so readers can go on
//! using older revisions while the writer continues. This is multi-version concurrency control
//! (MVCC). `docs/how-it-works/revisions.md` explains revisions and compaction. The history from
//! that chapter is stored like this:
//!
//! ```text
//!  index: revisions by key     rows: changes by revision          layer
//!  /app/color   2  4  6        2  put /app/color = blue           database
//!  /app/size    3  5 (delete)  3  put /app/size = 10              database
//!                              4  put /app/color = green          database
//!                              5  delete /app/size                frozen memtable
//!                              6  put /app/color = red            active memtable
//! ```
//!
//! To read `/app/color` at revision 5, a reader finds revision 4 in the index, and fetches that
//! row. For `/app/size` it finds a delete, so that key does not exist at revision 5. The index is
//! only in memory, and is rebuilt from the rows at a start. A row is stored under a [`RevKey`],
//! which also numbers the changes within one transaction.
//!
//! New rows go into the active *memtable*, a list in memory. A database commit freezes that table
//! and writes it to disk, while the writer fills a new one (`backend.rs`).
//!
//! There is only one writer, so transactions never conflict. There is no rollback either: a
//! transaction is checked completely before its first change (`txn.rs`). The writer then adds its
//! changes to the index and the memtable, which it shares with the readers. They do not see these
//! changes yet, because each reader has a [`View`], and ignores all revisions after that of its
//! view. Publishing the next view makes the entire transaction visible at once:
//!
//! ```text
//!  writer ── put, delete ──► index (revisions by key) ──┐
//!    │                       tables (rows by revision) ─┼─► View { revision, compacted } ──► reads
//!    └── entry complete: publish the next View ─────────┘
//! ```
//!
//! A view keeps its rows alive, but has no index of its own. A compaction (`compact.rs`) removes
//! old revisions from the shared index, so a read checks for a compaction each time it takes the
//! index's lock.
//!
//! To read the code, follow a put through `write.rs`, `index.rs` and `key_index.rs`, and a read
//! through `view.rs` and `range.rs`. The crate's `store.rs` publishes the views.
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
mod sized_rev;
mod sort;
mod sparse;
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
