//! Serves one client's watch stream: handles its requests and tracks its watchers.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use grpc::Status;
use grpc::wire::{self, Messages};
use http::Response;
use node::requests::Rejected;
use node::requests::watch::{DUPLICATE_ID, RESERVED_ID};
use parking_lot::Mutex;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::follower::{Follower, Watched};
use super::group::{Group, Slot};
use super::permitted::Permitted;
use super::stream::NO_WATCH;
use super::watcher::{ClientState, Watcher};
use super::{cancellation, unsynced};
use crate::grpcproxy::body::Body;
use crate::grpcproxy::cache::Range;
use crate::grpcproxy::caller::Caller;
use crate::grpcproxy::forward::{self, Call};
use crate::grpcproxy::sender::{self, Disconnected, MessageSender, QueuePermit};
use crate::grpcproxy::{Proxy, leader};

/// The first pause before a progress request is tried again, while a watcher is behind.
const PROGRESS_PAUSE: Duration = Duration::from_millis(100);

/// After this wait for the member, a progress request is answered with what the proxy knows. A
/// member does not answer for a watch that was resumed at its next revision, until something is
/// written.
const PROGRESS_WAIT_MAX: Duration = Duration::from_secs(2);

/// Serves a watch stream.
pub(crate) async fn serve(proxy: &Arc<Proxy>, call: Call) -> Result<Response<Body>, Status> {
    let (headers, messages) = call.open()?;
    let lost = leader::lost(proxy, &headers)?;
    let (sender, queue) = sender::queue();
    let is_go_client = headers.contains_key(grpc::CLIENT_API_VERSION);
    let is_anonymous = !Caller::of(&headers).has_credentials();
    let client = Client {
        proxy: Arc::clone(proxy),
        caller: Caller::of(&headers),
        sender: sender.clone(),
        watchers: Mutex::default(),
        header: Mutex::default(),
        state: Arc::new(ClientState { is_go_client, is_anonymous, ..ClientState::default() }),
        progress: Notify::new(),
    };
    net::contain::spawn(async move {
        let ended = tokio::select! {
            served = client.serve(messages) => match served { Err(status) => status },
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
    /// Returns the watcher's group, and the revision up to which it has received all events.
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
    /// Returns the requested watch ID, or a free ID if `asked` is 0. `None` means "already in use".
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

    /// Adds a created watcher. Automatically assigned IDs are never reused.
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
    sender: MessageSender,
    watchers: Mutex<Watchers>,
    /// The header of the most recent response from a member.
    header: Mutex<ResponseHeader>,
    state: Arc<ClientState>,
    progress: Notify,
}

impl Client {
    /// Handles the client's requests, and returns the status with which the stream ends.
    async fn serve(&self, mut messages: Messages) -> Result<Infallible, Status> {
        while let Some(message) = messages.next().await? {
            match wire::decode_streamed::<WatchRequest>(&message)?.request_union {
                Some(RequestUnion::CreateRequest(create)) => self.create(create).await?,
                Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id).await?,
                Some(RequestUnion::ProgressRequest(_)) => self.progress.notify_one(),
                None => {}
            }
        }
        // The client has stopped sending requests, but still receives events.
        std::future::pending().await
    }

    /// Reserves queue capacity for a reply. Replies do not compete with events for capacity.
    async fn reserve(&self) -> Result<QueuePermit, Status> {
        self.sender.reserve_short().await.map_err(|Disconnected| Rejected::WatchCanceled.into())
    }

    async fn send(&self, response: &WatchResponse) -> Result<(), Status> {
        let sent = self.sender.put(wire::frame(response).into(), self.reserve().await?);
        sent.map_err(|Disconnected| Rejected::WatchCanceled.into())
    }

    /// Builds the header for a response that the proxy generates itself.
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
        if create.watch_id == NO_WATCH {
            return self.refuse(RESERVED_ID).await;
        }
        let Some(id) = self.watchers.lock().choose_id(create.watch_id) else {
            return self.refuse(DUPLICATE_ID).await;
        };
        // Copy the keys: a watcher is long-lived, and a slice would pin a large request buffer.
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
        let (state, sender) = (Arc::clone(&self.state), self.sender.clone());
        let watcher = Watcher::new(number, id, create.progress_notify, state, sender);
        let watcher = Arc::new(watcher);
        let start = create.start_revision;
        let entry = Entry { watcher, slot };
        // Wait for queue capacity now, before taking the lock that other clients may wait for.
        drop(self.reserve().await?);
        // If many clients watch the same keys at once, one creates the watch and the others join.
        let slot = Arc::clone(&entry.slot);
        let mut turn = Some(slot.founding.lock().await);
        let is_valid = start > 0 && slot.is_valid.load(Ordering::Relaxed);
        if is_valid || start == 0 && slot.current().is_some() {
            turn = None;
            // Otherwise a separate watch gets the member's refusal, or retries a temporary error.
            if let Some(permitted) = Permitted::ask(&self.proxy, &slot.watched).await
                && self.join(&entry, permitted, start, create.watch_id).await?
            {
                return Ok(());
            }
        }
        let watcher = Arc::clone(&entry.watcher);
        let Some(refusal) = self.begin(entry, start, create.watch_id).await? else {
            return Ok(());
        };
        drop(turn);
        let has_others = self.watchers.lock().by_id.values().any(|entry| !entry.watcher.is_over());
        if self.state.is_go_client && has_others {
            cancellation::close_for_login(&watcher, &refusal).await?;
        }
        self.send(&WatchResponse { watch_id: NO_WATCH, ..refusal }).await
    }

    /// Joins other watchers. Returns false if the watcher needs a watch of its own.
    async fn join(
        &self,
        entry: &Entry,
        permitted: Permitted,
        start: i64,
        asked_id: i64,
    ) -> Result<bool, Status> {
        let header = permitted.header();
        *self.header.lock() = header;
        let permit = self.reserve().await?;
        let watcher = &entry.watcher;
        let send_created = |revision| {
            let header = Some(ResponseHeader { revision, ..header });
            let created = WatchResponse { header, created: true, ..WatchResponse::default() };
            // `put` fails only if the client has disconnected.
            let _gone = watcher.put(created, permit);
        };
        let has_joined = if (1..=header.revision).contains(&start) {
            send_created(header.revision);
            let Entry { watcher, slot } = entry.clone();
            net::spawn(unsynced::resume(Arc::clone(&self.proxy), slot, watcher, start));
            true
        } else {
            let (group, at) = (entry.slot.current(), (start, header.revision));
            group.is_some_and(|group| group.join(&self.proxy, watcher, at, send_created))
        };
        if has_joined {
            self.watchers.lock().insert(asked_id, entry.clone());
        }
        Ok(has_joined)
    }

    /// Creates a new watch at a member for this watcher. Returns the member's refusal, if any.
    async fn begin(
        &self,
        entry: Entry,
        start: i64,
        asked_id: i64,
    ) -> Result<Option<WatchResponse>, Status> {
        let (follower, created) =
            Follower::begin(&self.proxy, &entry.slot.watched, start, self.state.is_go_client)
                .await?;
        *self.header.lock() = created.header.unwrap_or_default();
        if created.canceled {
            return Ok(Some(created));
        }
        let permit = self.reserve().await?;
        self.watchers.lock().insert(asked_id, entry.clone());
        let Entry { watcher, slot } = entry;
        let sent = watcher.put(created, permit);
        sent.map_err(|Disconnected| Status::from(Rejected::WatchCanceled))?;
        slot.is_valid.store(true, Ordering::Relaxed);
        let watchers = vec![watcher];
        let joined = if start == 0 { slot.join_synced(&watchers, follower) } else { Err(follower) };
        joined.unwrap_or_else(|follower| unsynced::start_with(&slot, watchers, follower));
        Ok(None)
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

    /// Ends a watcher and removes it from its group. Returns false if it had already ended.
    fn leave(&self, entry: &Entry) -> bool {
        let was_active = entry.watcher.end();
        if let Some(group) = entry.slot.current() {
            group.remove(&self.proxy, &entry.watcher);
        }
        was_active
    }

    /// Ends all watchers.
    fn end(&self) {
        let entries = std::mem::take(&mut self.watchers.lock().by_id);
        for entry in entries.values() {
            self.leave(entry);
        }
    }

    /// Answers progress requests. Requests that arrive during one answer are handled together.
    async fn serve_progress(&self) -> Disconnected {
        loop {
            self.progress.notified().await;
            let mut pause = PROGRESS_PAUSE;
            loop {
                let _has_timed_out = timeout(PROGRESS_WAIT_MAX, self.ask_progress()).await;
                let Ok(permit) = self.sender.reserve_short().await else { return Disconnected };
                if self.send_progress(permit) {
                    break;
                }
                let is_asked_again = timeout(pause, self.progress.notified()).await.is_ok();
                pause =
                    if is_asked_again { PROGRESS_PAUSE } else { PROGRESS_WAIT_MAX.min(2 * pause) };
            }
        }
    }

    /// Returns the client's active watchers.
    fn entries(&self) -> Vec<Entry> {
        let watchers = self.watchers.lock();
        watchers.by_id.values().filter(|entry| !entry.watcher.is_over()).cloned().collect()
    }

    /// Requests progress for the groups of the client's watchers, and waits for the member.
    async fn ask_progress(&self) {
        let groups = self.entries().into_iter().filter_map(|entry| entry.slot.current());
        for mut answer in Vec::from_iter(groups.map(|group| group.ask_progress())) {
            let _is_dissolved = answer.changed().await;
        }
    }

    /// Reports the revision up to which all watchers have received all events. Returns false if a
    /// watcher is still catching up.
    ///
    /// The notification covers every watcher that the client has when it arrives. No watcher can be
    /// created in between, because the same task handles requests and this function never waits.
    fn send_progress(&self, permit: QueuePermit) -> bool {
        let entries = self.entries();
        let delivered: Option<Vec<_>> = entries.iter().map(Entry::delivered).collect();
        let Some(delivered) = delivered else { return false };
        let Some(revision) = delivered.iter().map(|(_, revision)| *revision).min() else {
            return true;
        };
        let header = ResponseHeader { revision, ..*self.header.lock() };
        let newest_sent = self.state.newest_sent.lock();
        if *newest_sent <= revision {
            let header = Some(header);
            let response = WatchResponse { header, watch_id: NO_WATCH, ..WatchResponse::default() };
            // `put` fails only if the client has disconnected.
            let _gone = self.sender.put(wire::frame(&response).into(), permit);
            return true;
        }
        drop(newest_sent);
        // Some watcher has already received a later revision. Clients resume after the notified
        // revision, so a stream-wide notification would cause duplicate events. Notify each
        // watcher.
        entries
            .iter()
            .zip(delivered)
            .all(|(it, (group, _))| group.notify_progress(&it.watcher, header))
    }
}
