//! `lock`: holds a named lock while a program runs, or until a signal arrives.
//!
//! *Invariants.* Before exiting, the command releases the lock or leaves the queue, whether the
//! cause is a signal, a lost lease or an error. A second signal exits without waiting for the
//! release.
//!
//! *Contract.* `command/lock_command.go` and `client/v3/concurrency/mutex.go` of etcd v3.7.

mod family;
mod guard;
mod program;

use std::time::Duration;

use base::go;
use cli::command::{Call, Command, Group};
use cli::failure::{self, Failure, Outcome, bad_args};
use cli::flag::Flag;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use tokio::time::timeout;

use self::guard::Leftovers;
use super::global;
use super::print::Output;
use super::session::{Interrupts, Session, TTL_DEFAULT, create_revision, fail, operation};

const STOP_ON_LOSS: Flag =
    Flag::bool("stop-on-loss", "Stop the program before the lock can pass to another holder")
        .or("true");
const TTL: Flag =
    Flag::int("ttl", "Seconds until the lock is freed if this process dies; 30 with a program")
        .or("10");
const WAIT: Flag = Flag::duration(
    "wait",
    "0",
    "Give up after this time behind another holder; 0 gives up at once",
);
/// The default is `EX_TEMPFAIL`, which no other failure of `ctl` has.
const CONFLICT_EXIT_CODE: Flag =
    Flag::int("conflict-exit-code", "Exit code when --wait gives up").or("75");
/// The default TTL with a program, which an outage of up to 40 % of it does not stop.
const PROGRAM_TTL_SECONDS: i64 = 30;

/// The error when the lease expires while the lock is held.
const EXPIRED: &str = "session expired";
/// The error when the lease expires while waiting for the lock.
const EXPIRED_IN_QUEUE: &str = "mutex: session is expired";

pub(crate) static LOCK: Command = Command {
    name: "lock",
    usage: "<name> [program [argument ...]]",
    short: "Hold a distributed lock, optionally while a program runs",
    long: "Wait for a distributed lock, and hold it while a program runs.\n\n\
           The program gets the variables ETCD_LOCK_KEY, ETCD_LOCK_REV and ETCD_LOCK_CREATE_REV,\n\
           and its exit code is passed on. Fence its writes with the create revision. Without a\n\
           program, the lock is held until the command is interrupted or its lease is lost.\n\n\
           If the lock is lost, the program and its children get SIGTERM and then SIGKILL before\n\
           the lease can expire, and the exit code is 5. They also get a SIGTERM that this\n\
           command receives, and are killed if this command is killed. Processes that a\n\
           successful program leaves behind are stopped only if you pass --stop-on-loss.\n\
           With --stop-on-loss=false, a lost lock causes only a warning.\n\n\
           With --wait, --command-timeout limits each step that waits only for the cluster.",
    example: "{tool} lock migration -- ./migrate.sh --all",
    group: Group::Concurrency,
    flags: &[TTL, STOP_ON_LOSS, WAIT, CONFLICT_EXIT_CODE, guard::FLAG],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    if call.values.bool(guard::FLAG.name) {
        return guard::run(&call.args, Leftovers::of(call)).await;
    }
    let Some(name) = call.args.first().cloned() else {
        return Err(bad_args("lock takes a lock name argument and an optional command to execute"));
    };
    let settings = global::settings(call)?;
    let has_program = call.args.len() > 1;
    let stops = has_program && call.values.bool(STOP_ON_LOSS.name);
    if Leftovers::of(call) == Leftovers::Stop && !has_program {
        return Err(bad_args("--stop-on-loss needs a program; name it after the lock and --"));
    }
    let patience = Patience::new(call, settings.command_timeout)?;
    let ttl = if has_program && !call.values.changed(TTL.name) {
        PROGRAM_TTL_SECONDS
    } else {
        time_to_live(call.values.int(TTL.name))
    };
    let session = patience.bound(Session::open(&settings, &name, ttl)).await?;
    let mut interrupts = Interrupts::new()?;
    let turn = session.queue(&mut interrupts, EXPIRED_IN_QUEUE, acquire(&session, &patience)).await;
    let has_given_up = matches!(turn, Ok(None));
    let ended = match turn {
        Ok(Some(held)) => hold(call, &session, held, &mut interrupts).await,
        Ok(None) => patience.conflict(),
        Err(failure) => Err(failure),
    };
    if stops || has_given_up {
        // No work was done outside the lock, so a failed release is no failure. Revoking the lease
        // also deletes the key.
        let release = session.give_up(&mut interrupts, EXPIRED, Duration::ZERO, session.revoke());
        let _expires = patience.bound(release).await;
        return ended;
    }
    let delete = pb::DeleteRangeRequest { key: session.key.clone(), ..Default::default() };
    let release = session.client.send_repeatable(&rpc::kv::DELETE_RANGE, &delete);
    // A program that ran on without the lease still succeeds if a member answers the release.
    let overtime = if has_program { settings.command_timeout } else { Duration::ZERO };
    let released = patience.bound(session.give_up(&mut interrupts, EXPIRED, overtime, release));
    // The code of an unreachable cluster would tell the caller that the program has not run.
    ended.and(released.await.map_err(|cause| Failure { code: failure::ERROR, ..cause }))
}

/// Returns `given` if it is positive. Otherwise logs etcd's warning and returns the default TTL.
fn time_to_live(given: i64) -> i64 {
    if given > 0 {
        return given;
    }
    global::log(
        "warn",
        "WithTTL(): TTL should be > 0, preserving current TTL",
        &[("current-session-ttl", &TTL_DEFAULT.to_string())],
    );
    TTL_DEFAULT
}

/// Holds the lock while the program runs or until a signal arrives. The caller must release the
/// lock, even after an error.
async fn hold(call: &Call, session: &Session, held: Held, interrupts: &mut Interrupts) -> Outcome {
    if let words @ [_, ..] = &call.args[1..] {
        return if call.values.bool(STOP_ON_LOSS.name) {
            program::run_guarded(words, Leftovers::of(call), session, held, interrupts).await
        } else {
            program::run(words, session, held, interrupts).await
        };
    }
    let mut response = session.unless_stopped(interrupts, EXPIRED, session.read()).await?;
    response.kvs.truncate(1);
    if response.kvs.is_empty() {
        return Err(fail("lock lost on init"));
    }
    global::printer(call).print(&Output::Get(response))?;
    session.hold(interrupts, EXPIRED).await
}

/// The revisions of a lock that this process holds.
#[derive(Clone, Copy)]
struct Held {
    /// The create revision of the lock's key.
    created: i64,
    /// The revision at which ownership was confirmed.
    confirmed: i64,
}

/// Joins the queue and waits until this process holds the lock. Returns `None` if it gives up.
async fn acquire(session: &Session, patience: &Patience) -> Outcome<Option<Held>> {
    let mut request = session.put_if_created_at(0, b"");
    let read_owner = operation(Request::RequestRange(rpc::queue::oldest(&session.prefix)));
    request.success.push(read_owner.clone());
    request.failure.push(read_owner);
    let response = patience.bound(async { Ok(session.txn(&request).await?) }).await?;
    let now = response.header.map_or(0, |header| header.revision);
    let own = create_revision(&response, 0).unwrap_or(now);
    let mut held = Held { created: own, confirmed: now };
    if create_revision(&response, 1).is_some_and(|owner| owner != own) {
        if let Some(wait) = patience.wait {
            timeout(wait, session.wait_for_predecessors(own)).await.unwrap_or(Ok(()))?;
            // Silence may also mean an outage, so only an answer shows that the lock is taken.
            if patience.bound(session.has_predecessor(own)).await? {
                return Ok(None);
            }
        }
        let response = patience.bound(session.wait_for_turn(own, EXPIRED_IN_QUEUE)).await?;
        held.confirmed = response.header.map_or(0, |header| header.revision);
    }
    patience.bound(session.renewed(EXPIRED_IN_QUEUE)).await?;
    Ok(Some(held))
}

/// The limits after which the command gives up: `--wait` for another holder, and then also
/// `--command-timeout` for the cluster.
struct Patience {
    /// The longest wait behind another holder. Without it, nothing is limited.
    wait: Option<Duration>,
    command_timeout: Duration,
    code: u8,
}

impl Patience {
    fn new(call: &Call, command_timeout: Duration) -> Outcome<Patience> {
        let wait = call.values.changed(WAIT.name).then(|| call.values.duration(WAIT.name));
        if wait.is_none() && call.values.changed(CONFLICT_EXIT_CODE.name) {
            return Err(bad_args("--conflict-exit-code needs --wait; add --wait 0 not to wait"));
        }
        let code = u8::try_from(call.values.int(CONFLICT_EXIT_CODE.name))
            .map_err(|_| bad_args("--conflict-exit-code is no exit code; choose 0 to 255"))?;
        Ok(Patience { wait, command_timeout, code })
    }

    /// Runs a step that waits only for the cluster.
    async fn bound<T>(&self, step: impl Future<Output = Outcome<T>>) -> Outcome<T> {
        if self.wait.is_none() {
            return step.await;
        }
        timeout(self.command_timeout, step).await.unwrap_or_else(|_| {
            let limit = go::format_duration(self.command_timeout);
            let reason = format!(
                "the cluster has not answered in {limit}; check --endpoints, or raise \
                 --command-timeout"
            );
            Err(Failure::new(failure::BAD_CONNECTION, reason))
        })
    }

    /// The result of giving up. With code 0 it is silent, because cron mails all output.
    fn conflict(&self) -> Outcome {
        match self.code {
            0 => Ok(()),
            code => Err(Failure::new(code, "the lock is taken; try again later, or raise --wait")),
        }
    }
}
