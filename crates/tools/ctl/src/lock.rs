//! `lock`: holds a named lock while a program runs, or until a signal arrives.
//!
//! *Invariants.* Before exiting, the command releases the lock or leaves the queue, whether the
//! cause is a signal, a lost lease or an error. A second signal exits without waiting for the
//! release.
//!
//! *Contract.* `command/lock_command.go` and `client/v3/concurrency/mutex.go` of etcd v3.7.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Stdio;

use cli::child::{self, exit_reason, start_reason};
use cli::command::{Arg, Call, Command, Group};
use cli::failure::{Failure, Outcome, bad_args};
use cli::flag::Flag;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use rustix::process::Pid;

use super::global;
use super::print::Output;
use super::session::{
    Interrupts, Session, TTL_DEFAULT, create_revision, fail, first_created, operation,
};

/// The exit code when a signal killed the program that ran under the lock.
const KILLED: u8 = 255;
/// The error when the lease expires while the lock is held.
const EXPIRED: &str = "session expired";
/// The error when the lease expires while waiting for the lock.
const EXPIRED_IN_QUEUE: &str = "mutex: session is expired";

pub(crate) static LOCK: Command = Command {
    name: "lock",
    usage: "<name> [program [argument ...]]",
    short: "Hold a distributed lock, optionally while a program runs",
    long: "Wait for a distributed lock, and hold it while a program runs.\n\n\
           The program gets the variables ETCD_LOCK_KEY and ETCD_LOCK_REV, and its exit code\n\
           is passed on. Without a program, the lock is held until the command is\n\
           interrupted.",
    example: "{tool} lock migration -- ./migrate.sh --all",
    group: Group::Concurrency,
    flags: &[Flag::int("ttl", "Seconds until the lock is freed if this process dies").or("10")],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let Some(name) = call.args.first().cloned() else {
        return Err(bad_args("lock takes a lock name argument and an optional command to execute"));
    };
    let settings = global::settings(call)?;
    let session = Session::open(settings, &name, time_to_live(call.values.int("ttl"))).await?;
    let mut interrupts = Interrupts::new()?;
    let ended = hold(call, &session, &mut interrupts).await;
    let delete = pb::DeleteRangeRequest { key: session.key.clone(), ..Default::default() };
    let release = session.client.send(&rpc::kv::DELETE_RANGE, &delete);
    ended.and(session.give_up(&mut interrupts, EXPIRED, release).await)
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

/// Acquires the lock, and holds it while the program runs or until a signal arrives. The caller
/// must release the lock, even after an error.
async fn hold(call: &Call, session: &Session, interrupts: &mut Interrupts) -> Outcome {
    let revision = session.unless_stopped(interrupts, EXPIRED_IN_QUEUE, acquire(session)).await?;
    if call.args.len() > 1 {
        return execute(&call.args[1..], &session.key, revision, interrupts).await;
    }
    let mut response = session.unless_stopped(interrupts, EXPIRED, session.read()).await?;
    response.kvs.truncate(1);
    if response.kvs.is_empty() {
        return Err(fail("lock lost on init"));
    }
    global::printer(call).print(&Output::Get(response))?;
    session.hold(interrupts, EXPIRED).await
}

/// Joins the queue and waits until this process holds the lock. Returns the revision at which
/// ownership was confirmed.
async fn acquire(session: &Session) -> Outcome<i64> {
    let mut request = session.put_if_created_at(0, b"");
    let read_owner = operation(Request::RequestRange(first_created(&session.prefix)));
    request.success.push(read_owner.clone());
    request.failure.push(read_owner);
    let response = session.txn(&request).await?;
    let now = response.header.map_or(0, |header| header.revision);
    let own = create_revision(&response, 0).unwrap_or(now);
    if create_revision(&response, 1).is_none_or(|owner| owner == own) {
        return Ok(now);
    }
    let response = session.wait_for_turn(own, EXPIRED_IN_QUEUE).await?;
    Ok(response.header.map_or(0, |header| header.revision))
}

/// Runs the program under the lock. Only process 1 forwards a signal, because a terminal sends its
/// signals to both processes.
async fn execute(
    command: &[Arg],
    key: &[u8],
    revision: i64,
    interrupts: &mut Interrupts,
) -> Outcome {
    let mut process = child::command(command);
    process.stdin(Stdio::null());
    // As in etcdctl, the variables of an enclosing `lock` command take precedence.
    for (name, value) in [
        ("ETCD_LOCK_KEY", OsStr::from_bytes(key)),
        ("ETCD_LOCK_REV", OsStr::new(&revision.to_string())),
    ] {
        if std::env::var_os(name).is_none() {
            process.env(name, value);
        }
    }
    let mut child = process.spawn().map_err(|error| fail(start_reason(&command[0], &error)))?;
    let id = Pid::from_child(&child);
    // Wait on a blocking thread, so that this thread can keep renewing the lease.
    let wait = tokio::task::spawn_blocking(move || child.wait());
    let ended = interrupts.leave_to(id, wait).await;
    // A shell that ends on SIGTERM leaves its children running. They must not outlast the lock.
    cli::signals::kill_orphans();
    match ended.map_err(fail)? {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => {
            let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(KILLED);
            Err(Failure::new(code, exit_reason(status)))
        }
        Err(error) => Err(fail(error)),
    }
}
