//! A lease that is kept alive while `lock` or `elect` runs, and its key in their
//! [queue](rpc::queue).
//!
//! *Invariants.* A lease serves one hold, so a release that is applied late cannot end another.
//!
//! *Contract.* `client/v3/concurrency/session.go` of etcd v3.7.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use cli::command::Arg;
use cli::failure::Outcome;
pub(super) use cli::failure::fail;
use cli::signals::{Signal, SignalKind, signal};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use rpc::{Lost, Renewer, Validity, queue};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::client::{Client, RequestError, failed};
use super::global::Settings;

/// The default TTL of a session's lease, in seconds.
pub(super) const TTL_DEFAULT: i64 = 60;
/// A signal within this time after the start of a release counts as a duplicate of the first
/// signal, not as a request to exit at once.
const DUPLICATE_SIGNAL_MAX: Duration = Duration::from_millis(500);

/// Go's error text for a command that a signal interrupted.
const CANCELED: &str = "context canceled";

/// A lease that is kept alive, and its place in the queue of a lock or an election.
pub(super) struct Session {
    pub(super) client: Client,
    lease: i64,
    /// The prefix of all keys in the queue.
    pub(super) prefix: Arg,
    /// The key of this session in the queue.
    pub(super) key: Bytes,
    /// What the last renewal has confirmed; `None` once the lease has ended.
    validity: watch::Receiver<Option<Validity>>,
}

impl Session {
    /// Grants a lease for the queue `name`, and keeps the lease alive in the background.
    pub(super) async fn open(settings: &Settings, name: &[u8], ttl: i64) -> Outcome<Session> {
        let client = Client::connect_unbounded(settings).await?;
        let mut renewer = Renewer::grant(&client.cluster, ttl).await.map_err(failed)?;
        let (lease, ttl) = (renewer.id, renewer.validity.ttl);
        let (sender, validity) = watch::channel(Some(renewer.validity));
        // A lease can outlast an outage, so the renewals go on after the deadline of a holder.
        tokio::task::spawn_local(async move {
            while !matches!(renewer.next(Instant::now() + ttl).await, Err(Lost::Ended)) {
                sender.send_replace(Some(renewer.validity));
            }
            sender.send_replace(None);
        });
        let prefix = [name, b"/"].concat();
        let key = queue::key(&prefix, lease).into();
        Ok(Session { client, lease, prefix, key, validity })
    }

    /// Waits until the lease is lost: it has ended, or no renewal was confirmed in time.
    pub(super) async fn lost(&self) {
        self.reaches(Validity::end).await;
    }

    /// Waits for a `moment` of the lease's validity, which each renewal postpones. Returns that
    /// validity, or `None` as soon as the lease is lost.
    pub(super) async fn reaches(&self, moment: fn(Validity) -> Instant) -> Option<Validity> {
        let mut changes = self.validity.clone();
        loop {
            let validity = (*changes.borrow_and_update())?;
            if moment(validity) <= Instant::now() {
                return Some(validity);
            }
            tokio::select! {
                () = sleep_until(moment(validity)) => {}
                changed = changes.changed() => changed.ok()?,
            }
        }
    }

    /// Waits until a third of the lease's TTL is certain to be left. Fails with the message
    /// `expired` if the lease ends.
    pub(super) async fn renewed(&self, expired: &str) -> Outcome {
        let is_recent =
            |it: &Option<Validity>| it.is_some_and(|it| Instant::now() + it.ttl / 3 < it.end());
        self.validity.clone().wait_for(is_recent).await.map(drop).map_err(|_| fail(expired))
    }

    /// Runs `turn`, which waits in the queue and then for [`Session::renewed`]. A waiter holds
    /// nothing, so it has no deadline. Fails with the message `expired` if the lease ends, or with
    /// `CANCELED` if a signal arrives.
    pub(super) async fn queue<T>(
        &self,
        interrupts: &mut Interrupts,
        expired: &str,
        turn: impl Future<Output = Outcome<T>>,
    ) -> Outcome<T> {
        let mut end = self.validity.clone();
        tokio::select! {
            _ = end.wait_for(Option::is_none) => Err(fail(expired)),
            () = interrupts.next() => Err(fail(CANCELED)),
            done = turn => done,
        }
    }

    /// Waits until the session's key, which was created at `revision`, has been deleted. Waits
    /// forever if the key cannot be watched, which leaves the decision to the lease.
    pub(super) async fn key_deleted(&self, revision: i64) {
        let (cluster, mut start) = (&self.client.cluster, revision);
        while queue::wait_for_deletion(cluster, &self.key, start).await.is_ok()
            && let Ok(own) = queue::read_own(cluster, &self.key, revision).await
        {
            let Some(own) = own else { return };
            start = own.header.map_or(0, |header| header.revision);
        }
        std::future::pending().await
    }

    /// Runs `work`. Fails early with the message `expired` if the lease is lost, or with `CANCELED`
    /// if a signal arrives.
    pub(super) async fn unless_stopped<T>(
        &self,
        interrupts: &mut Interrupts,
        expired: &str,
        work: impl Future<Output = Outcome<T>>,
    ) -> Outcome<T> {
        tokio::select! {
            () = self.lost() => Err(fail(expired)),
            () = interrupts.next() => Err(fail(CANCELED)),
            done = work => done,
        }
    }

    /// Waits for a signal. Fails with the message `expired` if the lease is lost first.
    pub(super) async fn hold(&self, interrupts: &mut Interrupts, expired: &str) -> Outcome {
        tokio::select! {
            () = self.lost() => Err(fail(expired)),
            () = interrupts.next() => Ok(()),
        }
    }

    /// Runs `release`, which gives up a lock or a leadership. Stops waiting for an unresponsive
    /// member if another signal arrives, or `patience` after the lease is lost, because the key
    /// expires with the lease anyway.
    pub(super) async fn give_up(
        &self,
        interrupts: &mut Interrupts,
        expired: &str,
        patience: Duration,
        release: impl Future<Output = Result<impl Sized, RequestError>>,
    ) -> Outcome {
        let begun = Instant::now();
        let second_signal = async {
            interrupts.next().await;
            while begun.elapsed() < DUPLICATE_SIGNAL_MAX {
                interrupts.next().await;
            }
        };
        let timed_out = async {
            self.lost().await;
            sleep(patience).await;
        };
        tokio::select! {
            released = release => released.map(drop).map_err(fail),
            () = timed_out => Err(fail(expired)),
            () = second_signal => Err(fail(CANCELED)),
        }
    }

    /// Builds the transaction that puts `value` at the session's key if that was created at
    /// `revision`, and otherwise reads the key.
    pub(super) fn put_if_created_at(&self, revision: i64, value: &[u8]) -> pb::TxnRequest {
        let (key, value) = (self.key.clone(), Bytes::copy_from_slice(value));
        let put = pb::PutRequest { key, value, lease: self.lease, ..Default::default() };
        pb::TxnRequest {
            compare: vec![self.created_at(revision)],
            success: vec![operation(Request::RequestPut(put))],
            failure: vec![operation(Request::RequestRange(self.own_key()))],
        }
    }

    /// Builds the comparison "the session's key was created at `revision`". Revision 0 means that
    /// the key does not exist.
    pub(super) fn created_at(&self, revision: i64) -> pb::Compare {
        pb::Compare {
            result: pb::compare::CompareResult::Equal as i32,
            target: pb::compare::CompareTarget::Create as i32,
            key: self.key.clone(),
            target_union: Some(pb::compare::TargetUnion::CreateRevision(revision)),
            ..Default::default()
        }
    }

    fn own_key(&self) -> pb::RangeRequest {
        pb::RangeRequest { key: self.key.clone(), ..Default::default() }
    }

    /// Sends a transaction on the session's key. Applying one of those twice does no harm.
    pub(super) async fn txn(&self, txn: &pb::TxnRequest) -> Result<pb::TxnResponse, RequestError> {
        self.client.send_repeatable(&rpc::kv::TXN, txn).await
    }

    /// Ends the lease, and with it the session's key.
    pub(super) async fn revoke(&self) -> Result<pb::LeaseRevokeResponse, RequestError> {
        let request = pb::LeaseRevokeRequest { id: self.lease };
        self.client.send_repeatable(&rpc::lease::LEASE_REVOKE, &request).await
    }

    /// Reads the session's key without a timeout, as etcdctl does in `lock` and `elect`.
    pub(super) async fn read(&self) -> Outcome<pb::RangeResponse> {
        Ok(self.client.send_repeatable(&rpc::kv::RANGE, &self.own_key()).await?)
    }

    /// Whether a key in the queue is older than `revision`.
    pub(super) async fn has_predecessor(&self, revision: i64) -> Outcome<bool> {
        let found = queue::predecessor(&self.client.cluster, &self.prefix, revision).await;
        Ok(!found.map_err(failed)?.kvs.is_empty())
    }

    /// Waits until no key in the queue is older than `revision`.
    pub(super) async fn wait_for_predecessors(&self, revision: i64) -> Outcome {
        queue::wait_for_predecessors(&self.client.cluster, &self.prefix, revision)
            .await
            .map_err(failed)
    }

    /// Waits until no key in the queue is older than `revision`, and reads the session's key. Fails
    /// with the message `expired` unless that is still the key that was created at `revision`.
    pub(super) async fn wait_for_turn(
        &self,
        revision: i64,
        expired: &str,
    ) -> Outcome<pb::RangeResponse> {
        self.wait_for_predecessors(revision).await?;
        let own = queue::read_own(&self.client.cluster, &self.key, revision).await;
        own.map_err(failed)?.ok_or_else(|| fail(expired))
    }
}

/// The create revision of the first key that the operation at `index` of a transaction has read.
pub(super) fn create_revision(response: &pb::TxnResponse, index: usize) -> Option<i64> {
    match response.responses.get(index)?.response.as_ref()? {
        pb::response_op::Response::ResponseRange(range) => Some(range.kvs.first()?.create_revision),
        _ => None,
    }
}

/// Wraps a request as an operation of a transaction.
pub(super) fn operation(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// Receives SIGINT and SIGTERM, so that a command can clean up before it exits.
pub(super) struct Interrupts {
    interrupt: Signal,
    terminate: Signal,
}

impl Interrupts {
    /// Installs the signal handlers. From then on, SIGINT and SIGTERM no longer kill the process.
    pub(super) fn new() -> Outcome<Interrupts> {
        let open = |kind| signal(kind).map_err(fail);
        let (interrupt, terminate) =
            (open(SignalKind::interrupt())?, open(SignalKind::terminate())?);
        Ok(Interrupts { interrupt, terminate })
    }

    /// Waits for the next SIGINT or SIGTERM.
    pub(super) async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }

    /// Runs `work`, and leaves the signals that arrive meanwhile to a child process. A terminal
    /// sends SIGINT to the child too. For SIGTERM, `forward` is called.
    pub(super) async fn leave_to<T>(
        &mut self,
        forward: impl Fn(),
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return done,
                _ = self.interrupt.recv() => {}
                _ = self.terminate.recv() => forward(),
            }
        }
    }
}
