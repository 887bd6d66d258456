//! The Watch service: pulls responses from a watch session whenever the connection has room.
//!
//! *Invariants.*
//! 1. A stream works in short turns. Its executor never publishes events, and reads history only
//!    for watchers that lag by a few revisions.
//! 2. Requests are handled even while the client is not reading, so a new watcher starts at the
//!    time it was requested.

mod recheck;
mod requests;
mod sending;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use base::Revision;
use grpc::Status;
use grpc::wire::Messages;
use node::requests::Rejected;
use node::requests::watch::{Access, Header, Limits, Notify, Response, WatchStream};
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, Sleep, interval_at, sleep};

use super::output::stopped;
use super::stream::Stream;
use crate::requests::api::Api;
use requests::Requests;

pub(crate) use sending::is_sent_twice;

/// The number of history slices that one pool job may scan without finding an event. That takes a
/// few milliseconds, after which other jobs and the stream's own requests get a turn.
const SLICES_PER_JOB_MAX: usize = 16;

/// The most responses that a stream sends, or watchers that it ends, in one turn on its executor.
const TURN_MAX: usize = 512;

/// The most requests that a stream handles in one turn. Their responses are sent together.
const REQUESTS_PER_TURN_MAX: usize = 32;

/// One watch stream.
struct Watch<'a> {
    api: Arc<Api>,
    stream: &'a mut Stream,
    requests: Requests,
    session: WatchStream,
    /// The encoded bytes that are not queued for the connection yet.
    block: Vec<u8>,
    /// The memory for the references of the message that is being sent.
    reference_bytes: usize,
}

pub(super) async fn run(stream: &mut Stream, messages: Messages) -> Result<(), Status> {
    let operation = &stream.call.operation;
    let (api, owner) =
        operation.open_watch().ok_or_else(|| super::unimplemented(operation.method()))?;
    let requests = Requests::new(messages, owner, &api);
    let limits = Limits { header: header(&api), ..api.options.watch };
    let session = WatchStream::new(Arc::clone(&api.store), limits, &mut api.rng());
    let watch = Watch { api, stream, requests, session, block: Vec::new(), reference_bytes: 0 };
    watch.serve().await.map_err(canceled)
}

fn header(api: &Api) -> Header {
    (api.member.cluster_id(), api.member.id(), api.member.status().term)
}

/// Grants access while users and roles are as they were at the last check of all watchers.
fn access(api: &Api, checked_at: u64) -> Access {
    if api.store.auth().changes() == checked_at { Access::Granted } else { Access::Unknown }
}

impl Watch<'_> {
    async fn serve(mut self) -> Result<(), Status> {
        let (api, period) = (Arc::clone(&self.api), self.session.progress_interval());
        let mut ticks = interval_at(Instant::now() + period, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let reports_early = api.options.early_progress && self.stream.call.accepts_early_progress;
        let mut early = pin!(reports_early.then(|| sleep(period)));
        let mut rights = api.rights.clone();
        let mut stop = pin!(self.stream.output.wind_down_at_stop());
        let ended = loop {
            let Self { stream, requests, session, .. } = &mut self;
            let (checked_at, awaited) =
                (requests.owner.checked_at(), requests.postponed.as_ref().map(|it| it.0));
            let work = poll_fn(|context| {
                poll_work(&api, session, (checked_at, awaited), early.as_mut(), context)
            });
            let mut first = None;
            tokio::select! {
                biased;
                status = stream.output.interrupted() => break Err(status),
                () = &mut stop => break Box::pin(self.wind_down()).await,
                request = requests.next(), if requests.is_open && awaited.is_none() => {
                    // The events of writes answered before a request precede its response.
                    requests.postponed = Some((api.store.revision(), request));
                }
                _ = ticks.tick() => {
                    let begun = Instant::now();
                    self.session.notify(Notify::IfIdle);
                    api.metrics.watch_loop.progress.observe(begun.elapsed());
                }
                response = work => first = response,
                Ok(()) = rights.changed() => {}
            }
            if let Err(status) = self.take_turn(first).await {
                break Err(status);
            }
            let read;
            if self.session.is_behind() && self.session.is_far_behind() {
                let mut session = self.session;
                let job = move || (session.read_history(SLICES_PER_JOB_MAX), session);
                (read, self.session) = api.pool.run(job).await?;
            } else {
                read = self.session.read_history(1);
            }
            read.map_err(|error| api.damage.status(error))?;
        };
        let session = self.session;
        if session.watchers() > TURN_MAX {
            api.pool.run(move || drop(session)).await?;
        }
        ended
    }

    /// Sends responses, checks permissions if they have changed, and handles a postponed request.
    async fn take_turn(&mut self, first: Option<Response>) -> Result<(), Status> {
        let published = self.api.store.hub().published();
        self.send_some(first, access).await?;
        if access(&self.api, self.requests.owner.checked_at()) == Access::Unknown {
            Box::pin(recheck::recheck(self)).await?;
        } else if self.requests.postponed.is_some() {
            self.handle_requests(published).await?;
        }
        yield_now().await;
        self.requests.failure.take().map_or(Ok(()), Err)
    }

    /// Handles the postponed request, and then the requests that have already arrived. Stops at one
    /// that must wait for events after `published`.
    async fn handle_requests(&mut self, published: Revision) -> Result<(), Status> {
        for _ in 0..REQUESTS_PER_TURN_MAX {
            let Self { stream, requests, session, .. } = self;
            let Some((_, request)) = requests.postponed.take_if(|it| it.0 <= published) else {
                break;
            };
            requests.handle(&mut stream.call, session, request);
            let is_done = self.encode_some(None, access).await?;
            let is_checked = access(&self.api, self.requests.owner.checked_at()) == Access::Granted;
            if !is_done || !is_checked || !self.requests.is_open {
                break;
            }
            let next = poll_fn(|context| Poll::Ready(pin!(self.requests.next()).poll(context)));
            if let Poll::Ready(request) = next.await {
                self.requests.postponed = Some((self.api.store.revision(), request));
            }
        }
        self.flush().await
    }

    /// Sends `next`, and then the responses that are ready, for one turn.
    async fn send_some(
        &mut self,
        next: Option<Response>,
        access: fn(&Api, u64) -> Access,
    ) -> Result<(), Status> {
        self.encode_some(next, access).await?;
        self.flush().await
    }

    /// Like [`Self::send_some`], without a flush. Returns whether nothing is left to do.
    async fn encode_some(
        &mut self,
        mut next: Option<Response>,
        access: fn(&Api, u64) -> Access,
    ) -> Result<bool, Status> {
        let (header, mut is_done) = (header(&self.api), false);
        for _ in 0..TURN_MAX {
            let permitted = |_: &_| access(&self.api, self.requests.owner.checked_at());
            let pull = |context: &mut Context<'_>| match next.take() {
                None => Poll::Ready(self.session.next_response(context.waker(), permitted)),
                first => Poll::Ready(Poll::Ready(first)),
            };
            let polled = poll_fn(pull).await;
            is_done = polled.is_pending() && !self.session.is_behind();
            let Poll::Ready(Some(response)) = polled else { break };
            self.send(response, header).await?;
        }
        self.requests.gauge.set(self.session.watchers());
        Ok(is_done)
    }

    /// Sends responses until all wanted progress is reported, and handles no request meanwhile.
    async fn send_progress(&mut self, access: fn(&Api, u64) -> Access) -> Result<(), Status> {
        let was_open = std::mem::take(&mut self.requests.is_open);
        while self.session.wants_progress() {
            let permitted = |_: &_| access(&self.api, self.requests.owner.checked_at());
            let first =
                poll_fn(|context| match self.session.next_response(context.waker(), permitted) {
                    Poll::Pending if !self.session.wants_progress() => Poll::Ready(None),
                    polled => polled,
                })
                .await;
            self.send_some(first, access).await?;
            yield_now().await;
        }
        self.requests.is_open = was_open;
        Ok(())
    }

    /// Ends the stream of a member that stops: sends the queued events, and then progress
    /// notifications, from which the client resumes on another member.
    async fn wind_down(&mut self) -> Result<(), Status> {
        recheck::recheck(self).await?;
        // Many programs assume that every response has an event. So an unrequested notification
        // only replaces a cancellation, and only for the Go client, which is known to resume after
        // it.
        let is_go_client = self.stream.call.is_go_client();
        self.session.notify_all(if is_go_client { Notify::IfCompacted } else { Notify::Never });
        self.session.notify(Notify::Always);
        self.send_progress(|api, checked_at| match access(api, checked_at) {
            Access::Unknown => Access::Denied,
            known => known,
        })
        .await?;
        Err(stopped())
    }
}

/// Waits for a response or for other work: history to read, or a request that awaits a revision.
/// `early` is the timer for early progress notifications, if the stream gets them.
fn poll_work(
    api: &Api,
    session: &mut WatchStream,
    (checked_at, awaited): (u64, Option<Revision>),
    early: Pin<&mut Option<Sleep>>,
    context: &mut Context<'_>,
) -> Poll<Option<Response>> {
    let polled = session.next_response(context.waker(), |_| access(api, checked_at));
    if polled.is_ready() {
        return polled;
    } else if session.is_behind() || awaited.is_some_and(|it| session.is_published(it)) {
        return Poll::Ready(None);
    }
    let Some(mut timer) = early.as_pin_mut().filter(|_| session.may_report_early()) else {
        return Poll::Pending;
    };
    let (now, was_wanted) = (api.now(), session.wants_progress());
    if let Some(next) = session.report_early(&api.progress_pacer, now) {
        timer.as_mut().reset(Instant::now() + (next - now));
        if timer.poll(context).is_ready() {
            return Poll::Ready(None);
        }
    }
    // The turn is for a notification that is newly wanted. The hub wakes one that already waited.
    if session.wants_progress() && !was_wanted { Poll::Ready(None) } else { Poll::Pending }
}

/// Replaces a generic cancellation with etcd's specific error for cancelled watches.
fn canceled(status: Status) -> Status {
    if status == Rejected::Canceled.into() { Rejected::WatchCanceled.into() } else { status }
}
