//! The state machine of one watch stream: turns requests and events into responses, without I/O.
//!
//! ```text
//!  requests ──► handle ──► responses
//!  hub ─► queue ──► poll ──► responses      (and slices of history, for watchers that lag)
//!  clock ──► tick ──► progress
//! ```
//!
//! The stream's task calls [`WatchStream::handle`] for each request, and [`WatchStream::tick`]
//! every [`WatchStream::progress_interval`]. It calls [`WatchStream::poll`] after either of those,
//! whenever its waker fires, and for as long as the last poll reported more to read. After a poll,
//! it may call [`WatchStream::report_early`].
//!
//! *Invariants.*
//! 1. A watcher's `created` comes before its events; nothing comes after its `canceled`.
//! 2. Between two polls, every watcher is either subscribed or has a revision to resume from.
//! 3. A poll reads one bounded slice of history at most.
//! 4. The memory for unsent history events is bounded, per stream and across all streams. Events
//!    over the limit are read again when they are sent (`history::event`).
//! 5. After a progress notification for revision `r`, every event is newer than `r`.
//! 6. No watcher has the ID -1, so a response with that ID concerns the entire stream.
//!
//! *Absent.* Permission checks: the owner of the stream makes them, and calls `refuse` or `expel`.
//! The encoding of events, which is in `store::watch`.
//!
//! *Contract.* `server/etcdserver/api/v3rpc/watch.go` and `server/storage/mvcc/watcher.go` of etcd
//! v3.7.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::task::{Poll, Waker};
use std::time::Duration;

use base::key::KeyRange;
use base::mutant::{Mutant, is_on};
use base::{ClusterId, MemberId, Revision, Rng, Term, WatchId};
use bytes::Bytes;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use store::watch::{Batch, Drained, Events, Filter, Lagging, Queue, SubscriptionId, Watched};
use store::{ReadError, Shared};

mod early_progress;
mod expulsion;
mod history;
mod reader;
mod response;

use early_progress::EarlyProgress;
use history::Held;
use reader::Reader;

pub use early_progress::ProgressPacer;
pub use expulsion::Expulsion;
pub use response::{Part, Response};
pub use store::watch::Event;

/// The id in responses that concern no watcher.
const NO_WATCH: WatchId = WatchId(-1);

/// A watcher that lags by at most this many revisions is cheap to catch up.
const NEAR_REVISIONS_MAX: i64 = 64;

/// Why a watcher cannot have the ID -1. etcd accepts it, but a client would then mistake that
/// watcher's progress notifications for those of all watchers.
pub const RESERVED_ID: &str = "the watch ID -1 stands for the entire stream; choose another ID";

const RANGE_EMPTY: &str = "mvcc: watcher range is empty";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// How a watcher gets its events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The hub pushes new events into the stream's queue.
    Subscribed(SubscriptionId),
    /// The watcher reads the history, starting at this revision.
    CatchingUp(Revision),
}

struct Watcher {
    watched: Watched,
    state: State,
    /// The history events that were read for this watcher and not sent yet.
    held: Held,
    /// Whether the watcher started at the current revision or was ever subscribed. Its client then
    /// expects small responses.
    was_live: bool,
    /// The stream's count of slices when this watcher last began to read history.
    behind_since: u64,
    /// The requested start revision; 0 means from now on.
    start: Revision,
    progress_notify: bool,
    fragment: bool,
    /// Whether the watcher was sent an event since the last tick.
    was_busy: bool,
    /// The revision of the last live event or progress notification for this watcher alone.
    reported: Revision,
}

/// The parameters of a stream.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The value of `--watch-progress-notify-interval`.
    pub progress_interval: Duration,
    /// The encoded size from which a response is split, for watchers that allow it.
    pub fragment_bytes: usize,
    /// The fields of the response header, which counts towards the size of a response.
    pub header: (ClusterId, MemberId, Term),
}

/// The state of one stream.
pub struct WatchStream {
    shared: Arc<Shared>,
    queue: Arc<Queue>,
    watchers: BTreeMap<WatchId, Watcher>,
    /// The watchers that are reading the history.
    catching_up: BTreeSet<WatchId>,
    /// The watchers that have a start revision, ordered by it.
    starts: BTreeSet<(Revision, WatchId)>,
    /// Whether some watchers were still behind after the last slice of history.
    needs_more_slices: bool,
    /// How many slices of history the stream has read.
    slices: u64,
    reader: Reader,
    /// The size of the unsent history events. An event shared by several watchers counts once.
    held_bytes: Arc<AtomicUsize>,
    next_id: i64,
    limits: Limits,
    progress_interval: Duration,
    early: EarlyProgress,
    out: Vec<Response>,
}

/// Whether a response is still sent if the events of the watchers `withheld` are dropped. A
/// progress notification that covers such a watcher is not, because it would hide the gap.
fn is_sent_despite(withheld: &BTreeSet<WatchId>, response: &Response) -> bool {
    let covers_all = response.watch == NO_WATCH;
    let has_gap = withheld.contains(&response.watch) || covers_all && !withheld.is_empty();
    response.created || response.canceled || !has_gap
}

impl WatchStream {
    /// Creates a stream without watchers.
    pub fn new(shared: Arc<Shared>, limits: Limits, rng: &mut Rng) -> Self {
        let millis = u64::try_from(limits.progress_interval.as_millis()).unwrap_or(u64::MAX);
        // Add jitter, so that streams created together do not all send progress at once.
        let jitter = Duration::from_millis(rng.below(millis / 10 + 1));
        let queue = shared.hub().queue();
        Self {
            shared,
            queue,
            watchers: BTreeMap::new(),
            catching_up: BTreeSet::new(),
            starts: BTreeSet::new(),
            needs_more_slices: false,
            slices: 0,
            reader: Reader::default(),
            held_bytes: Arc::default(),
            next_id: 0,
            limits,
            progress_interval: limits.progress_interval + jitter,
            early: EarlyProgress::default(),
            out: Vec::new(),
        }
    }

    /// How often [`WatchStream::tick`] must be called.
    pub const fn progress_interval(&self) -> Duration {
        self.progress_interval
    }

    /// How many watchers the stream has.
    pub fn watchers(&self) -> usize {
        self.watchers.len()
    }

    /// The number of responses that are ready to send.
    pub fn waiting_responses(&self) -> usize {
        self.out.len()
    }

    /// Takes the responses that are ready to send, in order.
    pub fn take_responses(&mut self) -> Vec<Response> {
        std::mem::take(&mut self.out)
    }

    /// Rejects a create request, for example because the caller lacks permission.
    pub fn refuse(&mut self, reason: &str) {
        let revision = self.shared.revision();
        self.out.push(Response {
            created: true,
            canceled: true,
            cancel_reason: reason.into(),
            ..Response::new(NO_WATCH, revision)
        });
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
        self.cancel(id, reason, Revision(0));
    }

    /// Cancels a watcher as a compaction does, with `reason` in addition. That is the only
    /// cancellation of a single watcher that etcd's Go client reports as an error.
    ///
    /// The compaction is reported at the next revision. Clients resume there, and the watcher may
    /// already have received the events of the current revision.
    pub fn expel_as_compacted(&mut self, id: WatchId, reason: &str) {
        self.cancel(id, reason, self.shared.revision().next());
    }

    fn cancel(&mut self, id: WatchId, reason: &str, compact_revision: Revision) {
        if self.remove(id) {
            let response = Response::new(id, self.shared.revision());
            let cancel_reason = reason.into();
            self.out.push(Response { canceled: true, cancel_reason, compact_revision, ..response });
        }
    }

    /// Drops the unsent events of these watchers, both here and in `taken`, which holds responses
    /// that the caller has taken but not sent. The caller must then cancel the watchers.
    ///
    /// With `reports_progress`, each watcher that has missed nothing is told the current revision.
    /// A client that resumes an idle watcher then does not start at a compacted revision.
    pub fn withhold_events(
        &mut self,
        ids: &BTreeSet<WatchId>,
        taken: &mut Vec<Response>,
        reports_progress: bool,
    ) {
        let settled = self.settle();
        let with_events = taken.iter().chain(&self.out).filter(|it| !it.events.is_empty());
        let missing: BTreeSet<_> =
            with_events.map(|it| it.watch).filter(|id| ids.contains(id)).collect();
        taken.retain(|it| is_sent_despite(&missing, it));
        self.out.retain(|it| is_sent_despite(&missing, it));
        for id in ids.difference(&missing) {
            if reports_progress && self.watchers.get(id).is_some_and(|it| it.is_settled(settled)) {
                self.out.push(Response::new(*id, settled));
            }
        }
    }

    /// Drops the unsent events of the watchers that have been cancelled, both here and in `taken`.
    /// A later watcher with the same ID keeps its events.
    pub fn withhold_cancelled(&mut self, taken: &mut Vec<Response>) {
        let mut cancelled = BTreeSet::new();
        for responses in [&mut self.out, taken] {
            // Go from the newest response to the oldest, to meet each cancellation first.
            responses.reverse();
            responses.retain(|it| {
                if it.canceled && !it.created {
                    cancelled.insert(it.watch);
                }
                is_sent_despite(&cancelled, it)
            });
            responses.reverse();
        }
    }

    /// Handles one request of the client.
    pub fn handle(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create),
            Some(RequestUnion::CancelRequest(cancel)) => self.expel(WatchId(cancel.watch_id), ""),
            Some(RequestUnion::ProgressRequest(_)) => self.progress(),
            None => {}
        }
    }

    fn create(&mut self, request: WatchCreateRequest) {
        let current = self.shared.view().revision();
        // Copy the key: a watcher is long-lived, and a slice would keep the request buffer alive.
        let key = if request.key.is_empty() { &[0] } else { &request.key[..] };
        let key = Bytes::copy_from_slice(key);
        let refusal = if request.start_revision < 0 {
            Some(COMPACTED)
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
            self.out.push(Response {
                created: true,
                canceled: true,
                cancel_reason: reason.into(),
                ..Response::new(NO_WATCH, current)
            });
            return;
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
            state: State::CatchingUp(from),
            held: Held::default(),
            was_live: from >= current,
            behind_since: self.slices,
            start,
            progress_notify: request.progress_notify,
            fragment: request.fragment,
            was_busy: false,
            reported: Revision(0),
        };
        self.watchers.insert(id, watcher);
        if request.progress_notify {
            self.early.watchers.insert(id);
        }
        if start > Revision(0) {
            self.starts.insert((start, id));
        }
        self.catching_up.insert(id);
        self.out.push(Response { created: true, ..Response::new(id, current) });
        self.try_subscribe(id, from, current);
    }

    /// The id that the client asked for, or the next free one.
    fn choose_id(&mut self, asked: i64) -> WatchId {
        if asked != 0 {
            return WatchId(asked);
        }
        while self.watchers.contains_key(&WatchId(self.next_id)) {
            self.next_id += 1;
        }
        let id = WatchId(self.next_id);
        self.next_id += 1;
        id
    }

    /// Subscribes a watcher to the hub if it has caught up. `from` is the next revision it needs.
    fn try_subscribe(&mut self, id: WatchId, from: Revision, current: Revision) {
        let skips = is_on(Mutant::WatchSubscribesLate) && from > current;
        let from = if skips { from.next() } else { from };
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        if from <= current {
            return;
        }
        let subscribed = self.shared.hub().subscribe(&self.queue, id, &watcher.watched, from);
        if let Ok(subscription) = subscribed {
            watcher.state = State::Subscribed(subscription);
            self.catching_up.remove(&id);
        }
    }

    fn remove(&mut self, id: WatchId) -> bool {
        self.catching_up.remove(&id);
        let Some(watcher) = self.watchers.remove(&id) else { return false };
        self.starts.remove(&(watcher.start, id));
        self.early.watchers.remove(&id);
        if let State::Subscribed(subscription) = watcher.state {
            self.shared.hub().unsubscribe(subscription);
        }
        true
    }

    /// Delivers the queued events, and returns the revision up to which no event is outstanding.
    pub fn settle(&mut self) -> Revision {
        let shared = Arc::clone(&self.shared);
        let (settled, drained) = shared.hub().settle(&self.queue);
        self.deliver_all(drained);
        settled
    }

    /// Answers a request for progress, if every watcher has been sent all events.
    fn progress(&mut self) {
        self.early.new_requests += 1;
        let settled = self.settle();
        let are_fed = !self.is_behind() || is_on(Mutant::WatchProgressEarly);
        let have_started = self.starts.last().is_none_or(|(start, _)| *start <= settled);
        if !self.watchers.is_empty() && are_fed && have_started {
            self.early.answered = settled;
            self.out.push(Response::new(NO_WATCH, settled));
        }
    }

    /// Sends progress to idle watchers that asked for it.
    pub fn tick(&mut self) {
        let settled = self.settle();
        for (id, watcher) in &mut self.watchers {
            let was_busy = std::mem::take(&mut watcher.was_busy);
            if watcher.progress_notify && !was_busy && watcher.is_settled(settled) {
                watcher.reported = settled;
                self.out.push(Response::new(*id, settled));
            }
        }
    }

    /// Delivers the events that the hub has queued, and reads one slice of history for watchers
    /// that were already lagging. Returns true if there is more to read at once. Otherwise `waker`
    /// is woken when new events arrive.
    pub fn poll(&mut self, waker: &Waker) -> Result<bool, ReadError> {
        let was_behind = self.is_behind();
        let drained = self.queue.drain(waker);
        self.deliver_all(drained);
        if was_behind {
            self.catch_up()?;
        }
        self.needs_more_slices = was_behind && self.is_behind();
        Ok(self.is_behind())
    }

    /// Whether the next poll reads history. The caller should delay that poll until the client has
    /// consumed the earlier responses, or history would pile up in memory for slow clients.
    pub fn is_behind(&self) -> bool {
        !self.catching_up.is_empty()
    }

    /// Whether the next poll may take long, and so must not run on a thread that serves other
    /// clients.
    pub fn is_far_behind(&self) -> bool {
        let near = self.shared.revision().0 - NEAR_REVISIONS_MAX;
        self.needs_more_slices || self.lagging().any(|lagging| lagging.from.0 < near)
    }

    /// Reads up to `slices_max` slices of history until there are responses, and takes them. It
    /// registers no waker, so the caller must poll again for events that arrived meanwhile.
    pub fn read_history(&mut self, slices_max: usize) -> Result<Vec<Response>, ReadError> {
        for _ in 0..slices_max {
            if !self.poll(Waker::noop())? || !self.out.is_empty() {
                break;
            }
        }
        Ok(self.take_responses())
    }

    /// Calls [`WatchStream::poll`] and takes the responses. Returns `Pending` if there are no
    /// responses and nothing more to read.
    pub fn poll_responses(&mut self, waker: &Waker) -> Poll<Result<Vec<Response>, ReadError>> {
        let polled = self.poll(waker);
        let responses = self.take_responses();
        match polled {
            Err(error) => Poll::Ready(Err(error)),
            Ok(more) if more || !responses.is_empty() => Poll::Ready(Ok(responses)),
            Ok(_) => Poll::Pending,
        }
    }

    fn deliver_all(&mut self, drained: Drained) {
        for batch in drained.batches {
            self.deliver(batch);
        }
        for Lagging { watch, subscription, from } in drained.lagging {
            if let Some(watcher) = self.watchers.get_mut(&watch)
                && watcher.state == State::Subscribed(subscription)
            {
                watcher.state = State::CatchingUp(from);
                watcher.behind_since = self.slices;
                watcher.was_live = true;
                self.catching_up.insert(watch);
            }
        }
    }

    fn deliver(&mut self, batch: Batch) {
        if is_on(Mutant::WatchDropsAtCompaction)
            && batch.revision <= self.shared.view().compact_revision()
        {
            return;
        }
        let Some(watcher) = self.watchers.get_mut(&batch.watch) else { return };
        if watcher.state != State::Subscribed(batch.subscription) {
            return;
        }
        watcher.was_busy = true;
        watcher.reported = batch.revision;
        let response = Response::with_events(batch.watch, batch.revision, batch.events);
        push(&mut self.out, response, watcher.fragment, &self.limits);
    }
}

impl Watcher {
    /// Whether the watcher was sent all events up to `settled`, so that progress may be reported.
    fn is_settled(&self, settled: Revision) -> bool {
        let is_fed = matches!(self.state, State::Subscribed(_));
        (is_fed || is_on(Mutant::WatchProgressEarly)) && self.start <= settled
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.end_turn();
        let ids: Vec<WatchId> = self.watchers.keys().copied().collect();
        for id in ids {
            self.remove(id);
        }
    }
}

/// Queues a response, split into fragments if it is large and the watcher allows that. Each
/// fragment has as many events as keep its encoded size below the limit, but at least one.
fn push(out: &mut Vec<Response>, mut response: Response, fragment: bool, limits: &Limits) {
    let is_small = |response: &Response| {
        response.events.len() < 2 || response.encoded_len(limits.header) < limits.fragment_bytes
    };
    if !fragment || is_small(&response) {
        out.push(response);
        return;
    }
    let events = std::mem::take(&mut response.events);
    let empty = Response { fragment: true, ..response };
    let room = limits.fragment_bytes.saturating_sub(empty.encoded_len(limits.header));
    let mut part = Events::default();
    for event in events.iter() {
        if !part.is_empty() && part.encoded_len() + event.encoded_len() >= room {
            out.push(Response { events: Arc::new(std::mem::take(&mut part)), ..empty.clone() });
        }
        part.push(event);
    }
    out.push(Response { events: Arc::new(part), fragment: false, ..empty });
}
