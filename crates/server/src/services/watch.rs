//! The Watch service: passes requests to a watch session, and the session's responses to the
//! connection.
//!
//! *Invariants.*
//! 1. An executor reads history only for watchers that lag by a few revisions. All other history is
//!    read on the pool.
//! 2. History is read only after the client has taken the previous responses, but then immediately.
//! 3. Requests are handled even while the client is not reading, so a new watcher starts at the
//!    time it was requested.
//! 4. Existing watchers keep getting events while a new watcher waits for admission.

mod early_progress;
mod permissions;
mod resume;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use base::Revision;
use bytes::Bytes;
use grpc::Status;
use grpc::wire::{self, Messages};
use node::requests::plan::WatchedKeys;
use node::requests::watch::{Limits, Response, WatchStream};
use node::requests::{Code, Rejected};
use peer::BoxFuture;
use proto::etcdserverpb::WatchRequest;
use proto::etcdserverpb::watch_request::RequestUnion;
use telemetry::metrics::{Broken, Metrics, WatchLoop};
use tokio::time::{MissedTickBehavior, interval_at, sleep};

use super::call::Call;
use super::output::{Output, stopped};
use super::stream::Stream;
use super::watch_response::{self, Header};
use crate::api::Api;
use crate::pipeline::Permit;
use crate::top::access;
use early_progress::EarlyProgress;
use resume::{ResumePoint, ResumePoints};

/// The number of history slices that one pool job may scan without finding an event. That takes a
/// few milliseconds, after which other jobs and the stream's own requests get a turn.
const SLICES_PER_JOB_MAX: usize = 16;

/// A stream whose client is not reading keeps handling requests until this many responses are
/// queued.
const WAITING_RESPONSES_MAX: usize = 128;

/// The number of events that are reported to `top` at a time.
const RECORDED_EVENTS_MAX: usize = 1024;

/// The pause before a watcher is admitted again while the member cannot serve it.
const ADMISSION_PAUSE: Duration = Duration::from_secs(1);

/// A client that resumes its watchers sends each request within this time of the last answer.
const RESUME_GAP_MAX: Duration = Duration::from_secs(1);

/// Counts a stream and its watchers in the metrics until the stream is dropped.
struct Gauge {
    metrics: Arc<Metrics>,
    watchers: u64,
}

impl Gauge {
    fn new(metrics: &Arc<Metrics>) -> Self {
        metrics.watch_streams.increment();
        Self { metrics: Arc::clone(metrics), watchers: 0 }
    }

    fn set(&mut self, watchers: usize) {
        let watchers = watchers as u64;
        self.metrics.watchers.add(watchers.saturating_sub(self.watchers));
        self.metrics.watchers_ended.add(self.watchers.saturating_sub(watchers));
        self.watchers = watchers;
    }
}

impl Drop for Gauge {
    fn drop(&mut self) {
        self.set(0);
        self.metrics.watch_streams_ended.increment();
    }
}

/// The cancel reason for a rejected watcher. As in etcd, it is a gRPC status formatted as Go prints
/// it.
fn refusal(reason: &Rejected) -> String {
    let reason = match reason {
        Rejected::InvalidAuthToken
        | Rejected::AuthOldRevision
        | Rejected::UserEmpty
        | Rejected::TooManyRequests
        | Rejected::Other(..) => reason,
        _ => &Rejected::PermissionDenied,
    };
    let (code, text) = reason.status();
    format!("rpc error: code = {code:?} desc = {text}")
}

/// A request to create a watcher, with the pipeline's decision about it.
type Admission = (WatchRequest, Result<Permit, Rejected>);

/// A message from the client, or the pipeline's decision about an earlier message.
enum Incoming {
    Message(Result<Option<Bytes>, Status>),
    Decided(Box<Admission>),
}

/// The receiving side of a watch stream.
struct Requests {
    messages: Messages,
    /// Whether the client may still send requests.
    is_open: bool,
    /// A request that is waiting in the pipeline. No other request is read meanwhile, to preserve
    /// their order.
    admission: Option<BoxFuture<'static, Admission>>,
    /// The permit of the user whose permissions the existing watchers depend on. As in etcd, each
    /// new watcher needs a valid token, and the token's user becomes the owner.
    owner: Permit,
    /// The count of user and role changes up to which the permissions of all watchers are checked.
    checked_at: u64,
    /// When the last watcher was created. `None` once the client is no longer resuming watchers.
    resumed_at: Option<Instant>,
    resume_points: ResumePoints,
    gauge: Gauge,
}

impl Requests {
    /// Waits for the next message or admission decision. This method is cancel safe.
    async fn next(&mut self) -> Incoming {
        let Some(admission) = &mut self.admission else {
            return Incoming::Message(self.messages.next().await);
        };
        let decided = admission.await;
        self.admission = None;
        Incoming::Decided(Box::new(decided))
    }

    /// Passes a request to the session. A request to create a watcher goes through the pipeline
    /// first.
    fn handle(
        &mut self,
        call: &mut Call,
        session: &mut WatchStream,
        incoming: Incoming,
    ) -> Result<(), Status> {
        let received = match incoming {
            Incoming::Message(received) => received,
            Incoming::Decided(decided) => return self.create(call, session, *decided),
        };
        let received = received.inspect_err(|status| call.stream_failed(Broken::Watch, status));
        let Some(message) = received.map_err(canceled)? else {
            call.received_end();
            self.is_open = false;
            return Ok(());
        };
        call.received(message.len());
        let request: WatchRequest = wire::decode_streamed(&message).inspect_err(|status| {
            call.stream_failed(Broken::Watch, status);
            call.received_invalid();
        })?;
        let create = match &request.request_union {
            Some(RequestUnion::CreateRequest(create)) => create.clone(),
            _ => {
                session.handle(request);
                self.gauge.set(session.watchers());
                return Ok(());
            }
        };
        let is_resumed = |at: &Instant| create.start_revision > 0 && at.elapsed() < RESUME_GAP_MAX;
        self.resumed_at = self.resumed_at.filter(is_resumed);
        let mut operation = call.operation.sibling();
        // As in etcd, a negative revision is refused before any check of the caller.
        if create.start_revision < 0 {
            operation.begin(&WatchedKeys::of(&create), &message);
            operation.end_with(&Err::<(), _>(Rejected::Compacted));
            session.handle(request);
            return Ok(());
        }
        let waits_for_outage = call.is_go_client();
        let mut admission = Box::pin(async move {
            loop {
                let attempt = operation.sibling();
                match attempt.subscribe(&WatchedKeys::of(&create), &message).await {
                    // A strict audit log is stuck. The Go client never retries a refused watcher,
                    // and closing the stream would interrupt the others, so the request waits.
                    Err(Rejected::Other(Code::Unavailable, _)) if waits_for_outage => {}
                    admitted => return (request, admitted),
                }
                sleep(ADMISSION_PAUSE).await;
            }
        });
        // Admission usually needs no waiting, so poll it once here. A no-op waker is enough: if the
        // future is pending, `next` polls it again and registers the task's real waker.
        match admission.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(decided) => self.create(call, session, decided)?,
            Poll::Pending => self.admission = Some(admission),
        }
        Ok(())
    }

    fn create(
        &mut self,
        call: &Call,
        session: &mut WatchStream,
        (request, admitted): Admission,
    ) -> Result<(), Status> {
        let is_resuming =
            call.is_go_client() && self.resumed_at.is_some() && session.watchers() > 0;
        self.resumed_at = self.resumed_at.map(|_| Instant::now());
        match admitted {
            Ok(permit) => {
                permit.future_watches.check(&permit.core, &request, call.peer());
                // If users or roles changed during the admission, the next response triggers a
                // recheck.
                self.checked_at = self.checked_at.min(permit.checked_at());
                self.owner = permit;
                let point = match &request.request_union {
                    Some(RequestUnion::CreateRequest(create)) => Some(ResumePoint::of(create)),
                    _ => None,
                };
                let watchers_before = session.watchers();
                session.handle(request);
                if let Some(point) = point.filter(|_| session.watchers() > watchers_before) {
                    self.resume_points.created(point);
                }
                self.gauge.set(session.watchers());
            }
            // The token was valid for the previous watchers. A rejection would end the remaining
            // ones for good, whereas the client logs in again for a new stream.
            Err(reason @ (Rejected::AuthOldRevision | Rejected::InvalidAuthToken))
                if is_resuming =>
            {
                return Err(Status::new(Code::Unavailable, format!("{reason}: watch again")));
            }
            Err(reason) => session.refuse(&refusal(&reason)),
        }
        Ok(())
    }
}

/// The next event for the stream's main loop.
enum Next {
    Request(Incoming),
    Responses(Vec<Response>),
    /// A lagging watcher has history to read, and the client is ready for it.
    Slice,
    Tick,
    /// Permissions may have changed.
    Rights,
    /// The member is stopping.
    Stop,
}

pub(super) async fn run(stream: &mut Stream, messages: Messages) -> Result<(), Status> {
    let operation = &stream.call.operation;
    let owner = operation.admit_stream().ok_or_else(|| super::unimplemented(operation.method()))?;
    let (api, owner) = (Arc::clone(owner), owner.clone());
    let status = api.member.status();
    let header = (api.member.cluster_id(), api.member.id(), status.term);
    let limits = Limits { header, ..api.options.watch };
    let mut session = WatchStream::new(Arc::clone(&api.store), limits, &mut api.rng());
    let period = session.progress_interval();
    let mut ticks = interval_at(tokio::time::Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let gauge = Gauge::new(&api.metrics);
    let (checked_at, resumed_at) = (api.store.auth().changes(), Some(Instant::now()));
    let mut requests = Requests {
        messages,
        is_open: true,
        admission: None,
        checked_at,
        resumed_at,
        resume_points: ResumePoints::default(),
        owner,
        gauge,
    };
    let reports_early = api.options.early_progress && stream.call.accepts_early_progress;
    let mut early = EarlyProgress::default();
    let sender = stream.output.sender();
    let mut rights = api.rights.clone();
    let mut stop = pin!(stream.output.wind_down_at_stop());
    loop {
        let is_behind = session.is_behind();
        let responses = poll_fn(|context| match is_behind {
            false => match session.poll_responses(context.waker()) {
                Poll::Pending if reports_early => early.poll(&api, &mut session, context).map(Ok),
                polled => polled,
            },
            true => Poll::Pending,
        });
        let mut next = tokio::select! {
            biased;
            status = stream.output.interrupted() => return Err(canceled(status)),
            () = &mut stop => Next::Stop,
            responses = responses => {
                Next::Responses(responses.map_err(|error| api.damage.status(error))?)
            }
            request = requests.next(), if requests.is_open => Next::Request(request),
            _ = ticks.tick() => Next::Tick,
            Ok(()) = rights.changed() => Next::Rights,
            () = sender.drained(), if is_behind => Next::Slice,
        };
        if let Next::Slice = next {
            let responses;
            (session, responses) = read_history(&api, session).await?;
            next = Next::Responses(responses);
        }
        match next {
            Next::Slice => {}
            Next::Stop => return wind_down(stream, &mut requests, &mut session).await,
            Next::Request(request) => {
                // The events of writes that were answered before this request precede its response.
                if !is_behind {
                    session.settle();
                }
                requests.handle(&mut stream.call, &mut session, request)?;
            }
            Next::Tick => {
                let begun = Instant::now();
                session.tick();
                api.metrics.watch_loop.progress.observe(begun.elapsed());
            }
            Next::Rights => {
                permissions::recheck(stream, &mut requests, &mut session, &mut Vec::new()).await?;
                requests.gauge.set(session.watchers());
            }
            Next::Responses(responses) => {
                send_permitted(stream, responses, &mut requests, &mut session).await?;
                requests.gauge.set(session.watchers());
                // Yield, so that a watcher that is catching up does not block the executor.
                tokio::task::yield_now().await;
            }
        }
    }
}

/// Ends the stream of a member that stops: sends the queued events, and then progress
/// notifications, from which the client resumes on another member.
async fn wind_down(
    stream: &mut Stream,
    requests: &mut Requests,
    session: &mut WatchStream,
) -> Result<(), Status> {
    let api = Arc::clone(&requests.owner);
    api.store.hub().publish_backlog();
    // With a lagging watcher, a poll would read history, which the next member can do as well.
    if !session.is_behind() {
        session.poll(Waker::noop()).map_err(|error| api.damage.status(error))?;
    }
    send_permitted(stream, session.take_responses(), requests, session).await?;

    let compacted = api.store.view().compact_revision();
    let notified = requests.resume_points.to_notify(compacted, stream.call.is_go_client());
    session.withhold_events(&notified, &mut Vec::new(), true);
    // A new check of permissions could report progress past the events that were just withheld.
    if api.store.auth().changes() == requests.checked_at {
        send_and_handle_requests(stream, session.take_responses(), requests, session).await?;
    }
    Err(stopped())
}

/// Sends responses, without the events of watchers that have lost their permission.
async fn send_permitted(
    stream: &mut Stream,
    mut responses: Vec<Response>,
    requests: &mut Requests,
    session: &mut WatchStream,
) -> Result<(), Status> {
    if requests.owner.store.auth().changes() != requests.checked_at {
        permissions::recheck(stream, requests, session, &mut responses).await?;
    }
    send_and_handle_requests(stream, responses, requests, session).await
}

/// Reads history for lagging watchers until there are responses or the work limit is reached.
async fn read_history(
    api: &Api,
    mut session: WatchStream,
) -> Result<(WatchStream, Vec<Response>), Status> {
    let (responses, session) = if session.is_far_behind() {
        api.pool.run(move || (session.read_history(SLICES_PER_JOB_MAX), session)).await?
    } else {
        (session.read_history(1), session)
    };
    Ok((session, responses.map_err(|error| api.damage.status(error))?))
}

/// Sends responses, and handles any requests that arrive while sending waits for the client.
async fn send_and_handle_requests(
    Stream { call, output }: &mut Stream,
    responses: Vec<Response>,
    requests: &mut Requests,
    session: &mut WatchStream,
) -> Result<(), Status> {
    let api = Arc::clone(&requests.owner);
    let header = (api.member.cluster_id(), api.member.id(), api.member.status().term);
    let lengths: Vec<usize> = responses.iter().map(|it| it.encoded_len(header)).collect();
    call.sent_many(lengths.len() as u64, lengths.iter().sum());
    for response in &responses {
        requests.resume_points.sent(response);
    }
    if api.top.is_active() {
        let mut events = responses.iter().flat_map(|it| access::of_events(it, session)).peekable();
        while events.peek().is_some() {
            requests
                .owner
                .record_traffic(&Vec::from_iter(events.by_ref().take(RECORDED_EVENTS_MAX)));
        }
    }
    let mut sending = pin!(send_all(&api, output, responses.into_iter().zip(lengths), header));
    loop {
        let has_room = requests.is_open && session.waiting_responses() < WAITING_RESPONSES_MAX;
        let request = tokio::select! {
            biased;
            sent = &mut sending => return sent.map_err(canceled),
            request = requests.next(), if has_room => request,
        };
        if let Err(status) = requests.handle(call, session, request) {
            // Finish sending first, so that the error status does not cut a message in two.
            return sending.await.map_err(canceled).and(Err(status));
        }
    }
}

/// Sends a batch of responses, each given with its encoded length, and records the time taken.
async fn send_all(
    api: &Api,
    output: &mut Output,
    responses: impl ExactSizeIterator<Item = (Response, usize)>,
    header: Header,
) -> Result<(), Status> {
    let (begun, mut sent) = (Instant::now(), Vec::with_capacity(responses.len()));
    for (mut response, length) in responses {
        watch_response::send(api, output, &response, header, length).await?;
        // Free the events after each response. Freeing all at once could block the executor for
        // long.
        let events = std::mem::take(&mut response.events).len();
        sent.push((response, events as u32));
    }
    output.flush().await?;
    measure(&api.metrics.watch_loop, &sent, begun.elapsed());
    Ok(())
}

/// Records the send time of each response. Each response is given with its number of events.
fn measure(to: &WatchLoop, responses: &[(Response, u32)], took: Duration) {
    for &(ref response, events) in responses {
        let is_asked_for = response.compact_revision == Revision(0);
        match (response.created, response.canceled && is_asked_for) {
            // etcd does not measure cancellations, except those caused by a compaction.
            (_, true) => {}
            (true, false) => to.control.observe(took),
            (false, false) => to.events.observe(took),
        }
        if events > 0 {
            to.per_event.observe(took / events);
        }
    }
}

/// Replaces a generic cancellation with etcd's specific error for cancelled watches.
fn canceled(status: Status) -> Status {
    if status == Rejected::Canceled.into() { Rejected::WatchCanceled.into() } else { status }
}
