//! The lines of slow requests, with where their time went.
//!
//! *Contract.* The messages and fields of `server/etcdserver/txn/util.go` and
//! `api/v3rpc/interceptor.go` of etcd v3.7; `queue`, `sync`, `quorum`, `apply` and `send` are
//! Quorate's.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use base::Moment;
use grpc::method::Method;
use member::Member;
use prost::Message;
use proto::Shaped;
use proto::etcdserverpb::{
    DeleteRangeRequest, InternalRaftRequest, PutRequest, RangeRequest, TxnRequest,
};
use proto::raftpb::Entry;
use store::{Applied, Response};

use super::text;
use super::timing::Timing;
use crate::log::{self, Level, Line};
use crate::metrics::Metrics;

/// The durations from which on a request is slow.
#[derive(Debug, Default)]
pub struct Thresholds {
    apply_ns: AtomicU64,
    request_ns: AtomicU64,
}

impl Thresholds {
    /// Sets both: for applying, and for all of a request.
    pub fn set(&self, apply: Duration, request: Duration) {
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.apply_ns.store(nanos(apply), Ordering::Relaxed);
        self.request_ns.store(nanos(request), Ordering::Relaxed);
    }

    /// Requests that take longer to apply are logged.
    pub fn apply(&self) -> Duration {
        Duration::from_nanos(self.apply_ns.load(Ordering::Relaxed))
    }

    /// Whether a request is logged that took so long.
    pub fn is_slow(&self, took: Duration) -> bool {
        took > Duration::from_nanos(self.request_ns.load(Ordering::Relaxed))
            || log::is_enabled(Level::Debug)
    }
}

/// The message of both kinds of applying: from the log, and by reading alone.
const APPLY: &str = "apply request took too long";

/// Fields of [`APPLY`].
fn apply(took: Duration, expected: Duration, prefix: &str, request: &str, response: &str) -> Line {
    log::warn(APPLY)
        .duration("took", took)
        .duration("expected-duration", expected)
        .field("prefix", prefix)
        .field("request", request)
        .field("response", response)
}

/// An entry of the log took long to apply.
pub fn log_apply(applied: &Applied, entry: &Entry, took: Duration, expected: Duration) {
    let size = |message: &dyn Fn() -> usize| format!("size:{}", message());
    let response = match &applied.result {
        Ok(Response::Put(response)) => size(&|| response.encoded_len()),
        Ok(Response::Range(response)) => size(&|| response.encoded_len()),
        Ok(Response::DeleteRange(response)) => size(&|| response.encoded_len()),
        Ok(Response::Txn(response)) => size(&|| response.encoded_len()),
        Ok(Response::Compaction(response)) => size(&|| response.encoded_len()),
        Ok(Response::LeaseGrant(response)) => size(&|| response.encoded_len()),
        Ok(Response::LeaseRevoke(response)) => size(&|| response.encoded_len()),
        Ok(Response::Alarm(response)) => size(&|| response.encoded_len()),
        Ok(Response::Deferred(deferred)) => {
            size(&|| deferred.1.selections.iter().map(|(_, rows)| rows.delimited_bytes).sum())
        }
        Ok(Response::LeaseCheckpoint | Response::Auth(_) | Response::V2(_) | Response::Empty)
        | Err(_) => String::new(),
    };
    // A change of the members is shown by its index alone.
    let data = entry.data.clone().unwrap_or_default();
    let request = InternalRaftRequest::decode(data)
        .map_or_else(|_| format!("index:{}", applied.index.get()), |request| text::entry(&request));
    let line = apply(took, expected, "", &request, &response);
    match &applied.result {
        Ok(_) => line.emit(),
        Err(error) => line.text("error", error).emit(),
    }
}

/// A range took long, with all that it waited for.
pub fn log_range(
    (thresholds, metrics): (&Thresholds, &Metrics),
    request: &RangeRequest,
    took: Duration,
    result: Result<(i64, usize), &str>,
) {
    let response = result.map_or_else(
        |_| String::new(),
        |(rows, size)| format!("range_response_count:{rows} size:{size}"),
    );
    let expected = thresholds.apply();
    let line = apply(took, expected, "read-only range ", &text::range(request), &response);
    metrics.slow_applies.increment();
    match result {
        Ok(_) => line.emit(),
        Err(error) => line.field("error", bare(error)).emit(),
    }
}

/// The store's error, without the prefix for clients.
fn bare(error: &str) -> &str {
    let bare = error.strip_prefix("etcdserver: ").filter(|bare| bare.starts_with("mvcc:"));
    bare.unwrap_or(error)
}

/// A transaction that only reads took long, with all that it waited for. The result has the rows of
/// each of its ranges, and its size.
pub fn log_read_txn(
    (thresholds, metrics): (&Thresholds, &Metrics),
    request: &TxnRequest,
    took: Duration,
    result: Result<(&[usize], usize), &str>,
) {
    let response = result.map_or_else(
        |_| String::new(),
        |(rows, size)| {
            let count = |rows: &usize| format!("range_response_count:{rows}");
            let parts: Vec<_> = rows.iter().map(count).collect();
            format!("responses:<{}> size:{size}", parts.join(" "))
        },
    );
    let expected = thresholds.apply();
    let line = apply(took, expected, "read-only txn ", &text::txn(request), &response);
    metrics.slow_applies.increment();
    match result {
        Ok(_) => line.emit(),
        Err(error) => line.field("error", bare(error)).emit(),
    }
}

/// Counts and sizes of a request and its response; -1 where etcd does not count.
struct Counts {
    request: (i64, i64),
    response: (i64, i64),
    content: String,
}

/// A unary request as it is logged.
pub struct Request<'a> {
    /// Its method.
    pub method: Method,
    /// Its client.
    pub remote: &'a dyn std::fmt::Display,
    /// `None` when it was released already: then its contents are not logged.
    pub message: Option<&'a bytes::Bytes>,
    /// The count in the response (keys found, or deleted), and its bytes.
    pub result: Option<(i64, usize)>,
    /// For a transaction: whether it took the branch of success.
    pub succeeded: bool,
    /// From its first byte to its response.
    pub took: Duration,
    /// What it waited for.
    pub timing: Timing,
}

impl Request<'_> {
    /// Logs it, at level debug when that is enabled, as etcd does.
    pub fn log(&self, member: &Member, now: Moment) {
        let counts = self.counts().unwrap_or_else(|| Counts {
            request: (-1, -1),
            response: (-1, -1),
            content: String::new(),
        });
        let level = if log::is_enabled(Level::Debug) { Level::Debug } else { Level::Warn };
        let line = log::line(level, "request stats")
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

    /// Adds where the time went.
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
        fn decoded<M: Shaped>(message: &bytes::Bytes) -> Option<M> {
            proto::decode(message.clone()).ok()
        }
        let long = |size: usize| i64::try_from(size).unwrap_or(i64::MAX);
        let message = self.message?;
        let size = long(message.len());
        let (counted, bytes) = self.result.unwrap_or_default();
        let bytes = long(bytes);
        Some(match self.method {
            Method::Range => {
                let request: RangeRequest = decoded(message)?;
                let content = text::range(&request);
                Counts { request: (0, size), response: (counted, bytes), content }
            }
            Method::Put => {
                let request: PutRequest = decoded(message)?;
                let content = text::put(&request);
                Counts { request: (1, size), response: (0, bytes), content }
            }
            Method::DeleteRange => {
                let request: DeleteRangeRequest = decoded(message)?;
                let content = text::delete_range(&request);
                Counts { request: (0, size), response: (counted, bytes), content }
            }
            Method::Txn => {
                let request: TxnRequest = decoded(message)?;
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
