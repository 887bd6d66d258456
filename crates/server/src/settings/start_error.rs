//! Why a member cannot start, classified by what the operator must check.

use storage::{bolt, wal};
use worker::bootstrap::StartError as OpenError;

use super::refusal::Refusal;

/// Why a member could not start. Each variant holds the message that describes the cause.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting is invalid, or a policy or key file that it names cannot be loaded.
    #[error("{0}")]
    Config(String),
    /// A certificate is missing or invalid.
    #[error("{0}")]
    Tls(String),
    /// An address cannot be bound, usually because it is in use.
    #[error("{0}")]
    Listen(String),
    /// The member cannot find, create or join its cluster.
    #[error("{0}")]
    Discovery(String),
    /// Another process has the data directory open.
    #[error("{0}")]
    DataDirInUse(String),
    /// The data directory is inaccessible, incomplete or corrupt.
    #[error("{0}")]
    DataDir(String),
    /// The operating system refused a resource, such as a thread or locked memory.
    #[error("{0}")]
    System(String),
}

impl StartError {
    /// What the operator should check, in addition to any advice in the message itself.
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::Config(_) => "Correct the setting; --help describes all flags.",
            Self::Tls(_) => "Check the certificate and key flags; every https URL needs both.",
            Self::Listen(_) => {
                "Choose a free port on an address of this machine in the --listen-*-urls flags, or \
                 stop the process that uses the port."
            }
            Self::Discovery(_) => {
                "Check that --name, --initial-advertise-peer-urls and the --initial-cluster or \
                 --discovery flags agree, and that the other members are reachable."
            }
            Self::DataDirInUse(_) => "Stop the other member, or choose another --data-dir.",
            Self::DataDir(_) => "Check --data-dir and --wal-dir, and copy them before any repair.",
            Self::System(_) => "Check the resource limits of the process (ulimit -a).",
        }
    }
}

/// The only place in this crate that makes a [`StartError::DataDir`], so that each has a remedy.
impl From<Refusal<'_>> for StartError {
    fn from(refusal: Refusal<'_>) -> Self {
        Self::DataDir(refusal.line())
    }
}

/// Wraps the text of any error in the given variant of [`StartError`].
pub(crate) fn classify<E: ToString>(variant: fn(String) -> StartError) -> impl Fn(E) -> StartError {
    move |error| variant(error.to_string())
}

/// Classifies a failure to read or write a record in the data directory.
pub(crate) fn file_error(error: OpenError) -> StartError {
    open_error(&error, false)
}

/// Classifies a failure to open the data directory. `is_forced` is `--force-new-cluster`.
pub(crate) fn open_error(error: &OpenError, is_forced: bool) -> StartError {
    match error {
        OpenError::Log(wal::Error::Locked { .. })
        | OpenError::Database(bolt::Error::Locked { .. }) => {
            StartError::DataDirInUse(Refusal::Open(error).line())
        }
        OpenError::NotAMember(_) | OpenError::DuplicateMember => {
            StartError::Discovery(error.to_string())
        }
        OpenError::LogBehind { .. } if is_forced => Refusal::ForcedBehind(error).into(),
        _ => Refusal::Open(error).into(),
    }
}
