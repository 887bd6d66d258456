//! The usage of each prefix with a limit: counted once, then updated by a watch.
//!
//! *Invariants.* The count is that of the newest revision that the watch has delivered, without
//! requests in progress. When it may be wrong, because the value before a change was compacted, it
//! starts anew.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::key::prefix_end;
use bytes::Bytes;
use grpc::Status;
use node::requests::plan::Request;
use parking_lot::RwLock;
use prost::Message;
use proto::etcdserverpb::{RangeRequest, WatchCreateRequest};
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use store::{ReadError, Shared, View};

use super::CHECK_INTERVAL;
use super::rules::Prefix;
use crate::core::Core;
use crate::feed::Feed;

/// The pause before a failed count is repeated.
const PAUSE: Duration = Duration::from_secs(1);

/// What is stored under one prefix.
#[derive(Debug)]
pub(crate) struct Usage {
    limit: Prefix,
    keys: AtomicI64,
    bytes: AtomicI64,
    /// Until then nothing is refused.
    is_counted: AtomicBool,
}

/// Every prefix with a limit.
#[derive(Default)]
pub(crate) struct Stored(RwLock<Vec<Arc<Usage>>>);

fn size(row: &KeyValue) -> i64 {
    i64::try_from(row.key.len() + row.value.len()).unwrap_or(i64::MAX)
}

impl Stored {
    /// From now on these are limited.
    pub(super) fn limit(&self, prefixes: &[Prefix], core: &Arc<Core>) {
        let mut all = self.0.write();
        let before = std::mem::take(&mut *all);
        for limit in prefixes {
            let same = before.iter().find(|usage| usage.limit == *limit);
            let usage = same.map(Arc::clone).unwrap_or_else(|| {
                let (keys, bytes, is_counted) = Default::default();
                let usage = Arc::new(Usage { limit: limit.clone(), keys, bytes, is_counted });
                tokio::spawn(follow(Arc::downgrade(core), Arc::downgrade(&usage)));
                usage
            });
            all.push(usage);
        }
    }

    /// Calls `visit` with the keys and bytes of each prefix.
    pub(crate) fn each(&self, mut visit: impl FnMut(&str, i64, i64)) {
        for usage in &*self.0.read() {
            let number = |of: &AtomicI64| of.load(Ordering::Relaxed);
            visit(&usage.limit.prefix, number(&usage.keys), number(&usage.bytes));
        }
    }

    /// The first prefix under which a request does not fit any more.
    pub(super) fn full(&self, store: &Shared, request: &dyn Request) -> Option<String> {
        let all = self.0.read();
        if all.is_empty() {
            return None;
        }
        // Of a key that is written in several ways the longest value counts.
        let mut written: BTreeMap<Bytes, usize> = BTreeMap::new();
        request.stores(&mut |key, value| {
            if all.iter().any(|usage| key.starts_with(usage.limit.prefix.as_bytes())) {
                let longest = written.entry(Bytes::copy_from_slice(key)).or_default();
                *longest = value.len().max(*longest);
            }
        });
        if written.is_empty() {
            return None;
        }
        let view = store.view();
        let change = |(key, value): (&Bytes, &usize)| {
            let now = i64::try_from(key.len() + value).unwrap_or(i64::MAX);
            match row(&view, key) {
                Some(before) => (key.clone(), 0, now - size(&before)),
                None => (key.clone(), 1, now),
            }
        };
        let changes: Vec<_> = written.iter().map(change).collect();
        let full = all.iter().find(|usage| !usage.fits(&changes));
        full.map(|usage| usage.limit.prefix.clone())
    }
}

/// The newest value of a key.
fn row(view: &View, key: &Bytes) -> Option<KeyValue> {
    let request = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    let mut found = None;
    // A read error is reported by the request itself.
    view.range(&request, &mut |row| found = KeyValue::decode(row).ok()).ok()?;
    found
}

impl Usage {
    fn fits(&self, changes: &[(Bytes, i64, i64)]) -> bool {
        let is_under =
            |(key, ..): &&(Bytes, i64, i64)| key.starts_with(self.limit.prefix.as_bytes());
        let changes = || changes.iter().filter(is_under);
        let keys: i64 = changes().map(|(_, keys, _)| keys).sum();
        let bytes: i64 = changes().map(|(_, _, bytes)| bytes).sum();
        let is_within = |used: &AtomicI64, more: i64, max: i64| {
            more <= 0 || used.load(Ordering::Relaxed).saturating_add(more) <= max
        };
        !self.is_counted.load(Ordering::Acquire)
            || is_within(&self.keys, keys, self.limit.keys_max)
                && is_within(&self.bytes, bytes, self.limit.bytes_max)
    }

    fn add(&self, keys: i64, bytes: i64) {
        self.keys.fetch_add(keys, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Applies a change to the count. False when that is not possible.
    fn note(&self, event: &Event) -> bool {
        let (Some(row), before) = (&event.kv, event.prev_kv.as_ref().map(size)) else {
            return true;
        };
        if event.r#type == EventType::Delete as i32 {
            self.add(-1, -before.unwrap_or_default());
            before.is_some()
        } else if row.version == 1 {
            self.add(1, size(row));
            true
        } else {
            self.add(0, size(row) - before.unwrap_or_default());
            before.is_some()
        }
    }
}

/// Counts until the limit is removed.
async fn follow(core: Weak<Core>, usage: Weak<Usage>) {
    while let (Some(core), Some(counted)) = (core.upgrade(), usage.upgrade()) {
        // It is repeated after errors, too.
        drop(count(core, counted, &usage).await);
        tokio::time::sleep(PAUSE).await;
    }
}

async fn count(core: Arc<Core>, usage: Arc<Usage>, wanted: &Weak<Usage>) -> Result<(), Status> {
    let key = Bytes::copy_from_slice(usage.limit.prefix.as_bytes());
    let range_end = Bytes::from(prefix_end(&key));
    let key = if key.is_empty() { Bytes::from_static(&[0]) } else { key };
    let request =
        RangeRequest { key: key.clone(), range_end: range_end.clone(), ..RangeRequest::default() };
    let store = Arc::clone(&core.store);
    let (revision, keys, bytes) = grpc::blocking(move || {
        let view = store.view();
        let (mut keys, mut bytes) = (0, 0);
        view.range(&request, &mut |row| {
            keys += 1;
            bytes += KeyValue::decode(row).map_or(0, |row| size(&row));
        })?;
        Ok((view.revision(), keys, bytes))
    })
    .await?
    .map_err(|error: ReadError| core.damage.status(error))?;
    usage.keys.store(keys, Ordering::Relaxed);
    usage.bytes.store(bytes, Ordering::Relaxed);
    usage.is_counted.store(true, Ordering::Release);
    drop(usage);
    let start_revision = revision.next().get();
    let create =
        WatchCreateRequest { key, range_end, start_revision, prev_kv: true, ..Default::default() };
    let mut feed = Feed::new(&core, create);
    drop(core);
    loop {
        let next = tokio::time::timeout(CHECK_INTERVAL, feed.next()).await;
        let Some(usage) = wanted.upgrade() else { return Ok(()) };
        match next {
            Ok(event) => match event? {
                Some((event, _)) if usage.note(&event) => {}
                _ => return Ok(()),
            },
            Err(_quiet) => {}
        }
    }
}
