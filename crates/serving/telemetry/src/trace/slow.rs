//! Logs slow requests, with a breakdown of where they spent their time.
//!
//! *Contract.* The messages and fields of `server/etcdserver/txn/util.go` and
//! `api/v3rpc/interceptor.go` of etcd v3.7. The fields `queue`, `sync`, `quorum`, `apply` and
//! `send` exist only in Quorate.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use base::Moment;
use grpc::method::Method;
use member::Member;
use prost::Message;
use proto::etcdserverpb::{
    DeleteRangeRequest, InternalRaftRequest, PutRequest, RangeRequest, TxnRequest,
};
use proto::raftpb::Entry;
use store::{Applied, Response};

use super::text;
use super::timing::Timing;
use crate::metrics::Metrics;
use logging::{Level, Line};

/// The durations above which a request is logged as slow.
#[derive(Debug, Default)]
pub struct Thresholds {
    apply_ns: AtomicU64,
    request_ns: AtomicU64,
}

impl Thresholds {
    /// Sets the thresholds for applying a request and for handling an entire request.
    pub fn set(&self, apply: Duration, request: Duration) {
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.apply_ns.store(nanos(apply), Ordering::Relaxed);
        self.request_ns.store(nanos(request), Ordering::Relaxed);
    }

    /// Returns the apply duration above which a request is logged as slow.
    pub fn apply(&self) -> Duration {
        Duration::from_nanos(self.apply_ns.load(Ordering::Relaxed))
    }

    /// Returns whether to log a request with this duration. At level debug, every request is
    /// logged.
    pub fn is_slow(&self, took: Duration) -> bool {
        took > Duration::from_nanos(self.request_ns.load(Ordering::Relaxed))
            || logging::is_enabled(Level::Debug)
    }
}

/// etcd's log message for a slow apply. It covers both log entries and read-only requests.
const APPLY: &str = "apply request took too long";

/// Starts the log line for a slow apply.
fn apply(took: Duration, expected: Duration, prefix: &str, request: &str, response: &str) -> Line {
    logging::warn(APPLY)
        .duration("took", took)
        .duration("expected-duration", expected)
        .field("prefix", prefix)
        .field("request", request)
        .field("response", response)
}

/// Logs a raft entry that was slow to apply.
pub fn log_apply(applied: &Applied, entry: &Entry, took: Duration, expected: Duration) {
    let size = match &applied.result {
        Ok(Response::Put(response)) => Some(response.encoded_len()),
        Ok(Response::Range(response)) => Some(response.encoded_len()),
        Ok(Response::DeleteRange(response)) => Some(response.encoded_len()),
        Ok(Response::Txn(response)) => Some(response.encoded_len()),
        Ok(Response::Compaction(response)) => Some(response.encoded_len()),
        Ok(Response::LeaseGrant(response)) => Some(response.encoded_len()),
        Ok(Response::LeaseRevoke(response)) => Some(response.encoded_len()),
        Ok(Response::Alarm(response)) => Some(response.encoded_len()),
        Ok(Response::Deferred(deferred)) => {
            Some(deferred.1.selections.iter().map(|(_, rows)| rows.delimited_bytes).sum())
        }
        Ok(Response::LeaseCheckpoint | Response::Auth(_) | Response::V2(_) | Response::Empty)
        | Err(_) => None,
    };
    let response = size.map(|size| format!("size:{size}")).unwrap_or_default();
    // An entry that is not a request, such as a membership change, is identified only by its index.
    let data = entry.data.clone().unwrap_or_default();
    let request = InternalRaftRequest::decode(data)
        .map_or_else(|_| format!("index:{}", applied.index.get()), |request| text::entry(&request));
    let line = apply(took, expected, "", &request, &response);
    match &applied.result {
        Ok(_) => line.emit(),
        Err(error) => line.text("error", error).emit(),
    }
}

/// Logs a slow range request. `took` includes the time that the request spent waiting, and `result`
/// holds the number of rows and the response size.
pub fn log_range(
    context: (&Thresholds, &Metrics),
    request: &RangeRequest,
    took: Duration,
    result: Result<(i64, usize), &str>,
) {
    let response = result.map(|(rows, size)| format!("range_response_count:{rows} size:{size}"));
    log_read(context, "read-only range ", &text::range(request), took, response);
}

/// Logs a slow read-only transaction. `took` includes the time that the request spent waiting, and
/// `result` holds the number of rows of each range and the response size.
pub fn log_read_txn(
    context: (&Thresholds, &Metrics),
    request: &TxnRequest,
    took: Duration,
    result: Result<(&[usize], usize), &str>,
) {
    let response = result.map(|(rows, size)| {
        let parts: Vec<_> =
            rows.iter().map(|rows| format!("range_response_count:{rows}")).collect();
        format!("responses:<{}> size:{size}", parts.join(" "))
    });
    log_read(context, "read-only txn ", &text::txn(request), took, response);
}

fn log_read(
    (thresholds, metrics): (&Thresholds, &Metrics),
    prefix: &str,
    request: &str,
    took: Duration,
    response: Result<String, &str>,
) {
    metrics.slow_applies.increment();
    let line = apply(took, thresholds.apply(), prefix, request, response.as_deref().unwrap_or(""));
    let Err(error) = response else { return line.emit() };
    // etcd logs MVCC errors without the prefix that clients see.
    let mvcc = error.strip_prefix("etcdserver: ").filter(|rest| rest.starts_with("mvcc:"));
    line.field("error", mvcc.unwrap_or(error)).emit();
}

/// The item counts and byte sizes of a request and its response. They are -1 for methods that etcd
/// does not count.
struct Counts {
    request: (i64, i64),
    response: (i64, i64),
    content: String,
}

/// The details of a unary request for the `request stats` log line.
pub struct Request<'a> {
    /// The gRPC method that was called.
    pub method: Method,
    /// The address of the client.
    pub remote: &'a dyn std::fmt::Display,
    /// The encoded request. If it has already been freed, this is `None` and the contents are not
    /// logged.
    pub message: Option<&'a bytes::Bytes>,
    /// The number of keys found or deleted, and the size of the response in bytes.
    pub result: Option<(i64, usize)>,
    /// For a transaction, whether its comparisons succeeded.
    pub succeeded: bool,
    /// The time from the request's first byte to its response.
    pub took: Duration,
    /// The times that the request spent waiting for raft.
    pub timing: Timing,
}

impl Request<'_> {
    /// Logs the request: at level debug if that level is enabled, and otherwise at level warn, as
    /// etcd does.
    pub fn log(&self, member: &Member, now: Moment) {
        let counts = self.counts().unwrap_or_else(|| Counts {
            request: (-1, -1),
            response: (-1, -1),
            content: String::new(),
        });
        let level = if logging::is_enabled(Level::Debug) { Level::Debug } else { Level::Warn };
        let line = logging::line(level, "request stats")
            .time("start time", SystemTime::now() - self.took)
            .duration("time spent", self.took)
            .text("remote", self.remote)
            .field("response type", self.method.info().path)
            .field("request count", &counts.request.0)
            .field("request size", &counts.request.1)
            .field("response count", &counts.response.0)
            .field("response size", &counts.response.1)
            .field("request content", &counts.content);
        self.steps(member, now, line).emit();
    }

    /// Adds fields that break the request's duration down by stage.
    fn steps(&self, member: &Member, now: Moment, line: Line) -> Line {
        let add = |line: Line, (name, took): (&str, Option<Duration>)| match took {
            Some(took) => line.duration(name, took),
            None => line,
        };
        let Timing { proposal, confirmed } = self.timing;
        let Some(proposal) = proposal else {
            let read = confirmed.map(|confirmed| self.took.saturating_sub(confirmed));
            return [("quorum", confirmed), ("read", read)].into_iter().fold(line, add);
        };
        // Convert the submission time from an `Instant` to the member's clock.
        let offered = now - Moment::default();
        let offered = offered.saturating_sub(Instant::now() - proposal.offered);
        let offered = Moment::default() + offered;
        let spent = member.spent(offered, proposal.steps, now);
        let steps = [
            ("queue", spent.queue),
            ("sync", spent.sync),
            ("quorum", spent.quorum),
            ("apply", spent.apply),
            ("send", spent.send),
        ];
        steps.into_iter().fold(line, add)
    }

    fn counts(&self) -> Option<Counts> {
        let long = |size: usize| i64::try_from(size).unwrap_or(i64::MAX);
        let message = self.message?;
        let size = long(message.len());
        let (counted, bytes) = self.result.unwrap_or_default();
        let bytes = long(bytes);
        Some(match self.method {
            Method::Range => {
                let request: RangeRequest = text::decoded(message)?;
                let content = text::range(&request);
                Counts { request: (0, size), response: (counted, bytes), content }
            }
            Method::Put => {
                let request: PutRequest = text::decoded(message)?;
                let content = text::put(&request);
                Counts { request: (1, size), response: (0, bytes), content }
            }
            Method::DeleteRange => {
                let request: DeleteRangeRequest = text::decoded(message)?;
                let content = text::delete_range(&request);
                Counts { request: (0, size), response: (counted, bytes), content }
            }
            Method::Txn => {
                let request: TxnRequest = text::decoded(message)?;
                let content = text::txn(&request);
                if self.result.is_none() {
                    return Some(Counts { request: (0, 0), response: (0, 0), content });
                }
                let taken = if self.succeeded { &request.success } else { &request.failure };
                let size = taken.iter().map(Message::encoded_len).sum();
                let request = (long(taken.len()), long(size));
                Counts { request, response: (0, bytes), content }
            }
            _ => return None,
        })
    }
}
