//! Makes the changes of a plan, in transactions.
//!
//! *Invariants.*
//! 1. Every write is guarded by the mod revision that its key had in the preview.
//! 2. A transaction that fails because of some of its keys is halved until those keys stand alone,
//!    so the other keys are still changed.
//! 3. A transaction whose outcome is unknown is neither resent nor counted, and ends the run.

use cli::bar::{Bar, Unit};
use cli::failure::Outcome;
use ctl::Requester;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use store::View;

use super::is_too_large;
use super::plan::{Action, Change};
use crate::subtree;

/// etcd's default of `--max-txn-ops`.
const OPERATIONS_MAX: usize = 128;
/// The limit for the keys and values of a transaction, well below etcd's default of 1.5 MiB.
const BYTES_MAX: usize = 1 << 20;

const TOO_MANY: &str = "etcdserver: too many operations in txn request";
const NO_LEASE: &str = "etcdserver: requested lease not found";

/// Why a key was left as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Skip {
    Changed,
    LeaseEnded,
    TooLarge,
}

/// The error that has ended a run early.
#[derive(Debug)]
pub(super) struct Stop<'a> {
    pub(super) reason: String,
    /// The changes that may or may not have been made, all or none of them.
    pub(super) unknown: &'a [Change],
}

/// What has become of the changes.
#[derive(Debug, Default)]
pub(super) struct Applied<'a> {
    /// The number of changes that the cluster has confirmed.
    pub(super) done: usize,
    pub(super) skipped: Vec<(&'a Change, Skip)>,
    pub(super) stop: Option<Stop<'a>>,
}

/// Makes `changes` in `cluster`, with the values in `past`.
pub(super) async fn apply<'a>(
    cluster: &Requester,
    past: &View,
    changes: &'a [Change],
) -> Applied<'a> {
    let progress = Bar::delayed("Changing keys", changes.len() as u64, Unit::Pieces);
    let (mut applied, mut rest) = (Applied::default(), changes);
    let (mut size, mut size_max) = (OPERATIONS_MAX, OPERATIONS_MAX);
    while !rest.is_empty() {
        let request = match transaction(past, &rest[..size.min(rest.len())]) {
            Ok(request) => request,
            Err(failure) => {
                applied.stop = Some(Stop { reason: failure.reason().to_owned(), unknown: &[] });
                break;
            }
        };
        let (batch, later) = rest.split_at(request.success.len());
        let skip = match cluster.write(&rpc::kv::TXN, &request).await {
            Ok(response) => (!response.succeeded).then_some(Skip::Changed),
            Err(error) if error.message() == NO_LEASE => Some(Skip::LeaseEnded),
            Err(error) if is_too_large(&error) => Some(Skip::TooLarge),
            Err(error) if error.message() == TOO_MANY && batch.len() > 1 => {
                size_max = batch.len() / 2;
                size = size_max;
                continue;
            }
            Err(error) => {
                let unknown = if error.is_refusal() { &[] } else { batch };
                applied.stop = Some(Stop { reason: error.to_string(), unknown });
                break;
            }
        };
        match (skip, batch) {
            (None, _) => {
                applied.done += batch.len();
                size = (size * 2).min(size_max);
            }
            (Some(skip), [change]) => applied.skipped.push((change, skip)),
            (Some(_), _) => {
                size = batch.len() / 2;
                continue;
            }
        }
        progress.add(batch.len() as u64);
        rest = later;
    }
    applied
}

/// The transaction for as many of the first `changes` as fit into one, and at least for one.
fn transaction(past: &View, changes: &[Change]) -> Outcome<TxnRequest> {
    let (mut request, mut bytes) = (TxnRequest::default(), 0);
    for change in changes {
        let key = change.key.clone();
        bytes += 2 * key.len();
        let operation = if change.action == Action::Delete {
            Request::RequestDeleteRange(DeleteRangeRequest { key, ..Default::default() })
        } else {
            let value = subtree::get(past, key.clone())?.value;
            bytes += value.len();
            Request::RequestPut(PutRequest {
                key,
                value,
                lease: change.lease,
                ..Default::default()
            })
        };
        if bytes > BYTES_MAX && !request.success.is_empty() {
            break;
        }
        request.success.push(RequestOp { request: Some(operation) });
        request.compare.push(Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Mod as i32,
            key: change.key.clone(),
            target_union: Some(TargetUnion::ModRevision(change.mod_revision)),
            ..Compare::default()
        });
    }
    Ok(request)
}
