//! Finds the prefix that takes the most space, by descending into the largest entry of each level.
//!
//! Quorate has the sizes in its index. etcd would have to send every value, so its sizes are
//! estimated from the number of keys and a sample of them.

use std::sync::Arc;

use base::go;
use base::key::prefix_end;
use bytes::Bytes;
use cli::failure::{self, Outcome};
use diagnosis::Observed;
use diagnosis::text::{safe, size};
use explore::Explorer;
use prost::Message as _;
use proto::etcdserverpb as pb;
use proto::quorate::v1::{ListRequest, UsageEntry, UsageRequest};
use tokio::time::{Instant, timeout_at};

use super::TOO_SLOW;
use crate::global::Settings;
use crate::{RequestError, Requester};

const DEPTH_MAX: usize = 8;
/// On etcd, the descent ends at a level with more entries.
const ENTRIES_MAX: i64 = 300;
/// The number of keys that are read from each directory of etcd.
const SAMPLE_KEYS: i64 = 16;

/// The bytes of a key that are shown.
const KEY_BYTES_MAX: usize = 100;

/// A sentence about the largest prefix. At the deadline, it describes the deepest one found.
/// `all` gets the totals of all keys.
pub(super) async fn largest(
    settings: &Settings,
    members: &[Observed],
    all: &mut Option<UsageEntry>,
    deadline: Instant,
) -> Result<Option<String>, String> {
    let answering = members.iter().filter(|it| it.endpoint.is_some() && !it.is_learner());
    let member =
        answering.max_by_key(|it| (it.is_healthy_voter(), it.is_quorate(), !it.is_leader()));
    let member = member.ok_or("no voter answers requests")?;
    let mut found = None;
    let result = timeout_at(deadline, descend(settings, member, all, &mut found)).await;
    let Some(entry) = found else {
        return result.map_err(|_| TOO_SLOW)?.map(|()| None).map_err(|it| safe(it.reason()));
    };
    let (key, keys) = (go::quote(&entry.key[..entry.key.len().min(KEY_BYTES_MAX)]), entry.keys);
    let key = if entry.key.len() > KEY_BYTES_MAX { key + "..." } else { key };
    let what = if entry.is_directory {
        format!("prefix is {key} (keys: {keys})")
    } else {
        format!("key is {key}")
    };
    let history = match entry.history_bytes {
        0 => String::new(),
        bytes => format!(" and {} of history", size(bytes)),
    };
    let method = if member.is_quorate() { "" } else { ", estimated from a sample" };
    Ok(Some(format!(
        "The largest {what}, with {} of data{history}{method}.",
        size(entry.live_bytes)
    )))
}

fn total(entry: &UsageEntry) -> i64 {
    entry.live_bytes.saturating_add(entry.history_bytes)
}

async fn descend(
    settings: &Settings,
    member: &Observed,
    all: &mut Option<UsageEntry>,
    found: &mut Option<UsageEntry>,
) -> Outcome {
    let requester = Arc::new(Requester::to_member(settings, member.endpoint.as_slice()).await?);
    let explorer = Explorer::new(Arc::<Requester>::clone(&requester));
    let mut prefix = Bytes::new();
    for _ in 0..DEPTH_MAX {
        let (entries, sum) = if member.is_quorate() {
            let request = UsageRequest { prefix, serializable: true, ..UsageRequest::default() };
            let level = explorer.usage(&request).await.map_err(RequestError::from)?;
            (level.entries, level.total.unwrap_or_default())
        } else {
            let entries =
                estimate(&requester, &explorer, prefix, member.compact_revision() == Some(0))
                    .await?;
            let sum = |part: fn(&UsageEntry) -> i64| {
                entries.iter().map(part).fold(0, i64::saturating_add)
            };
            let (keys, live_bytes, history_bytes) =
                (sum(|it| it.keys), sum(|it| it.live_bytes), sum(|it| it.history_bytes));
            (entries, UsageEntry { keys, live_bytes, history_bytes, ..UsageEntry::default() })
        };
        all.get_or_insert_with(|| sum.clone());
        let Some(entry) = entries.into_iter().max_by_key(total) else { break };
        // If the space is spread evenly, the parent says more.
        if found.is_some() && total(&entry) < total(&sum) / 4 {
            break;
        }
        prefix = entry.key.clone();
        let is_key = !entry.is_directory;
        // The slash with which most keys begin is no answer.
        if prefix != "/" || is_key {
            *found = Some(entry);
        }
        if is_key {
            break;
        }
    }
    Ok(())
}

/// Estimates one level. Only without any compaction does a key's version count its history.
async fn estimate(
    requester: &Requester,
    explorer: &Explorer,
    prefix: Bytes,
    has_all_versions: bool,
) -> Outcome<Vec<UsageEntry>> {
    let request =
        ListRequest { prefix, limit: ENTRIES_MAX, serializable: true, ..ListRequest::default() };
    let level = explorer.list(&request).await.map_err(RequestError::from)?;
    if !level.next.is_empty() {
        return Err(failure::fail("the keys have too many prefixes; run \"quorate ctl du\""));
    }
    let mut entries = Vec::new();
    for entry in level.entries {
        let mut sample = vec![(entry.bytes, entry.version)];
        if entry.is_directory {
            let request = pb::RangeRequest {
                key: entry.key.clone(),
                range_end: prefix_end(&entry.key).into(),
                limit: SAMPLE_KEYS,
                serializable: true,
                ..pb::RangeRequest::default()
            };
            let rows = requester.read(&rpc::kv::RANGE, &request).await?.kvs;
            sample = rows.iter().map(|row| (row.encoded_len() as i64, row.version)).collect();
        }
        let scale = entry.keys as f64 / sample.len().max(1) as f64;
        let live: f64 = sample.iter().map(|(bytes, _)| *bytes as f64).sum();
        let all: f64 = sample.iter().map(|(bytes, version)| *bytes as f64 * *version as f64).sum();
        entries.push(UsageEntry {
            key: entry.key,
            is_directory: entry.is_directory,
            keys: entry.keys,
            live_bytes: (live * scale) as i64,
            history_bytes: if has_all_versions { ((all - live) * scale) as i64 } else { 0 },
            ..UsageEntry::default()
        });
    }
    Ok(entries)
}
