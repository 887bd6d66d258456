//! Recognizes and formats the errors that etcd members return.
//!
//! *Contract.* `api/v3rpc/rpctypes/error.go` of etcd v3.7. Clients identify etcd's errors by their
//! message, because the status codes differ between versions.

use base::grpc::Code;

/// The prefix of all error messages that etcd itself defines.
pub const ETCD_PREFIX: &str = "etcdserver: ";
/// The error for a revision that is no longer stored.
pub const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
/// The error of a learner for a request that only voting members serve.
pub const LEARNER: &str = "etcdserver: rpc not supported for learner";
/// The error for a request without credentials while authentication is enabled.
pub const USER_EMPTY: &str = "etcdserver: user name is empty";
/// The errors for an auth token that has expired, or that predates a change of permissions.
pub const OUTDATED_TOKEN: [&str; 2] =
    ["etcdserver: invalid auth token", "etcdserver: revision of auth store is old"];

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
        let lacks_token = is_outdated || status.message() == USER_EMPTY;
        match login {
            Some(login) if lacks_token && login.is_renewable() => Self::AfterLogin,
            // A change of users or roles also rejects a client that authenticates by certificate.
            None if is_outdated => Self::AfterLogin,
            _ if status.message() == LEARNER => Self::Elsewhere,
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
