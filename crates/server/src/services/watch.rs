//! The service Watch: passes requests to a session, and its responses to the connection.
//!
//! *Invariants.* 1. An executor reads history only for watchers that lag by a few revisions; all
//! other history is read in the pool. 2. History is read only when the client has taken the
//! previous responses, and then without delay. 3. Requests are handled while the client is not
//! reading, so a new watcher starts when it was requested. 4. Existing watchers get their events
//! while a new one waits for its admission.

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
use tokio::time::{MissedTickBehavior, interval_at};

use super::call::Call;
use super::output::Output;
use super::stream::Stream;
use super::watch_response::{self, Header};
use crate::api::Api;
use crate::pipeline::Permit;

/// Slices of history that one job of the pool may scan without finding a response: a few
/// milliseconds of work, after which other jobs and the stream's own requests get their turn.
const SLICES_PER_JOB_MAX: usize = 16;

/// While a stream is blocked, it handles requests until this many responses wait.
const WAITING_RESPONSES_MAX: usize = 128;

/// Counts a stream and its watchers while they live.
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

/// The reason of a refused watcher: as in etcd, with its code, as Go prints it.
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

/// Ends the watchers whose keys the client may no longer read, and drops their pending responses.
///
/// The Go client does not report why a watcher was cancelled, so its stream is ended instead. It
/// then logs in again and resumes its watchers, and reports those that are refused.
async fn recheck_permissions(
    call: &Call,
    owner: &Permit,
    session: &mut WatchStream,
    responses: &mut Vec<Response>,
) -> Result<(), Status> {
    let watched: Vec<_> = session.watched().map(|(id, watched)| (id, watched.clone())).collect();
    for (id, watched) in watched {
        let keys = WatchedKeys { key: &watched.key, range_end: &watched.range_end };
        if let Err(reason) = owner.authorize(&keys).await {
            if call.is_go_client() {
                return Err(Status::new(Code::Unavailable, format!("{reason}: watch again")));
            }
            session.expel(id, &refusal(&reason));
            responses.retain(|response| response.watch != id || response.events.is_empty());
        }
    }
    Ok(())
}

/// A request for a watcher, and whether it is admitted.
type Admission = (WatchRequest, Result<Permit, Rejected>);

/// What the requests of a stream lead to.
enum Incoming {
    Message(Result<Option<Bytes>, Status>),
    Decided(Box<Admission>),
}

/// The requests of a stream.
struct Requests {
    messages: Messages,
    /// The client has not closed its half of the stream.
    is_open: bool,
    /// A request that waits in the pipeline. No other is read meanwhile, which keeps their order.
    admission: Option<BoxFuture<'static, Admission>>,
    /// Whose permissions the existing watchers depend on. As in etcd, each new watcher needs a
    /// valid token, whose user becomes the owner.
    owner: Permit,
    /// The permissions of a watcher may be outdated.
    needs_recheck: bool,
    gauge: Gauge,
}

impl Requests {
    /// Waits for something to handle. May be dropped while it waits.
    async fn next(&mut self) -> Incoming {
        let Some(admission) = &mut self.admission else {
            return Incoming::Message(self.messages.next().await);
        };
        let decided = admission.await;
        self.admission = None;
        Incoming::Decided(Box::new(decided))
    }

    /// Passes a request to the session, or to the pipeline first.
    fn handle(
        &mut self,
        call: &mut Call,
        session: &mut WatchStream,
        incoming: Incoming,
    ) -> Result<(), Status> {
        let received = match incoming {
            Incoming::Message(received) => received,
            Incoming::Decided(decided) => {
                self.create(session, *decided);
                return Ok(());
            }
        };
        let received = received.inspect_err(|status| count_broken(&self.owner, status));
        let Some(message) = received.map_err(canceled)? else {
            call.received_end();
            self.is_open = false;
            return Ok(());
        };
        call.received(message.len());
        let request: WatchRequest = wire::decode_streamed(&message).inspect_err(|status| {
            count_broken(&self.owner, status);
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
        let mut operation = call.operation.sibling();
        // As in etcd, a negative revision is refused before any check of the caller.
        if create.start_revision < 0 {
            operation.begin(&WatchedKeys::of(&create), &message);
            operation.end_with(&Err::<(), _>(Rejected::Compacted));
            session.handle(request);
            return Ok(());
        }
        let mut admission = Box::pin(async move {
            (request, operation.subscribe(&WatchedKeys::of(&create), &message).await)
        });
        // Most are decided at once. The next poll of any other leaves the real waker.
        match admission.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(decided) => self.create(session, decided),
            Poll::Pending => self.admission = Some(admission),
        }
        Ok(())
    }

    fn create(&mut self, session: &mut WatchStream, (request, admitted): Admission) {
        match admitted {
            Ok(permit) => {
                // Users or roles may have changed while it waited.
                self.needs_recheck |= !permit.is_current();
                self.owner = permit;
                session.handle(request);
                self.gauge.set(session.watchers());
            }
            Err(reason) => session.refuse(&refusal(&reason)),
        }
    }
}

/// What the stream waits for.
enum Next {
    Request(Incoming),
    Responses(Vec<Response>),
    /// There is history to read.
    Slice,
    Tick,
    /// Permissions may have changed.
    Rights,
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
    let mut requests =
        Requests { messages, is_open: true, admission: None, needs_recheck: false, owner, gauge };
    let sender = stream.output.sender();
    let mut rights = api.rights.clone();
    let mut checked_at = api.store.auth().changes();
    loop {
        let is_behind = session.is_behind();
        let responses = poll_fn(|context| match is_behind {
            false => session.poll_responses(context.waker()),
            true => Poll::Pending,
        });
        let mut next = tokio::select! {
            biased;
            status = stream.output.interrupted() => return Err(canceled(status)),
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
            Next::Request(request) => requests.handle(&mut stream.call, &mut session, request)?,
            Next::Tick => {
                let begun = Instant::now();
                session.tick();
                api.metrics.watch_loop.progress.observe(begun.elapsed());
            }
            Next::Rights => {
                checked_at = api.store.auth().changes();
                recheck_permissions(&stream.call, &requests.owner, &mut session, &mut Vec::new())
                    .await?;
                requests.gauge.set(session.watchers());
            }
            Next::Responses(mut responses) => {
                let changes = api.store.auth().changes();
                if std::mem::take(&mut requests.needs_recheck) || changes != checked_at {
                    recheck_permissions(
                        &stream.call,
                        &requests.owner,
                        &mut session,
                        &mut responses,
                    )
                    .await?;
                    checked_at = changes;
                }
                send_beside_requests(stream, responses, &mut requests, &mut session).await?;
                requests.gauge.set(session.watchers());
                // A watcher that catches up must not block the executor.
                tokio::task::yield_now().await;
            }
        }
    }
}

/// Reads history until there are responses, or for a bounded time.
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

/// Sends responses, and handles the requests that arrive while that waits for the client.
async fn send_beside_requests(
    Stream { call, output }: &mut Stream,
    responses: Vec<Response>,
    requests: &mut Requests,
    session: &mut WatchStream,
) -> Result<(), Status> {
    let api = Arc::clone(&requests.owner);
    let header = (api.member.cluster_id(), api.member.id(), api.member.status().term);
    let lengths: Vec<usize> = responses.iter().map(|it| it.encoded_len(header)).collect();
    call.sent_many(lengths.len() as u64, lengths.iter().sum());
    let mut sending = pin!(send_all(&api, output, responses.into_iter().zip(lengths), header));
    loop {
        let has_room = requests.is_open && session.waiting_responses() < WAITING_RESPONSES_MAX;
        let request = tokio::select! {
            biased;
            sent = &mut sending => return sent.map_err(canceled),
            request = requests.next(), if has_room => request,
        };
        if let Err(status) = requests.handle(call, session, request) {
            // The status must not cut a message in two.
            return sending.await.map_err(canceled).and(Err(status));
        }
    }
}

/// Sends responses of these lengths together, and measures how long that takes.
async fn send_all(
    api: &Api,
    output: &mut Output,
    responses: impl ExactSizeIterator<Item = (Response, usize)>,
    header: Header,
) -> Result<(), Status> {
    let (begun, mut sent) = (Instant::now(), Vec::with_capacity(responses.len()));
    for (mut response, length) in responses {
        watch_response::send(api, output, &response, header, length).await?;
        // Freed one response at a time: all together could keep the executor busy for long.
        let events = std::mem::take(&mut response.events).len();
        sent.push((response, events as u32));
    }
    output.flush().await?;
    measure(&api.metrics.watch_loop, &sent, begun.elapsed());
    Ok(())
}

/// Records the time for each response, which comes with the number of its events.
fn measure(to: &WatchLoop, responses: &[(Response, u32)], took: Duration) {
    for &(ref response, events) in responses {
        let is_asked_for = response.compact_revision == Revision(0);
        match (response.created, response.canceled && is_asked_for) {
            // etcd does not measure these.
            (_, true) => {}
            (true, false) => to.control.observe(took),
            (false, false) => to.events.observe(took),
        }
        if events > 0 {
            to.per_event.observe(took / events);
        }
    }
}

/// Counts a broken stream; a disconnect is none.
fn count_broken(api: &Api, status: &Status) {
    if *status != Rejected::Canceled.into() {
        api.metrics.broken(Broken::Watch);
    }
}

/// The status of a cancelled stream, in etcd's words for watches.
fn canceled(status: Status) -> Status {
    if status == Rejected::Canceled.into() { Rejected::WatchCanceled.into() } else { status }
}
