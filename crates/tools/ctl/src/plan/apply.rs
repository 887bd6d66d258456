//! Makes the changes of a plan in transactions.
//!
//! *Invariants.*
//! 1. Every write is guarded by the mod revision that its key had in the preview.
//! 2. If the changes take several transactions, the deletions come first, then the writes that
//!    need no more space, then the others. No transaction mixes these stages, because a limit
//!    counts only the growth of a transaction. So a plan that ends within a limit stays within it.
//! 3. A transaction whose outcome is unknown is neither resent nor counted, and ends the run.
//!
//! *Absent.* Compacting, and disarming an alarm: both are the operator's decision.

use std::time::Duration;

use bytes::Bytes;
use cli::bar::{Bar, Unit};
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::Values;
use cli::output::Buffered;
use explore::Backoff;
use proto::Rejected;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, TxnResponse};

use super::compare::{Action, Change};
use super::confirm::not_printed;
use super::{Origin, Plan};
use crate::put::{guard, mod_revision_in, read_of};
use crate::{RequestError, Requester};

/// A plan with more keys and values is not even tried as one transaction.
const SINGLE_BYTES_MAX: usize = 64 << 20;
/// The size of one of several transactions, well below etcd's default limit of 1.5 MiB.
const PART_BYTES_MAX: usize = 1 << 20;
/// The time for a member to apply the deletions that another member has confirmed.
const LIMIT_PAUSE: Duration = Duration::from_secs(1);

/// The flags that shape the transactions.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    operations_max: usize,
    pub(super) is_atomic: bool,
}

impl Limits {
    pub(super) fn of(values: &Values) -> Outcome<Limits> {
        match usize::try_from(values.uint("max-txn-ops")).unwrap_or(usize::MAX) {
            0 => Err(bad_args("--max-txn-ops must be at least 1")),
            operations_max => Ok(Limits { operations_max, is_atomic: values.bool("atomic") }),
        }
    }

    /// Whether `plan` is tried as one transaction.
    pub(super) fn fit(self, plan: &Plan<'_>) -> bool {
        plan.changes.len() <= self.operations_max
            && plan.changes.iter().map(size).sum::<usize>() <= SINGLE_BYTES_MAX
    }
}

/// Why a key was left as it is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Skip {
    /// The key was written or deleted after the preview.
    Changed,
    /// The lease to attach has ended.
    LeaseEnded,
    /// The request exceeds a size limit.
    TooLarge,
}

/// Why a transaction has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// Some of its keys, which a smaller transaction may leave out.
    Keys(Skip),
    TooManyOperations,
    PrefixLimit,
    Quota,
    Denied,
    Other,
}

/// What has become of the changes.
#[derive(Default)]
pub(super) struct Applied {
    /// The number of changes that the cluster has confirmed.
    pub(super) done: usize,
    pub(super) transactions: usize,
    pub(super) skipped: Vec<(Bytes, Skip)>,
    /// The keys that may or may not have been changed, all or none of them.
    pub(super) unknown: Vec<Bytes>,
    /// The error that has ended the run early, and the next step.
    error: Option<(String, String)>,
}

struct Run<'a> {
    plan: &'a Plan<'a>,
    limits: Limits,
    applied: Applied,
    /// The newest revision that the cluster has reported.
    revision: i64,
}

/// Makes the changes of `plan`, which has at least one.
pub(super) async fn apply(plan: &Plan<'_>, limits: Limits) -> Applied {
    let mut run = Run { plan, limits, applied: Applied::default(), revision: plan.revision };
    if let Err((cause, reason)) = run.all().await {
        run.applied.error = Some((reason, run.next_step(cause)));
    }
    run.applied
}

impl Run<'_> {
    async fn all(&mut self) -> Result<(), (Cause, String)> {
        let mut changes = Vec::from_iter(&self.plan.changes);
        if self.limits.fit(self.plan) {
            match self.commit(&changes).await {
                result @ (Ok(()) | Err((Cause::Denied | Cause::Other, _))) => return result,
                result if self.limits.is_atomic => return result,
                Err(_) => {}
            }
        }
        let stage = |change: &Change<'_>| (change.action != Action::Delete, change.grows);
        changes.sort_by_key(|change| stage(change));
        let progress = Bar::delayed("Changing keys", changes.len() as u64, Unit::Pieces);
        let (mut count_max, mut has_paused) = (self.limits.operations_max, false);
        for mut rest in changes.chunk_by(|a, b| stage(a) == stage(b)) {
            let mut count = count_max;
            while !rest.is_empty() {
                let batch = first_batch(rest, count);
                match (self.commit(batch).await, batch) {
                    (Ok(()), _) => count = count.saturating_mul(2).min(count_max),
                    (Err((Cause::Keys(skip), _)), [change]) => {
                        self.applied.skipped.push((change.key.clone(), skip));
                    }
                    (Err((cause @ (Cause::Keys(_) | Cause::TooManyOperations), _)), [_, _, ..]) => {
                        count = batch.len() / 2;
                        if cause == Cause::TooManyOperations {
                            count_max = count;
                        }
                        continue;
                    }
                    (Err((Cause::PrefixLimit, _)), _) if self.applied.done > 0 && !has_paused => {
                        has_paused = true;
                        tokio::time::sleep(LIMIT_PAUSE).await;
                        continue;
                    }
                    (error, _) => return error,
                }
                progress.add(batch.len() as u64);
                rest = &rest[batch.len()..];
            }
        }
        Ok(())
    }

    /// Makes the changes of `batch` in one transaction, except for the keys that have changed since
    /// the preview. Unless the cause is [`Cause::Other`], a failure has had no effect.
    async fn commit(&mut self, batch: &[&Change<'_>]) -> Result<(), (Cause, String)> {
        let cluster = &*self.plan.target.cluster;
        let (mut batch, mut stale, mut reads_keys) = (batch.to_vec(), Vec::new(), false);
        while !batch.is_empty() {
            let request = self.transaction(&batch, reads_keys)?;
            let sent = send(cluster, &request).await;
            let response = match sent {
                Ok(response) => response,
                Err(error) if had_no_effect(cluster, request, &error).await => {
                    return Err((cause_of(&error), error.to_string()));
                }
                Err(error) => {
                    self.applied.unknown = batch.iter().map(|change| change.key.clone()).collect();
                    return Err((Cause::Other, error.to_string()));
                }
            };
            self.revision = response.header.unwrap_or_default().revision;
            if response.succeeded {
                self.applied.done += batch.len();
                self.applied.transactions += 1;
                break;
            }
            // Conflicts are rare, so only a repetition asks which keys have changed.
            if std::mem::replace(&mut reads_keys, true) {
                let (mut found, before) = (response.responses.iter(), stale.len());
                let mut is_stale = |planned| found.next().map(mod_revision_in) != Some(planned);
                stale.extend(batch.extract_if(.., |change| is_stale(change.mod_revision)));
                if stale.len() == before {
                    stale.append(&mut batch);
                } else if self.limits.is_atomic {
                    break;
                }
            }
        }
        self.applied.skipped.extend(stale.iter().map(|change| (change.key.clone(), Skip::Changed)));
        Ok(())
    }

    fn transaction(
        &self,
        batch: &[&Change<'_>],
        reads_keys: bool,
    ) -> Result<TxnRequest, (Cause, String)> {
        let mut request = TxnRequest::default();
        for &&Change { ref key, wanted, lease, mod_revision, .. } in batch {
            request.compare.push(guard(key, mod_revision));
            request.failure.extend(reads_keys.then(|| read_of(key)));
            let key = key.clone();
            let operation = match wanted.map(|entry| self.plan.source.rows.value(entry)) {
                Some(Ok(value)) => {
                    Request::RequestPut(PutRequest { key, value, lease, ..Default::default() })
                }
                Some(Err(status)) => return Err((Cause::Other, status.message().to_owned())),
                None => {
                    Request::RequestDeleteRange(DeleteRangeRequest { key, ..Default::default() })
                }
            };
            request.success.push(RequestOp { request: Some(operation) });
        }
        Ok(request)
    }

    fn next_step(&self, cause: Cause) -> String {
        let free = format!(
            "free the space with \"ctl compaction {}\", which discards all older history, and on \
             etcd also with \"ctl defrag\" and \"ctl alarm disarm\"",
            self.revision
        );
        match (cause, &self.plan.source.origin) {
            (Cause::Other, _) => "it is safe to repeat the command".to_owned(),
            (Cause::Denied, _) => {
                "select only keys that your roles may write, or log in as another user".to_owned()
            }
            // The compaction would remove the only copy of the wanted values.
            (Cause::Quota, Origin::History(wanted)) => format!(
                "first save the wanted keys with \"ctl export --rev {wanted}\" and the same \
                 selection; then {free}; then import that file"
            ),
            (Cause::Quota, _) => format!("{free}; then repeat the command"),
            _ if self.limits.is_atomic => "--atomic allows only one transaction".to_owned(),
            _ => "raise the limit or select fewer keys, and repeat the command".to_owned(),
        }
    }
}

/// The bytes that `change` adds to a transaction.
fn size(change: &Change<'_>) -> usize {
    2 * change.key.len() + change.wanted.map_or(0, |entry| entry.length)
}

/// As many of the first `count` changes as fit into one of several transactions, and at least one.
fn first_batch<'s, 'c>(changes: &'s [&'c Change<'c>], count: usize) -> &'s [&'c Change<'c>] {
    let mut bytes = 0;
    let fitting = changes.iter().take(count).take_while(|change| {
        bytes += size(change);
        bytes <= PART_BYTES_MAX
    });
    &changes[..fitting.count().max(1)]
}

/// Sends a transaction, waiting for a rate limit.
async fn send(cluster: &Requester, request: &TxnRequest) -> Result<TxnResponse, RequestError> {
    let mut backoff = Backoff::default();
    loop {
        match cluster.write(&rpc::kv::TXN, request).await {
            Err(error) if backoff.should_retry(error.message()).await => {}
            result => return result,
        }
    }
}

fn cause_of(error: &RequestError) -> Cause {
    let message = error.message();
    match message.strip_prefix(Rejected::NoSpace.text()) {
        Some("") => Cause::Quota,
        // The rest of the text names the prefix.
        Some(_) => Cause::PrefixLimit,
        None if Rejected::LeaseNotFound.is(message) => Cause::Keys(Skip::LeaseEnded),
        None if Rejected::TooManyOps.is(message) => Cause::TooManyOperations,
        None if Rejected::PermissionDenied.is(message) => Cause::Denied,
        None if error.is_too_large() => Cause::Keys(Skip::TooLarge),
        None => Cause::Other,
    }
}

/// Whether `request`, which has failed with `error`, certainly changed nothing.
async fn had_no_effect(cluster: &Requester, request: TxnRequest, error: &RequestError) -> bool {
    match cause_of(error) {
        // etcd applies the write that crosses the quota, and still returns this error. The request
        // is finished in either case, so its guards tell whether it was applied.
        Cause::Quota => {
            let check = TxnRequest { compare: request.compare, ..TxnRequest::default() };
            send(cluster, &check).await.is_ok_and(|response| response.succeeded)
        }
        Cause::Other => error.is_refusal() || Rejected::TooManyRequests.is(error.message()),
        _ => true,
    }
}

impl Applied {
    /// Prints the result of `total` changes, with keys as `show` formats them.
    pub(super) fn print(&self, total: usize, show: fn(&[u8]) -> String) -> Outcome {
        let mut out = Buffered::default();
        for (key, skip) in &self.skipped {
            let why = match skip {
                Skip::Changed => "it changed after the preview",
                Skip::LeaseEnded => "its lease ended after the preview",
                Skip::TooLarge => {
                    "it exceeds --max-request-bytes of the cluster or of this command"
                }
            };
            out.print(format!("skip {}: {why}\n", show(key)))?;
        }
        for key in &self.unknown {
            out.print(format!("unknown {}: it may or may not be changed\n", show(key)))?;
        }
        out.print(format!("Made {} of {total} changes.\n", self.done))?;
        if self.transactions > 1 {
            out.print(format!("They took {} transactions, deletions first.\n", self.transactions))?;
        }
        out.finish()
    }

    /// The outer failure is an error, and the inner one reports keys that were skipped.
    pub(super) fn outcome(&self, total: usize, printed: Outcome) -> Outcome<Outcome> {
        let (done, skipped, unknown) = (self.done, self.skipped.len(), self.unknown.len());
        let rest = total - done - skipped - unknown;
        if let Some((reason, next_step)) = &self.error {
            let unknown = match unknown {
                0 => String::new(),
                count => format!("{count} may have been made, "),
            };
            return Err(fail(format!(
                "{reason}; of {total} changes, {done} were made, {unknown}{skipped} were skipped \
                 and {rest} were not made; {next_step}"
            )));
        }
        let what = format!("made {done} of {total} changes, but cannot print the result");
        printed.map_err(|failure| not_printed(&what, &failure))?;
        let too_large = self.skipped.iter().filter(|(_, skip)| *skip == Skip::TooLarge).count();
        let remedy = match too_large {
            _ if skipped == 0 => return Ok(Ok(())),
            _ if rest > 0 => "--atomic has prevented the others; repeat the command".to_owned(),
            0 => "repeat the command for a new preview of them".to_owned(),
            _ => format!(
                "for {too_large} of them, first raise --max-request-bytes of the cluster or of \
                 this command"
            ),
        };
        Ok(Err(fail(format!("skipped {skipped} of {total} changes; {remedy}"))))
    }
}
