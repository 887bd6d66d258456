//! One gRPC call: its metadata, its operation in the pipeline, and its metrics.

use std::time::{Duration, Instant};

use bytes::Bytes;
use grpc::method::{Kind, Method};
use grpc::wire::{Messages, decode, decode_streamed};
use grpc::{EncodedResponse, Status};
use http::{HeaderMap, HeaderName, HeaderValue};
use net::RemoteAddress;
use node::requests::plan::{self, Entry, Metadata, Request, Way};
use node::requests::{Code, Rejected};
use proto::Shaped;
use telemetry::metrics::Broken;
use telemetry::trace::timing::Timing;

use super::{outline, stats};
use crate::access::audit::{Name, Outcome, Source};
use crate::access::auth::{CallOrigin, Caller};
use crate::requests::api::Api;
use crate::requests::pipeline::{Operation, Permit, Pipeline, answer};

const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// A gRPC call in progress. A call that is dropped unfinished was cancelled by its client or has
/// passed its deadline.
pub(crate) struct Call {
    pub(super) operation: Operation,
    client_version: Option<HeaderValue>,
    wants_leader: bool,
    pub(super) accepts_early_progress: bool,
    timeout: Option<Duration>,
    request_bytes: usize,
    is_counted: bool,
    is_end_counted: bool,
    pub(super) began: Instant,
}

impl Call {
    pub(super) fn new(
        pipeline: Pipeline,
        method: Method,
        origin: CallOrigin,
        headers: &HeaderMap,
        timeout: Option<Duration>,
    ) -> Self {
        let source = if origin.is_local() { Source::Local } else { Source::V3 };
        let name = Name { source, method };
        Self {
            operation: Operation::new(pipeline, Caller::new(origin, headers), name),
            client_version: headers.get(grpc::CLIENT_API_VERSION).cloned(),
            wants_leader: headers.get(HAS_LEADER).is_some_and(|value| value == "true"),
            accepts_early_progress: method == Method::Watch
                && !headers.contains_key(grpc::NO_EARLY_PROGRESS),
            timeout,
            request_bytes: 0,
            is_counted: false,
            is_end_counted: false,
            began: Instant::now(),
        }
    }

    pub(super) fn pipeline(&self) -> &Pipeline {
        self.operation.pipeline()
    }

    pub(super) fn method(&self) -> Method {
        self.operation.method()
    }

    /// Decodes a unary request and passes it through the pipeline.
    pub(super) async fn open<M: Shaped + Request>(
        &mut self,
        message: Bytes,
    ) -> Result<(&Permit, M), Status> {
        let request: M = self.decode(&message)?;
        Ok((self.operation.admit(&request, &message).await?, request))
    }

    /// Decodes a unary request, and checks the metadata of its call.
    pub(super) fn decode<M: Shaped + Request>(&mut self, message: &Bytes) -> Result<M, Status> {
        let request: M = decode(message)?;
        self.check(request.is_for_learners(), &|| request.way())
            .inspect_err(|_| self.operation.begin(&request, message))?;
        Ok(request)
    }

    /// Admits a request, and responds with what `read` finds without waiting.
    pub(super) async fn view<M: Shaped + Request, R: prost::Message>(
        &mut self,
        message: Bytes,
        read: fn(&Api, &M) -> Result<R, Rejected>,
    ) -> Result<EncodedResponse, Status> {
        let (permit, request) = self.open::<M>(message).await?;
        Ok(EncodedResponse::of(&permit.view(&request, |api| read(api, &request)).await??))
    }

    /// Proposes a request, and returns its response.
    pub(super) async fn write<E>(&mut self, message: Bytes) -> Result<EncodedResponse, Status>
    where
        E: Shaped + Entry,
        E::Response: prost::Message,
    {
        let request = Box::new(self.decode::<E>(&message)?);
        let permit = self.operation.admit(&*request, &message).await?;
        drop(message);
        permit.execute(request, |api, done| Ok(EncodedResponse::of(&answer::<E>(api, done)?))).await
    }

    /// Counts the call as started, and runs the checks that depend only on its metadata.
    /// `way` tells how the request is answered, which matters only on the local socket.
    pub(super) fn check(
        &mut self,
        is_for_learners: bool,
        way: &dyn Fn() -> Way,
    ) -> Result<(), Status> {
        let pipeline = self.operation.pipeline();
        let metrics = pipeline.metrics();
        metrics.method(self.method()).started.increment();
        self.is_counted = true;
        if self.request_bytes > 0 {
            metrics.method(self.method()).received.increment();
        }
        if self.operation.caller().origin().is_local() {
            return Ok(pipeline.check_local(self.method(), way())?);
        }
        let metadata = Metadata {
            client_version: self.client_version.as_ref().map(HeaderValue::as_bytes),
            wants_leader: self.wants_leader,
        };
        let has_leader = || pipeline.has_leader();
        let is_learner = !pipeline.serves_clients();
        let admitted = plan::admit(is_for_learners, &metadata, is_learner, has_leader);
        if let (Ok(()) | Err(Rejected::NoLeader), Ok(version)) = (&admitted, metadata.version()) {
            metrics.client_request(self.method().info().kind != Kind::Unary, version);
        }
        Ok(admitted?)
    }

    /// Whether the client wants an error, instead of waiting, when the cluster has no leader.
    pub(super) fn wants_leader(&self) -> bool {
        self.wants_leader
    }

    /// Whether the client is etcd's Go client library, or sends the same version header.
    pub(super) fn is_go_client(&self) -> bool {
        self.client_version.is_some()
    }

    /// Counts a message from the client.
    pub(super) fn received(&mut self, bytes: usize) {
        self.request_bytes += bytes.max(1);
        self.pipeline().metrics().received_bytes.add(bytes as u64);
        if self.is_counted {
            self.pipeline().metrics().method(self.method()).received.increment();
        }
    }

    /// Counts a message to the client.
    pub(super) fn sent(&mut self, bytes: usize) {
        self.pipeline().metrics().sent_bytes.add(bytes as u64);
        self.pipeline().metrics().method(self.method()).sent.increment();
        if let Some(meter) = self.operation.meter() {
            meter.charge(bytes);
        }
    }

    /// Counts an error response, which the metrics treat as a message to the client.
    pub(super) fn refused(&mut self) {
        if self.is_counted {
            self.pipeline().metrics().method(self.method()).sent.increment();
        }
    }

    /// Counts the end of the client's request stream. The metrics treat it as one received message.
    pub(super) fn received_end(&mut self) {
        if !std::mem::replace(&mut self.is_end_counted, true) {
            self.pipeline().metrics().method(self.method()).received.increment();
        }
    }

    /// Counts and decodes what was read from a client's stream. Returns the request with its
    /// message, or `None` at the end of the stream.
    pub(super) fn receive<M: Shaped>(
        &mut self,
        kind: Broken,
        received: Result<Option<Bytes>, Status>,
    ) -> Result<Option<(M, Bytes)>, Status> {
        let received = received.inspect_err(|status| self.stream_failed(kind, status));
        let Some(message) = received? else { return Ok(None) };
        self.received(message.len());
        let request = decode_streamed(&message).inspect_err(|status| {
            self.stream_failed(kind, status);
            // An invalid message ends the stream, and the metrics count the call as cancelled
            // regardless of its actual status.
            self.is_end_counted = true;
            self.finish(Code::Canceled as usize);
        })?;
        Ok(Some((request, message)))
    }

    /// Logs the error that ends the call, if a setting or a limit has caused it. The request is
    /// `message`, unless `messages` has refused to receive it.
    pub(super) fn log_rejection(
        &self,
        status: &Status,
        message: &[u8],
        messages: Option<&Messages>,
    ) {
        self.operation.log_rejection(status, |fields| {
            let oversized = messages.and_then(Messages::oversized);
            let (length, start) = oversized.unwrap_or((message.len(), message));
            outline::describe(fields, self.method(), length, start)
        });
    }

    /// Counts a failure to receive from a stream, unless the client simply disconnected.
    fn stream_failed(&self, kind: Broken, status: &Status) {
        if *status != Rejected::Canceled.into() {
            self.pipeline().metrics().broken(kind);
        }
    }

    /// Records the end of the call, with its gRPC code, in the audit log and the metrics.
    pub(super) fn finish(&mut self, code: usize) {
        self.operation.end(&Outcome { code, ..Outcome::default() });
        if std::mem::take(&mut self.is_counted) {
            let took = self.pipeline().options().are_calls_timed.then(|| self.began.elapsed());
            self.pipeline().metrics().handled(self.method(), code, took);
        }
    }

    /// The time until the deadline.
    pub(super) fn time_left(&self) -> Option<Duration> {
        self.timeout.map(|timeout| timeout.saturating_sub(self.began.elapsed()))
    }

    /// The client's address.
    pub(super) fn peer(&self) -> &RemoteAddress {
        self.operation.caller().address()
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.is_counted {
            return;
        }
        let took = self.began.elapsed();
        if self.method().info().kind == Kind::Unary {
            stats::report_unary(self, None, None, Timing::default());
        }
        // At the deadline, the client's disconnect races with this member's own timeout, as in
        // etcd.
        let is_late = self.timeout.is_some_and(|timeout| took >= timeout);
        self.finish(if is_late { Code::DeadlineExceeded } else { Code::Canceled } as usize);
    }
}
