//! The errors of all recipes.

use proto::Rejected;
use rpc::Failure;
use rpc::status::Cause;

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

impl From<Failure> for Error {
    fn from(Failure { status, cause, is_unclear, .. }: Failure) -> Error {
        let text = status.message().to_owned();
        let error = match cause {
            _ if Rejected::LeaseNotFound.is(&text) => Error::Lost,
            Cause::Refused | Cause::NoToken | Cause::OutdatedToken => Error::Refused(text),
            _ => Error::Unavailable(text),
        };
        if is_unclear { Error::Unclear(error.to_string()) } else { error }
    }
}
