//! Shared parts of the commands that jobs run without an operator: a password from a file,
//! and retries while the cluster is starting or changing.

use std::time::Duration;

use cli::command::Call;
use cli::failure::{Failure, Outcome, bad_args, fail};
use cli::flag::Flag;
use cli::output::report;
use platform::password::Password;
use proto::Rejected;
use rpc::Credentials;
use tokio::time::Instant;
use tonic::Code;

use super::client::{Client, RequestError};
use super::collect::timeouts;
use super::global::{self, Settings};

/// The name of the superuser, and of the role that it must have.
pub(crate) const ROOT: &str = "root";

pub(crate) const PASSWORD_FILE: Flag =
    Flag::text("password-file", "", "File with the password of --user, or of root");

pub(crate) const WAIT: Flag =
    Flag::duration("wait", "2m0s", "How long to retry while the cluster is not ready");

/// The pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The reason why an attempt did not finish the command.
#[derive(Debug)]
pub(crate) enum Obstacle {
    /// A later attempt may succeed.
    Temporary(String),
    /// The operator must change something first.
    Permanent(String),
    /// A request failed. The error decides whether a later attempt may succeed.
    Request(RequestError),
}

impl From<RequestError> for Obstacle {
    fn from(error: RequestError) -> Obstacle {
        Obstacle::Request(error)
    }
}

/// Words the cause of a failed request. Fails if a later attempt cannot succeed.
async fn reason_to_wait(settings: &Settings, error: &RequestError) -> Outcome<String> {
    let is_denied = matches!(error, RequestError::Status(status)
        if matches!(explore::code_of(status), Code::InvalidArgument | Code::PermissionDenied));
    match Rejected::of(error.message()) {
        Some(Rejected::UserEmpty) if settings.credentials.is_none() => Err(fail(format!(
            "{error}; authentication is on, so give root's password with --password-file"
        ))),
        // Authentication may have been enabled after the login, so `UserEmpty` can pass.
        Some(Rejected::UserEmpty | Rejected::NotSupportedForLearner) => Ok(error.to_string()),
        _ if is_denied => Err(fail(format!("{error}; this command needs root's credentials"))),
        // The server's refusal of a membership change also has the code `Unavailable`.
        Some(Rejected::Unhealthy) => {
            Ok(format!("{error}; the voters must have been connected for 5 seconds"))
        }
        _ if error.is_unavailable() => {
            Ok(format!("{error}: {}", timeouts::explain(settings, &settings.endpoints).await))
        }
        _ => Ok(error.to_string()),
    }
}

/// The connection settings. With `--password-file`, they log in as `--user`, or else as root.
pub(crate) fn settings(call: &mut Call) -> Outcome<Settings> {
    Ok(settings_and_file(call)?.0)
}

/// Like [`settings`], and also returns what `--password-file` holds. A pipe can be read only once.
pub(crate) fn settings_and_file(call: &mut Call) -> Outcome<(Settings, Option<Password>)> {
    let mut file = None;
    let settings = global::settings_with(call, |call| {
        let path = call.values.text(PASSWORD_FILE.name);
        if path.is_empty() {
            return global::credentials(call);
        }
        let password = Password::read(path).map_err(|error| unusable(call, error))?;
        credentials(call, file.insert(password).clone()).map(Some)
    })?;
    Ok((settings, file))
}

/// The failure for a `--password-file` that cannot be used.
pub(crate) fn unusable(call: &Call, reason: impl std::fmt::Display) -> Failure {
    let path = call.values.text(PASSWORD_FILE.name);
    bad_args(format!("cannot use --password-file {path}: {reason}"))
}

fn credentials(call: &Call, file: Password) -> Outcome<Credentials> {
    let Password { shown: password, literal, .. } = file;
    if password.is_empty() {
        return Err(unusable(call, "it is empty"));
    }
    let (user, given) = global::split_user(call.values.text("user"), call.values.text("password"));
    if given.is_some_and(|it| !it.is_empty() && it != password && Some(it) != literal.as_deref()) {
        let reason = "--password, or the text after the colon in --user, is another password; \
                      give only one, and check ETCDCTL_USER and ETCDCTL_PASSWORD";
        return Err(unusable(call, reason));
    }
    let user = if user.is_empty() { ROOT } else { user }.to_owned();
    Ok(Credentials::Password { user, password, literal })
}

/// Connects to `endpoints` and logs in. The client's deadline is `--command-timeout` from now.
pub(crate) async fn connect(settings: &Settings, endpoints: &[String]) -> Result<Client, Obstacle> {
    let deadline = Instant::now() + settings.command_timeout;
    let client = Client::begin(settings, endpoints, Some(deadline))
        .map_err(|failure| Obstacle::Permanent(failure.reason().to_owned()))?;
    client.log_in().await?;
    Ok(client)
}

/// Bounds the attempts of a command by `--wait`.
pub(crate) struct Retries {
    started: Instant,
    limit: Duration,
    /// The last reason that was reported, which is not reported again.
    reported: String,
}

impl Retries {
    pub(crate) fn new(call: &Call) -> Retries {
        let limit = call.values.duration(WAIT.name);
        Retries { started: Instant::now(), limit, reported: String::new() }
    }

    /// Pauses before the next attempt, or fails if there must be no further attempt.
    pub(crate) async fn pause(&mut self, settings: &Settings, obstacle: Obstacle) -> Outcome {
        let reason = match obstacle {
            Obstacle::Temporary(reason) => reason,
            Obstacle::Permanent(reason) => return Err(fail(reason)),
            Obstacle::Request(error) => reason_to_wait(settings, &error).await?,
        };
        if self.started.elapsed() >= self.limit {
            return Err(fail(reason));
        }
        if reason != self.reported {
            report(format!("Waiting: {reason}"));
            self.reported = reason;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        Ok(())
    }
}
