//! The database: buckets of rows in a single bbolt-format file, written in sorted batches.
//!
//! ```text
//! Batch --merge--> new pages --write, sync--> meta page --write, sync--> View
//!                    ^                                                     |
//!                    +--- pages that no live view can reach <--- drop -----+
//! ```
//!
//! The file is a copy-on-write B+tree of B+trees. The top tree maps bucket names to buckets, and
//! each bucket maps keys to values. Commits alternate between two meta pages, which point to the
//! current top tree. A [`View`] is one state; its pages are not overwritten while it exists.
//!
//! `pager.rs` explains with an example how views share pages, and when a page is reused. `db.rs`
//! has the steps of a commit.
//!
//! *Invariants.*
//! 1. Every page reachable from the newest durable meta page is durable, and is not overwritten
//!    until a newer meta page is durable. So a power loss at any moment leaves either the last
//!    commit or the commit in progress intact. `docs/internals/formats.md` has the full argument.
//! 2. Free pages, live pages and retired pages (which old views still read) are disjoint, and
//!    together they cover all pages below the high-water mark.
//! 3. After a failed write or sync, every commit fails.
//! 4. A page read from disk is verified against its checksum, if the checksum is known. `journal`
//!    stores the checksums across restarts.
//!
//! *Absent.* An on-disk freelist (opening walks the trees instead), memory mapping, concurrent
//! writers, and writing to nested buckets.
//!
//! *Contract.* go.etcd.io/bbolt v1.5.0 as etcd v3.7 configures it
//! (`server/storage/backend/backend.go`): no freelist in the file, and locking with flock.

mod batch;
mod cache;
mod db;
mod error;
mod freelist;
mod image;
mod incoming;
#[cfg(not(feature = "no-invariants"))]
mod invariants;
mod journal;
mod lookup;
mod meta;
mod open;
mod page;
mod pager;
mod previous;
mod reach;
mod rewrite;
mod run;
mod scan;
mod scrub;
mod shrink;
mod sums;
mod view;
mod write;

pub use batch::Batch;
pub use db::{Database, Options, STEP};
pub use error::Error;
pub use image::Image;
pub use incoming::Incoming;
pub use lookup::Lookup;
pub use meta::Seal;
pub use previous::Previous;
pub use scan::{LentRow, Scan};
pub use view::View;

#[cfg(test)]
mod tests;
