//! Applies committed requests to the replicated state, deterministically.
//!
//! ```text
//!  entries ─► Store::apply ─► tables ─► freeze ─► (a batch for the database)
//!                 │
//!                 └─► Shared: views, leases, watchers, members, alarms ─► readers
//! ```
//!
//! [`mvcc`] explains how keys and their history are stored.
//!
//! *Invariants.* The same entries applied to the same state produce the same rows, byte for byte,
//! on every Quorate and etcd member. The current time is passed in as an argument. The crate uses
//! no randomness, no threads, and no I/O except through a database that it is given.

pub mod alarm;
pub mod apply;
pub mod auth;
mod backend;
mod decoded;
pub mod error;
pub mod identity;
mod index_build;
pub mod lease;
mod legacy;
mod load;
pub mod membership;
pub mod mvcc;
mod native;
mod operation;
mod prefetch;
pub mod quota;
mod refused_learners;
mod rejected;
pub mod schema;
mod settings;
mod shared;
mod store;
mod sync;
mod tombstones;
pub mod v2;
mod version;
pub mod watch;

pub use apply::{Applied, ConfChanged, NATIVE_MARK, Response};
pub use decoded::{BadEntry, Decoded};
pub use error::{ApplyError, ConfChangeError, Damage, Fatal, OpenError, ReadError};
pub use index_build::{Join, in_turn};
pub use legacy::{is_legacy_entry, is_native, is_of_users, is_publication};
pub use load::history;
pub use membership::{Downgrade, Member};
pub use mvcc::{
    Allowance, Change, Cursor, DeferredRows, Digest, Digests, IndexSize, KeyScan, KeySpace,
    LiveKey, RangeSummary, RevKey, RowSource, Selection, SliceWork, Swept, TxnError, TxnPart, View,
    is_read_only, read_txn, read_txn_message, select_txn,
};
pub use operation::{Counts, Operation};
pub use shared::Shared;
pub use store::{Frozen, HASHED_BYTES_MAX, Store, StoreOptions};
pub use version::Version;
