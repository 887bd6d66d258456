//! The queue of keys for a lock or an election, and the caller's own key in that queue.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use base::WatchId;
use bytes::Bytes;
use grpc::Status;
use node::requests::Rejected;
use node::requests::plan::{WatchedKeys, line_of};
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
    TxnResponse,
};
use proto::mvccpb::KeyValue;
use store::View;
use store::watch::{Filter, SubscriptionId, Watched};

use crate::requests::api::Api;
use crate::requests::pipeline::Permit;
use crate::state::core::Phase;

/// The number of attempts to delete an abandoned key, and the pause between attempts. Together they
/// last about as long as a raft election.
const LEAVE_TRIES_MAX: usize = 10;
const LEAVE_PAUSE: Duration = Duration::from_millis(500);

/// The keys of all callers that wait for the same lock or election.
#[derive(Debug, Clone)]
pub(super) struct Queue {
    /// The common prefix of all keys in the queue.
    pub(super) prefix: Bytes,
    /// The exclusive end of the queue's key range.
    pub(super) end: Bytes,
}

impl Queue {
    pub(super) fn of(name: &[u8]) -> Self {
        let (prefix, end) = line_of(name);
        Self { prefix, end }
    }

    /// The key of the caller with this lease.
    fn key(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let lease = format!("{sign}{:x}", lease.unsigned_abs());
        [&self.prefix[..], lease.as_bytes()].concat().into()
    }

    /// Returns the oldest key, whose owner holds the lock or leads, and the view that it was read
    /// from. The queue may be long, so the read runs on the pool and does not block connections.
    pub(super) async fn first(
        &self,
        api: &Arc<Api>,
    ) -> Result<(Arc<View>, Option<KeyValue>), Status> {
        let (reading, request) = (Arc::clone(api), self.request(SortOrder::Ascend, 0));
        let read = move || {
            let view = reading.store.view();
            let first = read_one(&reading, &view, &request)?;
            Ok((view, first))
        };
        api.pool.run(read).await?
    }

    fn request(&self, order: SortOrder, max_create_revision: i64) -> RangeRequest {
        RangeRequest {
            key: self.prefix.clone(),
            range_end: self.end.clone(),
            limit: 1,
            sort_order: order as i32,
            sort_target: SortTarget::Create as i32,
            max_create_revision,
            serializable: true,
            ..RangeRequest::default()
        }
    }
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
fn get(api: &Api, view: &View, key: &Bytes) -> Result<Option<KeyValue>, Status> {
    let (key, serializable, keys_only) = (key.clone(), true, true);
    let request = RangeRequest { key, serializable, keys_only, ..RangeRequest::default() };
    read_one(api, view, &request)
}

/// The caller's key in a queue, with its creation revision.
#[derive(Debug, Clone)]
pub(super) struct OwnKey {
    pub(super) queue: Queue,
    pub(super) key: Bytes,
    pub(super) created: i64,
}

/// The result of enqueuing a key.
pub(super) struct Enqueued {
    pub(super) own_key: OwnKey,
    pub(super) header: Option<ResponseHeader>,
    /// The revision at which this call wrote the key.
    written: i64,
}

impl Enqueued {
    /// Waits until the caller holds the lock or leads. Returns the header of the response, or
    /// `None` if the key has been deleted. A key that was created again has a later place in the
    /// queue, so it does not count.
    pub(super) async fn acquire(&self, permit: &Permit) -> Result<Option<ResponseHeader>, Status> {
        let mut guard = KeyGuard::new(permit, self);
        let Queue { prefix, end } = &self.own_key.queue;
        let keys = WatchedKeys { key: prefix, range_end: end };
        let header =
            permit.stream(&keys, |api| self.wait_for_turn(api, permit, &mut guard)).await?;
        guard.disarm();
        Ok(header)
    }

    async fn wait_for_turn(
        &self,
        api: &Arc<Api>,
        permit: &Permit,
        guard: &mut KeyGuard,
    ) -> Result<Option<ResponseHeader>, Status> {
        let mut header = self.header.unwrap_or_default();
        if self.own_key.wait_deletes(api, guard).await? {
            // The lease may have expired, and this member may not have applied that yet.
            api.read_index().await?;
            header = api.member.header(api.store.view().revision());
        }
        let key = self.own_key.key.clone();
        let row = get(api, &api.store.view(), &key)?;
        let is_held = match row.filter(|row| row.create_revision == self.own_key.created) {
            None => false,
            Some(row) if row.mod_revision == self.written => true,
            // Another call has written the key, and may be about to delete that version.
            Some(_) => {
                let (ignore_value, ignore_lease) = (true, true);
                let put = PutRequest { key, ignore_value, ignore_lease, ..PutRequest::default() };
                self.own_key.change(permit, Request::RequestPut(put)).await?.succeeded
            }
        };
        Ok(is_held.then_some(header))
    }
}

impl OwnKey {
    /// Appends a key to the queue. If this lease already has a key, that key keeps its place and is
    /// written again, so that an earlier call can no longer delete it. `None` keeps its value.
    pub(super) async fn enqueue(
        permit: &Permit,
        queue: Queue,
        lease: i64,
        value: Option<Bytes>,
    ) -> Result<Enqueued, Status> {
        let own_key = Self { key: queue.key(lease), queue, created: 0 };
        let put = |value, ignore_value| {
            let (key, prev_kv) = (own_key.key.clone(), true);
            let put = PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease: false };
            vec![RequestOp { request: Some(Request::RequestPut(put)) }]
        };
        let request = match value {
            Some(value) => TxnRequest { success: put(value, false), ..TxnRequest::default() },
            None => TxnRequest {
                compare: vec![own_key.is_created_at(0)],
                success: put(Bytes::new(), false),
                failure: put(Bytes::new(), true),
            },
        };
        let TxnResponse { header, responses, .. } = permit.write_step(request).await?;
        let written = header.as_ref().map_or(0, |header| header.revision);
        let existing = responses.into_iter().find_map(|response| match response.response {
            Some(Response::ResponsePut(put)) => put.prev_kv,
            _ => None,
        });
        // As in etcd, the header has the revision at which the key was created or found.
        let (created, revision) =
            existing.map_or((written, written), |it| (it.create_revision, written - 1));
        let header = header.map(|header| ResponseHeader { revision, ..header });
        Ok(Enqueued { own_key: Self { created, ..own_key }, header, written })
    }

    /// A comparison of the key's creation revision. Revision 0 matches a key that does not exist.
    fn is_created_at(&self, revision: i64) -> Compare {
        Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Create as i32,
            key: self.key.clone(),
            target_union: Some(TargetUnion::CreateRevision(revision)),
            ..Compare::default()
        }
    }

    /// Runs `op` only if the key still has the same creation revision. `succeeded` in the response
    /// reports whether it did.
    async fn change(&self, permit: &Permit, op: Request) -> Result<TxnResponse, Status> {
        let request = TxnRequest {
            compare: vec![self.is_created_at(self.created)],
            success: vec![RequestOp { request: Some(op) }],
            failure: Vec::new(),
        };
        permit.write_step(request).await
    }

    /// Updates the key's value.
    pub(super) async fn put(
        &self,
        permit: &Permit,
        lease: i64,
        value: Bytes,
    ) -> Result<TxnResponse, Status> {
        let put = PutRequest { key: self.key.clone(), value, lease, ..PutRequest::default() };
        self.change(permit, Request::RequestPut(put)).await
    }

    /// Deletes the key, which leaves the queue.
    pub(super) async fn leave(&self, permit: &Permit) -> Result<TxnResponse, Status> {
        let key = self.key.clone();
        let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
        self.change(permit, Request::RequestDeleteRange(delete)).await
    }

    /// Waits until all older keys are deleted, and returns whether there were any. Once the caller
    /// has to wait, `guard` is armed: if the caller gives up, its key is deleted, even a key that
    /// existed before this call.
    ///
    /// A stale read is safe as long as it includes the caller's own key, because older keys can
    /// only disappear.
    async fn wait_deletes(&self, api: &Arc<Api>, guard: &mut KeyGuard) -> Result<bool, Status> {
        let Some(first) = self.ahead(api).await? else { return Ok(false) };
        guard.is_armed = true;
        let waiter = api.lock_waiters.try_acquire();
        let _waiter = waiter.map_err(|_| Rejected::TooManyRequests)?;
        let mut phase = api.phase.clone();
        let all_gone = async {
            let mut next = Some(first);
            while let Some(ahead) = next {
                deletion(api, &ahead).await?;
                next = self.ahead(api).await?;
            }
            Ok::<_, Status>(())
        };
        tokio::select! {
            gone = all_gone => gone?,
            () = Phase::Aborting.reached(&mut phase) => {
                return Err(Rejected::Stopped.into());
            }
        }
        Ok(true)
    }

    /// Returns the key directly ahead of this one. The queue may be long, so the read runs on the
    /// pool and does not block connections.
    async fn ahead(&self, api: &Arc<Api>) -> Result<Option<Predecessor>, Status> {
        let request = self.queue.request(SortOrder::Descend, self.created - 1);
        let (reading, request) = (Arc::clone(api), RangeRequest { keys_only: true, ..request });
        let read = move || read_one(&reading, &reading.store.view(), &request);
        Ok(api.pool.run(read).await??.map(Predecessor::of))
    }
}

/// Deletes the caller's key on drop, unless the caller has received a response about the key.
struct KeyGuard {
    permit: Permit,
    key: Bytes,
    written: i64,
    is_armed: bool,
    /// Delays a stop of the member until the key is kept or deleted.
    delays_stop: tokio::sync::watch::Receiver<()>,
}

impl KeyGuard {
    /// Guards a key that was just created. A key that existed before is not deleted, because its
    /// owner may already hold the lock that it is requesting again.
    fn new(permit: &Permit, enqueued: &Enqueued) -> Self {
        let (key, written) = (enqueued.own_key.key.clone(), enqueued.written);
        let is_armed = enqueued.own_key.created == written;
        let delays_stop = permit.pipeline.lock_guard();
        Self { permit: permit.clone(), key, written, is_armed, delays_stop }
    }

    /// Keeps the key, because its owner is about to receive a response.
    fn disarm(mut self) {
        self.is_armed = false;
    }
}

impl Drop for KeyGuard {
    fn drop(&mut self) {
        if !self.is_armed {
            return;
        }
        // Without a runtime the process is exiting. The key is then deleted when its lease expires.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let leaving = abandon(self.permit.clone(), self.key.clone(), self.written);
            let delays_stop = self.delays_stop.clone();
            runtime.spawn(async move {
                leaving.await;
                drop(delays_stop);
            });
        }
    }
}

/// Deletes an abandoned key, unless a later call has written it and so may hold the lock. If all
/// attempts fail, the key is deleted when its lease expires.
async fn abandon(permit: Permit, key: Bytes, written: i64) {
    let is_unchanged = Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Mod as i32,
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(written)),
        ..Compare::default()
    };
    let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
    let request = TxnRequest {
        compare: vec![is_unchanged],
        success: vec![RequestOp { request: Some(Request::RequestDeleteRange(delete)) }],
        failure: Vec::new(),
    };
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

    #[test]
    fn keys_are_those_of_the_client_library() {
        let queue = Queue::of(b"my/lock");
        assert_eq!(&queue.prefix[..], b"my/lock/");
        assert_eq!(&queue.end[..], b"my/lock0");
        assert_eq!(&queue.key(0x0694_d81a)[..], b"my/lock/694d81a");
        assert_eq!(&queue.key(-1)[..], b"my/lock/-1");
        assert_eq!(&queue.key(i64::MIN)[..], b"my/lock/-8000000000000000");
        assert_eq!(&Queue::of(b"").key(10)[..], b"/a");
    }

    async fn enqueue(permit: &Permit, value: Option<Bytes>) -> Enqueued {
        OwnKey::enqueue(permit, Queue::of(b"l"), 1, value).await.unwrap()
    }

    async fn holder(api: &Arc<Api>) -> Option<(i64, Bytes)> {
        Queue::of(b"l").first(api).await.unwrap().1.map(|row| (row.create_revision, row.value))
    }

    async fn give_up(api: &Api, permit: &Permit, call: &Enqueued) {
        let mut guard = KeyGuard::new(permit, call);
        guard.is_armed = true;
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
            assert_eq!(first.acquire(permit).await, Ok(None));
            apply(api, put("l/2")).await;
            enqueue(permit, None).await;
            assert_eq!(first.acquire(permit).await, Ok(None));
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
            assert!(first.acquire(permit).await.unwrap().is_some());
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
