//! The state machine of one watch stream: turns requests and events into responses, without I/O.
//!
//! ```text
//!  requests ──► handle ────────┐
//!  hub ───────► queue ─────────┼─► next_response(permitted) ◄── the connection has room
//!  store ─────► read_history ──┘
//! ```
//!
//! *Invariants.*
//! 1. Each watcher has one cursor: all its events before that revision, and no others, were handed
//!    to the connection. Events beyond it are a cache, which is charged to the budget and may be
//!    dropped.
//! 2. Between calls, every watcher is either subscribed to the hub or listed in `behind`.
//! 3. A watcher's `created` comes before its events; nothing comes after its `canceled`.
//! 4. No watcher has the ID -1, so a response with that ID concerns the entire stream.
//!
//! *Absent.* The rules of permissions. The encoding of events, which is in `store::watch`.
//!
//! *Contract.* `server/etcdserver/api/v3rpc/watch.go` and `server/storage/mvcc/watcher.go` of etcd
//! v3.7.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base::key::KeyRange;
use base::mutant;
use base::{Revision, Rng, WatchId};
use bytes::Bytes;
use proto::Rejected;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use store::Shared;
use store::watch::{Drained, Filter, Hold, Queue, SubscriptionId, Watched};

mod delivery;
mod early_progress;
mod history;
mod progress;
mod reader;
mod response;

use early_progress::EarlyProgress;

pub use delivery::Access;
pub use early_progress::ProgressPacer;
pub use progress::Notify;
pub use response::{Expulsion, Header, Response};
pub use store::watch::Event;

/// The id in responses that concern no watcher.
const NO_WATCH: WatchId = WatchId(-1);

/// The most watchers that one call visits before the thread may serve other clients.
const STEPS_MAX: usize = 1024;

/// Why a watcher cannot have the ID -1. etcd accepts it, but a client would then mistake that
/// watcher's progress notifications for those of all watchers.
pub const RESERVED_ID: &str = "the watch ID -1 stands for the entire stream; choose another ID";

const RANGE_EMPTY: &str = "mvcc: watcher range is empty";
/// etcd's reason for refusing a watch ID that is in use.
pub const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

struct Watcher {
    watched: Watched,
    cursor: Revision,
    subscription: Option<SubscriptionId>,
    /// Whether the watcher started at the current revision or was ever subscribed. Its client then
    /// expects small responses.
    was_live: bool,
    /// The watcher's place in `behind`, while it has no subscription.
    turn: u64,
    /// Keeps the history from `cursor` on, while the watcher is in `behind`.
    hold: Option<Arc<Hold>>,
    /// The requested start revision; 0 means from now on.
    start: Revision,
    fragment: bool,
    /// Whether the watcher was sent an event since the last tick.
    was_busy: bool,
    /// Where the client would resume, by the last response for this watcher alone.
    resume: progress::ResumePoint,
}

/// The parameters of a stream.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The value of `--watch-progress-notify-interval`.
    pub progress_interval: Duration,
    /// The encoded size from which a response is split, for watchers that allow it.
    pub fragment_bytes: usize,
    /// The fields of the response header, which counts towards the size of a response.
    pub header: Header,
}

/// The state of one stream.
pub struct WatchStream {
    shared: Arc<Shared>,
    queue: Arc<Queue>,
    watchers: BTreeMap<WatchId, Watcher>,
    /// The watchers that must read history, in the order of their turns.
    behind: BTreeSet<(u64, WatchId)>,
    /// The watchers with `progress_notify`.
    notified: BTreeSet<WatchId>,
    /// The watchers that have a start revision, ordered by it.
    starts: BTreeSet<(Revision, WatchId)>,
    turns: u64,
    next_id: i64,
    limits: Limits,
    /// The unsent confirmations, refusals and cancellations.
    replies: VecDeque<Response>,
    fragments: Option<response::Fragments>,
    /// What was last taken from the queue. With it, the events up to `settled` are complete.
    live: Drained,
    settled: Revision,
    pass: Option<history::Pass>,
    read: history::Read,
    progress: progress::Progress,
    early: EarlyProgress,
}

impl WatchStream {
    /// Creates a stream without watchers.
    pub fn new(shared: Arc<Shared>, limits: Limits, rng: &mut Rng) -> Self {
        let millis = u64::try_from(limits.progress_interval.as_millis()).unwrap_or(u64::MAX);
        // Add jitter, so that streams created together do not all send progress at once.
        let jitter = Duration::from_millis(rng.below(millis / 10 + 1));
        Self {
            queue: shared.hub().queue(),
            shared,
            watchers: BTreeMap::new(),
            behind: BTreeSet::new(),
            notified: BTreeSet::new(),
            starts: BTreeSet::new(),
            turns: 0,
            next_id: 0,
            limits: Limits { progress_interval: limits.progress_interval + jitter, ..limits },
            replies: VecDeque::new(),
            fragments: None,
            live: Drained::default(),
            settled: Revision(0),
            pass: None,
            read: VecDeque::new(),
            progress: progress::Progress::default(),
            early: EarlyProgress::default(),
        }
    }

    /// How often [`WatchStream::notify`] must be called with [`Notify::IfIdle`].
    pub const fn progress_interval(&self) -> Duration {
        self.limits.progress_interval
    }

    /// How many watchers the stream has.
    pub fn watchers(&self) -> usize {
        self.watchers.len()
    }

    /// The number of requests whose responses have not been taken.
    pub fn waiting_responses(&self) -> usize {
        self.replies.len() + self.progress.requests
    }

    /// Rejects a create request, for example because the caller lacks permission.
    pub fn refuse(&mut self, reason: &str) {
        let refusal = Response { created: true, canceled: true, ..self.reply(NO_WATCH, reason) };
        self.replies.push_back(refusal);
    }

    fn reply(&self, id: WatchId, reason: &str) -> Response {
        Response { cancel_reason: reason.into(), ..Response::new(id, self.shared.revision()) }
    }

    /// Every watcher's ID and watched key range.
    pub fn watched(&self) -> impl Iterator<Item = (WatchId, &Watched)> {
        self.watchers.iter().map(|(id, watcher)| (*id, &watcher.watched))
    }

    /// The key range of one watcher.
    pub fn watched_by(&self, id: WatchId) -> Option<&Watched> {
        self.watchers.get(&id).map(|watcher| &watcher.watched)
    }

    /// Cancels a watcher, and sends `reason` to its client: for example, a lost permission.
    pub fn expel(&mut self, id: WatchId, reason: &str) {
        self.cancel(self.reply(id, reason));
    }

    /// Cancels a watcher as a compaction does, with `reason` in addition. That is the only
    /// cancellation of a single watcher that etcd's Go client reports as an error.
    ///
    /// The compaction is reported at the next revision. Clients resume there, and the watcher may
    /// already have received the events of the current revision.
    pub fn expel_as_compacted(&mut self, id: WatchId, reason: &str) {
        let reply = self.reply(id, reason);
        self.cancel(Response { compact_revision: reply.revision.next(), ..reply });
    }

    /// Removes the watcher to which `reply` is addressed, with its unsent events.
    fn cancel(&mut self, reply: Response) {
        let id = reply.watch;
        self.detach(id);
        let Some(watcher) = self.watchers.remove(&id) else { return };
        self.starts.remove(&(watcher.start, id));
        self.notified.remove(&id);
        self.progress.wanted.remove(&id);
        self.read.retain(|(response, _)| response.watch != id);
        self.pass.take_if(|_| self.behind.is_empty());
        self.replies.push_back(Response { canceled: true, ..reply });
    }

    /// Handles one request of the client.
    pub fn handle(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create),
            Some(RequestUnion::CancelRequest(cancel)) => self.expel(WatchId(cancel.watch_id), ""),
            Some(RequestUnion::ProgressRequest(_)) => self.request_progress(),
            None => {}
        }
    }

    fn create(&mut self, request: WatchCreateRequest) {
        let current = self.shared.view().revision();
        // Copy the key: a watcher is long-lived, and a slice would keep the request buffer alive.
        let key = if request.key.is_empty() { &[0] } else { &request.key[..] };
        let key = Bytes::copy_from_slice(key);
        let refusal = if request.start_revision < 0 {
            Some(Rejected::Compacted.text())
        } else if KeyRange::new(&key, &request.range_end).is_empty() {
            Some(RANGE_EMPTY)
        } else if WatchId(request.watch_id) == NO_WATCH {
            Some(RESERVED_ID)
        } else if request.watch_id != 0 && self.watchers.contains_key(&WatchId(request.watch_id)) {
            Some(DUPLICATE_ID)
        } else {
            None
        };
        if let Some(reason) = refusal {
            return self.refuse(reason);
        }
        let id = self.choose_id(request.watch_id);
        let start = Revision(request.start_revision);
        let from = if start == Revision(0) { current.next() } else { start };
        let has = |filter: FilterType| request.filters.contains(&(filter as i32));
        let watched = Watched {
            key,
            range_end: Bytes::copy_from_slice(&request.range_end),
            filter: Filter { no_put: has(FilterType::Noput), no_delete: has(FilterType::Nodelete) },
            prev_kv: request.prev_kv,
        };
        let watcher = Watcher {
            watched,
            cursor: from,
            subscription: None,
            was_live: from >= current,
            turn: 0,
            hold: None,
            start,
            fragment: request.fragment,
            was_busy: false,
            resume: self.progress.resume_at(if start == Revision(0) { current } else { start }),
        };
        self.watchers.insert(id, watcher);
        if request.progress_notify {
            self.notified.insert(id);
        }
        if start > Revision(0) {
            self.starts.insert((start, id));
        }
        self.replies.push_back(Response { created: true, ..Response::new(id, current) });
        if from <= current || !self.subscribe(id, from) {
            self.fall_behind(id);
        }
    }

    /// The id that the client asked for, or the next free one.
    fn choose_id(&mut self, asked: i64) -> WatchId {
        if asked != 0 {
            return WatchId(asked);
        }
        while self.watchers.contains_key(&WatchId(self.next_id)) {
            self.next_id += 1;
        }
        self.next_id += 1;
        WatchId(self.next_id - 1)
    }

    /// Subscribes a watcher from revision `from`. Returns false if the hub has passed it.
    fn subscribe(&mut self, id: WatchId, from: Revision) -> bool {
        let Some(watcher) = self.watchers.get_mut(&id) else { return false };
        mutant!(WatchSubscribesLate, let from = from.next());
        let subscribed = self.shared.hub().subscribe(&self.queue, id, &watcher.watched, from);
        watcher.subscription = subscribed.ok();
        subscribed.is_ok()
    }

    /// The watcher that has this subscription, unless it has ended since.
    fn subscriber(&mut self, id: WatchId, subscription: SubscriptionId) -> Option<&mut Watcher> {
        self.watchers.get_mut(&id).filter(|it| it.subscription == Some(subscription))
    }

    /// Makes a watcher continue from its cursor in a later pass over the history.
    fn fall_behind(&mut self, id: WatchId) {
        self.detach(id);
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        self.turns += 1;
        watcher.turn = self.turns;
        watcher.hold.get_or_insert_with(|| self.shared.hub().hold());
        self.behind.insert((watcher.turn, id));
    }

    /// Takes a watcher out of the hub and out of the history.
    fn detach(&mut self, id: WatchId) {
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        self.behind.remove(&(watcher.turn, id));
        if let Some(subscription) = watcher.subscription.take() {
            self.shared.hub().unsubscribe(subscription);
        }
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.shared.hub().cancel_wake(&self.queue);
        for subscription in self.watchers.values().filter_map(|it| it.subscription) {
            self.shared.hub().unsubscribe(subscription);
        }
    }
}
