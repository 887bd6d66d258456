//! The service Watch: passes requests to a session, and its responses to the connection.
//!
//! *Invariants.* An executor's thread reads one slice of history for a watcher at most; one that is
//! far behind reads the others beside requests (`pool`), and rests between them (`pace`).

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use base::Revision;
use bytes::{Bytes, BytesMut};
use grpc::Status;
use grpc::wire::{self, Messages, PREFIX};
use node::requests::Rejected;
use node::requests::plan::WatchedKeys;
use node::requests::watch::{Limits, Response, WatchStream};
use proto::etcdserverpb::WatchRequest;
use proto::etcdserverpb::watch_request::RequestUnion;
use telemetry::metrics::{Broken, Metrics, WatchLoop};
use tokio::time::{MissedTickBehavior, interval_at};

use super::call::Call;
use super::pace::Pace;
use super::stream::{ITEM_BYTES, Stream};
use crate::api::Api;
use crate::auth::Caller;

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
        Rejected::InvalidAuthToken | Rejected::AuthOldRevision | Rejected::UserEmpty => reason,
        _ => &Rejected::PermissionDenied,
    };
    let (code, text) = reason.status();
    format!("rpc error: code = {code:?} desc = {text}")
}

/// Whether the client may create a watcher; sends the refusal if not.
async fn may_create(
    api: &Api,
    call: &mut Call,
    request: &WatchRequest,
    message: &Bytes,
    session: &mut WatchStream,
) -> Result<bool, Status> {
    let Some(RequestUnion::CreateRequest(create)) = &request.request_union else { return Ok(true) };
    call.enter(&WatchedKeys::of(create), message).await?;
    // The session refuses what is invalid otherwise.
    if !api.store.auth().is_enabled() || create.start_revision < 0 {
        call.leave_with(Ok(()));
        return Ok(true);
    }
    let judged = api.authorize(&call.caller, &WatchedKeys::of(create)).await;
    let Err(reason) = judged else {
        call.leave_with(Ok(()));
        return Ok(true);
    };
    session.refuse(&refusal(&reason));
    call.leave_with(Err(&reason.into()));
    Ok(false)
}

/// Ends the watchers whose keys the client may no longer read, and drops their pending responses.
async fn recheck_permissions(
    api: &Api,
    caller: &Caller,
    session: &mut WatchStream,
    responses: &mut Vec<Response>,
) {
    let watched: Vec<_> = session.watched().map(|(id, watched)| (id, watched.clone())).collect();
    for (id, watched) in watched {
        let keys = WatchedKeys { key: &watched.key, range_end: &watched.range_end };
        if let Err(reason) = api.authorize(caller, &keys).await {
            session.expel(id, &refusal(&reason));
            responses.retain(|response| response.watch != id || response.events.is_empty());
        }
    }
}

/// What the stream waits for.
enum Next {
    Request(Option<Bytes>),
    Responses(Vec<Response>),
    /// There is history to read.
    Slice,
    Tick,
    /// Permissions may have changed.
    Rights,
}

pub(super) async fn run(stream: &mut Stream, mut requests: Messages) -> Result<(), Status> {
    let api = Arc::clone(&stream.call.api);
    let status = api.member.status();
    let header = (api.member.cluster_id(), api.member.id(), status.term);
    let limits = Limits { header, ..api.options.watch };
    let mut session = WatchStream::new(Arc::clone(&api.store), limits, &mut api.rng());
    let period = session.progress_interval();
    let mut ticks = interval_at(tokio::time::Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut gauge = Gauge::new(&api.metrics);
    let (mut is_open, sender) = (true, stream.sender());
    let mut rights = api.rights.clone();
    let mut checked_at = api.store.auth().changes();
    let mut pace = Pace::default();
    loop {
        let is_behind = session.is_behind();
        let responses = poll_fn(|context| match is_behind {
            false => session.poll_responses(context.waker()),
            true => Poll::Pending,
        });
        let mut next = tokio::select! {
            biased;
            status = stream.interrupted() => return Err(canceled(status)),
            responses = responses => Next::Responses(responses.map_err(|error| api.damage.status(error))?),
            request = requests.next(), if is_open => Next::Request(request.map_err(|status| {
                count_broken(&api, &status);
                canceled(status)
            })?),
            _ = ticks.tick() => Next::Tick,
            Ok(()) = rights.changed() => Next::Rights,
            () = pace.wait(sender.drained()), if is_behind => Next::Slice,
        };
        if let Next::Slice = next {
            let responses;
            (session, responses) = read_slice(&api, session, &mut pace).await?;
            next = Next::Responses(responses);
        }
        match next {
            Next::Slice => {}
            Next::Request(None) => {
                stream.call.received_end();
                is_open = false;
            }
            Next::Request(Some(message)) => {
                stream.call.received(message.len());
                let request: Result<WatchRequest, _> =
                    wire::decode_streamed(&message).inspect_err(|status| {
                        count_broken(&api, status);
                        stream.call.received_invalid();
                    });
                let request = request?;
                let call = &mut stream.call;
                if may_create(&api, call, &request, &message, &mut session).await? {
                    session.handle(request);
                }
                gauge.set(session.watchers());
            }
            Next::Tick => {
                let begun = Instant::now();
                session.tick();
                api.metrics.watch_loop.progress.observe(begun.elapsed());
            }
            Next::Rights => {
                checked_at = api.store.auth().changes();
                recheck_permissions(&api, &stream.call.caller, &mut session, &mut Vec::new()).await;
                gauge.set(session.watchers());
            }
            Next::Responses(mut responses) => {
                let changes = api.store.auth().changes();
                if changes != checked_at {
                    recheck_permissions(&api, &stream.call.caller, &mut session, &mut responses)
                        .await;
                    checked_at = changes;
                }
                let mut begun = Instant::now();
                for response in &responses {
                    begun += send(stream, response, &mut pace).await.map_err(canceled)?;
                }
                stream.flush().await.map_err(canceled)?;
                measure(&api.metrics.watch_loop, &responses, begun.elapsed());
                if session.is_far_behind() {
                    free(&api, responses).await?;
                }
                gauge.set(session.watchers());
                // A watcher that catches up must not block the executor.
                tokio::task::yield_now().await;
            }
        }
    }
}

/// Reads the next slice of history: the first one here, further ones beside requests.
async fn read_slice(
    api: &Api,
    mut session: WatchStream,
    pace: &mut Pace,
) -> Result<(WatchStream, Vec<Response>), Status> {
    let (begun, is_far_behind) = (Instant::now(), session.is_far_behind());
    let revisions_max = pace.begin(begun.into(), api.store.revision());
    let read = move || (session.read_history(revisions_max), session);
    let (responses, session) = if is_far_behind { api.pool.run(read).await? } else { read() };
    if session.is_far_behind() {
        pace.end(begun.into(), begun.elapsed(), session.covered());
    } else {
        *pace = Pace::default();
    }
    Ok((session, responses.map_err(|error| api.damage.status(error))?))
}

/// Frees the events of a slice of history where no request waits: it takes as long as to send them.
async fn free(api: &Api, responses: Vec<Response>) -> Result<(), Status> {
    if responses.is_empty() {
        return Ok(());
    }
    api.pool.run(move || drop(responses)).await
}

/// Measures how long responses took that were sent together.
fn measure(to: &WatchLoop, responses: &[Response], took: Duration) {
    for response in responses {
        let events = response.events.len() as u32;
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

/// Returns how long it has rested, which is no time that sending took.
async fn send(
    stream: &mut Stream,
    response: &Response,
    pace: &mut Pace,
) -> Result<Duration, Status> {
    let api = Arc::clone(&stream.call.api);
    let header = (api.member.cluster_id(), stream.member(), api.member.status().term);
    let length = response.encoded_len(header);
    // A longer one is encoded while it is sent: a thousand revisions may take a gigabyte, and what
    // is not copied is shared by all watchers.
    if length > ITEM_BYTES {
        let parts = response
            .parts(header, ITEM_BYTES)
            .map(|part| part.map_err(|error| api.damage.status(error)));
        // Boxed: this future is part of that of other calls.
        return Box::pin(stream.push_parts(length, parts, pace.take_saved())).await;
    }
    let mut bytes = BytesMut::with_capacity(PREFIX + length);
    wire::put_prefix(&mut bytes, 0, length);
    response.encode(header, &mut bytes).map_err(|error| api.damage.status(error))?;
    stream.push(bytes.freeze()).await.map(|()| Duration::ZERO)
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
