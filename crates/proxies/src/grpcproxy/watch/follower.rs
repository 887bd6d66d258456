//! One watch at a member, which is resumed at the next one when that is lost.
//!
//! ```text
//!  begin ─► created ─► next, next … ─► the stream breaks, or the member changes ──────► next …
//!                                       └─ from its position on, with a pause after a failure
//! ```
//!
//! *Invariants.* Its events have neither a gap nor a duplicate, see [`Position`]. Pauses grow to
//! [`PAUSE_MAX`]; there is no last attempt.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use grpc::Status;
use node::requests::{Code, Rejected};
use proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::position::Position;
use super::stream::{Interrupted, MemberWatch, NO_WATCH};
use crate::grpcproxy::cache::Range;
use crate::grpcproxy::caller::Caller;
use crate::grpcproxy::namespace::NamespacedResponse as _;
use crate::grpcproxy::{Proxy, upstream};

/// How long a member may take to create a watch.
const CREATE_TIMEOUT: Duration = Duration::from_secs(10);

/// Pauses between attempts, which double.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long to wait before progress is requested again: a member does not respond while a watch is
/// behind.
const PROGRESS_PAUSE: Duration = Duration::from_millis(100);

/// How often that pause doubles: a watch may start at a revision far in the future.
const DOUBLINGS_MAX: u32 = 6;

/// What is watched, and by whom: watches that are equal in this may be merged.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Watched {
    /// As members know them.
    pub range: Range,
    pub prev_kv: bool,
    pub fragment: bool,
    pub filters: Vec<i32>,
    pub caller: Caller,
}

/// A request for the member's progress that is still open.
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

    /// Waits until progress is requested, and for a pause after a request without a response.
    async fn due(&self, asked: Option<(Instant, u32)>) {
        while !self.is_open.load(Ordering::Acquire) {
            self.notify.notified().await;
        }
        if let Some((asked, times)) = asked {
            sleep_until(asked + PROGRESS_PAUSE * (1 << times.min(DOUBLINGS_MAX))).await;
        }
    }
}

/// A response of a member, in the namespace of the clients.
pub(super) enum Update {
    /// All fragments of one response; there is only one unless the client allows more.
    Events(Vec<WatchResponse>),
    /// There are no other events up to the revision of the header. True where this was requested.
    Progress(WatchResponse, bool),
    /// The watch is over.
    Ended(WatchResponse),
}

/// Why a watch is created at a member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// A client has asked for it, and is told of a refusal.
    Begin,
    /// A client has it already, and must not lose it to a refusal that will pass.
    Resume,
}

struct Open {
    watch: MemberWatch,
    /// The fragments of one response whose last fragment has not arrived yet.
    fragments: Vec<WatchResponse>,
    /// When progress was requested last, and how often without a response.
    asked: Option<(Instant, u32)>,
}

pub(super) struct Follower {
    proxy: Arc<Proxy>,
    watched: Arc<Watched>,
    pub position: Position,
    pub pending_progress: Arc<PendingProgress>,
    open: Option<Open>,
    /// Its next watch gets a stream of its own.
    is_alone: bool,
    /// Its responses are taken without waiting for any client.
    is_prompt: bool,
}

impl Follower {
    /// Follows from a position on, without a connection yet.
    pub(super) fn at(proxy: &Arc<Proxy>, watched: &Arc<Watched>, position: Position) -> Self {
        let (proxy, watched) = (Arc::clone(proxy), Arc::clone(watched));
        let pending_progress = Arc::default();
        let (is_alone, is_prompt) = (false, false);
        Self { proxy, watched, position, pending_progress, open: None, is_alone, is_prompt }
    }

    /// The same follower with a stream of its own, for a client that is known to read slowly.
    pub(super) fn alone(self) -> Self {
        Self { is_alone: true, ..self }
    }

    /// Notes that a group takes the responses from now on, which never waits for a client.
    pub(super) fn serve_group(&mut self) {
        (self.is_alone, self.is_prompt) = (false, true);
        if let Some(open) = &self.open {
            open.watch.let_stream_wait();
        }
    }

    /// Creates a watch from a revision on, or from now on where that is 0; returns the member's
    /// response to it.
    pub(super) async fn begin(
        proxy: &Arc<Proxy>,
        watched: &Arc<Watched>,
        start: i64,
    ) -> Result<(Box<Self>, WatchResponse), Status> {
        let mut follower = Box::new(Self::at(proxy, watched, Position::at(start)));
        let created = follower.open(Purpose::Begin).await?;
        if start == 0 {
            let revision = created.header.unwrap_or_default().revision;
            follower.position = Position::at(revision + 1);
        }
        Ok((follower, created))
    }

    /// The next response. Fails where a retry would not help. May be dropped while it waits.
    pub(super) async fn next(&mut self) -> Result<Update, Status> {
        loop {
            if self.open.is_none() {
                let created = self.open(Purpose::Resume).await?;
                if created.canceled && is_of_token(&created.cancel_reason) {
                    // Clients log in again when their stream has ended so.
                    let text = "the token of the watch is not good any more";
                    return Err(Status::new(Code::Unavailable, text));
                }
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

    /// Prepares the next attempt after an interruption. Fails where a retry would not help.
    fn recover(&mut self, interrupted: Interrupted) -> Result<(), Status> {
        match interrupted {
            Interrupted::Own(status) if is_final(&status) => return Err(status),
            // One watch of the stream may have caused the error, such as by exceeding a rate limit,
            // and would do so again. On separate streams only that watch is affected.
            Interrupted::Shared(status) if !is_of_member(&status) => self.is_alone = true,
            Interrupted::TooSlow => self.is_alone = true,
            Interrupted::Own(_) | Interrupted::Shared(_) => {}
        }
        Ok(())
    }

    /// Interprets a response; `None` where it has nothing new.
    fn interpret(&mut self, mut response: WatchResponse) -> Option<Update> {
        response.leave(&self.proxy.namespace);
        if response.canceled {
            return Some(Update::Ended(response));
        }
        if response.events.is_empty() {
            // Older members respond with the id of the watch.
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

    /// Cached reads may not be older than what watchers have received.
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

    /// Creates the watch at a member, and retries until that succeeds.
    async fn open(&mut self, purpose: Purpose) -> Result<WatchResponse, Status> {
        let is_resumed = purpose == Purpose::Resume;
        let (mut pause, mut learners) = (PAUSE_MIN, 0);
        loop {
            let mut watch = self.create();
            match timeout(CREATE_TIMEOUT, watch.next()).await {
                Ok(Ok(created)) if is_resumed && is_over_limit(&created.cancel_reason) => {}
                Ok(Ok(created)) => {
                    // A request for progress keeps other watches with history out of a shared
                    // stream. The pause lets those that are created together get in first.
                    let has_history = self.position.next > 0 && !self.is_alone;
                    let asked = has_history.then(|| (Instant::now(), 0));
                    self.open = Some(Open { watch, fragments: Vec::new(), asked });
                    return Ok(created);
                }
                Ok(Err(Interrupted::Own(status) | Interrupted::Shared(status)))
                    if upstream::is_learner(&status) =>
                {
                    learners += 1;
                    if !is_resumed && learners > self.proxy.upstream.len() {
                        return Err(status);
                    }
                }
                Ok(Err(Interrupted::Own(status)))
                    if is_resumed && status.code == Code::ResourceExhausted => {}
                Ok(Err(interrupted)) => self.recover(interrupted)?,
                Err(_) => {}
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

/// Whether a stream has ended because of its member, and not because of a request on it.
fn is_of_member(status: &Status) -> bool {
    status.code == Code::Unavailable || upstream::is_learner(status)
}

/// Whether a watch was refused by a limit of the member, which will pass.
fn is_over_limit(reason: &str) -> bool {
    reason.contains(&*Rejected::TooManyRequests.status().1)
        || reason.starts_with("rpc error: code = ResourceExhausted")
}

/// Whether a watch was refused because its token is unknown or expired.
fn is_of_token(reason: &str) -> bool {
    [Rejected::InvalidAuthToken, Rejected::AuthOldRevision]
        .iter()
        .any(|rejected| reason.contains(&*rejected.status().1))
}

/// Whether a retry would end in the same way.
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
