//! The log, replayed through the model: the expected history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{LogIndex, RequestId, Revision, Term};
use prost::Message;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, InternalRaftRequest};
use proto::raftpb::{ConfChange, Entry, EntryType};
use store::{ApplyError, Response};

use super::{Change, Keys, Model, agrees};
use crate::checkers::Violation;
use crate::checkers::rights::{Rights, Who, is_barred};
use crate::history::{Call, Log};

const CHECKER: &str = "model";

/// Revisions between two stored states.
const KEEP_EVERY: usize = 64;

/// An entry that holds a request.
#[derive(Debug, Clone, PartialEq)]
pub struct Logged {
    /// Its index.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The id of the request.
    pub request: RequestId,
    /// The caller.
    pub who: Who,
    /// The call for keys and leases; `None` for everything else.
    pub call: Option<Call>,
    /// The request about users and roles, if it is one.
    auth_request: Option<Box<InternalRaftRequest>>,
    /// The request about a member's `NOSPACE` alarm, if it is one. No other alarm is simulated.
    alarm: Option<AlarmRequest>,
}

/// The requests of a log, in order.
///
/// # Errors
/// Its index is behind a gap, it is no request, or it has the id of another one.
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
            // The first members of a cluster are not added by a request.
            if change.id() == 0 {
                return Ok(None);
            }
            (change.id(), Who::default(), InternalRaftRequest::default())
        }
        kind => return Err(format!("an entry of type {kind:?}")),
    };
    let auth_request = Rights::is_about(&request).then(|| Box::new(request.clone()));
    let (alarm, call) = (request.alarm, call(request));
    Ok(Some(Logged { index, term, request: RequestId(id), who, call, auth_request, alarm }))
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

/// One revision.
#[derive(Debug, Clone)]
struct Made {
    by: RequestId,
    changes: Arc<[Change]>,
    /// The newest compaction when it was made.
    compacted: i64,
}

/// The result of the log, by the model.
#[derive(Debug, Clone)]
pub struct Truth {
    /// The first is revision 2: a new cluster has 1.
    made: Vec<Made>,
    compactions: Vec<Revision>,
    /// States, [`KEEP_EVERY`] revisions apart.
    states: Vec<Model>,
    newest: Model,
    rights: Rights,
    /// The members whose `NOSPACE` alarm is active.
    full_members: BTreeSet<u64>,
}

impl Truth {
    /// Replays a log.
    ///
    /// # Errors
    /// A request is in the log twice, or had another outcome than it must have had.
    pub fn of(log: &Log) -> Result<Self, Violation> {
        let newest = Model::new();
        let states = vec![newest.clone()];
        let mut truth = Self {
            made: Vec::new(),
            compactions: Vec::new(),
            states,
            newest,
            rights: Rights::default(),
            full_members: BTreeSet::new(),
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
            }
        }
        let ids: BTreeSet<RequestId> = all.iter().map(|entry| entry.request).collect();
        for (id, outcome) in &log.outcomes {
            // An entry without an answer may be no request at all.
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
        let was_barred = matches!(seen, Some(Err(error)) if is_barred(error));
        if was_barred != self.rights.bar(&entry.who, call, self.newest.keys.values()) {
            let (index, who, done) =
                (entry.index, &entry.who, if was_barred { "refused" } else { "done" });
            let what =
                format!("entry {index} by {who:?} is {done}: {}, {:?}", short(call), self.rights);
            return Err(Violation::new("rights", what));
        }
        if was_barred {
            return Ok(());
        }
        // Scenarios with a quota send no transactions.
        let predicted = match call {
            Call::Put(_) | Call::LeaseGrant(_) if !self.full_members.is_empty() => {
                Err(ApplyError::NoSpace)
            }
            _ => self.newest.apply(call),
        };
        if !seen.is_some_and(|seen| agrees(&predicted, seen)) {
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
            self.compactions.push(self.newest.compacted());
        }
        Ok(())
    }

    /// The newest revision.
    pub fn revision(&self) -> Revision {
        self.newest.revision()
    }

    /// The key space at the end.
    pub fn newest(&self) -> &Model {
        &self.newest
    }

    /// The compactions, in order.
    pub fn compactions(&self) -> &[Revision] {
        &self.compactions
    }

    fn at(&self, revision: Revision) -> Option<&Made> {
        usize::try_from(revision.get() - 2).ok().and_then(|at| self.made.get(at))
    }

    /// The changes of a revision, in order; none for one that is not there.
    pub fn changes(&self, revision: Revision) -> &[Change] {
        self.at(revision).map_or(&[], |made| &made.changes)
    }

    /// The request that made a revision.
    pub fn maker(&self, revision: Revision) -> Option<RequestId> {
        self.at(revision).map(|made| made.by)
    }

    /// The key space when `revision` was the newest one, with no compaction that came after it;
    /// without its leases. `None` for a revision that is not there.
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

/// The beginning of a value's debug output, for a message of one line.
pub(crate) fn short(what: &impl std::fmt::Debug) -> String {
    const CHARS_MAX: usize = 400;
    let text = format!("{what:?}");
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
