//! Serves reads and writes of keys, applying the namespace and keeping the cache consistent.
//!
//! *Invariants.* 1. A serializable read never returns an older revision than the proxy had sent
//! before the read arrived. If the member lags, the read is repeated as a linearizable one. 2.
//! After a write, successful or not, no older cached response for its keys is served.

use std::time::Instant;

use bytes::Bytes;
use grpc::Status;
use grpc::method::Method;
use grpc::wire::{self, Encoding, framed};
use http::{HeaderMap, Response};
use prost::Message;
use proto::Shaped;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, TxnRequest,
};

use super::Proxy;
use super::body::Body;
use super::cache::{Cache, ENTRY_BYTES_MAX, Range};
use super::caller::Caller;
use super::forward::{self, Call, unary_response};
use super::namespace::{Namespace, NamespacedRequest, NamespacedResponse};
use super::responses::revision;

/// Serves a `Range` request, from the cache if possible.
pub(super) async fn range(proxy: &Proxy, call: Call) -> Result<Response<Body>, Status> {
    let (headers, message) = call.only_message().await?;
    let mut request: RangeRequest = wire::decode(&message)?;
    let range = Range { key: request.key.clone(), end: request.range_end.clone() };
    let cacheable = request.serializable.then(|| Caller::of(&headers).anonymous()).flatten();
    let started = Instant::now();
    if let Some(caller) = cacheable {
        if let Some(cached) = proxy.cache.get(caller, &range, &message, started) {
            proxy.counts.cache_hits.increment();
            return Ok(unary_response(cached));
        }
        proxy.counts.cache_misses.increment();
    }
    request.enter(&proxy.namespace)?;
    let known = proxy.cache.newest();
    let framed_request =
        if proxy.namespace.is_none() { framed(&message) } else { wire::frame(&request) };
    let mut read = read(proxy, &headers, framed_request).await?;
    if request.serializable && request.revision <= 0 && read.revision < known {
        request.serializable = false;
        read = self::read(proxy, &headers, wire::frame(&request)).await?;
    }
    if !request.serializable && read.revision < known {
        // A linearizable read returned an older revision, so the cluster was restored from a
        // backup.
        proxy.cache.reset(read.revision);
    }
    proxy.cache.sent(&range, read.revision);
    if let Some(caller) = cacheable
        && let Body::Own(grpc::Body::Message(response)) = &read.body
    {
        proxy.cache.insert(caller, &range, message, response.clone(), read.revision, started);
    }
    Ok(grpc::success(read.body, Encoding::Identity))
}

/// The response of a member to a read.
struct Read {
    revision: i64,
    /// A response that is too large to buffer is forwarded as it arrives.
    body: Body,
}

async fn read(proxy: &Proxy, headers: &HeaderMap, framed_request: Bytes) -> Result<Read, Status> {
    let mut responses = proxy.upstream.ask_framed(Method::Range, headers, framed_request).await?;
    if proxy.namespace.is_none() && !responses.is_short(ENTRY_BYTES_MAX).await? {
        let (held, rest) = responses.into_rest();
        return Ok(Read { revision: revision(&held), body: Body::Member(Some(held), rest) });
    }
    let mut response = responses.only().await?;
    if !proxy.namespace.is_none() {
        response = forward::leave::<RangeResponse>(&response, &proxy.namespace)?;
    }
    Ok(Read { revision: revision(&response), body: Body::Own(grpc::Body::Message(response)) })
}

/// A request that may change keys.
pub(super) trait Write {
    /// Appends the key ranges that the request may change.
    fn touch(&self, ranges: &mut Vec<Range>);
}

impl Write for PutRequest {
    fn touch(&self, ranges: &mut Vec<Range>) {
        ranges.push(Range { key: self.key.clone(), end: Bytes::new() });
    }
}

impl Write for DeleteRangeRequest {
    fn touch(&self, ranges: &mut Vec<Range>) {
        ranges.push(Range { key: self.key.clone(), end: self.range_end.clone() });
    }
}

impl Write for TxnRequest {
    fn touch(&self, ranges: &mut Vec<Range>) {
        for operation in self.success.iter().chain(&self.failure) {
            match &operation.request {
                Some(Request::RequestPut(request)) => request.touch(ranges),
                Some(Request::RequestDeleteRange(request)) => request.touch(ranges),
                Some(Request::RequestTxn(request)) => request.touch(ranges),
                Some(Request::RequestRange(_)) | None => {}
            }
        }
    }
}

/// Invalidates the cache entries of a write when dropped, even if the call failed or was cancelled.
struct InvalidateOnDrop<'a> {
    cache: &'a Cache,
    ranges: Vec<Range>,
    revision: Option<i64>,
}

impl Drop for InvalidateOnDrop<'_> {
    fn drop(&mut self) {
        self.cache.changed(&self.ranges, self.revision);
    }
}

/// A decoded write that is ready to be forwarded.
struct Prepared {
    /// The key ranges that the write may change.
    ranges: Vec<Range>,
    /// The framed request, with the namespace applied.
    framed: Bytes,
}

/// The functions that decode one type of write request and translate its response.
#[derive(Clone, Copy)]
pub(super) struct WriteKind {
    prepare: fn(&Bytes, &Namespace) -> Result<Prepared, Status>,
    /// Removes the namespace prefix from the framed response.
    leave: fn(&Bytes, &Namespace) -> Result<Bytes, Status>,
}

impl WriteKind {
    /// The functions for request type `Q` and response type `A`.
    pub(super) const fn of<Q, A>() -> Self
    where
        Q: Shaped + NamespacedRequest + Write,
        A: Message + Default + NamespacedResponse,
    {
        Self { prepare: prepare::<Q>, leave: forward::leave::<A> }
    }
}

fn prepare<Q: Shaped + NamespacedRequest + Write>(
    message: &Bytes,
    namespace: &Namespace,
) -> Result<Prepared, Status> {
    let mut request: Q = wire::decode(message)?;
    let mut ranges = Vec::new();
    request.touch(&mut ranges);
    if namespace.is_none() {
        return Ok(Prepared { ranges, framed: framed(message) });
    }
    request.enter(namespace)?;
    Ok(Prepared { ranges, framed: wire::frame(&request) })
}

/// Serves a `Put`, a `DeleteRange` or a `Txn`, including a read-only `Txn`.
pub(super) async fn write(
    proxy: &Proxy,
    call: Call,
    kind: WriteKind,
) -> Result<Response<Body>, Status> {
    let method = call.method;
    let (headers, message) = call.only_message().await?;
    if method == Method::Txn {
        wire::check_depth(&message)?;
    }
    let Prepared { ranges, framed } = (kind.prepare)(&message, &proxy.namespace)?;
    let mut invalidation = InvalidateOnDrop { cache: &proxy.cache, ranges, revision: None };
    let responses = proxy.upstream.ask_framed(method, &headers, framed).await?;
    let mut framed_response = responses.only().await?;
    invalidation.revision = Some(revision(&framed_response));
    if !proxy.namespace.is_none() {
        framed_response = (kind.leave)(&framed_response, &proxy.namespace)?;
    }
    Ok(unary_response(framed_response))
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::RequestOp;

    use super::*;

    #[test]
    fn a_transaction_touches_what_either_branch_may_change() {
        let of = |request| RequestOp { request: Some(request) };
        let put = PutRequest { key: "p".into(), ..PutRequest::default() };
        let delete =
            DeleteRangeRequest { key: "d".into(), range_end: "e".into(), ..Default::default() };
        let read = RangeRequest { key: "r".into(), ..RangeRequest::default() };
        let inner =
            TxnRequest { failure: vec![of(Request::RequestPut(put))], ..Default::default() };
        let request = TxnRequest {
            success: vec![of(Request::RequestTxn(inner)), of(Request::RequestRange(read))],
            failure: vec![of(Request::RequestDeleteRange(delete))],
            ..TxnRequest::default()
        };
        let mut ranges = Vec::new();
        request.touch(&mut ranges);
        let expected = [("p", ""), ("d", "e")];
        let expected = expected.map(|(key, end)| Range { key: key.into(), end: end.into() });
        assert_eq!(ranges, expected);
    }
}
