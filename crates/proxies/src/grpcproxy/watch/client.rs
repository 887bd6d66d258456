//! One watch stream of a client: its requests, and its watchers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grpc::method::Method;
use grpc::wire::{self, Messages};
use grpc::{Source, Status};
use http::{HeaderMap, Response};
use node::requests::{Code, Rejected};
use parking_lot::Mutex;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    RangeRequest, RequestOp, ResponseHeader, TxnRequest, TxnResponse, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::follower::{Follower, Watched};
use super::group::{Group, Slot};
use super::stream::NO_WATCH;
use super::unsynced;
use super::watcher::{NewestSent, Watcher};
use crate::grpcproxy::body::Body;
use crate::grpcproxy::cache::Range;
use crate::grpcproxy::caller::Caller;
use crate::grpcproxy::sender::{self, Disconnected, MessageSender, Permit};
use crate::grpcproxy::{Proxy, forward, leader};

/// How often it is checked whether all watchers of a client are synced, when it requests progress.
const PROGRESS_CHECKS_MAX: usize = 20;
const PROGRESS_PAUSE: Duration = Duration::from_millis(100);

/// etcd's reason for an id that is in use.
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

/// Serves a watch stream.
pub(crate) async fn serve(
    proxy: &Arc<Proxy>,
    mut headers: HeaderMap,
    body: Source,
) -> Result<Response<Body>, Status> {
    let messages = forward::messages(&mut headers, body)?;
    let lost = leader::lost(proxy, &headers)?;
    let (sender, queue) = sender::queue();
    let client = Client {
        proxy: Arc::clone(proxy),
        caller: Caller::of(&headers),
        is_go_client: headers.contains_key(grpc::CLIENT_API_VERSION),
        sender: sender.clone(),
        watchers: Mutex::default(),
        header: Mutex::default(),
        newest_sent: NewestSent::default(),
        progress: Notify::new(),
    };
    net::contain::spawn(async move {
        let ended = tokio::select! {
            status = client.serve(messages) => status,
            status = lost => status,
            Disconnected = client.serve_progress() => Rejected::WatchCanceled.into(),
            () = sender.closed() => Rejected::WatchCanceled.into(),
        };
        client.end();
        sender.end(Err(ended));
    });
    Ok(forward::stream(queue))
}

#[derive(Clone)]
struct Entry {
    watcher: Arc<Watcher>,
    slot: Arc<Slot>,
}

impl Entry {
    /// The group of the watcher, and the revision up to which it has received everything.
    fn delivered(&self) -> Option<(Arc<Group>, i64)> {
        let group = self.slot.current()?;
        let delivered = group.delivered(&self.watcher)?;
        Some((group, delivered))
    }
}

#[derive(Default)]
struct Watchers {
    by_id: BTreeMap<i64, Entry>,
    next_id: i64,
}

impl Watchers {
    /// The id that the client chose, or the next free one; `None` where the chosen one is in use.
    fn choose_id(&mut self, asked: i64) -> Option<i64> {
        self.by_id.retain(|_, entry| !entry.watcher.is_over());
        if asked != 0 {
            return (!self.by_id.contains_key(&asked)).then_some(asked);
        }
        while self.by_id.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        Some(self.next_id)
    }

    /// Adds a watcher that was created. An id is assigned once, unless clients choose it.
    fn insert(&mut self, asked: i64, entry: Entry) {
        if asked == 0 {
            self.next_id = entry.watcher.id + 1;
        }
        self.by_id.insert(entry.watcher.id, entry);
    }
}

struct Client {
    proxy: Arc<Proxy>,
    caller: Caller,
    is_go_client: bool,
    sender: MessageSender,
    watchers: Mutex<Watchers>,
    /// Of the last response of a member.
    header: Mutex<ResponseHeader>,
    newest_sent: NewestSent,
    progress: Notify,
}

impl Client {
    /// Serves requests; returns the status to end the stream with.
    async fn serve(&self, mut messages: Messages) -> Status {
        loop {
            let request = match messages.next().await {
                Ok(Some(message)) => wire::decode_streamed::<WatchRequest>(&message),
                // The client has closed its half, and still receives events.
                Ok(None) => std::future::pending().await,
                Err(status) => Err(status),
            };
            let handled = match request.map(|request| request.request_union) {
                Ok(Some(RequestUnion::CreateRequest(create))) => self.create(create).await,
                Ok(Some(RequestUnion::CancelRequest(cancel))) => self.cancel(cancel.watch_id).await,
                Ok(Some(RequestUnion::ProgressRequest(_))) => {
                    self.progress.notify_one();
                    Ok(())
                }
                Ok(None) => Ok(()),
                Err(status) => Err(status),
            };
            if let Err(status) = handled {
                return status;
            }
        }
    }

    /// Reserves room for the response to a request, which does not wait for a backlog of events.
    async fn reserve(&self) -> Result<Permit, Status> {
        self.sender.reserve_short().await.map_err(|Disconnected| Rejected::WatchCanceled.into())
    }

    async fn send(&self, response: &WatchResponse) -> Result<(), Status> {
        let sent = self.sender.put(wire::frame(response).into(), self.reserve().await?);
        sent.map_err(|Disconnected| Rejected::WatchCanceled.into())
    }

    /// The header of a response of the proxy itself.
    fn header(&self) -> ResponseHeader {
        let header = *self.header.lock();
        ResponseHeader { revision: header.revision.max(self.proxy.cache.newest()), ..header }
    }

    async fn refuse(&self, reason: &str) -> Result<(), Status> {
        let response = WatchResponse {
            header: Some(self.header()),
            watch_id: NO_WATCH,
            created: true,
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..WatchResponse::default()
        };
        self.send(&response).await
    }

    async fn create(&self, create: WatchCreateRequest) -> Result<(), Status> {
        let Some(id) = self.watchers.lock().choose_id(create.watch_id) else {
            return self.refuse(DUPLICATE_ID).await;
        };
        // A watcher lives long, and its key may be a slice of a large buffer.
        let key = if create.key.is_empty() { &[0] } else { &create.key[..] };
        let mut range = Range {
            key: Bytes::copy_from_slice(key),
            end: Bytes::copy_from_slice(&create.range_end),
        };
        if !self.proxy.namespace.is_none() {
            self.proxy.namespace.add_prefixes(&mut range.key, &mut range.end);
        }
        let watched = Arc::new(Watched {
            range,
            prev_kv: create.prev_kv,
            fragment: create.fragment,
            filters: create.filters,
            caller: self.caller.clone(),
        });
        let slot = self.proxy.watches.slot(&watched);
        let number = self.proxy.watches.next_number();
        let (sender, newest_sent) = (self.sender.clone(), Arc::clone(&self.newest_sent));
        let watcher = Watcher::new(
            number,
            id,
            create.progress_notify,
            self.is_go_client,
            sender,
            newest_sent,
        );
        let watcher = Arc::new(watcher);
        let start = create.start_revision;
        let entry = Entry { watcher, slot };
        // Wait for room now, and not while other clients wait for this one to create the watch.
        drop(self.reserve().await?);
        if start >= 0 && self.join(&entry, &watched, start, create.watch_id).await? {
            return Ok(());
        }
        // Of many that watch the same from now on, one creates the watch, and the others join.
        let slot = Arc::clone(&entry.slot);
        let _turn = if start == 0 { Some(slot.founding.lock().await) } else { None };
        if start == 0 && self.join(&entry, &watched, start, create.watch_id).await? {
            return Ok(());
        }
        self.begin(entry, watched, start, create.watch_id).await
    }

    /// Adds a watcher to the group of what it watches; false where there is none for it.
    async fn join(
        &self,
        entry: &Entry,
        watched: &Watched,
        start: i64,
        asked_id: i64,
    ) -> Result<bool, Status> {
        let Some(group) = entry.slot.current() else { return Ok(false) };
        let header = match self.check_permission(&watched.range).await {
            Ok(header) => header,
            Err(status) if is_of_caller(&status) => {
                let reason =
                    format!("rpc error: code = {:?} desc = {}", status.code, status.message);
                return self.refuse(&reason).await.map(|()| true);
            }
            // Creating a watch of its own retries.
            Err(_) => return Ok(false),
        };
        if start != 0 && start <= header.revision {
            return Ok(false);
        }
        let permit = self.reserve().await?;
        let watcher = &entry.watcher;
        let send_created = |revision| {
            let header = Some(ResponseHeader { revision, ..header });
            let created = WatchResponse { header, created: true, ..WatchResponse::default() };
            // Where that fails the client is gone.
            let _gone = watcher.put(created, permit);
        };
        let has_joined = group.join(&self.proxy, watcher, (start, header.revision), send_created);
        if has_joined {
            self.watchers.lock().insert(asked_id, entry.clone());
        }
        Ok(has_joined)
    }

    /// Checks at a member whether the caller may read a range, without reading it: permissions are
    /// checked for the branch of a transaction that is not taken, too. The header has the member's
    /// revision.
    async fn check_permission(&self, range: &Range) -> Result<ResponseHeader, Status> {
        let read = RangeRequest {
            key: range.key.clone(),
            range_end: range.end.clone(),
            serializable: true,
            ..RangeRequest::default()
        };
        let failure = vec![RequestOp { request: Some(Request::RequestRange(read)) }];
        let request = TxnRequest { failure, ..TxnRequest::default() };
        let headers = self.caller.headers();
        let response: TxnResponse =
            self.proxy.upstream.ask(Method::Txn, &headers, &request, true).await?;
        let header = response.header.unwrap_or_default();
        *self.header.lock() = header;
        Ok(header)
    }

    /// Creates a watch for this watcher alone.
    async fn begin(
        &self,
        entry: Entry,
        watched: Arc<Watched>,
        start: i64,
        asked_id: i64,
    ) -> Result<(), Status> {
        let (follower, created) = Follower::begin(&self.proxy, &watched, start).await?;
        *self.header.lock() = created.header.unwrap_or_default();
        if created.canceled {
            return self.send(&WatchResponse { watch_id: NO_WATCH, ..created }).await;
        }
        let permit = self.reserve().await?;
        self.watchers.lock().insert(asked_id, entry.clone());
        let Entry { watcher, slot } = entry;
        let sent = watcher.put(created, permit);
        sent.map_err(|Disconnected| Status::from(Rejected::WatchCanceled))?;
        let proxy = Arc::clone(&self.proxy);
        let follower = match start {
            0 => match slot.join_synced(&proxy, &watched, &watcher, follower) {
                Ok(()) => return Ok(()),
                Err(follower) => follower,
            },
            _ => follower,
        };
        tokio::spawn(unsynced::catch_up(proxy, watched, slot, watcher, follower));
        Ok(())
    }

    async fn cancel(&self, id: i64) -> Result<(), Status> {
        let entry = self.watchers.lock().by_id.remove(&id);
        let Some(entry) = entry else { return Ok(()) };
        if !self.leave(&entry) {
            return Ok(());
        }
        let header = Some(self.header());
        let canceled =
            WatchResponse { header, watch_id: id, canceled: true, ..WatchResponse::default() };
        self.send(&canceled).await
    }

    /// Ends a watcher; false where that was done before.
    fn leave(&self, entry: &Entry) -> bool {
        let was_there = entry.watcher.end();
        if let Some(group) = entry.slot.current() {
            group.remove(&self.proxy, &entry.watcher);
        }
        was_there
    }

    /// Ends all watchers.
    fn end(&self) {
        let entries = std::mem::take(&mut self.watchers.lock().by_id);
        for entry in entries.values() {
            self.leave(entry);
        }
    }

    /// Serves requests for progress; those that come meanwhile are served together.
    async fn serve_progress(&self) -> Disconnected {
        loop {
            self.progress.notified().await;
            for _ in 0..PROGRESS_CHECKS_MAX {
                if let Some(groups) = self.groups() {
                    if !ask_progress(&groups).await {
                        break;
                    }
                    let Ok(permit) = self.sender.reserve_short().await else { return Disconnected };
                    if self.send_progress(permit) {
                        break;
                    }
                }
                sleep(PROGRESS_PAUSE).await;
            }
        }
    }

    /// The watchers that have not ended.
    fn entries(&self) -> Vec<Entry> {
        let watchers = self.watchers.lock();
        watchers.by_id.values().filter(|entry| !entry.watcher.is_over()).cloned().collect()
    }

    /// The groups of all watchers; `None` while one of the watchers is behind.
    fn groups(&self) -> Option<Vec<Arc<Group>>> {
        let entries = self.entries();
        let groups = entries.iter().map(|entry| entry.delivered().map(|(group, _)| group));
        let mut groups: Vec<_> = groups.collect::<Option<_>>()?;
        groups.sort_by_key(Arc::as_ptr);
        groups.dedup_by(|a, b| Arc::ptr_eq(a, b));
        Some(groups)
    }

    /// Sends the revision up to which all watchers have received everything; false while one of
    /// them is behind.
    ///
    /// The notification applies to every watcher that the client has when it arrives. Requests are
    /// served by the same task, and this does not wait, so none is created in between.
    fn send_progress(&self, permit: Permit) -> bool {
        let entries = self.entries();
        let delivered: Option<Vec<_>> = entries.iter().map(Entry::delivered).collect();
        let Some(delivered) = delivered else { return false };
        let Some(revision) = delivered.iter().map(|(_, revision)| *revision).min() else {
            return true;
        };
        let header = ResponseHeader { revision, ..*self.header.lock() };
        let newest_sent = self.newest_sent.lock();
        if *newest_sent <= revision {
            let header = Some(header);
            let response = WatchResponse { header, watch_id: NO_WATCH, ..WatchResponse::default() };
            // Where that fails the client is gone.
            let _gone = self.sender.put(wire::frame(&response).into(), permit);
            return true;
        }
        drop(newest_sent);
        // Some watcher is further already. Clients resume after the revision of a notification, so
        // a common one would make them receive events twice.
        for (entry, (group, _)) in entries.iter().zip(delivered) {
            group.notify_progress(&entry.watcher, header);
        }
        true
    }
}

/// Asks the member for the progress of these groups; false if it does not respond for all of them.
async fn ask_progress(groups: &[Arc<Group>]) -> bool {
    let responses: Vec<_> = groups.iter().map(|group| group.ask_progress()).collect();
    for response in responses {
        if !response.await {
            return false;
        }
    }
    true
}

/// Whether a member refuses the caller, so that a retry would not help.
fn is_of_caller(status: &Status) -> bool {
    use Code as C;
    matches!(status.code, C::PermissionDenied | C::Unauthenticated | C::InvalidArgument)
}
