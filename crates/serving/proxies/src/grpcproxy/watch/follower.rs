//! Follows one watch at a member, and resumes it on the next member after a failure.
//!
//! ```text
//!  begin ─► created ─► next, next … ─► the stream breaks, or the member changes ──────► next …
//!                                       └─ resume at its position, with backoff
//! ```
//!
//! *Invariants.* No event is missed or duplicated; see [`Position`]. Retries never stop, and their
//! backoff grows to [`PAUSE_MAX`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use grpc::Status;
use node::requests::{Code, Rejected};
use proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::position::Position;
use super::stream::{Interrupted, MemberWatch, NO_WATCH};
use crate::grpcproxy::cache::Range;
use crate::grpcproxy::caller::Caller;
use crate::grpcproxy::namespace::NamespacedResponse as _;
use crate::grpcproxy::{Proxy, upstream};

/// The bounds of the exponential backoff between attempts to create a watch.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The pause before a progress request is repeated. A member ignores it while a watch is behind.
const PROGRESS_PAUSE: Duration = Duration::from_millis(100);

/// How many times [`PROGRESS_PAUSE`] doubles, since a watch may start far in the future.
const DOUBLINGS_MAX: u32 = 6;

/// The keys, options and credentials of a watch. Only watches that agree in all are merged.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Watched {
    /// The watched keys, including the namespace prefix.
    pub range: Range,
    pub prev_kv: bool,
    pub fragment: bool,
    pub filters: Vec<i32>,
    pub caller: Caller,
}

/// Records that a progress notification is wanted and has not arrived yet.
#[derive(Debug, Default)]
pub(super) struct PendingProgress {
    is_open: AtomicBool,
    notify: Notify,
}

impl PendingProgress {
    pub(super) fn request(&self) {
        self.is_open.store(true, Ordering::Release);
        self.notify.notify_one();
    }

    /// Waits until a progress request should be sent, with backoff after an unanswered request.
    async fn due(&self, asked: Option<(Instant, u32)>) {
        while !self.is_open.load(Ordering::Acquire) {
            self.notify.notified().await;
        }
        if let Some((asked, times)) = asked {
            sleep_until(asked + PROGRESS_PAUSE * (1 << times.min(DOUBLINGS_MAX))).await;
        }
    }
}

/// A member's watch response, with the namespace prefix removed.
pub(super) enum Update {
    /// All fragments of one response. There are several only if the client allows fragmentation.
    Events(Vec<WatchResponse>),
    /// A progress notification, and whether it answers a request rather than being periodic.
    Progress(WatchResponse, bool),
    /// The member has cancelled the watch.
    Ended(WatchResponse),
}

/// The reason for creating a watch at a member, which decides how rejections are handled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// A client requested a new watch, so a rejection is passed on to the client.
    Begin,
    /// Like `Begin`, but for the Go client, which never retries. An outage is therefore waited out.
    BeginForGoClient,
    /// An existing watch is being resumed, so temporary rejections are retried.
    Resume,
}

struct Open {
    watch: MemberWatch,
    /// The fragments of one response whose last fragment has not arrived yet.
    fragments: Vec<WatchResponse>,
    /// When progress was last requested, and how many earlier requests went unanswered.
    asked: Option<(Instant, u32)>,
}

pub(super) struct Follower {
    pub proxy: Arc<Proxy>,
    watched: Arc<Watched>,
    pub position: Position,
    pub pending_progress: Arc<PendingProgress>,
    open: Option<Open>,
    /// Whether the next watch at a member gets a dedicated stream instead of a shared one.
    is_alone: bool,
    /// Whether responses are consumed without ever waiting for a client.
    is_prompt: bool,
}

impl Follower {
    /// Creates a follower that starts at `position`. The first call of `next` opens the watch.
    pub(super) fn at(proxy: &Arc<Proxy>, watched: &Arc<Watched>, position: Position) -> Self {
        let (proxy, watched) = (Arc::clone(proxy), Arc::clone(watched));
        let pending_progress = Arc::default();
        let (is_alone, is_prompt) = (false, false);
        Self { proxy, watched, position, pending_progress, open: None, is_alone, is_prompt }
    }

    /// Makes the follower use a dedicated stream, for a client that is known to read slowly.
    pub(super) fn alone(self) -> Self {
        Self { is_alone: true, ..self }
    }

    /// Records that a group now consumes the responses. A group never waits for a client.
    pub(super) fn serve_group(&mut self) {
        (self.is_alone, self.is_prompt) = (false, true);
        if let Some(open) = &self.open {
            open.watch.let_stream_wait();
        }
    }

    /// Creates a watch at revision `start` (0 means "now"), and returns the member's response.
    pub(super) async fn begin(
        proxy: &Arc<Proxy>,
        watched: &Arc<Watched>,
        start: i64,
        is_go_client: bool,
    ) -> Result<(Box<Self>, WatchResponse), Status> {
        let mut follower = Box::new(Self::at(proxy, watched, Position::at(start)));
        let purpose = if is_go_client { Purpose::BeginForGoClient } else { Purpose::Begin };
        let created = follower.open(purpose).await?;
        if start == 0 {
            let revision = created.header.unwrap_or_default().revision;
            follower.position = Position::at(revision + 1);
        }
        Ok((follower, created))
    }

    /// Returns the next response, retrying temporary errors. This is cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Update, Status> {
        loop {
            if self.open.is_none() {
                let created = self.open(Purpose::Resume).await?;
                if created.canceled {
                    return Ok(Update::Ended(created));
                }
            }
            let Some(open) = &mut self.open else { continue };
            let response = tokio::select! {
                response = open.watch.next() => response,
                () = self.pending_progress.due(open.asked) => {
                    open.watch.request_progress();
                    let times = open.asked.map_or(0, |(_, times)| times + 1);
                    open.asked = Some((Instant::now(), times));
                    continue;
                }
            };
            match response {
                Ok(response) => {
                    if let Some(update) = self.interpret(response) {
                        return Ok(update);
                    }
                }
                Err(interrupted) => {
                    self.open = None;
                    self.recover(interrupted)?;
                }
            }
        }
    }

    /// Prepares to retry after an interruption, or fails if the error is permanent.
    fn recover(&mut self, interrupted: Interrupted) -> Result<(), Status> {
        match interrupted {
            Interrupted::Own(status) if is_final(&status) => return Err(status),
            // One watch on the shared stream may have caused the error, for example by exceeding a
            // rate limit. On a dedicated stream, a repeat affects only that watch.
            Interrupted::Shared(status) if !is_member_failure(&status) => self.is_alone = true,
            Interrupted::TooSlow => self.is_alone = true,
            Interrupted::Own(_) | Interrupted::Shared(_) => {}
        }
        Ok(())
    }

    /// Processes a response from the member. Returns `None` if there is nothing to deliver yet.
    fn interpret(&mut self, mut response: WatchResponse) -> Option<Update> {
        response.leave(&self.proxy.namespace);
        if response.canceled {
            return Some(Update::Ended(response));
        }
        if response.events.is_empty() {
            // Older members answer a progress request with the watch's ID instead of `NO_WATCH`.
            let is_wanted = self.pending_progress.is_open.swap(false, Ordering::AcqRel);
            let is_asked = is_wanted || response.watch_id == NO_WATCH;
            if let Some(open) = &mut self.open {
                open.asked = None;
            }
            self.position.progress(response.header.unwrap_or_default().revision);
            return Some(Update::Progress(response, is_asked));
        }
        let fragments = &mut self.open.as_mut()?.fragments;
        let is_complete = !response.fragment;
        fragments.push(response);
        if !is_complete {
            return None;
        }
        let mut fragments = std::mem::take(fragments);
        self.position.pass(&mut fragments);
        fragments.iter().for_each(|fragment| self.update_cache(fragment));
        let is_new = !fragments.is_empty();
        is_new.then_some(Update::Events(fragments))
    }

    /// Invalidates cache entries, so that cached reads are never older than delivered events.
    fn update_cache(&self, response: &WatchResponse) {
        let rows = || response.events.iter().filter_map(|event| event.kv.as_ref());
        let newest = rows().map(|row| row.mod_revision).max();
        let ranges: Vec<_> = match self.proxy.cache.len() {
            0 => Vec::new(),
            _ => rows().map(|row| Range { key: row.key.clone(), end: Bytes::new() }).collect(),
        };
        if newest.is_some() {
            self.proxy.cache.changed(&ranges, newest);
        }
    }

    /// Creates the watch at a member, retrying until it responds or the error is permanent.
    async fn open(&mut self, purpose: Purpose) -> Result<WatchResponse, Status> {
        let is_resumed = purpose == Purpose::Resume;
        let (mut pause, mut learners) = (PAUSE_MIN, 0);
        loop {
            let mut watch = self.create();
            // There is no timeout, because the request may be queued by the member's rate limit.
            // If the member stops responding, the proxy fails over, which ends the stream.
            match watch.next().await {
                Ok(created) if is_resumed && is_over_limit(&created.cancel_reason) => {}
                Ok(created) if purpose != Purpose::Begin && is_outage(&created.cancel_reason) => {}
                Ok(created) => {
                    // A pending progress request blocks other historical watches from joining a
                    // shared stream. Delay it, so that watches that are created together can join
                    // first.
                    let has_history = self.position.next > 0 && !self.is_alone;
                    let asked = has_history.then(|| (Instant::now(), 0));
                    self.open = Some(Open { watch, fragments: Vec::new(), asked });
                    return Ok(created);
                }
                Err(Interrupted::Own(status) | Interrupted::Shared(status))
                    if upstream::is_learner(&status) =>
                {
                    learners += 1;
                    if !is_resumed && learners > self.proxy.upstream.len() {
                        return Err(status);
                    }
                }
                Err(Interrupted::Own(status))
                    if is_resumed && status.code == Code::ResourceExhausted => {}
                Err(interrupted) => self.recover(interrupted)?,
            }
            drop(watch);
            sleep(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    fn create(&self) -> MemberWatch {
        let Watched { range, prev_kv, fragment, filters, caller } = &*self.watched;
        let create = WatchCreateRequest {
            key: range.key.clone(),
            range_end: range.end.clone(),
            start_revision: self.position.next,
            progress_notify: true,
            filters: filters.clone(),
            prev_kv: *prev_kv,
            fragment: *fragment,
            watch_id: 0,
        };
        if self.is_alone {
            return MemberWatch::alone(&self.proxy, caller, create);
        }
        MemberWatch::shared(&self.proxy, caller, create, self.is_prompt)
    }
}

/// Whether a stream ended because its member failed, rather than because of a request on it.
fn is_member_failure(status: &Status) -> bool {
    status.code == Code::Unavailable || upstream::is_learner(status)
}

/// Whether a watch was rejected by a temporary rate or resource limit of the member.
fn is_over_limit(reason: &str) -> bool {
    reason.contains(&*Rejected::TooManyRequests.status().1)
        || reason.starts_with("rpc error: code = ResourceExhausted")
}

/// Whether a member cannot admit any watch for now, as when its strict audit log is stuck.
fn is_outage(reason: &str) -> bool {
    reason.starts_with("rpc error: code = Unavailable")
}

/// Whether an error is permanent, so that a retry would fail in the same way.
fn is_final(status: &Status) -> bool {
    use Code as C;
    !upstream::is_learner(status)
        && matches!(
            status.code,
            C::Unauthenticated
                | C::PermissionDenied
                | C::Unimplemented
                | C::InvalidArgument
                | C::FailedPrecondition
                | C::ResourceExhausted
        )
}
