//! Makes previewed changes in transactions, for `import` and `quorate backup undo`.
//!
//! *Invariants.*
//! 1. Every write is guarded by the mod revision that its key had in the preview.
//! 2. A transaction that fails because of some of its keys is halved until those keys stand alone,
//!    so the other keys are still changed.
//! 3. A transaction whose outcome is unknown is neither resent nor counted, and ends the run.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _};

use bytes::Bytes;
use cli::bar::{Bar, Unit};
use cli::failure::{Failure, Outcome, fail};
use cli::flag::Values;
use cli::output::{print_line, report};
use explore::Backoff;
use proto::Rejected;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};

use super::Requester;
use super::client::RequestError;

/// etcd's default of `--max-txn-ops`.
const OPERATIONS_MAX: usize = 128;
/// The limit for the keys and values of a transaction, well below etcd's default of 1.5 MiB.
const BYTES_MAX: usize = 1 << 20;
/// The size limit of the typed answer.
const ANSWER_BYTES_MAX: u64 = 1024;

/// The change of one key.
pub struct Write {
    /// The key to change.
    pub key: Bytes,
    /// The new value, or `None` to delete the key.
    pub value: Option<Bytes>,
    /// The lease to attach, or 0.
    pub lease: i64,
    /// The key's mod revision in the preview, or 0 if it was absent.
    pub mod_revision: i64,
}

/// Why a key was left as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Skip {
    /// The key was written or deleted after the preview.
    Changed,
    /// The lease to attach has ended.
    LeaseEnded,
    /// The request exceeds a size limit.
    TooLarge,
}

/// What has become of the changes.
#[derive(Debug, Default)]
pub struct Applied {
    total: usize,
    /// The number of changes that the cluster has confirmed.
    pub(crate) done: usize,
    skipped: Vec<(Bytes, Skip)>,
    /// The error that has ended the run early.
    error: Option<String>,
    /// The keys that may or may not have been changed, all or none of them.
    unknown: Vec<Bytes>,
    /// The error in printing the result.
    pub(crate) unprinted: Option<Failure>,
}

/// Decides whether to make the previewed changes, by `--dry-run` and `--yes`, or else by asking on
/// the terminal. Says why before it returns false, and fails if the user does not agree.
pub async fn confirm(values: &Values, has_changes: bool) -> Outcome<bool> {
    if !has_changes {
        return print_line("There is nothing to change.").map(|()| false);
    } else if values.bool("dry-run") {
        return print_line("Nothing was changed, because this is a dry run.").map(|()| false);
    } else if values.bool("yes") {
        return Ok(true);
    }
    if !io::stdin().is_terminal() {
        return Err(fail("nothing was changed: there is no terminal to confirm on; pass --yes"));
    }
    report("Type yes to make these changes:");
    // The connections must go on answering pings while the user thinks.
    let answer = tokio::task::spawn_blocking(|| {
        let mut answer = String::new();
        io::stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut answer).map(|_| answer)
    });
    match answer.await {
        Ok(Ok(answer)) if answer.trim().eq_ignore_ascii_case("yes") => Ok(true),
        _ => Err(fail("nothing was changed: the answer was not \"yes\"")),
    }
}

/// Makes `changes` in `cluster`. `load` provides the write for a change, possibly more than once.
pub async fn apply<C>(
    cluster: &Requester,
    changes: &[C],
    load: impl Fn(&C) -> Outcome<Write>,
) -> Applied {
    let progress = Bar::delayed("Changing keys", changes.len() as u64, Unit::Pieces);
    let (mut applied, mut rest) = (Applied { total: changes.len(), ..Applied::default() }, changes);
    let (mut size, mut size_max) = (OPERATIONS_MAX, OPERATIONS_MAX);
    while !rest.is_empty() {
        let request = match transaction(rest.iter().take(size).map(&load)) {
            Ok(request) => request,
            Err(failure) => {
                applied.error = Some(failure.reason().to_owned());
                break;
            }
        };
        let batch = &request.compare[..];
        let skip = match send(cluster, &request).await {
            Ok(succeeded) => (!succeeded).then_some(Skip::Changed),
            Err(error) if Rejected::LeaseNotFound.is(error.message()) => Some(Skip::LeaseEnded),
            Err(error) if error.is_too_large() => Some(Skip::TooLarge),
            Err(error) if Rejected::TooManyOps.is(error.message()) && batch.len() > 1 => {
                size_max = batch.len() / 2;
                size = size_max;
                continue;
            }
            Err(error) => {
                if !had_no_effect(cluster, batch, &error).await {
                    applied.unknown = batch.iter().map(|guard| guard.key.clone()).collect();
                }
                applied.error = Some(error.to_string());
                break;
            }
        };
        match (skip, batch) {
            (None, _) => {
                applied.done += batch.len();
                size = (size * 2).min(size_max);
            }
            (Some(skip), [guard]) => applied.skipped.push((guard.key.clone(), skip)),
            (Some(_), _) => {
                size = batch.len() / 2;
                continue;
            }
        }
        progress.add(batch.len() as u64);
        rest = &rest[batch.len()..];
    }
    applied
}

/// Sends a transaction, waiting for a rate limit, and returns whether its guards held.
async fn send(cluster: &Requester, request: &TxnRequest) -> Result<bool, RequestError> {
    let mut backoff = Backoff::default();
    loop {
        match cluster.write(&rpc::kv::TXN, request).await {
            Err(error) if backoff.should_retry(error.message()).await => {}
            result => return Ok(result?.succeeded),
        }
    }
}

/// Whether the transaction with `guards`, which has failed with `error`, certainly changed nothing.
async fn had_no_effect(cluster: &Requester, guards: &[Compare], error: &RequestError) -> bool {
    match error.message().strip_prefix(Rejected::NoSpace.text()) {
        // etcd applies the write that crosses the quota, and still returns this error. The request
        // is finished in either case, so its guards tell whether it was applied.
        Some("") => {
            let check = TxnRequest { compare: guards.to_vec(), ..TxnRequest::default() };
            send(cluster, &check).await.unwrap_or(false)
        }
        // The rest of the text names a prefix limit, which is checked before the write.
        Some(_) => true,
        None => error.is_refusal() || Rejected::TooManyRequests.is(error.message()),
    }
}

/// Adds `what` to a failure to write to stdout, which has no text of its own for a closed pipe.
pub(crate) fn not_printed(what: &str, failure: &Failure) -> Failure {
    let cause = Some(failure.reason()).filter(|reason| !reason.is_empty());
    fail(format!("{what}: {}", cause.unwrap_or("stdout is closed")))
}

/// The transaction for as many of the first `writes` as fit into one, and at least for one.
fn transaction(writes: impl Iterator<Item = Outcome<Write>>) -> Outcome<TxnRequest> {
    let (mut request, mut bytes) = (TxnRequest::default(), 0);
    for write in writes {
        let Write { key, value, lease, mod_revision } = write?;
        bytes += 2 * key.len() + value.as_ref().map_or(0, Bytes::len);
        if bytes > BYTES_MAX && !request.success.is_empty() {
            break;
        }
        request.compare.push(Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Mod as i32,
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(mod_revision)),
            ..Compare::default()
        });
        let operation = match value {
            Some(value) => {
                Request::RequestPut(PutRequest { key, value, lease, ..Default::default() })
            }
            None => Request::RequestDeleteRange(DeleteRangeRequest { key, ..Default::default() }),
        };
        request.success.push(RequestOp { request: Some(operation) });
    }
    Ok(request)
}

impl Applied {
    /// Prints the result, with keys as `show` formats them. Fails unless all changes were made.
    pub fn conclude(mut self, show: impl Fn(&[u8]) -> String) -> Outcome {
        self.unprinted = self.print(show).err();
        self.outcome()
    }

    /// Prints the result, with keys as `show` formats them.
    pub(crate) fn print(&self, show: impl Fn(&[u8]) -> String) -> Outcome {
        for (key, skip) in &self.skipped {
            let why = match skip {
                Skip::Changed => "it changed after the preview",
                Skip::LeaseEnded => "its lease ended after the preview",
                Skip::TooLarge => {
                    "it exceeds --max-request-bytes of the cluster or of this command"
                }
            };
            print_line(format!("skip {}: {why}", show(key)))?;
        }
        for key in &self.unknown {
            print_line(format!("unknown {}: it may or may not be changed", show(key)))?;
        }
        print_line(format!("Made {} of {} changes.", self.done, self.total))
    }

    /// Whether there was an error, as opposed to keys that were skipped.
    pub(crate) fn has_failed(&self) -> bool {
        self.error.is_some() || self.unprinted.is_some()
    }

    /// Fails unless all changes were made.
    pub(crate) fn outcome(&self) -> Outcome {
        let (total, skipped, unknown) = (self.total, self.skipped.len(), self.unknown.len());
        let done = self.done;
        if let Some(reason) = &self.error {
            let rest = total - done - skipped - unknown;
            let unknown = match unknown {
                0 => String::new(),
                count => format!("{count} may have been made, "),
            };
            return Err(fail(format!(
                "{reason}; of {total} changes, {done} were made, {unknown}{skipped} were skipped \
                 and {rest} were not made; it is safe to repeat the command"
            )));
        }
        if let Some(failure) = &self.unprinted {
            let what = format!("made {done} of {total} changes, but cannot print the result");
            return Err(not_printed(&what, failure));
        }
        let too_large = self.skipped.iter().filter(|(_, skip)| *skip == Skip::TooLarge).count();
        let remedy = match too_large {
            _ if skipped == 0 => return Ok(()),
            0 => "repeat the command for a new preview of them".to_owned(),
            _ => format!(
                "for {too_large} of them, first raise --max-request-bytes of the cluster or of \
                 this command"
            ),
        };
        Err(fail(format!("skipped {skipped} of {total} changes; {remedy}")))
    }
}
