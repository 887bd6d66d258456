//! Checks that revisions are unique, never decrease for a client, and survive once acknowledged.
//!
//! *Invariants that are checked.*
//! 1. The revisions of the log's outcomes have no gaps: 2, 3, 4 and so on, in log order.
//! 2. No two acknowledged changes have the same revision, and the log attributes each revision to
//!    the request that was acknowledged with it.
//! 3. A linearizable call reflects every revision that any client, including its own, had seen in a
//!    response or a watch before the call was sent. (Members expose only committed data, so a later
//!    read through the leader must see it.)
//! 4. A serializable read shows the true state at the revision of its header, which is not in the
//!    future. The member's compaction state is unknown, so a read that fails as compacted need only
//!    ask for a revision below some earlier compaction.
//! 5. The response to a client equals the request's outcome in the log.
//!
//! *Absent.* The order of calls (see [`super::linearizable`]). Monotonic serializable reads,
//! because a restarted member may serve older data.

use std::collections::BTreeMap;

use base::{Moment, RequestId, Revision};
use store::{ApplyError, Response};

use super::Violation;
use super::model::{
    self, Truth, header_revision, is_read, is_serializable, reports_changes, short,
};
use crate::history::{Call, History, Operation, Outcome};

const CHECKER: &str = "revisions";

/// Replays the history's log, and checks the history against it.
///
/// # Errors
/// An invariant is violated, or the log's own outcomes are wrong.
pub fn check(history: &History) -> Result<(), Violation> {
    check_with(history, &Truth::of(&history.log)?)
}

/// Checks a history against an already replayed log.
///
/// # Errors
/// An invariant is violated.
pub fn check_with(history: &History, truth: &Truth) -> Result<(), Violation> {
    dense(history)?;
    durable(history)?;
    unique(history, truth)?;
    for (at, operation) in history.operations.iter().enumerate() {
        if is_serializable(&operation.call) {
            serializable(operation, truth).map_err(|what| violation(at, operation, &what))?;
        }
    }
    covered(history)
}

fn violation(at: usize, operation: &Operation, what: &str) -> Violation {
    let (client, call) = (operation.client.0, short(&operation.call));
    Violation::new(CHECKER, format!("call {at} of client {client}, {call}: {what}"))
}

/// Checks the revisions of the log's outcomes, without the model.
fn dense(history: &History) -> Result<(), Violation> {
    let mut newest = Revision(1);
    for entry in model::logged(&history.log)? {
        let Some(Ok(response)) = history.log.outcomes.get(&entry.request) else { continue };
        let Some(header) = header_revision(response) else { continue };
        let fits = match response {
            Response::LeaseRevoke(_) => header == newest || header == newest.next(),
            _ if reports_changes(response) => header == newest.next(),
            _ => header == newest,
        };
        if !fits {
            let index = entry.index;
            let what = format!("entry {index} is answered at revision {header} after {newest}");
            return Err(Violation::new(CHECKER, what));
        }
        newest = header;
    }
    Ok(())
}

fn durable(history: &History) -> Result<(), Violation> {
    for (at, operation) in history.operations.iter().enumerate() {
        let seen = match &operation.outcome {
            Outcome::Answered(response) => Ok(response),
            Outcome::Failed(error) => Err(error),
            Outcome::Refused | Outcome::Unknown => continue,
        };
        let Some(request) = operation.request else {
            if is_read(&operation.call) {
                continue;
            }
            return Err(violation(at, operation, "a write that was answered has no request"));
        };
        let logged = history.log.outcomes.get(&request).map(Result::as_ref);
        if logged != Some(seen) {
            let what = format!("received {}, the log has {}", short(&seen), short(&logged));
            return Err(violation(at, operation, &what));
        }
    }
    Ok(())
}

fn unique(history: &History, truth: &Truth) -> Result<(), Violation> {
    let mut made: BTreeMap<Revision, usize> = BTreeMap::new();
    for (at, operation) in history.operations.iter().enumerate() {
        let Outcome::Answered(response) = &operation.outcome else { continue };
        let Some(revision) = header_revision(response).filter(|_| reports_changes(response)) else {
            continue;
        };
        if let Some(first) = made.insert(revision, at) {
            let what = format!("made revision {revision}, and so did call {first}");
            return Err(violation(at, operation, &what));
        }
        let maker: Option<RequestId> = truth.maker(revision);
        if maker.is_none() || maker != operation.request {
            let what = format!("received revision {revision}, which {maker:?} made");
            return Err(violation(at, operation, &what));
        }
    }
    Ok(())
}

/// Returns, for each point in time, the newest revision that any client had seen by then.
fn seen(history: &History) -> Vec<(Moment, Revision)> {
    let mut seen = Vec::new();
    for operation in &history.operations {
        if let Outcome::Answered(response) = &operation.outcome {
            seen.extend(header_revision(response).map(|header| (operation.returned, header)));
        }
    }
    for stream in &history.streams {
        let headers = stream.responses.iter().filter_map(|(at, response)| {
            response.header.map(|header| (*at, Revision(header.revision)))
        });
        seen.extend(headers);
    }
    seen.sort_unstable();
    let mut newest = Revision::default();
    for (_, revision) in &mut seen {
        newest = newest.max(*revision);
        *revision = newest;
    }
    seen
}

fn covered(history: &History) -> Result<(), Violation> {
    let seen = seen(history);
    let mut own: BTreeMap<_, Revision> = BTreeMap::new();
    for (at, operation) in history.operations.iter().enumerate() {
        let Outcome::Answered(response) = &operation.outcome else { continue };
        let Some(header) = header_revision(response) else { continue };
        let before = seen.partition_point(|(moment, _)| *moment < operation.invoked);
        let known = before.checked_sub(1).map_or(Revision::default(), |last| seen[last].1);
        let own = own.entry(operation.client).or_default();
        let known = known.max(*own);
        if header < known && !is_serializable(&operation.call) {
            let what = format!("answered at revision {header}, when {known} was known before");
            return Err(violation(at, operation, &what));
        }
        *own = header.max(*own);
    }
    Ok(())
}

fn serializable(operation: &Operation, truth: &Truth) -> Result<(), String> {
    match &operation.outcome {
        Outcome::Answered(response) => {
            let header = header_revision(response).ok_or("an answer without a revision")?;
            let Some(mut model) = truth.model_at(header) else {
                let newest = truth.revision();
                return Err(format!("answered at revision {header}, the newest is {newest}"));
            };
            let predicted = model.apply(&operation.call);
            if !model::agrees(&predicted, Ok(response)) {
                let (seen, predicted) = (short(response), short(&predicted));
                return Err(format!("answered {seen} instead of {predicted}"));
            }
            Ok(())
        }
        Outcome::Failed(ApplyError::Compacted) => {
            let newest = truth.compactions(operation.returned).max().unwrap_or(Revision::NEVER);
            let mut asked = asked_revisions(&operation.call);
            if asked.any(|asked| asked < newest) {
                return Ok(());
            }
            Err(format!("failed as compacted, the newest compaction is {newest}"))
        }
        Outcome::Failed(ApplyError::FutureRevision) => {
            // A member that lags far behind may know only revision 1.
            if asked_revisions(&operation.call).any(|asked| asked > Revision(1)) {
                return Ok(());
            }
            Err("failed with a future revision, but asks for none".into())
        }
        Outcome::Failed(error) => Err(format!("a read failed: {error}")),
        Outcome::Refused | Outcome::Unknown => Ok(()),
    }
}

/// The explicit revisions that a read requests. A read without any cannot fail.
fn asked_revisions(call: &Call) -> impl Iterator<Item = Revision> {
    use proto::etcdserverpb::request_op::Request;
    let mut asked = Vec::new();
    match call {
        Call::Range(request) => asked.extend((request.revision > 0).then_some(request.revision)),
        Call::Txn(request) => {
            for op in request.success.iter().chain(&request.failure) {
                if let Some(Request::RequestRange(range)) = &op.request {
                    asked.extend((range.revision != 0).then_some(range.revision));
                }
            }
        }
        _ => {}
    }
    asked.into_iter().map(Revision)
}

#[cfg(test)]
mod tests;
