//! Waits in the queue of keys for a lock or an election.
//!
//! *Absent.* [`node::requests::queue`] builds the requests, and makes the decisions.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use base::WatchId;
use bytes::Bytes;
use grpc::Status;
use node::requests::Rejected;
use node::requests::plan::WatchedKeys;
use node::requests::queue::{Enqueued, LEAVE_PAUSE, LEAVE_TRIES_MAX, OwnKey, Queue, Turn, lookup};
use proto::etcdserverpb::{RangeRequest, ResponseHeader, TxnRequest};
use proto::mvccpb::KeyValue;
use store::View;
use store::watch::{Filter, SubscriptionId, Watched};

use crate::protocols::services::mistakes;
use crate::requests::api::Api;
use crate::requests::pipeline::Permit;
use crate::state::core::Phase;

/// Returns the oldest key, whose owner holds the lock or leads, and the view that it was read from.
/// The queue may be long, so the read runs on the pool and does not block connections.
pub(super) async fn first(
    api: &Arc<Api>,
    queue: &Queue,
) -> Result<(Arc<View>, Option<KeyValue>), Status> {
    let (reading, request) = (Arc::clone(api), queue.first());
    let read = move || {
        let view = reading.store.view();
        let first = read_one(&reading, &view, &request)?;
        Ok((view, first))
    };
    api.pool.run(read).await?
}

/// Reads the single row that a range request selects, if any.
fn read_one(api: &Api, view: &View, request: &RangeRequest) -> Result<Option<KeyValue>, Status> {
    let mut found = None;
    view.range(request, &mut |row| found = Some(Bytes::copy_from_slice(row)))
        .map_err(|error| api.damage.status(error))?;
    found.map(|row| grpc::wire::decode(&row)).transpose()
}

/// The key that a caller waits for, with its creation revision but without its value.
#[derive(Debug)]
struct Predecessor {
    key: Bytes,
    created: i64,
}

impl Predecessor {
    fn of(row: KeyValue) -> Self {
        // Copy the key, because as a slice it would keep the whole row alive.
        Self { key: Bytes::copy_from_slice(&row.key), created: row.create_revision }
    }
}

/// Looks up one key in a view, without its value.
pub(super) fn get(api: &Api, view: &View, key: &Bytes) -> Result<Option<KeyValue>, Status> {
    read_one(api, view, &lookup(key))
}

/// Appends the caller's key to the queue.
pub(super) async fn enqueue(
    permit: &Permit,
    queue: Queue,
    lease: i64,
    value: Option<Bytes>,
) -> Result<Enqueued, Status> {
    let response = permit.write_step(queue.enqueue(lease, value)).await?;
    Ok(queue.enqueued(lease, response))
}

/// Waits until the caller holds the lock or leads. Returns the header of the response, or `None` if
/// the key has been deleted.
pub(super) async fn acquire(
    permit: &Permit,
    call: &Enqueued,
) -> Result<Option<ResponseHeader>, Status> {
    let mut guard = KeyGuard::new(permit, call);
    let Queue { prefix, end } = &call.own_key.queue;
    let keys = WatchedKeys { key: prefix, range_end: end };
    let header = permit.stream(&keys, |api| wait_for_turn(api, permit, call, &mut guard)).await?;
    guard.disarm();
    Ok(header)
}

async fn wait_for_turn(
    api: &Arc<Api>,
    permit: &Permit,
    call: &Enqueued,
    guard: &mut KeyGuard<'_>,
) -> Result<Option<ResponseHeader>, Status> {
    let mut header = call.header.unwrap_or_default();
    if let Some(first) = ahead(api, &call.own_key).await? {
        guard.has_waited = true;
        wait_deletes(api, permit, &call.own_key, first).await?;
        // The lease may have expired, and this member may not have applied that yet.
        api.read_index().await?;
        header = api.member.header(api.store.view().revision());
    }
    let row = get(api, &api.store.view(), &call.own_key.key)?;
    let is_held = match call.turn(row.as_ref()) {
        Turn::Held => true,
        Turn::Lost => false,
        Turn::HeldIf(rewrite) => permit.write_step(rewrite).await?.succeeded,
    };
    Ok(is_held.then_some(header))
}

/// Waits until `first` and all other keys ahead of the caller's are deleted.
async fn wait_deletes(
    api: &Arc<Api>,
    permit: &Permit,
    own: &OwnKey,
    first: Predecessor,
) -> Result<(), Status> {
    let waiter = api.lock_waiters.try_acquire();
    let _waiter = waiter.map_err(|_| Rejected::TooManyRequests)?;
    let mut phase = api.phase.clone();
    let all_gone = async {
        let mut next = Some(first);
        while let Some(predecessor) = next {
            mistakes::check_awaited(api, permit, &predecessor.key);
            deletion(api, &predecessor).await?;
            next = ahead(api, own).await?;
        }
        Ok(())
    };
    tokio::select! {
        gone = all_gone => gone,
        () = Phase::Aborting.reached(&mut phase) => Err(Rejected::Stopped.into()),
    }
}

/// Returns the key directly ahead of the caller's. The queue may be long, so the read runs on the
/// pool and does not block connections.
async fn ahead(api: &Arc<Api>, own: &OwnKey) -> Result<Option<Predecessor>, Status> {
    let (reading, request) = (Arc::clone(api), own.ahead());
    let read = move || read_one(&reading, &reading.store.view(), &request);
    Ok(api.pool.run(read).await??.map(Predecessor::of))
}

/// Abandons the caller's key on drop, unless the caller has received a response about the key.
struct KeyGuard<'a> {
    permit: Permit,
    /// `None` once the key is kept.
    call: Option<&'a Enqueued>,
    has_waited: bool,
    /// Delays a stop of the member until the key is kept or deleted.
    delays_stop: tokio::sync::watch::Receiver<()>,
}

impl<'a> KeyGuard<'a> {
    fn new(permit: &Permit, call: &'a Enqueued) -> Self {
        let delays_stop = permit.pipeline.lock_guard();
        Self { permit: permit.clone(), call: Some(call), has_waited: false, delays_stop }
    }

    /// Keeps the key, because its owner is about to receive a response.
    fn disarm(mut self) {
        self.call = None;
    }
}

impl Drop for KeyGuard<'_> {
    fn drop(&mut self) {
        let Some(request) = self.call.and_then(|call| call.abandon(self.has_waited)) else {
            return;
        };
        // Without a runtime the process is exiting. The key is then deleted when its lease expires.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let leaving = abandon(self.permit.for_cleanup(), request);
            let delays_stop = self.delays_stop.clone();
            runtime.spawn(async move {
                leaving.await;
                drop(delays_stop);
            });
        }
    }
}

/// Deletes an abandoned key. If all attempts fail, the key is deleted when its lease expires.
async fn abandon(permit: Permit, request: TxnRequest) {
    for _ in 0..LEAVE_TRIES_MAX {
        match permit.write_step(request.clone()).await {
            Ok(_) => return,
            Err(status) if status == Rejected::Stopped.into() => return,
            Err(_) => tokio::time::sleep(LEAVE_PAUSE).await,
        }
    }
}

/// A subscription to the watch hub that is cancelled on drop.
struct Subscription<'a> {
    api: &'a Api,
    id: SubscriptionId,
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        self.api.store.hub().unsubscribe(self.id);
        self.api.metrics.watchers_ended.increment();
    }
}

/// Waits until a key is deleted, or until the queue should be read again.
async fn deletion(api: &Api, ahead: &Predecessor) -> Result<(), Status> {
    let watched = Watched {
        key: ahead.key.clone(),
        range_end: Bytes::new(),
        filter: Filter { no_put: true, no_delete: false },
        prev_kv: false,
    };
    let queue = api.store.hub().queue();
    let from = api.store.revision().next();
    // Subscribing fails if a write has just advanced the revision.
    let Ok(id) = api.store.hub().subscribe(&queue, WatchId(0), &watched, from) else {
        return Ok(());
    };
    // Count the subscription as a watcher in the metrics, as the hub does.
    api.metrics.watchers.increment();
    let _subscription = Subscription { api, id };
    // The key may have been deleted before the subscription began.
    let created = get(api, &api.store.view(), &ahead.key)?.map(|row| row.create_revision);
    if created != Some(ahead.created) {
        return Ok(());
    }
    poll_fn(|context| {
        let drained = queue.drain(context.waker());
        let is_quiet = drained.batches.is_empty() && drained.lagging.is_empty();
        if is_quiet { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
    Ok(())
}

#[cfg(test)]
mod tests {

    use proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};

    use super::*;
    use crate::tests::{apply, enable_auth, put, with_member};

    async fn enqueue(permit: &Permit, value: Option<Bytes>) -> Enqueued {
        super::enqueue(permit, Queue::of(b"l"), 1, value).await.unwrap()
    }

    async fn holder(api: &Arc<Api>) -> Option<(i64, Bytes)> {
        first(api, &Queue::of(b"l")).await.unwrap().1.map(|row| (row.create_revision, row.value))
    }

    async fn give_up(api: &Api, permit: &Permit, call: &Enqueued) {
        let mut guard = KeyGuard::new(permit, call);
        guard.has_waited = true;
        drop(guard);
        api.guarded_keys.closed().await;
    }

    #[tokio::test]
    async fn an_abandoned_call_does_not_release_the_lock_of_its_retry() {
        with_member(<_>::default(), async |api| {
            let permit = &Permit::of(api, "");
            apply(api, LeaseGrantRequest { id: 1, ttl: 600 }).await;
            for value in [None, Some("v".into())] {
                let first = enqueue(permit, Some("v".into())).await;
                let retry = enqueue(permit, value).await;
                assert_eq!(retry.own_key.created, first.own_key.created);
                give_up(api, permit, &first).await;
                assert_eq!(holder(api).await, Some((first.own_key.created, "v".into())));
                give_up(api, permit, &retry).await;
                assert_eq!(holder(api).await, None);
            }
        })
        .await;
    }

    #[tokio::test]
    async fn a_key_that_was_deleted_or_created_again_grants_nothing() {
        with_member(<_>::default(), async |api| {
            let permit = &Permit::of(api, "");
            apply(api, LeaseGrantRequest { id: 1, ttl: 600 }).await;
            let first = enqueue(permit, None).await;
            give_up(api, permit, &enqueue(permit, None).await).await;
            assert_eq!(acquire(permit, &first).await, Ok(None));
            apply(api, put("l/2")).await;
            enqueue(permit, None).await;
            assert_eq!(acquire(permit, &first).await, Ok(None));
        })
        .await;
    }

    #[tokio::test]
    async fn an_abandoned_call_does_not_release_the_lock_of_an_earlier_call() {
        with_member(<_>::default(), async |api| {
            let permit = &Permit::of(api, "");
            apply(api, LeaseGrantRequest { id: 1, ttl: 600 }).await;
            let first = enqueue(permit, Some("v".into())).await;
            let second = enqueue(permit, None).await;
            assert!(acquire(permit, &first).await.unwrap().is_some());
            give_up(api, permit, &second).await;
            assert_eq!(holder(api).await, Some((first.own_key.created, "v".into())));
            apply(api, LeaseRevokeRequest { id: 1 }).await;
            assert_eq!(holder(api).await, None);
        })
        .await;
    }

    #[tokio::test]
    async fn an_abandoned_key_that_cannot_be_deleted_ends_with_its_lease() {
        with_member(<_>::default(), async |api| {
            let permit = &Permit::of(api, "");
            apply(api, LeaseGrantRequest { id: 1, ttl: 600 }).await;
            let call = enqueue(permit, None).await;
            enable_auth(api).await;
            give_up(api, permit, &call).await;
            assert!(holder(api).await.is_some());
            apply(api, LeaseRevokeRequest { id: 1 }).await;
            assert_eq!(holder(api).await, None);
        })
        .await;
    }
}
