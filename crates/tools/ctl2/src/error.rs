//! The errors of requests, and their messages and exit codes.
//!
//! *Contract.* `client/cluster_error.go`, `client/keys.go` and `etcdctl/ctlv2/command/error.go` of
//! etcd v3.4.

use std::fmt;

use cli::failure::Failure;

/// The exit code for invalid arguments.
pub(super) const BAD_ARGS: u8 = 1;
/// The exit code when no member is reachable.
pub(super) const BAD_CONNECTION: u8 = 2;
/// The exit code when a member rejects a request, or the request fails for another reason.
pub(super) const SERVER_ERROR: u8 = 4;
/// The exit code when at least one member is unhealthy.
pub(super) const NOT_HEALTHY: u8 = 5;

/// The response body of a server that does not serve the v2 API.
const NO_API: &[u8] = b"404 page not found";

/// The remedy appended when the server has no v2 API. etcdctl prints no such hint.
const ADVICE: &str = "; this server has no v2 API: start it with --enable-v2, or set ETCDCTL_API=3";

/// The reason why a request failed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Error {
    /// An endpoint was unreachable, or its connection broke.
    Connection(String),
    /// The timeout of the entire command expired.
    Deadline,
    /// Every endpoint failed, with these errors.
    Cluster(Vec<Error>),
    /// No member advertises a client URL.
    NoEndpoints,
    /// Any other error, with its message.
    Other(String),
}

impl From<v2_client::Error> for Error {
    fn from(error: v2_client::Error) -> Self {
        match error {
            v2_client::Error::Connection(text) => Self::Connection(text),
            v2_client::Error::Other(text) => Self::Other(text),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connection(text) | Self::Other(text) => f.write_str(text),
            Self::Deadline => f.write_str("context deadline exceeded"),
            Self::Cluster(all) => {
                f.write_str("client: etcd cluster is unavailable or misconfigured")?;
                let mut numbered = all.iter().enumerate();
                numbered.try_for_each(|(at, error)| writeln!(f, "; error #{at}: {error}"))
            }
            Self::NoEndpoints => f.write_str("client: no endpoints available"),
        }
    }
}

impl Error {
    /// The error for an unexpected HTTP status.
    pub(super) fn status(status: u16, body: &[u8]) -> Self {
        Self::Other(format!("unexpected status code {status}{}", advice(body)))
    }

    /// Whether the request failed because no member was reachable in time.
    pub(super) fn is_connection(&self) -> bool {
        match self {
            Self::Connection(_) | Self::Deadline => true,
            Self::Cluster(all) => all.iter().all(Self::is_connection),
            Self::NoEndpoints | Self::Other(_) => false,
        }
    }

    /// Converts the error to the failure of a key command, with exit code `code`.
    pub(super) fn fail(&self, code: u8) -> Failure {
        let mut text = format!("Error:  {self}\n");
        if let Self::Cluster(all) = self {
            for (at, error) in all.iter().enumerate() {
                text += &format!("error #{at}: {error}\n");
            }
            text.push('\n');
        }
        Failure { code, text }
    }
}

/// The failure of a key command whose request failed.
impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        error.fail(SERVER_ERROR)
    }
}

/// The remedy to append if `body` shows that the server has no v2 API; otherwise empty.
pub(super) fn advice(body: &[u8]) -> &'static str {
    if body.starts_with(NO_API) { ADVICE } else { "" }
}

/// A failure whose message is printed without an `Error:` prefix.
pub(super) fn plain(reason: impl fmt::Display) -> Failure {
    Failure { code: BAD_ARGS, text: format!("{reason}\n") }
}

/// The failure of a key command with invalid arguments.
pub(super) fn bad_args(reason: &str) -> Failure {
    Failure { code: BAD_ARGS, text: format!("Error:  {reason}\n") }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn all_endpoints_are_reported() {
        let error = Error::Cluster(vec![
            Error::Connection("dial tcp 127.0.0.1:1: connect: connection refused".to_owned()),
            Error::Other("EOF".to_owned()),
        ]);
        assert!(!error.is_connection());
        expect![[r#"
            Error:  client: etcd cluster is unavailable or misconfigured; error #0: dial tcp 127.0.0.1:1: connect: connection refused
            ; error #1: EOF

            error #0: dial tcp 127.0.0.1:1: connect: connection refused
            error #1: EOF

        "#]]
        .assert_eq(&error.fail(SERVER_ERROR).text);
    }

    #[test]
    fn a_server_without_the_api_is_recognised() {
        let reason = Error::status(404, b"404 page not found\n").to_string();
        assert!(reason.ends_with("start it with --enable-v2, or set ETCDCTL_API=3"), "{reason}");
        assert!(Error::status(404, b"<html>").to_string().ends_with("status code 404"));
    }
}
