//! Serves etcd's gRPC API.
//!
//! ```text
//!  request ─► early (headers) ─► Method ─► wire::Messages ─► Call::open ─► requests::pipeline
//!                                                                              │
//!  response ◄── Body ◄── EncodedResponse ◄── handler ◄── Permit ◄──────────────┘
//! ```
//!
//! *Invariants.* A handler only decodes, executes and encodes. The semantics of requests are in
//! `node::requests` and `store`.
//!
//! *Contract.* `server/etcdserver/api/v3rpc` of etcd v3.7.

mod auth;
mod call;
mod cluster;
mod compression;
pub(crate) mod concurrency;
mod explore;
mod health;
mod lease;
mod locks;
mod long_read;
mod maintenance;
mod mistakes;
mod outline;
mod output;
mod overview;
mod range;
mod snapshot;
mod stats;
mod stream;
mod top;
mod txn;
mod watch;

use std::cell::Cell;
use std::pin::pin;

use bytes::Bytes;
use grpc::connection::OpenEnded;
use grpc::method::{self, Kind, Method};
use grpc::wire::{self, Encoding, Messages};
use grpc::{
    Body, CONTENT_TYPE, EncodedResponse, GRPC_ENCODING, Request, Status, early, failure, success,
};
use http::{Response, header};
use node::requests::plan::Way;
use node::requests::{Code, Rejected};
use peer::BoxFuture;
use proto::etcdserverpb::{
    AlarmRequest, CompactionRequest, DeleteRangeRequest, LeaseRevokeRequest, PutRequest,
    StatusRequest,
};
use telemetry::trace::span::{self, SampledCall};
use telemetry::trace::timing::{self, Timing};

use crate::access::audit::Outcome;
use crate::access::auth::CallOrigin;
use crate::requests::pipeline::{Permit, Pipeline};
use crate::state::status::own_status;
use call::Call;
use explore::{Find, History, List, Usage};
use stream::Stream;

pub(crate) use watch::is_sent_twice;

/// Serves one gRPC request, which comes from an HTTP/2 connection or from the gateway.
pub(crate) async fn serve(
    pipeline: Pipeline,
    origin: CallOrigin,
    request: Request,
) -> Response<Body> {
    let Request { head, mut body } = request;
    let early::Head { timeout, content_type } = match early::check(&head) {
        Ok(head) => head,
        Err(refusal) => {
            body.drain().await;
            return *refusal;
        }
    };
    let Some(method) = Method::find(&head.path) else {
        let text = method::unknown(&head.path);
        return failure(&Status::new(Code::Unimplemented, text));
    };
    let encoding = match Encoding::of(head.headers.get(GRPC_ENCODING)) {
        Ok(encoding) => encoding,
        Err(status) => return failure(&status),
    };
    let messages = Messages::new(body, encoding, pipeline.options().receive_bytes_max);
    let sampled = span::begin(&head.headers, &head.authority, method.info().path);
    let call = Call::new(pipeline, method, origin, &head.headers, timeout);
    drop(head);
    let mut result = pin!(async {
        match method.info().kind {
            Kind::Unary => unary(call, messages, encoding, sampled).await,
            _ => Box::pin(streaming(call, messages, encoding, sampled)).await,
        }
    });
    let mut response = match timeout {
        None => result.await,
        Some(timeout) => tokio::time::timeout(timeout, result.as_mut())
            .await
            .unwrap_or_else(|_| failure(&Rejected::DeadlineExceeded.into())),
    };
    if content_type != CONTENT_TYPE {
        response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    }
    response
}

async fn unary(
    mut call: Call,
    mut messages: Messages,
    encoding: Encoding,
    sampled: Option<Box<SampledCall>>,
) -> Response<Body> {
    let (result, timing, message) = match messages.only().await {
        Ok(received) => {
            call.received(received.len());
            // Keep a reference to the request for the slow log and for tracing. Lock and Campaign
            // may wait a long time for other clients, so they do not keep it.
            let message = match call.method() {
                Method::Lock | Method::Campaign => Bytes::new(),
                _ => received.clone(),
            };
            let mut asked = pin!(timing::follow(dispatch(&mut call, received, encoding)));
            let result = asked.as_mut().await.and_then(EncodedResponse::within_bounds);
            (result, asked.take_value().map_or_else(Timing::default, Cell::into_inner), message)
        }
        Err(status) => (Err(status), Timing::default(), Bytes::new()),
    };
    if call.operation.record().is_some() {
        stats::audit_unary(&mut call, &result);
    }
    stats::report_unary(&call, Some(&message), result.as_ref().ok(), timing);
    stats::finish_trace(sampled, &message, timing, result.as_ref().map(|_| ()));
    match result {
        Ok(response) => {
            call.sent(response.message_bytes());
            call.finish(0);
            match compression::body(call.pipeline(), response, encoding).await {
                Ok(body) => success(body, encoding),
                Err(status) => failure(&status),
            }
        }
        Err(status) => {
            call.log_rejection(&status, &message, Some(&messages));
            call.refused();
            call.finish(status.number());
            failure(&status)
        }
    }
}

/// Runs the handler of a unary request.
async fn dispatch(
    call: &mut Call,
    message: Bytes,
    encoding: Encoding,
) -> Result<EncodedResponse, Status> {
    match call.method() {
        Method::Range => {
            let (permit, request) = call.open(message).await?;
            range::range(permit, &request, encoding).await
        }
        Method::Put => call.write::<PutRequest>(message).await,
        Method::DeleteRange => {
            let (permit, request) = call.open::<DeleteRangeRequest>(message).await?;
            long_read::written::write(permit, Box::new(request), encoding).await
        }
        Method::Txn => {
            wire::check_depth(&message)?;
            let (permit, request) = call.open(message).await?;
            txn::txn(permit, request, encoding).await
        }
        // A future is as large as its largest branch. Boxing the rare calls keeps the frequent
        // calls small.
        _ => {
            let response: BoxFuture<'_, _> = Box::pin(rare(call, message, encoding));
            response.await
        }
    }
}

/// Runs the handler of an infrequent unary request.
async fn rare(
    call: &mut Call,
    message: Bytes,
    encoding: Encoding,
) -> Result<EncodedResponse, Status> {
    match call.method() {
        Method::Compact => call.write::<CompactionRequest>(message).await,
        Method::LeaseGrant => lease::grant(call, message).await,
        Method::LeaseRevoke => call.write::<LeaseRevokeRequest>(message).await,
        Method::LeaseTimeToLive => lease::time_to_live(call.open(message).await?).await,
        Method::LeaseLeases => call.view(message, lease::list).await,
        Method::MemberAdd => cluster::add(call, message).await,
        Method::MemberRemove => cluster::remove(call.open(message).await?).await,
        Method::MemberUpdate => cluster::update(call.open(message).await?).await,
        Method::MemberList => call.view(message, cluster::list).await,
        Method::MemberPromote => cluster::promote(call.open(message).await?).await,
        Method::Alarm => call.write::<AlarmRequest>(message).await,
        Method::Status => call.view(message, |api, StatusRequest {}| Ok(own_status(api))).await,
        Method::Defragment => maintenance::defragment(call.open(message).await?).await,
        Method::Hash => maintenance::hash(call.open(message).await?).await,
        Method::HashKv => maintenance::hash_kv(call.open(message).await?).await,
        Method::MoveLeader => maintenance::move_leader(call.open(message).await?).await,
        Method::Downgrade => maintenance::downgrade(call.open(message).await?).await,
        Method::List => explore::serve::<List>(call.open(message).await?, encoding).await,
        Method::Usage => explore::serve::<Usage>(call.open(message).await?, encoding).await,
        Method::Find => explore::serve::<Find>(call.open(message).await?, encoding).await,
        Method::History => explore::serve::<History>(call.open(message).await?, encoding).await,
        Method::Overview => overview::overview(call.open(message).await?).await,
        Method::HealthCheck => health::check(call.open(message).await?),
        Method::HealthList => Ok(health::list(call.open(message).await?)),
        Method::Lock
        | Method::Unlock
        | Method::Campaign
        | Method::Proclaim
        | Method::Leader
        | Method::Resign => {
            let _in_use = call.pipeline().authenticator().hold(call.operation.caller());
            locks::unary(call, message).await
        }
        Method::AuthEnable
        | Method::AuthDisable
        | Method::AuthStatus
        | Method::Authenticate
        | Method::UserAdd
        | Method::UserGet
        | Method::UserList
        | Method::UserDelete
        | Method::UserChangePassword
        | Method::UserGrantRole
        | Method::UserRevokeRole
        | Method::RoleAdd
        | Method::RoleGet
        | Method::RoleList
        | Method::RoleDelete
        | Method::RoleGrantPermission
        | Method::RoleRevokePermission => auth::unary(call, message).await,
        // `dispatch` and `streaming` handle these methods. They are listed explicitly so that a new
        // method without a handler fails to compile.
        Method::Range
        | Method::Put
        | Method::DeleteRange
        | Method::Txn
        | Method::RangeStream
        | Method::Watch
        | Method::LeaseKeepAlive
        | Method::Snapshot
        | Method::Observe
        | Method::Top
        | Method::HealthWatch => Err(unimplemented(call.method())),
    }
}

/// A request that has passed the pipeline.
type Admitted<'a, R> = (&'a Permit, R);

fn unimplemented(method: Method) -> Status {
    Status::new(Code::Unimplemented, method::unknown(method.info().path))
}

/// Starts a streaming call, which runs in its own task on the same thread.
async fn streaming(
    mut call: Call,
    mut messages: Messages,
    encoding: Encoding,
    sampled: Option<Box<SampledCall>>,
) -> Response<Body> {
    let method = call.method();
    if let Err(status) = call.check(method.info().is_learner, &|| Way::Here) {
        call.operation.begin_without_request();
        call.operation.end(&Outcome::failed(&status));
        call.finish(status.number());
        stats::finish_trace(sampled, &Bytes::new(), Timing::default(), Err(&status));
        return failure(&status);
    }
    // For a server stream, a missing or malformed request is rejected before the response starts.
    let request = match method.info().kind {
        Kind::ServerStream => match messages.only_of_stream().await {
            Ok(message) => {
                call.received(message.len());
                message
            }
            Err(status) => {
                call.log_rejection(&status, &[], Some(&messages));
                call.finish(status.number());
                stats::finish_trace(sampled, &Bytes::new(), Timing::default(), Err(&status));
                return failure(&status);
            }
        },
        _ => Bytes::new(),
    };
    let timeout = call.time_left();
    let in_use = call.pipeline().authenticator().hold(call.operation.caller());
    let (mut stream, items) = Stream::new(call, encoding);
    if !method.info().is_endless {
        stream.output.continue_during_shutdown();
    }
    net::contain::spawn(async move {
        // An observer may wait a long time for other clients, so its request is not kept for
        // tracing.
        let message = if method == Method::Observe { Bytes::new() } else { request.clone() };
        let running = async {
            match method {
                Method::Watch => watch::run(&mut stream, messages).await,
                Method::LeaseKeepAlive => lease::keep_alive(&mut stream, messages).await,
                Method::RangeStream => range::stream(&mut stream, request).await,
                Method::Snapshot => snapshot::send(&mut stream, request).await,
                Method::Observe => locks::observe(&mut stream, request).await,
                Method::Top => top::run(&mut stream, request).await,
                Method::HealthWatch => health::watch(&mut stream, request).await,
                _ => Err(unimplemented(method)),
            }
        };
        let ended = match timeout {
            None => running.await,
            Some(left) => tokio::time::timeout(left, running)
                .await
                .unwrap_or_else(|_| Err(Rejected::DeadlineExceeded.into())),
        };
        drop(in_use);
        if let Err(status) = &ended {
            stream.call.log_rejection(status, &message, None);
        }
        if method.info().kind == Kind::BidiStream {
            stream.call.received_end();
        }
        stats::finish_trace(sampled, &message, Timing::default(), ended.as_ref().copied());
        stream.call.operation.end(&Outcome::of(&ended));
        stream.end(ended).await;
    });
    let mut response = success(Body::Stream(items), encoding);
    mark_if_open_ended(&mut response, method);
    response
}

/// Marks the response of a stream that is served until the last phase of a stop. Without the mark,
/// the stop would wait for the stream to finish first.
pub(crate) fn mark_if_open_ended(response: &mut Response<Body>, method: Method) {
    if method.info().is_endless {
        response.extensions_mut().insert(OpenEnded);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size of the future that `begin` returns.
    fn size_of_future<A, B, C, F>(_begin: impl Fn(A, B, C) -> F) -> usize {
        size_of::<F>()
    }

    #[test]
    fn the_future_of_a_call_stays_small() {
        // The future is moved three times per request, so its size affects throughput.
        let bytes = size_of_future(serve);
        assert!(bytes <= 2_800, "{bytes} bytes");
    }
}
