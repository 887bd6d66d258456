//! `register`: keeps a key listed while this process runs and an optional check succeeds.
//!
//! ```text
//!  the check succeeds ─► grant a lease ─► put ─► renew, and watch the key
//!          ▲                   ▲           ▲── the key was deleted ──┤
//!          │                   └────────────── the lease has ended ──┤
//!          └── revoke the lease ◄───────────── the check fails ──────┘
//! ```
//!
//! *Invariants.* The key is only ever removed with its lease. So a put that arrives late cannot
//! list it again, and a process that has taken over the key with its own lease keeps it.
//!
//! *Absent.* A deadline for the renewals. A lease can outlast an outage of the cluster, and
//! replacing it would briefly remove every instance of a service.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::pending;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Stdio};
use std::time::Duration;

use base::go;
use bytes::Bytes;
use cli::child::{self, exit_reason, start_reason};
use cli::command::{Arg, Call, Command, Group};
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::Flag;
use cli::output::{print_line, report};
use proto::Rejected;
use proto::etcdserverpb as pb;
use rpc::status::Cause;
use rpc::{Lost, Renewer, Watch};
use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, waitpid};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::client::{Client, RequestError, bounded, failed};
use super::global;
use super::session::Interrupts;

/// The pause after a request that the cluster could not serve.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often a running check is asked whether it has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

const TTL: Flag =
    Flag::int("ttl", "Seconds until the key disappears if this process dies").or("10");
const CHECK_INTERVAL: Flag = Flag::duration("check-interval", "5s", "Pause between two checks");
const CHECK_TIMEOUT: Flag =
    Flag::duration("check-timeout", "5s", "Kill a check after this time, and count it as failed");

pub(crate) static REGISTER: Command = Command {
    name: "register",
    usage: "<key> <value> [check [argument ...]]",
    short: "Keep an address listed until interrupted, or while a check succeeds",
    long: "Keep a key, such as the address of a service, listed under a lease until interrupted.\n\n\
           With a check program, the key is listed only while the last check has exited with 0.\n\
           The key is written again after a recovery, a lost lease or a deletion. The command\n\
           prints \"registered\" and \"withdrawn\" as that happens.",
    example: "{tool} register /services/web/10.0.0.7:80 10.0.0.7:80 -- curl -fsS 10.0.0.7/health",
    group: Group::Concurrency,
    flags: &[TTL, CHECK_INTERVAL, CHECK_TIMEOUT],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let [key, value, words @ ..] = &call.args.clone()[..] else {
        return Err(bad_args("register takes a key, a value and an optional check as arguments"));
    };
    // An unset variable in a script would list an address that leads nowhere.
    if value.is_empty() || key.ends_with(b"/") {
        return Err(bad_args(
            "the value is empty or the key ends with /; give the address in both",
        ));
    }
    let ttl = call.values.int(TTL.name);
    if ttl <= 0 {
        return Err(bad_args("--ttl must be at least 1"));
    }
    let duration = |Flag { name, .. }| match call.values.duration(name) {
        _ if words.is_empty() && call.values.changed(name) => {
            Err(bad_args(format!("--{name} needs a check; name it after the value and --")))
        }
        Duration::ZERO => Err(bad_args(format!("--{name} must be above 0"))),
        duration => Ok(duration),
    };
    let check =
        Check { words, pause: duration(CHECK_INTERVAL)?, time_max: duration(CHECK_TIMEOUT)? };
    let settings = global::settings(call)?;
    let client = Client::connect_unbounded(&settings).await?;
    let (time_max, lease) = (settings.command_timeout, Cell::new(None));
    let listing = Listing { client, key, value, ttl, time_max, lease, is_listed: Cell::new(false) };
    let (mut interrupts, hung_up) = (Interrupts::new()?, cli::cleanup::hangup().map_err(fail)?);
    let (sender, health) = watch::channel(words.is_empty());
    let ended = tokio::select! {
        Err(failure) = check.repeat(&sender) => Err(failure),
        Err(failure) = listing.follow(health) => Err(failure),
        () = interrupts.next() => Ok(()),
        Some(()) = hung_up => Ok(()),
    };
    let withdrawn = listing.withdraw().await;
    ended.and(withdrawn)
}

/// The key, and the lease under which it may be listed now.
struct Listing<'a> {
    client: Client,
    key: &'a [u8],
    value: &'a [u8],
    ttl: i64,
    /// The time limit of one request.
    time_max: Duration,
    lease: Cell<Option<i64>>,
    /// Whether "registered" is the last line of the output.
    is_listed: Cell<bool>,
}

impl Listing<'_> {
    /// Lists the key while `health` is true. Ends only when the cluster refuses it.
    async fn follow(&self, mut health: watch::Receiver<bool>) -> Outcome<Infallible> {
        // The borrow that a wait returns would block the sender.
        let mut becomes = async |wanted| drop(health.wait_for(|it| *it == wanted).await);
        loop {
            becomes(true).await;
            tokio::select! {
                ended = self.list() => ended?,
                () = becomes(false) => if let Err(failure) = self.withdraw().await {
                    report(format!("Warning: {}", failure.reason()));
                },
            }
        }
    }

    /// Lists the key under a new lease, until that lease has ended.
    async fn list(&self) -> Outcome {
        let grant = || async { Ok(Renewer::grant(&self.client.cluster, self.ttl).await?) };
        let renewer = self.persist(grant).await?;
        let lease = renewer.id;
        self.lease.set(Some(lease));
        tokio::select! {
            ended = renew(renewer) => ended?,
            Err(error) = self.put(lease) => if !Rejected::LeaseNotFound.is(error.message()) {
                return Err(error.into());
            },
        }
        self.lease.set(None);
        report("Warning: the lease has expired or was revoked; registering again");
        Ok(())
    }

    /// Writes the key, and writes it again whenever it is left without a lease.
    async fn put(&self, lease: i64) -> Result<Infallible, RequestError> {
        let (key, value) = (self.key.to_vec().into(), self.value.to_vec().into());
        let request = pb::PutRequest { key, value, lease, ..Default::default() };
        loop {
            let put = self.persist(|| self.client.send_repeatable(&rpc::kv::PUT, &request)).await?;
            self.is_listed.set(true);
            // A closed standard output is no reason to take a service out.
            let _ = print_line("registered");
            let next = put.header.map_or(0, |header| header.revision) + 1;
            if let Err(failure) = self.wait_for_loss(next).await {
                let error = RequestError::from(failure);
                report(format!("Warning: a deletion of the key will not be noticed: {error}"));
                return pending().await;
            }
        }
    }

    /// Waits until the key is deleted or written without a lease, at revision `from` or later, or a
    /// compaction may have hidden that. A key without a lease would stay listed for ever.
    async fn wait_for_loss(&self, from: i64) -> Result<(), rpc::Failure> {
        let mut watch =
            Watch::range(&self.client.cluster, self.key.to_vec().into(), Bytes::new(), from);
        while let Some(response) = watch.next().await?
            && response.events.iter().flat_map(|event| &event.kv).all(|pair| pair.lease != 0)
        {
        }
        Ok(())
    }

    /// Repeats a request for as long as its error may pass without another command line.
    async fn persist<T, F>(&self, request: impl Fn() -> F) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let may_pass = |error: &RequestError| {
            error.is_unavailable()
                || error.is_transient()
                || error.message().starts_with(Rejected::NoSpace.text())
        };
        let mut reported = String::new();
        loop {
            let warning = match bounded(self.time_max, request()).await {
                Err(error) if may_pass(&error) => format!("Warning: not registered yet: {error}"),
                result => return result,
            };
            if warning != reported {
                report(&warning);
                reported = warning;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Revokes the lease, if there is one.
    async fn withdraw(&self) -> Outcome {
        let Some(id) = self.lease.get() else { return Ok(()) };
        let request = pb::LeaseRevokeRequest { id };
        let revoke = self.client.send_repeatable(&rpc::lease::LEASE_REVOKE, &request);
        let revoked = bounded(self.time_max, revoke).await;
        self.lease.set(None);
        if let Some(error) = revoked.err().filter(|it| !Rejected::LeaseNotFound.is(it.message())) {
            return Err(fail(format!("the key may stay listed until its lease expires: {error}")));
        }
        if self.is_listed.take() {
            let _ = print_line("withdrawn");
        }
        Ok(())
    }
}

/// Renews a lease until it has ended. Fails if the cluster refuses the renewals for an entire TTL.
async fn renew(mut renewer: Renewer) -> Outcome {
    loop {
        match renewer.next(Instant::now() + renewer.validity.ttl).await {
            Err(Lost::Ended) => return Ok(()),
            Err(Lost::Expired(Some(last)))
                if last.cause == Cause::Refused || last.cause.lacks_token() =>
            {
                return Err(failed(last));
            }
            Ok(_) | Err(Lost::Expired(_)) => {}
        }
    }
}

/// The program that shows whether the service works.
struct Check<'a> {
    /// The program and its arguments; empty if there is no check.
    words: &'a [Arg],
    pause: Duration,
    time_max: Duration,
}

impl Check<'_> {
    /// Runs the check again and again, and sends its results to `health`. A program that cannot be
    /// started at first is a mistake in the command line; later, a deployment may be replacing it.
    async fn repeat(&self, health: &watch::Sender<bool>) -> Outcome<Infallible> {
        if self.words.is_empty() {
            return pending().await;
        }
        let (mut started, mut last) = (Ok(self.start().map_err(fail)?), Ok(()));
        loop {
            let result = match started {
                Ok(running) => self.wait(running).await,
                Err(reason) => Err(reason),
            };
            if let Err(reason) = &result
                && result != last
            {
                report(format!("Warning: the check has failed: {reason}"));
            }
            health.send_replace(result.is_ok());
            last = result;
            sleep(self.pause).await;
            started = self.start();
        }
    }

    fn start(&self) -> Result<Running, String> {
        let mut command = child::command(self.words);
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).process_group(0).spawn();
        child.map(Running).map_err(|error| start_reason(&self.words[0], &error))
    }

    async fn wait(&self, mut running: Running) -> Result<(), String> {
        let exit = async {
            loop {
                match running.0.try_wait().map_err(|error| go::error_text(&error))? {
                    Some(status) if status.success() => return Ok(()),
                    Some(status) => return Err(exit_reason(status)),
                    None => sleep(POLL_INTERVAL).await,
                }
            }
        };
        let overdue =
            |_| Err(format!("it took longer than {}", go::format_duration(self.time_max)));
        timeout(self.time_max, exit).await.unwrap_or_else(overdue)
    }
}

/// A check in a process group of its own. Dropping it before it has exited kills that group.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            let id = Pid::from_child(&self.0);
            let _gone = kill_process_group(id, Signal::KILL);
            // A process that hangs in the kernel must not block the withdrawal.
            std::thread::spawn(move || waitpid(Some(id), WaitOptions::empty()));
        }
    }
}
