//! One gRPC call: its metadata, its operation in the pipeline, and its metrics.

use std::time::{Duration, Instant};

use bytes::Bytes;
use grpc::method::{Kind, Method};
use grpc::wire::decode;
use grpc::{EncodedResponse, Status};
use http::{HeaderMap, HeaderName, HeaderValue};
use net::RemoteAddress;
use node::requests::Rejected;
use node::requests::plan::{self, Entry, Metadata, Request};
use proto::Shaped;

use super::stats;
use crate::audit::{Name, Outcome, Source};
use crate::auth::{Caller, Origin};
use crate::pipeline::{Operation, Permit, Pipeline};

/// The numbers of codes Canceled and DeadlineExceeded.
const CANCELED: usize = 1;
const DEADLINE_EXCEEDED: usize = 4;

const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// A call in progress. When it is dropped unfinished, its client is gone, or its deadline has
/// passed.
pub(crate) struct Call {
    pub(super) operation: Operation,
    client_version: Option<HeaderValue>,
    wants_leader: bool,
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
        origin: Origin,
        headers: &HeaderMap,
        timeout: Option<Duration>,
    ) -> Self {
        let name = Name { source: Source::V3, method };
        Self {
            operation: Operation::new(pipeline, Caller::new(origin, headers), name),
            client_version: headers.get(grpc::CLIENT_API_VERSION).cloned(),
            wants_leader: headers.get(HAS_LEADER).is_some_and(|value| value == "true"),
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

    /// Decodes a unary request, and admits it.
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
        self.check(request.is_for_learners())
            .inspect_err(|_| self.operation.begin(&request, message))?;
        Ok(request)
    }

    /// Opens a request, and waits until this member's state is new enough for it.
    pub(super) async fn ready<M: Shaped + Request>(
        &mut self,
        message: Bytes,
    ) -> Result<(&Permit, M), Status> {
        let (permit, request) = self.open::<M>(message).await?;
        permit.catch_up(&request).await?;
        Ok((permit, request))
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
        let response = permit.carry_out(request).await?;
        permit.answer::<E>(response).map(|response| EncodedResponse::of(&response))
    }

    /// Runs the checks of every call that need no request.
    pub(super) fn check(&mut self, is_for_learners: bool) -> Result<(), Status> {
        let pipeline = self.operation.pipeline();
        let metrics = pipeline.metrics();
        metrics.method(self.method()).started.increment();
        self.is_counted = true;
        if self.request_bytes > 0 {
            metrics.method(self.method()).received.increment();
        }
        let metadata = Metadata {
            client_version: self.client_version.as_ref().map(HeaderValue::as_bytes),
            wants_leader: self.wants_leader,
        };
        let has_leader = || pipeline.has_leader();
        let admitted = plan::admit(is_for_learners, &metadata, pipeline.is_learner(), has_leader);
        if let (Ok(()) | Err(Rejected::NoLeader), Ok(version)) = (&admitted, metadata.version()) {
            metrics.client_request(self.method().info().kind != Kind::Unary, version);
        }
        Ok(admitted?)
    }

    /// Whether the client asks for an error instead of silence when there is no leader.
    pub(super) fn wants_leader(&self) -> bool {
        self.wants_leader
    }

    /// Whether the client is etcd's library for Go, or behaves like it.
    pub(super) fn is_go_client(&self) -> bool {
        self.client_version.is_some()
    }

    /// Notes a message of the client.
    pub(super) fn received(&mut self, bytes: usize) {
        self.request_bytes += bytes.max(1);
        self.pipeline().metrics().received_bytes.add(bytes as u64);
        if self.is_counted {
            self.pipeline().metrics().method(self.method()).received.increment();
        }
    }

    /// Notes a message to the client.
    pub(super) fn sent(&mut self, bytes: usize) {
        self.sent_many(1, bytes);
    }

    /// Notes a refusal, which counts as a message to the client.
    pub(super) fn refused(&mut self) {
        if self.is_counted {
            self.pipeline().metrics().method(self.method()).sent.increment();
        }
    }

    /// Notes that the client has closed its half of the stream, which counts as a message, once.
    pub(super) fn received_end(&mut self) {
        if !std::mem::replace(&mut self.is_end_counted, true) {
            self.pipeline().metrics().method(self.method()).received.increment();
        }
    }

    /// Notes that the last message of the stream was invalid: that ends it, and counts as if the
    /// client had cancelled the call, whatever its status is.
    pub(super) fn received_invalid(&mut self) {
        self.is_end_counted = true;
        self.finish(CANCELED);
    }

    /// Notes several messages to the client.
    pub(super) fn sent_many(&mut self, count: u64, bytes: usize) {
        self.pipeline().metrics().sent_bytes.add(bytes as u64);
        self.pipeline().metrics().method(self.method()).sent.add(count);
        if let Some(meter) = self.operation.meter() {
            meter.charge(bytes);
        }
    }

    /// Notes the end by the number of its code.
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

    /// The address of its client.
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
            stats::report_abandoned(self, took);
        }
        // As in etcd, this is a race at the deadline between the client's disconnect and this
        // member's own timeout.
        let is_late = self.timeout.is_some_and(|timeout| took >= timeout);
        self.finish(if is_late { DEADLINE_EXCEEDED } else { CANCELED });
    }
}
