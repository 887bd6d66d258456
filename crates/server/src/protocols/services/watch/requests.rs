//! Receives the requests of a watch stream, and admits its new watchers.
//!
//! *Invariants.* Existing watchers keep getting events while a new watcher waits for admission.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use base::Revision;
use bytes::Bytes;
use grpc::Status;
use grpc::wire::Messages;
use node::requests::plan::WatchedKeys;
use node::requests::watch::WatchStream;
use node::requests::{Code, Rejected};
use peer::BoxFuture;
use proto::etcdserverpb::WatchRequest;
use proto::etcdserverpb::watch_request::RequestUnion;
use telemetry::metrics::{Broken, Metrics};
use tokio::time::sleep;

use crate::access::rejections;
use crate::protocols::services::call::Call;
use crate::requests::api::Api;
use crate::requests::pipeline::{Permit, WatchPermit};

/// The pause before a watcher is admitted again while the member cannot serve it.
const ADMISSION_PAUSE: Duration = Duration::from_secs(1);

/// A client that resumes its watchers sends each request within this time of the last answer.
const RESUME_GAP_MAX: Duration = Duration::from_secs(1);

/// A stream is logged as a possible leak whenever it grows to a multiple of this many watchers.
const MANY_WATCHERS: usize = 10_000;

/// Counts a stream and its watchers in the metrics until the stream is dropped.
pub(super) struct Gauge {
    metrics: Arc<Metrics>,
    watchers: u64,
}

impl Gauge {
    fn new(metrics: &Arc<Metrics>) -> Self {
        metrics.watch_streams.increment();
        Self { metrics: Arc::clone(metrics), watchers: 0 }
    }

    pub(super) fn set(&mut self, watchers: usize) {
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
pub(super) fn refusal(reason: &Rejected) -> String {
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
pub(super) enum Incoming {
    Message(Result<Option<Bytes>, Status>),
    Decided(Box<Admission>),
}

/// The receiving side of a watch stream.
pub(super) struct Requests {
    messages: Messages,
    /// Whether the client may still send requests.
    pub(super) is_open: bool,
    /// A request that is waiting in the pipeline. No other request is read meanwhile, to preserve
    /// their order.
    admission: Option<BoxFuture<'static, Admission>>,
    api: Arc<Api>,
    pub(super) owner: WatchPermit,
    /// When the last watcher was created. `None` once the client is no longer resuming watchers.
    resumed_at: Option<Instant>,
    /// A request that waits for the events up to a revision, unless the client is not reading.
    pub(super) postponed: Option<(Revision, Incoming)>,
    /// The error that ends the stream, once that does not cut a message in two.
    pub(super) failure: Option<Status>,
    pub(super) gauge: Gauge,
}

impl Requests {
    pub(super) fn new(messages: Messages, owner: WatchPermit, api: &Arc<Api>) -> Self {
        Self {
            messages,
            is_open: true,
            admission: None,
            api: Arc::clone(api),
            resumed_at: Some(Instant::now()),
            postponed: None,
            failure: None,
            gauge: Gauge::new(&api.metrics),
            owner,
        }
    }

    /// Waits for the next message or admission decision. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Incoming {
        if let Some((_, incoming)) = self.postponed.take() {
            return incoming;
        }
        let Some(admission) = &mut self.admission else {
            return Incoming::Message(self.messages.next().await);
        };
        let decided = admission.await;
        self.admission = None;
        Incoming::Decided(Box::new(decided))
    }

    /// Passes a request to the session. A request to create a watcher goes through the pipeline
    /// first.
    pub(super) fn handle(&mut self, call: &mut Call, session: &mut WatchStream, next: Incoming) {
        let before = session.watchers();
        self.failure = match next {
            Incoming::Message(received) => self.receive(call, session, received).err(),
            Incoming::Decided(decided) => self.create(call, session, *decided).err(),
        };
        self.is_open &= self.failure.is_none();
        let watchers = session.watchers();
        self.gauge.set(watchers);
        if watchers / MANY_WATCHERS > before / MANY_WATCHERS {
            let permit = &self.owner.permit;
            permit.caller.origin().log(rejections::MANY_WATCHERS, permit.user_name(), |fields| {
                fields.number("watchers", watchers)
            });
        }
    }

    fn receive(
        &mut self,
        call: &mut Call,
        session: &mut WatchStream,
        received: Result<Option<Bytes>, Status>,
    ) -> Result<(), Status> {
        let Some((request, message)) = call.receive::<WatchRequest>(Broken::Watch, received)?
        else {
            call.received_end();
            self.is_open = false;
            return Ok(());
        };
        let create = match &request.request_union {
            Some(RequestUnion::CreateRequest(create)) => create.clone(),
            _ => {
                session.handle(request);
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
                match operation.sibling().subscribe(&WatchedKeys::of(&create), &message).await {
                    // A strict audit log is stuck. The Go client never retries a refused watcher,
                    // and closing the stream would interrupt the others, so the request waits.
                    Err(Rejected::Other(Code::Unavailable, _)) if waits_for_outage => {}
                    // The member could not catch up with the login. etcd waits too.
                    Err(Rejected::Timeout | Rejected::NoLeader | Rejected::LeaderChanged) => {}
                    admitted => return (request, admitted),
                }
                sleep(ADMISSION_PAUSE).await;
            }
        });
        // Admission usually needs no waiting. Otherwise `next` polls again, with a real waker.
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
                self.api.future_watches.check(&self.api.core, &request, call.peer());
                if let Some(RequestUnion::CreateRequest(create)) = &request.request_union {
                    self.owner.add(permit, &WatchedKeys::of(create), session.watchers() == 0);
                }
                session.handle(request);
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
