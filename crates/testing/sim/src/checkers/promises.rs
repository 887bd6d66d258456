//! Checks at each start that a member's disk has everything that the member promised to keep.
//!
//! *Invariants checked.* After any crash or power loss, the term is at least the last synced term,
//! the vote of that term is unchanged, and every synced entry is present or was replaced by an
//! entry of a later term. A sent message is a promise even if no sync was reported: a granted vote,
//! or entries acknowledged to the leader of the current term. The same holds for a damaged disk, if
//! the member starts at all.
//!
//! *Absent.* The effect on other members: [`super::raft`].

use std::collections::BTreeMap;

use base::MemberId;
use node::LogEffect;
use proto::raftpb::{Entry, HardState, Message, MessageType, Snapshot};

use super::Violation;

const NAME: &str = "promises";

/// The state that one member's disk must contain.
#[derive(Debug, Default)]
pub struct Promises {
    term: u64,
    vote: u64,
    /// Index and term of the entries after the last snapshot.
    entries: BTreeMap<u64, u64>,
    /// The writes that are not yet known to be synced.
    written: Vec<LogEffect>,
    /// The last vote for another member: its term, and the candidate.
    voted: (u64, u64),
    /// The term and the index of the last acknowledgement sent to a leader.
    acknowledged: (u64, u64),
}

impl Promises {
    /// Records a write to the log.
    pub fn logged(&mut self, effect: LogEffect, synced: bool) {
        self.written.push(effect);
        if synced {
            for effect in std::mem::take(&mut self.written) {
                self.keep(effect);
            }
        }
    }

    /// Records the promise in a message that the member has sent.
    pub fn sent(&mut self, message: &Message) {
        if message.reject() {
            return;
        }
        match message.r#type() {
            MessageType::MsgVoteResp => self.voted = (message.term(), message.to()),
            MessageType::MsgAppResp => {
                let position = (message.term(), message.index());
                self.acknowledged = self.acknowledged.max(position);
            }
            _ => {}
        }
    }

    fn keep(&mut self, effect: LogEffect) {
        match effect {
            LogEffect::Append { snapshot, entries, hard_state, .. } => {
                if let Some(snapshot) = snapshot {
                    self.replace(&snapshot);
                }
                self.append(&entries);
                self.vote(hard_state);
            }
            LogEffect::Snapshot(snapshot) | LogEffect::RecordSnapshot(snapshot) => {
                let index = index_of(&snapshot);
                self.entries = self.entries.split_off(&(index + 1));
            }
            LogEffect::CommitIndex(_)
            | LogEffect::Sync
            | LogEffect::Release(_)
            | LogEffect::Discard(_)
            | LogEffect::Purge(..)
            | LogEffect::Read(_) => {}
        }
    }

    fn replace(&mut self, snapshot: &Snapshot) {
        let index = index_of(snapshot);
        // Entries before the snapshot are not needed, and those after it may conflict with it.
        self.entries.clear();
        let term = snapshot.metadata.as_ref().map_or(0, |metadata| metadata.term());
        self.entries.insert(index, term);
    }

    fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        self.entries.split_off(&first.index());
        self.entries.extend(entries.iter().map(|entry| (entry.index(), entry.term())));
    }

    fn vote(&mut self, state: Option<HardState>) {
        if let Some(state) = state {
            (self.term, self.vote) = (state.term(), state.vote());
        }
    }

    /// Checks the state that a member found at its start against its promises.
    pub fn keeps(&mut self, id: MemberId, found: &raft::Restored) -> Result<(), Violation> {
        self.written.clear();
        let wrong = |what: String| Err(Violation::new(NAME, format!("member {id} {what}")));
        let (term, vote) = (found.hard_state.term(), found.hard_state.vote());
        if term < self.term {
            return wrong(format!("was in term {}, and starts in term {term}", self.term));
        }
        if term == self.term && self.vote != 0 && vote != self.vote {
            return wrong(format!("voted for {:x} in term {term}, then for {vote:x}", self.vote));
        }
        if term < self.voted.0 || (term == self.voted.0 && vote != self.voted.1) {
            let (gave, to) = self.voted;
            return wrong(format!("gave its vote of term {gave} to {to:x}, and forgot it"));
        }
        let base = found.base.index.get();
        let end = found.entries.last().map_or(base, Entry::index);
        if term < self.acknowledged.0 || (term == self.acknowledged.0 && end < self.acknowledged.1)
        {
            let (of, upto) = self.acknowledged;
            return wrong(format!(
                "acknowledged entry {upto} in term {of}, but its log ends at {end}"
            ));
        }
        let last = found.entries.last().map_or(found.base.term.get(), Entry::term);
        for (index, term) in self.entries.range(base + 1..) {
            let at = usize::try_from(index - base - 1).unwrap_or(usize::MAX);
            let there = found.entries.get(at).map_or(last, Entry::term);
            let is_present = found.entries.get(at).is_some() && there >= *term;
            let is_replaced = last > *term;
            if !is_present && !is_replaced {
                return wrong(format!("had synced entry {index} of term {term}, which is gone"));
            }
        }
        (self.term, self.vote) = (term, vote);
        Ok(())
    }
}

fn index_of(snapshot: &Snapshot) -> u64 {
    snapshot.metadata.as_ref().map_or(0, |metadata| metadata.index())
}

#[cfg(test)]
mod tests {
    use base::{LogIndex, Term};

    use super::*;

    fn entry(index: u64, term: u64) -> Entry {
        Entry { index: Some(index), term: Some(term), ..Entry::default() }
    }

    fn state(term: u64, vote: u64) -> HardState {
        HardState { term: Some(term), vote: Some(vote), commit: Some(0) }
    }

    fn append(entries: Vec<Entry>, hard_state: Option<HardState>) -> LogEffect {
        LogEffect::Append { snapshot: None, entries, hard_state, must_sync: true }
    }

    fn found(entries: Vec<Entry>, hard_state: HardState) -> raft::Restored {
        let base = raft::Position { index: LogIndex(0), term: Term(0) };
        raft::Restored { base, conf_state: Default::default(), hard_state, entries }
    }

    fn promised() -> Promises {
        let mut promises = Promises::default();
        let entries = vec![entry(1, 1), entry(2, 1)];
        promises.logged(append(entries, Some(state(2, 7))), true);
        promises
    }

    #[test]
    fn what_was_synced_must_be_there() {
        let all = || vec![entry(1, 1), entry(2, 1)];
        let keeps = |entries, state| promised().keeps(MemberId(1), &found(entries, state));
        assert_eq!(keeps(all(), state(2, 7)), Ok(()));
        assert_eq!(keeps(all(), state(3, 1)), Ok(()));
        assert!(keeps(all(), state(1, 7)).is_err());
        assert!(keeps(all(), state(2, 8)).is_err());
        assert!(keeps(vec![entry(1, 1)], state(2, 7)).is_err());
        assert_eq!(keeps(vec![entry(1, 2)], state(2, 7)), Ok(()));
    }

    #[test]
    fn what_was_sent_to_others_must_be_there() {
        let message = |kind: MessageType, term, index| Message {
            r#type: Some(kind.into()),
            to: Some(7),
            term: Some(term),
            index: Some(index),
            ..Message::default()
        };
        let promises = || {
            let mut promises = Promises::default();
            promises.sent(&message(MessageType::MsgVoteResp, 3, 0));
            promises.sent(&message(MessageType::MsgAppResp, 3, 2));
            let refusal = message(MessageType::MsgVoteResp, 4, 0);
            promises.sent(&Message { reject: Some(true), ..refusal });
            promises
        };
        let keeps = |entries, state| promises().keeps(MemberId(1), &found(entries, state));
        let all = || vec![entry(1, 1), entry(2, 1)];
        assert_eq!(keeps(all(), state(3, 7)), Ok(()));
        assert_eq!(keeps(Vec::new(), state(4, 0)), Ok(()));
        assert!(keeps(all(), state(2, 7)).is_err());
        assert!(keeps(all(), state(3, 8)).is_err());
        assert!(keeps(vec![entry(1, 1)], state(3, 7)).is_err());
    }

    #[test]
    fn what_was_only_written_may_be_gone() {
        let mut promises = promised();
        promises.logged(append(vec![entry(3, 2)], None), false);
        let left = found(vec![entry(1, 1), entry(2, 1)], state(2, 7));
        assert_eq!(promises.keeps(MemberId(1), &left), Ok(()));
        let mut promises = promised();
        promises.logged(append(vec![entry(3, 2)], None), false);
        promises.logged(LogEffect::Sync, true);
        assert!(promises.keeps(MemberId(1), &left).is_err());
    }
}
