//! Counts the keys and bytes under a prefix with an initial scan, and then follows changes with a
//! watch.
//!
//! *Invariants.* If an event's previous value was compacted, the count could become wrong, so the
//! counter starts over with a new scan.

use std::sync::{Arc, Weak};
use std::time::Duration;

use base::Revision;
use base::key::prefix_end;
use bytes::Bytes;
use grpc::Status;
use prost::Message;
use proto::etcdserverpb::{RangeRequest, WatchCreateRequest};
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use store::ReadError;

use super::CHECK_INTERVAL;
use super::rules::Amount;
use super::usage::Usage;
use crate::state::core::Core;
use crate::state::feed::Feed;

/// The pause before counting starts over.
const PAUSE: Duration = Duration::from_millis(100);

/// The combined size of a key and its value, in bytes.
pub(super) fn size(row: &KeyValue) -> i64 {
    i64::try_from(row.key.len() + row.value.len()).unwrap_or(i64::MAX)
}

/// Keeps the count of a prefix up to date until its limit is removed.
pub(super) async fn run(core: Weak<Core>, usage: Weak<Usage>) {
    while let Some(core) = core.upgrade()
        && let Some(prefix) = usage.upgrade().map(|usage| usage.prefix.clone())
    {
        // Counting starts over after any error, so the error is ignored.
        drop(count(core, &prefix, &usage).await);
        tokio::time::sleep(PAUSE).await;
    }
}

async fn count(core: Arc<Core>, prefix: &str, usage: &Weak<Usage>) -> Result<(), Status> {
    let range_end = Bytes::from(prefix_end(prefix.as_bytes()));
    let key = Bytes::copy_from_slice(if prefix.is_empty() { &[0] } else { prefix.as_bytes() });
    let request =
        RangeRequest { key: key.clone(), range_end: range_end.clone(), ..RangeRequest::default() };
    let (revision, mut stored) = scan(&core, request).await?;
    let start_revision = revision.next().get();
    let create =
        WatchCreateRequest { key, range_end, start_revision, prev_kv: true, ..Default::default() };
    let (mut feed, store) = (Feed::new(&core, create), Arc::downgrade(&core.store));
    drop(core);
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    while let (Some(usage), Some(store)) = (usage.upgrade(), store.upgrade()) {
        let (update, revision) = (usage.begin_update(), store.revision());
        while let Some(event) = feed.next_until(revision).await? {
            let Some(change) = change_by(&event) else { return Ok(()) };
            stored = stored + change;
        }
        if feed.is_over() {
            return Ok(());
        }
        usage.finish_update(&update, stored);
        let requested = Arc::clone(&usage.wake_counter);
        drop((usage, store));
        tokio::select! {
            received = feed.receive() => received?,
            () = requested.notified() => {}
            _ = checks.tick() => {}
        }
    }
    Ok(())
}

async fn scan(core: &Core, request: RangeRequest) -> Result<(Revision, Amount), Status> {
    let store = Arc::clone(&core.store);
    let scanned = grpc::blocking(move || {
        let (view, mut stored) = (store.view(), Amount::default());
        view.range(&request, &mut |row| {
            stored.keys += 1;
            stored.bytes += KeyValue::decode(row).map_or(0, |row| size(&row));
        })?;
        Ok((view.revision(), stored))
    });
    scanned.await?.map_err(|error: ReadError| core.damage.status(error))
}

/// The change in keys and bytes that an event causes. `None` if the previous value is unknown.
fn change_by(event: &Event) -> Option<Amount> {
    let (row, before) = (event.kv.as_ref()?, event.prev_kv.as_ref().map(size));
    Some(if event.r#type == EventType::Delete as i32 {
        Amount { keys: -1, bytes: -before? }
    } else if row.version == 1 {
        Amount { keys: 1, bytes: size(row) }
    } else {
        Amount { keys: 0, bytes: size(row) - before? }
    })
}
