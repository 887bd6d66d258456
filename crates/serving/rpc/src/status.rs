//! Classifies and formats the errors of calls.
//!
//! *Contract.* `api/v3rpc/rpctypes/error.go` of etcd v3.7. Clients identify etcd's errors by their
//! message, because the status codes differ between versions, and etcd's gRPC proxy drops them.

use std::error::Error;
use std::iter::successors;

use proto::Rejected;
use tonic::{Code, ConnectError, Status};

/// The prefix of all error messages that etcd itself defines.
const ETCD_PREFIX: &str = "etcdserver: ";
/// The errors for an auth token that has expired, or that predates a change of permissions.
pub const OUTDATED_TOKEN: [&str; 2] =
    [Rejected::InvalidAuthToken.text(), Rejected::AuthOldRevision.text()];

/// Why a call has failed. [`Cluster`](crate::Cluster) decides by this alone what to repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The token has expired, or users or roles have changed. The latter also rejects a client
    /// that authenticates by certificate.
    OutdatedToken,
    /// The cluster requires a user, and the call had none.
    NoToken,
    /// The member is a learner, which does not serve the call.
    Learner,
    /// No connection could be opened.
    Unsent,
    /// The member is overloaded, or the user has reached a limit.
    Busy,
    /// The member has rejected the call, or ended the stream, because it has no leader.
    NoLeader,
    /// The connection broke, or the member gave up. The request may have been applied.
    Interrupted,
    /// An error that etcd does not define. The request may have been applied.
    Unknown,
    /// Every member would give this answer.
    Refused,
}

impl Cause {
    /// Classifies an error.
    pub fn of(status: &Status) -> Cause {
        let text = status.message();
        let mut sources = successors(status.source(), |error| (*error).source());
        match (Rejected::of(text), code_of(status)) {
            (Some(Rejected::InvalidAuthToken | Rejected::AuthOldRevision), _) => {
                Cause::OutdatedToken
            }
            (Some(Rejected::UserEmpty), _) => Cause::NoToken,
            (Some(Rejected::NotSupportedForLearner), _) => Cause::Learner,
            (Some(Rejected::TooManyRequests), _) => Cause::Busy,
            (Some(Rejected::NoLeader), _) => Cause::NoLeader,
            (Some(Rejected::NoPasswordUser), _) => Cause::Refused,
            _ if sources.any(|error| error.is::<ConnectError>()) => Cause::Unsent,
            // Only an error of the transport has a source. Its code can be any.
            _ if status.source().is_some() => Cause::Interrupted,
            (_, Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled) => Cause::Interrupted,
            (_, Code::Unknown | Code::Internal | Code::Aborted)
                if !text.starts_with(ETCD_PREFIX) =>
            {
                Cause::Unknown
            }
            _ => Cause::Refused,
        }
    }

    /// Whether the call had no valid token.
    pub fn lacks_token(self) -> bool {
        matches!(self, Cause::OutdatedToken | Cause::NoToken)
    }

    /// Whether no member was there to serve the call.
    pub fn is_outage(self) -> bool {
        matches!(self, Cause::Unsent | Cause::NoLeader | Cause::Interrupted)
    }

    /// Whether the same call may succeed later.
    pub fn is_transient(self) -> bool {
        self.is_outage() || matches!(self, Cause::Busy | Cause::Unknown)
    }

    /// Whether the outcome of the request is unknown.
    pub fn is_unclear(self) -> bool {
        matches!(self, Cause::Interrupted | Cause::Unknown)
    }
}

/// The code with which the member has sent `status`, even if a proxy has dropped it.
pub fn code_of(status: &Status) -> Code {
    known_code(status.message()).filter(|_| status.code() == Code::Unknown).unwrap_or(status.code())
}

fn known_code(text: &str) -> Option<Code> {
    Rejected::of(text).map(|known| Code::from_i32(known.status().0.number()))
}

/// Whether the request was rejected for its content or its user, and so had no effect.
pub fn is_refusal(status: &Status) -> bool {
    let code = code_of(status);
    matches!(code, Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated)
}

/// Parses the reason for which a member has canceled a watch, which is in the form of
/// [`grpc_text`].
pub fn of_cancel_reason(reason: &str) -> Status {
    let text = reason.rsplit_once(" desc = ").map_or(reason, |(_, text)| text);
    Status::new(known_code(text).unwrap_or(Code::Unavailable), text)
}

/// Formats a status as grpc-go does: `rpc error: code = NAME desc = MESSAGE`.
pub fn grpc_text(code: i32, message: &str) -> String {
    let name = base::grpc::Code::from_number(code).unwrap_or(base::grpc::Code::Unknown).name();
    format!("rpc error: code = {name} desc = {message}")
}

/// Formats a status as etcd's Go client does, which prints etcd's own errors without the code.
pub fn client_text(code: i32, message: &str) -> String {
    if message.starts_with(ETCD_PREFIX) { message.to_owned() } else { grpc_text(code, message) }
}
