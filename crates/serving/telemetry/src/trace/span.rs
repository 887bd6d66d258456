//! Builds the spans of a gRPC call: one for the call, and a child span for the member's operation.
//!
//! *Contract.* The span names, attributes and events that etcd v3.7 exports.

use std::time::{Duration, Instant};

use base::grpc::Code;
use bytes::Bytes;
use http::HeaderMap;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    RangeRequest, RequestOp, TxnRequest,
};
use proto::otlp::any_value::Value;
use proto::otlp::span::{Event, SpanKind};
use proto::otlp::status::StatusCode;
use proto::otlp::{KeyValue, Span, Status};

use super::context::Caller;
use super::export::{Scope, attribute};
use super::text::decoded;
use super::timing::Timing;
use super::{TRACER, Tracer};

/// The OTLP span flags: the span is sampled, it is known whether the parent is remote, and the
/// parent is remote.
const SAMPLED: u32 = 1;
const HAS_REMOTE: u32 = 0x100;
const IS_REMOTE: u32 = 0x200;

const CANCELED: usize = 1;
const OUT_OF_RANGE: usize = 11;

/// The maximum length in bytes of a string in a span. Keys can be large, and spans wait in a queue.
const ATTRIBUTE_MAX: usize = 1024;

/// The gRPC codes that mark a span as failed, because they indicate a server error rather than a
/// client error.
const SERVER_ERRORS: [usize; 6] = [2, 4, 12, 13, 14, 15];

/// A gRPC call that is being traced. Dropping it without [`Self::finish`] records the call as
/// canceled.
pub struct SampledCall {
    tracer: &'static Tracer,
    trace: [u8; 16],
    span: [u8; 8],
    /// The ID of the caller's span. It is empty if the trace starts at this member.
    parent: Vec<u8>,
    state: String,
    path: &'static str,
    authority: String,
    begun: Instant,
    is_finished: bool,
}

/// Starts tracing a call. Returns `None` if tracing is disabled or the call is not sampled.
pub fn begin(headers: &HeaderMap, authority: &str, path: &'static str) -> Option<Box<SampledCall>> {
    let tracer = TRACER.get()?;
    let caller = Caller::of(headers);
    let is_sampled = caller.as_ref().map(|caller| caller.is_sampled);
    if is_sampled == Some(false) {
        return None;
    }
    let trace = caller.as_ref().map_or_else(|| tracer.trace_id(), |caller| caller.trace);
    if is_sampled.is_none() && !tracer.is_sampled(trace) {
        return None;
    }
    let (parent, state) =
        caller.map_or_else(Default::default, |caller| (caller.span.to_vec(), caller.state));
    Some(Box::new(SampledCall {
        tracer,
        trace,
        span: tracer.span_id(),
        parent,
        state,
        path,
        authority: truncated(authority.as_bytes()),
        begun: Instant::now(),
        is_finished: false,
    }))
}

/// The outcome of a traced call.
pub struct Ended<'a> {
    /// The encoded request.
    pub message: &'a Bytes,
    /// The times that the request spent waiting for raft.
    pub timing: Timing,
    /// The numeric gRPC status code.
    pub code: usize,
    /// The gRPC status message.
    pub reason: &'a str,
}

impl SampledCall {
    /// Ends the call and queues its spans for export.
    pub fn finish(mut self, ended: &Ended<'_>) {
        let Ended { message, timing, code, reason } = ended;
        // A call that was rejected before it reached the member has no child span.
        let reached_member = *code == 0
            || *code == OUT_OF_RANGE
            || timing.proposal.is_some()
            || timing.confirmed.is_some();
        if reached_member && let Some((name, attributes)) = child_span(self.path, message) {
            let events = timing.proposal.iter().flat_map(|proposal| {
                [
                    ("Send raft proposal", proposal.offered),
                    ("Receive raft result", proposal.answered),
                ]
            });
            let events =
                events.map(|(name, at)| Event { time_unix_nano: nanos(at), name: name.into() });
            let inner = Span {
                span_id: self.tracer.span_id().to_vec().into(),
                parent_span_id: self.span.to_vec().into(),
                flags: SAMPLED | HAS_REMOTE,
                name: name.to_owned(),
                kind: SpanKind::Internal as i32,
                attributes,
                events: events.collect(),
                ..self.common_fields()
            };
            self.tracer.exporter.send(Scope::Member, inner);
        }
        self.end(*code, reason);
    }

    fn end(&mut self, code: usize, reason: &str) {
        self.is_finished = true;
        let method = self.path.trim_start_matches('/');
        let text = |text: &str| Value::StringValue(truncated(text.as_bytes()));
        let mut attributes =
            vec![attribute("rpc.method", text(method)), attribute("rpc.system.name", text("grpc"))];
        match self.authority.rsplit_once(':') {
            Some((host, port)) => {
                let host = host.trim_start_matches('[').trim_end_matches(']');
                attributes.push(attribute("server.address", text(host)));
                if let Ok(port) = port.parse() {
                    attributes.push(attribute("server.port", Value::IntValue(port)));
                }
            }
            None => attributes.push(attribute("server.address", text(&self.authority))),
        }
        let name = Code::ALL.get(code).unwrap_or(&Code::Unknown).constant();
        attributes.push(attribute("rpc.response.status_code", text(name)));
        let status = if SERVER_ERRORS.contains(&code) {
            Status { code: StatusCode::Error as i32, message: truncated(reason.as_bytes()) }
        } else {
            Status::default()
        };
        let span = Span {
            span_id: self.span.to_vec().into(),
            parent_span_id: self.parent.clone().into(),
            // etcd sets the remote flags even if the span has no parent.
            flags: SAMPLED | HAS_REMOTE | IS_REMOTE,
            name: method.to_owned(),
            kind: SpanKind::Server as i32,
            attributes,
            status: Some(status),
            ..self.common_fields()
        };
        self.tracer.exporter.send(Scope::Call, span);
    }

    /// Returns a span with the fields that the call span and its child have in common.
    fn common_fields(&self) -> Span {
        Span {
            trace_id: self.trace.to_vec().into(),
            trace_state: self.state.clone(),
            start_time_unix_nano: nanos(self.begun),
            end_time_unix_nano: nanos(Instant::now()),
            status: Some(Status::default()),
            ..Span::default()
        }
    }
}

impl Drop for SampledCall {
    fn drop(&mut self) {
        if !self.is_finished {
            self.end(CANCELED, "");
        }
    }
}

/// Converts a monotonic instant to wall-clock nanoseconds since the Unix epoch.
fn nanos(at: Instant) -> u64 {
    let ago: Duration = at.elapsed();
    let since = platform::clock::since_epoch();
    u64::try_from(since.saturating_sub(ago).as_nanos()).unwrap_or(u64::MAX)
}

/// Converts bytes to a string of at most [`ATTRIBUTE_MAX`] bytes.
fn truncated(bytes: &[u8]) -> String {
    let mut end = bytes.len().min(ATTRIBUTE_MAX);
    // Back up to the start of a UTF-8 character, so that the cut does not split it.
    while end < bytes.len() && end + 3 > ATTRIBUTE_MAX && bytes[end] & 0xC0 == 0x80 {
        end -= 1;
    }
    let mut text = String::from_utf8_lossy(&bytes[..end]).into_owned();
    text.truncate(text.floor_char_boundary(ATTRIBUTE_MAX));
    text
}

fn text(name: &str, bytes: &[u8]) -> KeyValue {
    attribute(name, Value::StringValue(truncated(bytes)))
}

/// Returns the name and attributes of the child span for a request, or `None` if the method has no
/// child span.
fn child_span(path: &str, message: &Bytes) -> Option<(&'static str, Vec<KeyValue>)> {
    let number = |name: &str, number: i64| attribute(name, Value::IntValue(number));
    let flag = |name: &str, flag: bool| attribute(name, Value::BoolValue(flag));
    Some(match path {
        "/etcdserverpb.KV/Range" | "/etcdserverpb.KV/RangeStream" => {
            let request: RangeRequest = decoded(message)?;
            let mut attributes = vec![
                text("range_begin", &request.key),
                text("range_end", &request.range_end),
                number("rev", request.revision),
                number("limit", request.limit),
                flag("count_only", request.count_only),
            ];
            if path.ends_with("Stream") {
                return Some(("range_streaming", attributes));
            }
            attributes.push(flag("keys_only", request.keys_only));
            ("range", attributes)
        }
        "/etcdserverpb.KV/Put" => {
            let request: PutRequest = decoded(message)?;
            ("put", vec![text("key", &request.key)])
        }
        "/etcdserverpb.KV/DeleteRange" => {
            let request: DeleteRangeRequest = decoded(message)?;
            let attributes =
                vec![text("range_begin", &request.key), text("range_end", &request.range_end)];
            ("delete_range", attributes)
        }
        "/etcdserverpb.KV/Txn" => ("txn", txn(&decoded(message)?)),
        "/etcdserverpb.KV/Compact" => {
            let request: CompactionRequest = decoded(message)?;
            let attributes =
                vec![flag("is_physical", request.physical), number("rev", request.revision)];
            ("compact", attributes)
        }
        "/etcdserverpb.Lease/LeaseGrant" => {
            let request: LeaseGrantRequest = decoded(message)?;
            ("lease_grant", vec![number("id", request.id), number("ttl", request.ttl)])
        }
        "/etcdserverpb.Lease/LeaseRevoke" => {
            let request: LeaseRevokeRequest = decoded(message)?;
            ("lease_revoke", vec![number("id", request.id)])
        }
        _ => return None,
    })
}

fn txn(request: &TxnRequest) -> Vec<KeyValue> {
    let number = |name: &str, number: i64| attribute(name, Value::IntValue(number));
    let count = |name: &str, count: usize| number(name, i64::try_from(count).unwrap_or(i64::MAX));
    let compared = request.compare.iter().map(|compare| &compare.key).find(|key| !key.is_empty());
    let key = |operation: &'_ RequestOp| match &operation.request {
        Some(Request::RequestPut(put)) => put.key.clone(),
        Some(Request::RequestRange(range)) => range.key.clone(),
        Some(Request::RequestDeleteRange(delete)) => delete.key.clone(),
        _ => Bytes::new(),
    };
    let first_key = request.success.iter().map(key).find(|key| !key.is_empty());
    let kind = |operation: &RequestOp| {
        Some(match operation.request.as_ref()? {
            Request::RequestPut(_) => "put",
            Request::RequestRange(_) => "range",
            Request::RequestDeleteRange(_) => "delete_range",
            Request::RequestTxn(_) => "txn",
        })
    };
    let first_kind = request.success.iter().find_map(kind);
    let lease = |operation: &RequestOp| match &operation.request {
        Some(Request::RequestPut(put)) => Some(put.lease),
        _ => None,
    };
    vec![
        text("compare_first_key", compared.map_or(&[], |key| &key[..])),
        text("success_first_key", &first_key.unwrap_or_default()),
        text("success_first_type", first_kind.unwrap_or_default().as_bytes()),
        number("success_first_lease", request.success.iter().find_map(lease).unwrap_or(-1)),
        count("compare_len", request.compare.len()),
        count("success_len", request.success.len()),
        count("failure_len", request.failure.len()),
        attribute("read_only", Value::BoolValue(store::is_read_only(request))),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_in_spans_are_truncated() {
        assert_eq!(truncated(b"key"), "key");
        assert_eq!(truncated(&[b'a'; ATTRIBUTE_MAX]).len(), ATTRIBUTE_MAX);
        assert_eq!(truncated(&[b'a'; 5_000]).len(), ATTRIBUTE_MAX);
        // Invalid UTF-8 grows when each byte becomes a three-byte replacement character.
        let shown = truncated(&[0xff; 5_000]);
        assert!(shown.len() <= ATTRIBUTE_MAX && shown.len() + 3 > ATTRIBUTE_MAX);
        let shown = truncated("a\u{20ac}".repeat(1_000).as_bytes());
        assert!(shown.len() <= ATTRIBUTE_MAX && !shown.contains('\u{fffd}'), "{shown}");

        let request = PutRequest { key: vec![b'k'; 1 << 20].into(), ..PutRequest::default() };
        let message = prost::Message::encode_to_vec(&request).into();
        let (_, attributes) = child_span("/etcdserverpb.KV/Put", &message).unwrap();
        let size = |attribute: &KeyValue| format!("{attribute:?}").len();
        assert!(attributes.iter().map(size).sum::<usize>() < 2 * ATTRIBUTE_MAX);
    }
}
