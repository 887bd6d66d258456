//! The errors of all recipes.

use std::iter::successors;

use proto::Rejected;
use rpc::status::{ETCD_PREFIX, OUTDATED_TOKEN};
use tonic::{Code, ConnectError, Status};

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// The reason why an operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An argument or a stored value is invalid; the message says which.
    #[error("{0}")]
    Invalid(String),
    /// The session's lease expired, was revoked, or could not be renewed in time. Other processes
    /// may now hold the session's locks.
    #[error("the session has ended: its lease expired or was revoked; open a new session")]
    Lost,
    /// No member responded before the client's retry timeout expired. Nothing was written.
    #[error("the cluster is unavailable: {0}")]
    Unavailable(String),
    /// No response arrived, so the write may or may not have been applied.
    #[error("the write got no response, so it may or may not have been applied: {0}")]
    Unclear(String),
    /// The cluster rejected the request, for example for a missing permission or a full database.
    #[error("{0}")]
    Refused(String),
    /// Every attempt of a transaction conflicted with writes of other clients.
    #[error("the transaction conflicted with other writes in all {0} attempts")]
    Conflicts(usize),
    /// The expected number of processes has already entered the double barrier.
    #[error("the barrier is full: {0} processes have already entered")]
    Full(usize),
}

/// The classification of a failed attempt, which decides whether the request is retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// The member rejected the request, and any other member would do the same.
    Refused,
    /// The request was certainly not applied, so it is safe to retry.
    Unsent,
    /// The request may or may not have been applied.
    Unclear,
    /// The auth token is no longer valid.
    Outdated,
}

impl FailureKind {
    pub(crate) fn of(status: &Status) -> FailureKind {
        let text = status.message();
        if OUTDATED_TOKEN.contains(&text) {
            return FailureKind::Outdated;
        }
        // After these rejections the request had no effect, and a later attempt may succeed.
        let is_temporary = matches!(
            Rejected::of(text),
            Some(Rejected::TooManyRequests | Rejected::NoLeader | Rejected::NotSupportedForLearner)
        );
        if is_temporary || never_connected(status) {
            return FailureKind::Unsent;
        }
        match status.code() {
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => FailureKind::Unclear,
            // tonic uses these codes for a broken connection; the prefix marks errors of a member.
            Code::Unknown | Code::Internal if !text.starts_with(ETCD_PREFIX) => {
                FailureKind::Unclear
            }
            _ => FailureKind::Refused,
        }
    }
}

/// Whether the request failed because no connection could be opened.
fn never_connected(status: &Status) -> bool {
    let first: &(dyn std::error::Error + 'static) = status;
    successors(Some(first), |error| (*error).source()).any(|error| error.is::<ConnectError>())
}

impl Error {
    /// Converts a member's rejection into an error.
    pub(crate) fn refused(status: &Status) -> Error {
        if Rejected::LeaseNotFound.is(status.message()) {
            return Error::Lost;
        }
        Error::Refused(status.message().to_owned())
    }
}
