//! The failure of a command: a message for stderr and an exit code.
//!
//! *Contract.* `pkg/cobrautl/error.go` of etcd v3.7.

/// The exit code of any failure that has no specific code.
pub const ERROR: u8 = 1;
/// The exit code when the cluster is unreachable or a lease request fails.
pub const BAD_CONNECTION: u8 = 2;
/// The exit code when a transaction or a watch request from stdin is invalid.
pub const INVALID_INPUT: u8 = 3;
/// The exit code when a flag has an unsupported value.
pub const BAD_FEATURE: u8 = 4;
/// The exit code when a watch or a snapshot download is interrupted.
pub const INTERRUPTED: u8 = 5;
/// The exit code when the arguments are invalid.
pub const BAD_ARGS: u8 = 128;

/// The message and the exit code of a failed command.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    /// The exit code of the process.
    pub code: u8,
    /// The text to write to stderr, including newlines. It may be empty.
    pub text: String,
}

impl Failure {
    /// A failure that is printed as `Error: ...`.
    pub fn new(code: u8, reason: impl std::fmt::Display) -> Failure {
        Failure { code, text: format!("Error: {reason}\n") }
    }

    /// The message without the `Error: ` prefix and the final newline.
    pub fn reason(&self) -> &str {
        self.text.trim_start_matches("Error: ").trim_end()
    }

    /// A failure whose message has already been printed.
    pub fn silent(code: u8) -> Failure {
        Failure { code, text: String::new() }
    }
}

/// A failure with the exit code [`ERROR`].
pub fn fail(reason: impl std::fmt::Display) -> Failure {
    Failure::new(ERROR, reason)
}

/// A failure with the exit code [`BAD_ARGS`].
pub fn bad_args(reason: impl std::fmt::Display) -> Failure {
    Failure::new(BAD_ARGS, reason)
}

/// The result of a command.
pub type Outcome<T = ()> = Result<T, Failure>;
