//! Replays the log through the model to compute the expected history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{LeaseId, LogIndex, MemberId, Moment, RequestId, Revision, Term};
use prost::Message;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{AlarmRequest, InternalRaftRequest, TxnRequest};
use proto::raftpb::{ConfChange, Entry, EntryType};
use store::{ApplyError, Response};

use super::{Change, Keys, Model, agrees, omits_ranges, without_ranges};
use crate::checkers::Violation;
use crate::checkers::access::AuthVersion;
use crate::checkers::rights::{Rights, Who, is_auth_error};
use crate::history::{Call, Log};

const CHECKER: &str = "model";

/// The number of revisions between two cached model states.
const KEEP_EVERY: usize = 64;

/// A log entry that contains a request.
#[derive(Debug, Clone, PartialEq)]
pub struct Logged {
    /// The index of the entry.
    pub index: LogIndex,
    /// The term of the entry.
    pub term: Term,
    /// The id of the request.
    pub request: RequestId,
    /// The user who sent the request.
    pub who: Who,
    /// The key or lease request; `None` for any other request.
    pub call: Option<Call>,
    /// The entry's lease checkpoints, as remaining seconds. 0 clears the earlier checkpoints.
    pub checkpoints: Vec<(LeaseId, i64)>,
    /// The request, if it changes users or roles.
    auth_request: Option<Box<InternalRaftRequest>>,
    /// The request, if it concerns a `NOSPACE` alarm. No other alarm is simulated.
    alarm: Option<AlarmRequest>,
}

/// Decodes the requests of a log, in order.
///
/// # Errors
/// The log has a gap, an entry is not a valid request, or two requests have the same ID.
pub fn logged(log: &Log) -> Result<Vec<Logged>, Violation> {
    let mut all = Vec::with_capacity(log.entries.len());
    let mut ids = BTreeMap::new();
    let mut before: Option<LogIndex> = None;
    for (&index, entry) in &log.entries {
        if before.is_some_and(|before| before.next() != index) {
            return Err(Violation::new(CHECKER, format!("no entry before entry {index}")));
        }
        before = Some(index);
        let found = decode(index, entry)
            .map_err(|what| Violation::new(CHECKER, format!("entry {index}: {what}")))?;
        let Some(found) = found else { continue };
        if let Some(first) = ids.insert(found.request, index) {
            let what =
                format!("request {} is applied twice, as entry {first} and {index}", found.request);
            return Err(Violation::new(CHECKER, what));
        }
        all.push(found);
    }
    Ok(all)
}

fn decode(index: LogIndex, entry: &Entry) -> Result<Option<Logged>, String> {
    let data = entry.data.clone().unwrap_or_default();
    let term = Term(entry.term.unwrap_or_default());
    let (id, who, request) = match EntryType::try_from(entry.r#type.unwrap_or_default()) {
        Ok(EntryType::EntryNormal) if data.is_empty() => return Ok(None),
        Ok(EntryType::EntryNormal) => {
            let request = InternalRaftRequest::decode(data).map_err(|error| error.to_string())?;
            let header = request.header.as_ref().map_or(0, |header| header.id);
            let id = if request.id != 0 { request.id } else { header };
            if id == 0 {
                return Err("a request without an id".into());
            }
            let header = request.header.clone().unwrap_or_default();
            (id, Who { user: header.username, revision: header.auth_revision }, request)
        }
        Ok(EntryType::EntryConfChange) => {
            let change = ConfChange::decode(data).map_err(|error| error.to_string())?;
            // The founding members are added by entries without a request ID.
            if change.id() == 0 {
                return Ok(None);
            }
            (change.id(), Who::default(), InternalRaftRequest::default())
        }
        kind => return Err(format!("an entry of type {kind:?}")),
    };
    let auth_request = Rights::is_about(&request).then(|| Box::new(request.clone()));
    let checkpoints = request.lease_checkpoint.iter().flat_map(|it| &it.checkpoints);
    let checkpoints = checkpoints.map(|it| (LeaseId(it.id), it.remaining_ttl)).collect();
    let (alarm, call, request) = (request.alarm, call(request), RequestId(id));
    Ok(Some(Logged { index, term, request, who, call, checkpoints, auth_request, alarm }))
}

fn call(request: InternalRaftRequest) -> Option<Call> {
    let InternalRaftRequest { put, delete_range, txn, compaction, .. } = request;
    let (grant, revoke) = (request.lease_grant, request.lease_revoke);
    put.map(Call::Put)
        .or(delete_range.map(Call::DeleteRange))
        .or(txn.map(Call::Txn))
        .or(compaction.map(Call::Compact))
        .or(grant.map(Call::LeaseGrant))
        .or(revoke.map(Call::LeaseRevoke))
}

/// The changes of one revision, and the request that made them.
#[derive(Debug, Clone)]
struct Made {
    by: RequestId,
    changes: Arc<[Change]>,
    /// The latest compacted revision when this revision was created.
    compacted: i64,
}

/// The expected history, as the model computes it from the log.
#[derive(Debug, Clone)]
pub struct Truth {
    /// The revisions from 2 on. A new cluster starts at revision 1.
    made: Vec<Made>,
    /// The compactions, each with the time at which a member first applied it.
    compactions: Vec<(Revision, Moment)>,
    /// Cached model states, [`KEEP_EVERY`] revisions apart.
    states: Vec<Model>,
    newest: Model,
    rights: Rights,
    /// Every state that users and roles have had.
    pub all_rights: BTreeMap<AuthVersion, Rights>,
    /// The members whose `NOSPACE` alarm is active.
    full_members: BTreeSet<u64>,
    completed: Vec<(RequestId, Response)>,
}

impl Truth {
    /// Replays a log.
    ///
    /// # Errors
    /// A request occurs twice in the log, or its outcome differs from the model's.
    pub fn of(log: &Log) -> Result<Self, Violation> {
        let newest = Model::new();
        let states = vec![newest.clone()];
        let mut truth = Self {
            made: Vec::new(),
            compactions: Vec::new(),
            states,
            newest,
            rights: Rights::default(),
            all_rights: [((1, false), Rights::default())].into(),
            full_members: BTreeSet::new(),
            completed: Vec::new(),
        };
        let all = logged(log)?;
        for entry in &all {
            if let Some(call) = &entry.call {
                truth.replay(log, entry, call)?;
            }
            if let Some(alarm) = entry.alarm {
                match alarm.action() {
                    AlarmAction::Activate => truth.full_members.insert(alarm.member_id),
                    AlarmAction::Deactivate => truth.full_members.remove(&alarm.member_id),
                    AlarmAction::Get => false,
                };
            }
            if let Some(auth_request) = &entry.auth_request
                && matches!(log.outcomes.get(&entry.request), Some(Ok(_)))
            {
                truth.rights.follow(auth_request);
                let rights = truth.rights.clone();
                truth.all_rights.insert((rights.revision, rights.is_enabled), rights);
            }
        }
        let ids: BTreeSet<RequestId> = all.iter().map(|entry| entry.request).collect();
        for (id, outcome) in &log.outcomes {
            // An empty outcome may belong to an entry that is not a request.
            if *outcome != Ok(Response::Empty) && !ids.contains(id) {
                let what = format!("request {id} has an outcome, but is not in the log");
                return Err(Violation::new(CHECKER, what));
            }
        }
        Ok(truth)
    }

    fn replay(&mut self, log: &Log, entry: &Logged, call: &Call) -> Result<(), Violation> {
        let before = self.newest.revision();
        let compacted = self.newest.compacted;
        let seen = log.outcomes.get(&entry.request);
        let seen = seen.map(|seen| seen.as_ref().map_err(|error| *error));
        let was_denied = matches!(seen, Some(Err(error)) if is_auth_error(error));
        // An alarm is checked before the permissions.
        let is_full = !self.full_members.is_empty() && takes_space(call);
        if was_denied != (!is_full && self.rights.bar(&entry.who, call, self.newest.keys.values()))
        {
            let (index, who, done) =
                (entry.index, &entry.who, if was_denied { "refused" } else { "done" });
            let what =
                format!("entry {index} by {who:?} is {done}: {}, {:?}", short(call), self.rights);
            return Err(Violation::new("rights", what));
        }
        if was_denied {
            return Ok(());
        }
        let predicted = if is_full { Err(ApplyError::NoSpace) } else { self.newest.apply(call) };
        let completed = predicted.as_ref().ok().filter(|predicted| {
            matches!(seen, Some(Ok(it)) if omits_ranges(it) && *it == without_ranges(predicted))
        });
        if let Some(response) = completed {
            self.completed.push((entry.request, response.clone()));
        } else if !seen.is_some_and(|seen| agrees(&predicted, seen)) {
            let (index, id) = (entry.index, entry.request);
            let what = format!(
                "entry {index}, request {id}: {} must be answered {}, was answered {}",
                short(call),
                short(&predicted),
                seen.map_or_else(|| "nothing".into(), |seen| short(&seen)),
            );
            return Err(Violation::new(CHECKER, what));
        }
        if self.newest.revision() != before {
            let changes =
                self.newest.past.as_ref().map(|past| Arc::clone(&past.changes)).unwrap_or_default();
            self.made.push(Made { by: entry.request, changes, compacted });
            if self.made.len().is_multiple_of(KEEP_EVERY) {
                self.states.push(self.newest.clone());
            }
        }
        if self.newest.compacted != compacted {
            let members = (entry.index, MemberId::NONE)..(entry.index.next(), MemberId::NONE);
            let first = log.applied.range(members).map(|(_, at)| *at).min();
            self.compactions.push((self.newest.compacted(), first.unwrap_or_default()));
        }
        Ok(())
    }

    /// The model's responses to the requests for which no member has shown a whole response.
    pub fn completed(&self) -> impl Iterator<Item = (RequestId, &Response)> {
        self.completed.iter().map(|(id, response)| (*id, response))
    }

    /// The newest revision.
    pub fn revision(&self) -> Revision {
        self.newest.revision()
    }

    /// The key space after the last entry.
    pub fn newest(&self) -> &Model {
        &self.newest
    }

    /// The compactions that some member had applied at `when`.
    pub fn compactions(&self, when: Moment) -> impl Iterator<Item = Revision> {
        self.compactions.iter().filter(move |(_, at)| *at <= when).map(|(revision, _)| *revision)
    }

    fn at(&self, revision: Revision) -> Option<&Made> {
        usize::try_from(revision.get() - 2).ok().and_then(|at| self.made.get(at))
    }

    /// The changes of a revision, in order. Empty if the revision does not exist.
    pub fn changes(&self, revision: Revision) -> &[Change] {
        self.at(revision).map_or(&[], |made| &made.changes)
    }

    /// The request that made a revision.
    pub fn maker(&self, revision: Revision) -> Option<RequestId> {
        self.at(revision).map(|made| made.by)
    }

    /// The key space when `revision` was the newest, without later compactions and without leases.
    /// Returns `None` if the revision does not exist.
    pub fn model_at(&self, revision: Revision) -> Option<Model> {
        let made = usize::try_from(revision.get() - 1).ok().filter(|at| *at <= self.made.len())?;
        let mut model = self.states[made / KEEP_EVERY].clone();
        for step in &self.made[made - made % KEEP_EVERY..made] {
            model.redo(&step.changes);
        }
        model.compacted =
            self.at(revision).map_or(Revision::NEVER.get(), |reached| reached.compacted);
        Some(model)
    }

    /// Every key that existed at `revision`.
    pub fn keys_at(&self, revision: Revision) -> Option<Keys> {
        self.model_at(revision).map(|model| model.keys().clone())
    }
}

/// Whether a `NOSPACE` alarm stops the request.
fn takes_space(call: &Call) -> bool {
    fn has_put(txn: &TxnRequest) -> bool {
        txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
            Some(Request::RequestTxn(nested)) => has_put(nested),
            request => matches!(request, Some(Request::RequestPut(_))),
        })
    }
    match call {
        Call::Txn(txn) => has_put(txn),
        call => matches!(call, Call::Put(_) | Call::LeaseGrant(_)),
    }
}

/// Truncates a value's debug output for a one-line message.
pub(crate) fn short(what: &impl std::fmt::Debug) -> String {
    const CHARS_MAX: usize = 400;
    let text = format!("{what:?}");
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
