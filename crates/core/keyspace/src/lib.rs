//! Groups keys into the levels of a tree, sums their sizes, and searches them.
//!
//! The server applies these rules to its index. A client applies the same rules to the keys that it
//! reads from etcd, so that both give the same responses to the requests of `quorate.v1`.
//!
//! *Absent.* Reading keys, and permissions.

mod grouping;
mod level;
mod pattern;
mod ranking;
mod search;
mod tally;

pub use grouping::Grouping;
pub use level::{Level, range_from};
pub use pattern::{Pattern, PatternError};
pub use search::PATTERN_MEMORY_BYTES_MAX;
pub use tally::{KeySize, Tally};

/// The number of entries or matches in a page, if the request names no limit.
pub const PAGE_ITEMS: usize = 1_000;

/// The number of changes in a page of history, if the request names no limit.
pub const HISTORY_PAGE_ITEMS: usize = 100;

/// The most items in any page.
pub const PAGE_ITEMS_MAX: usize = 10_000;

/// A page ends when its keys and values reach this size, so that a response stays within gRPC's
/// default limit of 4 MiB.
pub const PAGE_BYTES_MAX: usize = 512 * 1024;

/// The number of items in a page, for the `limit` of a request.
pub fn page_items(limit: i64, default: usize) -> usize {
    usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(default).min(PAGE_ITEMS_MAX)
}
