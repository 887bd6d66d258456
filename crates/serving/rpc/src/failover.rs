//! Sends a request to a cluster: chooses a member, logs in, and repeats what is safe to repeat.
//!
//! ```text
//!  ┌─► Members::choose ─► log in, if needed ─► send ─► answer
//!  └── pause ◄── safe, and within `Retries`? ◄── Cause ◄─┘ error
//! ```
//!
//! *Invariants.* A write that may have been applied is repeated only if its caller has marked it
//! [`Repeat::Idempotent`]. The caller always learns that it may have been applied.
//!
//! *Absent.* A deadline for the entire request. The caller drops the future instead.
//!
//! *Contract.* `client/v3/retry.go` and `retry_interceptor.go` of etcd v3.7, for
//! [`Retries::GO_CLIENT`].

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::status::Cause;
use crate::{Client, EncodedRequest, Login, Method, Unary};

/// The pause before a broken stream is reopened.
const RECOVERY_PAUSE: Duration = Duration::from_millis(200);

/// The future of a call.
pub type Pending<'a, T, E = Status> = Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'a>>;

/// A function that sends a request once.
type Attempt<'a, T> = dyn Fn(Client) -> Pending<'static, T> + Sync + 'a;

/// The way in which a caller chooses among its members.
pub trait Members: Send + Sync {
    /// The number of endpoints, as far as it is known.
    fn count(&self) -> usize;

    /// The index and the client of the member for the next attempt of a request, which has
    /// already left the members in `left`.
    fn choose<'a>(&'a self, left: &'a BTreeSet<usize>) -> Pending<'a, (usize, Client)>;

    /// Notes that a member could not serve a request.
    fn leave(&self, _index: usize) {}

    /// Notes that a member has not answered within `time`, and returns the error for that.
    fn timed_out(&self, _index: usize, time: Duration) -> Status {
        Status::deadline_exceeded(format!("a member did not answer within {time:?}"))
    }
}

/// Leaves the choice to a transport that spreads requests over its endpoints.
pub struct Balanced {
    /// The client of that transport.
    pub client: Client,
    /// The number of endpoints, or 1 if it is unknown.
    pub endpoints: usize,
}

impl Members for Balanced {
    fn count(&self) -> usize {
        self.endpoints
    }

    fn choose<'a>(&'a self, _: &'a BTreeSet<usize>) -> Pending<'a, (usize, Client)> {
        Box::pin(async { Ok((0, self.client.clone())) })
    }
}

/// What a second application of a request would do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repeat {
    /// The request changes nothing.
    Read,
    /// The request is a write that is harmless to apply twice.
    Idempotent,
    /// The request is repeated only if it certainly had no effect.
    Never,
}

/// The limits of the attempts of one request. `Duration::MAX` is no limit.
#[derive(Debug, Clone, Copy)]
pub struct Retries {
    /// The most attempts.
    pub attempts_max: usize,
    /// The time after which no further attempt begins, and a broken watch is given up.
    pub patience: Duration,
    /// The time limit of one attempt, without its login.
    pub attempt_time_max: Duration,
    /// The time limit of one login.
    pub login_time_max: Duration,
    /// The pause after a majority of the endpoints has been tried.
    pub pause: Duration,
    /// Whether to wait out every error that may pass, such as a busy member. A command reports
    /// those instead, because its user is waiting.
    pub is_persistent: bool,
}

impl Retries {
    /// The limits of etcd's Go client.
    pub const GO_CLIENT: Retries = Retries {
        attempts_max: 100,
        patience: Duration::MAX,
        attempt_time_max: Duration::MAX,
        login_time_max: Duration::MAX,
        pause: Duration::from_millis(25),
        is_persistent: false,
    };
}

/// A response, and whether an earlier attempt of the same write may also have been applied.
#[derive(Debug)]
pub struct Answer<T> {
    /// The response.
    pub body: T,
    /// Whether an earlier attempt may have been applied.
    pub is_repeated: bool,
}

/// The end of a request that has failed.
#[derive(Debug)]
pub struct Failure {
    /// The error of the last attempt.
    pub status: Status,
    /// The class of that error.
    pub cause: Cause,
    /// Whether that attempt failed at its login.
    pub is_login: bool,
    /// Whether the request is a write, and any of its attempts may have been applied.
    pub is_unclear: bool,
}

impl From<Status> for Failure {
    fn from(status: Status) -> Failure {
        Failure { cause: Cause::of(&status), status, is_login: false, is_unclear: false }
    }
}

/// A cluster as one caller sees it. Clones share the connections and the token.
#[derive(Clone)]
pub struct Cluster {
    /// The caller's members.
    pub members: Arc<dyn Members>,
    /// The caller's login, if it has one.
    pub login: Option<Arc<Login>>,
    /// The caller's limits.
    pub retries: Retries,
}

impl Cluster {
    /// Sends a request, and returns the response.
    pub async fn call<Q, A>(
        &self,
        method: &Method<Unary, Q, A>,
        request: &Q,
        repeat: Repeat,
    ) -> Result<Answer<A>, Failure> {
        let Answer { body, is_repeated } =
            self.call_encoded(method.encode(request), repeat).await?;
        let unreadable =
            |status| Failure { is_unclear: repeat != Repeat::Read, ..Failure::from(status) };
        Ok(Answer { body: method.decode(body).map_err(unreadable)?, is_repeated })
    }

    /// Like [`Cluster::call`], for a request and a response that are encoded.
    pub fn call_encoded(
        &self,
        request: EncodedRequest,
        repeat: Repeat,
    ) -> Pending<'_, Answer<Bytes>, Failure> {
        Box::pin(
            async move { self.run(repeat, &|client| client.unary_encoded(request.clone())).await },
        )
    }

    /// Like [`Cluster::call`], for any use of a member's client, such as the start of a stream.
    pub async fn run<T>(
        &self,
        repeat: Repeat,
        send: &Attempt<'_, T>,
    ) -> Result<Answer<T>, Failure> {
        self.repeat(repeat, self.retries.attempts_max, false, send).await
    }

    /// Gets a new token, if there is a login. The current one stays in use until then.
    pub fn log_in(&self) -> Pending<'_, (), Failure> {
        Box::pin(async {
            let nothing = |_| -> Pending<'static, ()> { Box::pin(async { Ok(()) }) };
            let done = self.repeat(Repeat::Read, self.retries.attempts_max, true, &nothing).await;
            done.map(|answer| answer.body)
        })
    }

    /// Makes one attempt on a stream whose owner recovers from errors itself.
    pub(crate) async fn open<T>(&self, send: &Attempt<'_, T>) -> Result<T, Failure> {
        let logs_in = self.login.as_ref().is_some_and(|login| login.take_doubt());
        Ok(self.repeat(Repeat::Read, 1, logs_in, send).await?.body)
    }

    /// Whether a later attempt, another member or a new login may cure a broken stream.
    pub(crate) fn can_recover(&self, cause: Cause) -> bool {
        self.may_repeat(cause, true, true)
    }

    /// Prepares to reopen a broken stream. Its token may have expired, or be known only to a
    /// member that is down. Of the streams that break together, the first to reopen logs in.
    pub(crate) async fn recover(&self) {
        self.login.iter().for_each(|login| login.doubt());
        sleep(RECOVERY_PAUSE).await;
    }

    async fn repeat<T>(
        &self,
        repeat: Repeat,
        attempts_max: usize,
        mut logs_in: bool,
        send: &Attempt<'_, T>,
    ) -> Result<Answer<T>, Failure> {
        let (begun, mut attempts) = (Instant::now(), 0);
        let (mut left, mut last, mut is_unclear) = (BTreeSet::new(), None, false);
        loop {
            let unsent = |status| Failure { cause: Cause::Unsent, ..Failure::from(status) };
            let (index, client) = match self.members.choose(&left).await {
                Ok(chosen) => chosen,
                Err(status) => return Err(last.unwrap_or_else(|| unsent(status))),
            };
            let failure = match self.attempt(index, client, logs_in, send).await {
                Ok(body) => return Ok(Answer { body, is_repeated: is_unclear }),
                Err(failure) => failure,
            };
            let Failure { cause, is_login, .. } = failure;
            is_unclear |= cause.is_unclear() && !is_login && repeat != Repeat::Read;
            let failure = Failure { is_unclear, ..failure };
            if cause.is_outage() || cause == Cause::Learner {
                self.members.leave(index);
                left.insert(index);
            }
            attempts += 1;
            if !self.may_repeat(cause, is_login || repeat != Repeat::Never, is_login)
                || attempts >= attempts_max
                || begun.elapsed() >= self.retries.patience
            {
                return Err(failure);
            }
            (logs_in, last) = (is_login || cause.lacks_token(), Some(failure));
            if attempts % (self.members.count() / 2 + 1) == 0 {
                sleep(self.retries.pause).await;
            }
        }
    }

    /// Logins and streams are `persistent` for every caller.
    fn may_repeat(&self, cause: Cause, is_harmless: bool, persistent: bool) -> bool {
        let (login, is_persistent) = (self.login.as_deref(), self.retries.is_persistent);
        match cause {
            Cause::OutdatedToken => login.is_none_or(Login::is_renewable),
            Cause::NoToken => login.is_some_and(Login::is_renewable),
            Cause::Learner => is_persistent || self.members.count() > 1,
            Cause::Unsent => true,
            Cause::Busy => is_persistent || persistent,
            Cause::NoLeader => is_persistent || is_harmless,
            Cause::Interrupted => is_harmless,
            Cause::Unknown => is_harmless && (is_persistent || persistent),
            Cause::Refused => false,
        }
    }

    async fn attempt<T>(
        &self,
        index: usize,
        mut client: Client,
        logs_in: bool,
        send: &Attempt<'_, T>,
    ) -> Result<T, Failure> {
        let Retries { login_time_max, attempt_time_max, .. } = self.retries;
        if let Some(login) = &self.login {
            if logs_in || login.is_due() {
                let done = timeout(login_time_max, login.refresh(&client)).await;
                done.unwrap_or_else(|_| Err(self.members.timed_out(index, login_time_max)))
                    .map_err(|status| Failure { is_login: true, ..Failure::from(status) })?;
            }
            client = login.authorize(client);
        }
        let done = timeout(attempt_time_max, send(client)).await;
        Ok(done.unwrap_or_else(|_| Err(self.members.timed_out(index, attempt_time_max)))?)
    }
}
