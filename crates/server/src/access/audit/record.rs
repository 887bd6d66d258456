//! The facts about an operation that the audit log collects while the operation runs.

use std::fmt;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use bytes::Bytes;
use grpc::Status;
use grpc::method::Method;
use net::RemoteAddress;
use node::requests::plan::{Request, Way};
use store::auth::{Need, Right};

use crate::access::auth::Caller;

/// The entry point that an operation came through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// gRPC, JSON or a websocket.
    V3,
    V2,
    /// The peer port.
    Peer,
    /// The leader revokes an expired lease.
    Expiry,
    /// The socket of a member without a quorum.
    Local,
}

impl Source {
    pub(super) const ALL: [Self; 5] = [Self::V3, Self::V2, Self::Peer, Self::Expiry, Self::Local];

    /// The text that replaces the gRPC service in the name of an operation from this source.
    pub(super) fn service(self) -> Option<&'static str> {
        match self {
            Self::V3 => None,
            Self::V2 => Some("v2"),
            Self::Peer => Some("peer"),
            Self::Expiry => Some("expiry"),
            Self::Local => Some("local"),
        }
    }
}

/// The name of an operation. Sources other than v3 use the gRPC method that has the same effect, so
/// that one policy rule covers all sources.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Name {
    pub(crate) source: Source,
    pub(crate) method: Method,
}

impl Name {
    pub(crate) fn is_v3(self) -> bool {
        matches!(self.source, Source::V3 | Source::Local)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let info = self.method.info();
        write!(to, "{}/{}", self.source.service().unwrap_or(info.service), info.name)
    }
}

/// Keys that a request reads or writes, given as a range or by their lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Access {
    pub(super) right: Right,
    pub(super) what: Target,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Target {
    /// A key and a range end, as in a `RangeRequest`.
    Keys(Box<[u8]>, Box<[u8]>),
    Lease(i64),
}

impl Access {
    fn of(need: Need<'_>) -> Option<Self> {
        let (right, what) = match need {
            Need::Keys(right, key, end) => (right, Target::Keys(key.into(), end.into())),
            Need::Leased(right, lease) if lease.0 != 0 => (right, Target::Lease(lease.0)),
            _ => return None,
        };
        Some(Self { right, what })
    }
}

/// An operation in progress. Names that do not apply are empty, and IDs that do not apply are 0.
pub(crate) struct Record {
    pub(super) at: SystemTime,
    pub(super) began: Instant,
    pub(crate) name: Name,
    pub(crate) user: Arc<str>,
    /// The name in v2 credentials that were rejected.
    pub(crate) claimed_user: String,
    pub(super) certificate: Option<Arc<str>>,
    pub(super) address: Option<RemoteAddress>,
    pub(super) accesses: Vec<Access>,
    pub(super) about_user: String,
    pub(super) about_role: String,
    pub(crate) about_member: u64,
    pub(crate) about_lease: i64,
    pub(super) message: Bytes,
    pub(super) is_write: bool,
    /// Strict mode has accepted the operation, so its line must not be dropped.
    pub(super) is_approved: bool,
    /// Links the two lines that strict mode logs for a write.
    pub(super) id: u64,
}

impl Record {
    pub(crate) fn new(name: Name, caller: &Caller, request: &dyn Request, message: &Bytes) -> Self {
        let mut accesses = Vec::new();
        // The callback never fails, so every access is visited.
        let _complete = request.accesses(&mut |need| {
            accesses.extend(Access::of(need));
            Ok(())
        });
        let subject = request.subject();
        Self {
            accesses,
            about_user: subject.user.to_owned(),
            about_role: subject.role.to_owned(),
            about_member: subject.member,
            about_lease: subject.lease,
            message: message.clone(),
            is_write: is_write(name.method, request),
            ..Self::of_caller(name, caller)
        }
    }

    pub(crate) fn of_caller(name: Name, caller: &Caller) -> Self {
        let (certificate, address) = (caller.certificate().cloned(), Some(*caller.address()));
        Self { certificate, address, ..Self::without_caller(name) }
    }

    pub(super) fn without_caller(name: Name) -> Self {
        Self {
            at: SystemTime::now(),
            began: Instant::now(),
            name,
            user: Arc::default(),
            claimed_user: String::new(),
            certificate: None,
            address: None,
            accesses: Vec::new(),
            about_user: String::new(),
            about_role: String::new(),
            about_member: 0,
            about_lease: 0,
            message: Bytes::new(),
            is_write: false,
            is_approved: false,
            id: 0,
        }
    }
}

/// Whether a request may change stored data or the cluster.
fn is_write(method: Method, request: &dyn Request) -> bool {
    match method {
        Method::Txn => request.way() == Way::Propose,
        _ => !method.info().is_read,
    }
}

/// How an operation ended. The default is success.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Outcome<'a> {
    /// The gRPC status code.
    pub(crate) code: usize,
    pub(crate) reason: &'a str,
    /// The revision in the response header.
    pub(crate) revision: i64,
    /// Whether the comparisons of a transaction succeeded.
    pub(crate) succeeded: Option<bool>,
    /// The HTTP status, for a response that is not gRPC.
    pub(crate) http_status: Option<u16>,
}

impl<'a> Outcome<'a> {
    pub(crate) fn failed(status: &'a Status) -> Self {
        Self { code: status.number(), reason: &status.message, ..Self::default() }
    }

    pub(crate) fn of<T>(result: &'a Result<T, Status>) -> Self {
        result.as_ref().map_or_else(Self::failed, |_| Self::default())
    }

    /// The outcome of a plain HTTP response. `refusal` is set if the pipeline rejected the request.
    pub(crate) fn of_http(status: http::StatusCode, refusal: Option<&'a Status>) -> Self {
        use node::requests::Code;
        let code = match status.as_u16() {
            ..400 => 0,
            404 | 410 => Code::NotFound as usize,
            403 | 409 | 412 => Code::FailedPrecondition as usize,
            400..500 => Code::InvalidArgument as usize,
            _ => Code::Unavailable as usize,
        };
        let outcome = refusal.map_or(Self { code, ..Self::default() }, Self::failed);
        Self { http_status: Some(status.as_u16()), ..outcome }
    }
}
