//! Recognizes and formats the errors that etcd members return.
//!
//! *Contract.* `api/v3rpc/rpctypes/error.go` of etcd v3.7. Clients identify etcd's errors by their
//! message, because the status codes differ between versions.

use base::grpc::Code;
use proto::Rejected;

/// The prefix of all error messages that etcd itself defines.
pub const ETCD_PREFIX: &str = "etcdserver: ";
/// The errors for an auth token that has expired, or that predates a change of permissions.
pub const OUTDATED_TOKEN: [&str; 2] =
    [Rejected::InvalidAuthToken.text(), Rejected::AuthOldRevision.text()];

/// Whether and how a tool sends a failed request again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// The request had no effect, and may succeed after the login, if any, has been refreshed.
    AfterLogin,
    /// The request had no effect, and another member may serve it.
    Elsewhere,
    /// The request may have been applied. Another member or a later attempt may succeed.
    IfRepeatable,
    /// Every member would give this answer.
    Never,
}

impl Retry {
    /// Classifies the failure of a request that was sent with `login`.
    pub fn of(status: &tonic::Status, login: Option<&crate::Login>) -> Self {
        use tonic::Code::{Cancelled, DeadlineExceeded, Unavailable};
        let is_outdated = OUTDATED_TOKEN.contains(&status.message());
        let lacks_token = is_outdated || Rejected::UserEmpty.is(status.message());
        match login {
            Some(login) if lacks_token && login.is_renewable() => Self::AfterLogin,
            // A change of users or roles also rejects a client that authenticates by certificate.
            None if is_outdated => Self::AfterLogin,
            _ if Rejected::NotSupportedForLearner.is(status.message()) => Self::Elsewhere,
            // A member without a leader may return any of these codes.
            _ if matches!(status.code(), Unavailable | DeadlineExceeded | Cancelled) => {
                Self::IfRepeatable
            }
            _ => Self::Never,
        }
    }
}

/// Formats a status as grpc-go does: `rpc error: code = NAME desc = MESSAGE`.
pub fn grpc_text(code: i32, message: &str) -> String {
    let name = Code::from_number(code).unwrap_or(Code::Unknown).name();
    format!("rpc error: code = {name} desc = {message}")
}

/// Formats a status as etcd's Go client does, which prints etcd's own errors without the code.
pub fn client_text(code: i32, message: &str) -> String {
    if message.starts_with(ETCD_PREFIX) { message.to_owned() } else { grpc_text(code, message) }
}
