//! `lock`: holds a named lock while a program runs, or until a signal arrives.
//!
//! *Invariants.* Before exiting, the command releases the lock or leaves the queue, whether the
//! cause is a signal, a lost lease or an error. A second signal exits without waiting for the
//! release.
//!
//! *Contract.* `command/lock_command.go` and `client/v3/concurrency/mutex.go` of etcd v3.7.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::process::{ExitStatus, Stdio};

use cli::child::{self, exit_reason, start_reason};
use cli::command::{Arg, Call, Command, Group};
use cli::failure::{Failure, Outcome, bad_args};
use cli::flag::{Flag, Kind};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;

use super::client::RequestError;
use super::global;
use super::print::Output;
use super::session::{
    Interrupts, Session, TTL_DEFAULT, created_at, fail, first_created, one_key, operation,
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
    flags: &[Flag::new(
        "ttl",
        Kind::Int,
        "10",
        "Seconds until the lock is freed if this process dies",
    )],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    if call.args.is_empty() {
        let reason = "lock takes a lock name argument and an optional command to execute";
        return Err(bad_args(reason));
    }
    let settings = global::settings(call)?;
    let session = Session::open(settings, time_to_live(call.values.int("ttl"))).await?;
    let mut interrupts = Interrupts::new()?;
    let prefix = [call.args[0].as_slice(), b"/"].concat();
    let lock = Lock { key: session.key(&prefix), session };
    let ended = lock.hold(call, &prefix, &mut interrupts).await;
    let released = lock.session.give_up(&mut interrupts, EXPIRED, lock.release()).await;
    ended.and(released)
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

/// This process's entry in the queue for a lock.
struct Lock {
    session: Session,
    key: Arg,
}

impl Lock {
    /// Acquires the lock, and holds it while the program runs or until a signal arrives. The caller
    /// must release the lock, even after an error.
    async fn hold(&self, call: &Call, prefix: &[u8], interrupts: &mut Interrupts) -> Outcome {
        let session = &self.session;
        let taken = session.unless_stopped(interrupts, EXPIRED_IN_QUEUE, self.acquire(prefix));
        let revision = taken.await?;
        if call.args.len() > 1 {
            let command = execute(call.args[1..].to_vec(), self.key.clone(), revision);
            return interrupts.ignored_during(command).await;
        }
        let read = async { session.range(&one_key(&self.key)).await.map_err(fail) };
        let mut response = session.unless_stopped(interrupts, EXPIRED, read).await?;
        response.kvs.truncate(1);
        if response.kvs.is_empty() {
            return Err(fail("lock lost on init"));
        }
        global::printer(call).print(&Output::Get(response))?;
        session.hold(interrupts, EXPIRED).await
    }

    /// Joins the queue and waits until this process holds the lock. Returns the revision at which
    /// ownership was confirmed.
    async fn acquire(&self, prefix: &[u8]) -> Outcome<i64> {
        let put = pb::PutRequest {
            key: self.key.clone().into(),
            lease: self.session.lease,
            ..Default::default()
        };
        let first = || operation(Request::RequestRange(first_created(prefix)));
        let request = pb::TxnRequest {
            compare: vec![created_at(&self.key, 0)],
            success: vec![operation(Request::RequestPut(put)), first()],
            failure: vec![operation(Request::RequestRange(one_key(&self.key))), first()],
        };
        let response = self.session.txn(&request).await.map_err(fail)?;
        let now = response.header.map_or(0, |header| header.revision);
        let found = |index: usize| match response.responses.get(index)?.response.as_ref()? {
            Response::ResponseRange(range) => Some(range.kvs.first()?.create_revision),
            _ => None,
        };
        let own = if response.succeeded { now } else { found(0).unwrap_or(now) };
        if found(1).is_none_or(|owner| owner == own) {
            return Ok(now);
        }
        self.session.wait_for_turn(prefix, own).await.map_err(fail)?;
        let response = self.session.range(&one_key(&self.key)).await.map_err(fail)?;
        if response.kvs.is_empty() {
            return Err(fail(EXPIRED_IN_QUEUE));
        }
        Ok(response.header.map_or(0, |header| header.revision))
    }

    async fn release(&self) -> Result<(), RequestError> {
        let request = pb::DeleteRangeRequest { key: self.key.clone().into(), ..Default::default() };
        let client = &self.session.client;
        client.send(&rpc::kv::DELETE_RANGE, &request).await?;
        Ok(())
    }
}

/// Runs the program under the lock. Signals are not forwarded, because a terminal sends them to
/// both processes.
async fn execute(command: Vec<Arg>, key: Arg, revision: i64) -> Outcome {
    let name = command[0].clone();
    let run = move || -> std::io::Result<ExitStatus> {
        let mut process = child::command(&command);
        process.stdin(Stdio::null());
        // As in etcdctl, the variables of an enclosing `lock` command take precedence.
        for (name, value) in [
            ("ETCD_LOCK_KEY", OsStr::from_bytes(&key)),
            ("ETCD_LOCK_REV", OsStr::new(&revision.to_string())),
        ] {
            if std::env::var_os(name).is_none() {
                process.env(name, value);
            }
        }
        process.status()
    };
    // Wait on a blocking thread, so that this thread can keep renewing the lease.
    match tokio::task::spawn_blocking(run).await.map_err(fail)? {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => {
            let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(KILLED);
            Err(Failure::new(code, exit_reason(status)))
        }
        Err(error) => Err(fail(start_reason(&name, &error))),
    }
}
