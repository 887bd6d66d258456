//! Computes the responses of `quorate.v1` from etcd's API.
//!
//! *Invariants.* One response describes one revision. The memory is bounded by the size of the
//! response and of a few pages. Values are read only where their size or content is needed.
//! Only kine needs more: its keys are first copied and sorted.

mod history;
pub(crate) mod scan;
mod sizes;
mod sorted;
pub(crate) mod span;
pub(crate) mod subtree;
pub(crate) mod watch;

use bytes::Bytes;
use keyspace::{
    KeySize, Level, PAGE_BYTES_MAX, PAGE_ITEMS, Pattern, PatternError, Tally, page_items,
};
use prost::Message as _;
use proto::quorate::v1::{
    FindMatch, FindRequest, FindResponse, ListEntry, ListRequest, ListResponse, UsageRequest,
    UsageResponse,
};
use tonic::Status;

use crate::Explorer;
pub(crate) use history::history;
use scan::Scan;
use sizes::Sizes;
use span::Span;
use subtree::Subtree;

/// A page of a search ends after this many keys or bytes, so that its matches appear soon.
const SEARCHED_KEYS_MAX: i64 = 50_000;
const SEARCHED_BYTES_MAX: usize = 64 << 20;

/// Reports how many keys of a subtree a call has passed.
struct Progress<'a> {
    explorer: &'a Explorer,
    passed: i64,
    total: i64,
}

impl<'a> Progress<'a> {
    /// Starts after the keys of the earlier pages.
    async fn new(
        explorer: &'a Explorer,
        subtree: &Subtree<'_>,
        start: &Bytes,
    ) -> Result<Progress<'a>, Status> {
        let passed = subtree.count(&Span::before(Some(start.clone()))).await?;
        Ok(Progress { explorer, passed, total: subtree.keys })
    }

    fn add(&mut self, keys: i64) {
        self.passed += keys;
        (self.explorer.progress)(self.passed.cast_unsigned(), self.total.cast_unsigned());
    }
}

pub(crate) async fn list(
    explorer: &Explorer,
    request: &ListRequest,
) -> Result<ListResponse, Status> {
    let subtree = explorer.subtree(&request.prefix, request.revision, request.serializable).await?;
    let subtree = subtree.sorted().await?;
    let mut progress = Progress::new(explorer, &subtree, &request.start).await?;
    let mut scan = Scan::new(&subtree, &Span::starting_at(&request.start), true);
    let level = Level::new(&request.prefix, &request.separator);
    let limit = page_items(request.limit, PAGE_ITEMS);
    let (mut page, mut sizes, mut bytes) = (ListResponse::default(), Sizes::default(), 0);
    while let Some(row) = scan.next().await? {
        let directory = level.directory_of(&row.key);
        let key = Bytes::copy_from_slice(directory.unwrap_or(&row.key));
        if page.entries.len() == limit || bytes >= PAGE_BYTES_MAX {
            page.next = key;
            break;
        }
        bytes += key.len();
        let mut entry = ListEntry { key, keys: 1, ..ListEntry::default() };
        if let Some(directory) = directory {
            entry.is_directory = true;
            entry.keys += scan.skip(&Span::prefix(directory)).await?;
        } else {
            (entry.mod_revision, entry.version) = (row.mod_revision, row.version);
            sizes.want(&entry.key, progress.passed);
        }
        progress.add(entry.keys);
        page.entries.push(entry);
    }
    let keys = page.entries.iter_mut().filter(|entry| !entry.is_directory);
    sizes.fill(&subtree, keys.map(|it| (&it.key, &mut it.bytes)).collect()).await?;
    Ok(ListResponse { header: Some(subtree.header), keys: subtree.keys, ..page })
}

pub(crate) async fn usage(
    explorer: &Explorer,
    request: &UsageRequest,
) -> Result<UsageResponse, Status> {
    let subtree = explorer.subtree(&request.prefix, 0, request.serializable).await?;
    let subtree = subtree.sorted().await?;
    let mut progress = Progress::new(explorer, &subtree, &request.start).await?;
    let mut scan = Scan::new(&subtree, &Span::starting_at(&request.start), false);
    let mut tally = Tally::new(request);
    while let Some(row) = scan.next().await? {
        let size = KeySize { keys: 1, live_bytes: row.encoded_len() as i64, ..KeySize::default() };
        if !tally.add(&row.key, size) {
            break;
        }
        progress.add(1);
    }
    Ok(UsageResponse { header: Some(subtree.header), is_history_unknown: true, ..tally.finish() })
}

pub(crate) async fn find(
    explorer: &Explorer,
    request: &FindRequest,
) -> Result<FindResponse, Status> {
    let invalid = |error: PatternError| Status::invalid_argument(error.to_string());
    let mut pattern = Pattern::new(request).map_err(invalid)?;
    let subtree = explorer.subtree(&request.prefix, request.revision, request.serializable).await?;
    let subtree = subtree.sorted().await?;
    let mut progress = Progress::new(explorer, &subtree, &request.start).await?;
    let keys_only = !pattern.reads_values();
    let mut scan = Scan::new(&subtree, &Span::starting_at(&request.start), keys_only);
    let limit = page_items(request.limit, PAGE_ITEMS);
    let (mut page, mut sizes) = (FindResponse::default(), Sizes::default());
    let (mut bytes, mut searched_bytes) = (0, 0);
    while let Some(row) = scan.next().await? {
        let is_full = page.matches.len() == limit || bytes >= PAGE_BYTES_MAX;
        if is_full || page.searched == SEARCHED_KEYS_MAX || searched_bytes >= SEARCHED_BYTES_MAX {
            page.next = Bytes::copy_from_slice(&row.key);
            break;
        }
        if let Some(excerpt) = pattern.find(&row.key, &row.value).map_err(invalid)? {
            let key = Bytes::copy_from_slice(&row.key);
            if keys_only {
                sizes.want(&key, page.searched);
            }
            bytes += key.len() + excerpt.len();
            page.matches.push(FindMatch {
                key,
                bytes: row.encoded_len() as i64,
                mod_revision: row.mod_revision,
                excerpt: Bytes::copy_from_slice(excerpt),
            });
        }
        page.searched += 1;
        searched_bytes += row.encoded_len();
        progress.add(1);
    }
    let matches = page.matches.iter_mut().map(|it| (&it.key, &mut it.bytes)).collect();
    sizes.fill(&subtree, matches).await?;
    Ok(FindResponse { header: Some(subtree.header), keys: subtree.keys, ..page })
}
