//! The safety properties of raft, checked by an observer of all members.
//!
//! *Invariants checked* (Ongaro, figure 3.2). Each term has at most one leader. Entries with the
//! same index and term are identical. A leader has every entry that any member has applied. All
//! members apply the same entry at each index, once and in order. In addition, a request has the
//! same outcome on all members, except for the ranges that members without its caller omit. A
//! rejected request is never applied.
//!
//! *Absent.* The meaning of entries.

use std::collections::{BTreeMap, BTreeSet};

use base::{LogIndex, MemberId, RequestId, Term};
use proto::raftpb::Entry;
use store::{ApplyError, Response};

use super::Violation;
use super::model::{omits_ranges, without_ranges};
use crate::coverage::{Coverage, Mark};
use crate::history::Log;
use crate::member::Member;

const NAME: &str = "raft";

/// Observes all members.
#[derive(Debug, Default)]
pub struct Observer {
    leaders: BTreeMap<Term, MemberId>,
    /// The entries that any member was given for its log, by index and term.
    logged: BTreeMap<(u64, u64), Entry>,
    /// The lowest term in which any member applied each entry; it was committed by that term.
    decided: BTreeMap<LogIndex, Term>,
    /// The last index that each member has applied since its start.
    applied: BTreeMap<MemberId, LogIndex>,
    refused: BTreeSet<RequestId>,
}

fn wrong<T>(what: String) -> Result<T, Violation> {
    Err(Violation::new(NAME, what))
}

impl Observer {
    /// Records entries that a member is about to write to its log.
    pub fn logs(&mut self, id: MemberId, entries: &[Entry]) -> Result<(), Violation> {
        for entry in entries {
            let at = (entry.index(), entry.term());
            let known = self.logged.entry(at).or_insert_with(|| entry.clone());
            if known.data() != entry.data() || known.r#type() != entry.r#type() {
                return wrong(format!(
                    "entry {at:?} differs between member {id} and other members"
                ));
            }
        }
        Ok(())
    }

    /// Records entries that a member has applied while in `term`.
    pub fn applies(
        &mut self,
        (id, term): (MemberId, Term),
        entries: Vec<Entry>,
        log: &mut Log,
    ) -> Result<(), Violation> {
        for entry in entries {
            let index = LogIndex(entry.index());
            let decided = self.decided.entry(index).or_insert(term);
            *decided = term.min(*decided);
            let known = log.entries.entry(index).or_insert_with(|| entry.clone());
            let is_same = (known.term(), known.data(), known.r#type())
                == (entry.term(), entry.data(), entry.r#type());
            if !is_same {
                return wrong(format!("member {id} applies a different entry at index {index}"));
            }
            if let Some(last) = self.applied.insert(id, index)
                && index != LogIndex(last.0 + 1)
            {
                return wrong(format!("member {id} applies entry {index} after {last}"));
            }
        }
        Ok(())
    }

    /// Resets a member's applied index after a start or a snapshot installation.
    pub fn begins(&mut self, id: MemberId) {
        self.applied.remove(&id);
    }

    /// Records the outcome of an applied request.
    pub fn answers(
        &mut self,
        request: RequestId,
        result: &Result<Response, ApplyError>,
        log: &mut Log,
    ) -> Result<(), Violation> {
        if self.refused.contains(&request) {
            return wrong(format!("request {request} was refused, and is applied"));
        }
        let known = log.outcomes.entry(request).or_insert_with(|| result.clone());
        let is_part = |part, of| omits_ranges(part) && *part == without_ranges(of);
        match (&*known, result) {
            (known, result) if known == result => {}
            (Ok(full), Ok(part)) if is_part(part, full) => {}
            (Ok(part), Ok(full)) if is_part(part, full) => *known = result.clone(),
            _ => {
                return wrong(format!("request {request} has two outcomes: {known:?}, {result:?}"));
            }
        }
        Ok(())
    }

    /// Records a rejected request, which must never be applied.
    pub fn refuses(&mut self, request: RequestId, log: &Log) -> Result<(), Violation> {
        self.refused.insert(request);
        if log.outcomes.contains_key(&request) {
            return wrong(format!("request {request} is applied, and was refused"));
        }
        Ok(())
    }

    /// Checks a member after each of its steps.
    pub fn check_member(
        &mut self,
        member: &Member,
        log: &Log,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        let raft = member.node().raft().status();
        if raft.role != raft::Role::Leader {
            return Ok(());
        }
        let leader = *self.leaders.entry(raft.term).or_insert_with(|| {
            coverage.add(Mark::LeaderChanged);
            MemberId::NONE
        });
        if leader == MemberId::NONE {
            self.leaders.insert(raft.term, member.id);
            return self.is_complete(member, log);
        }
        if leader != member.id {
            return wrong(format!("{leader} and {} both lead in term {}", member.id, raft.term));
        }
        Ok(())
    }

    /// Checks that a new leader has every applied entry. A member that learns late of its victory
    /// may lack entries of later terms, but can no longer commit anything.
    fn is_complete(&self, member: &Member, log: &Log) -> Result<(), Violation> {
        let own = member.node().raft().log();
        let leads_in = member.node().raft().status().term;
        for (index, entry) in log.entries.range(LogIndex(own.base().index.0 + 1)..) {
            if self.decided.get(index).is_some_and(|decided| *decided > leads_in) {
                continue;
            }
            if own.term(*index) != Some(Term(entry.term())) {
                let (id, term) = (member.id, own.term(*index));
                let of = entry.term();
                return wrong(format!(
                    "leader {id} has term {term:?} at index {index}, but term {of} was applied"
                ));
            }
        }
        Ok(())
    }
}
