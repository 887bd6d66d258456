//! Proposals: followers forward them, and the leader appends them to its log.
//!
//! *Invariants.*
//! 1. The entries of one proposal are appended together or not at all.
//! 2. A configuration change is appended only when all earlier changes are applied, unless
//!    validation is disabled.
//!
//! *Contract.* `raft.go` of go.etcd.io/raft v3.7.0.

use base::{MemberId, mutant};
use bytes::Bytes;
use prost::Message as _;
use proto::raftpb::{ConfChange, ConfChangeV2, Entry, EntryType, Message, MessageType};
use thiserror::Error;

use crate::confchange;
use crate::core::{Raft, Role};
use crate::log::Position;
use crate::message;

/// The reasons why a proposal is dropped. Unless it is malformed, it may be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// No leader is known.
    #[error("no leader")]
    NoLeader,
    /// A leadership transfer is in progress.
    #[error("leadership is being transferred")]
    Transferring,
    /// This member has been removed.
    #[error("this member has been removed from the configuration")]
    Removed,
    /// The configuration change cannot be decoded.
    #[error("malformed configuration change")]
    Malformed,
}

impl Raft {
    /// Proposes `data`. A leader returns the position of the new entry. A follower forwards the
    /// proposal to the leader and returns `None`.
    pub fn propose(&mut self, data: Bytes) -> Result<Option<Position>, ProposeError> {
        self.propose_entries(vec![normal_entry(data)], MemberId::NONE)
    }

    /// Proposes a configuration change. If an earlier change is not applied yet, the leader appends
    /// an empty entry instead.
    pub fn propose_conf_change(
        &mut self,
        change: &ConfChange,
    ) -> Result<Option<Position>, ProposeError> {
        self.propose_entries(vec![conf_change_entry(change)], MemberId::NONE)
    }

    /// Proposes a change of any number of members; a change without members leaves the joint
    /// configuration. If the change is invalid for the current configuration, the leader appends an
    /// empty entry instead.
    pub fn propose_conf_change_v2(
        &mut self,
        change: &ConfChangeV2,
    ) -> Result<Option<Position>, ProposeError> {
        let entry = change_entry(EntryType::EntryConfChangeV2, change.encode_to_vec());
        self.propose_entries(vec![entry], MemberId::NONE)
    }

    /// Proposes entries on behalf of the member `from`.
    pub(crate) fn propose_entries(
        &mut self,
        entries: Vec<Entry>,
        from: MemberId,
    ) -> Result<Option<Position>, ProposeError> {
        match self.role {
            Role::Leader => self.append_proposals(entries).map(Some),
            Role::Follower if self.leader != MemberId::NONE => {
                self.forward(entries, from);
                Ok(None)
            }
            _ => Err(ProposeError::NoLeader),
        }
    }

    fn forward(&mut self, entries: Vec<Entry>, from: MemberId) {
        let forward = message::to(self.leader, MessageType::MsgProp);
        let forward = Message { from: Some(from.0), entries, ..forward };
        mutant!(ForwardTwice, self.send(forward.clone()));
        self.send(forward);
    }

    /// Whether a configuration change may be proposed now. A leader would replace the change with
    /// an empty entry until it has applied the previous change, and the log that it had when
    /// elected.
    pub fn takes_changes(&self) -> bool {
        self.role != Role::Leader || self.conf_change_until <= self.log.applied()
    }

    fn append_proposals(&mut self, mut entries: Vec<Entry>) -> Result<Position, ProposeError> {
        if self.tracker.progress(self.config.id).is_none() {
            return Err(ProposeError::Removed);
        }
        // New entries could keep the transferee from catching up before the transfer times out.
        if self.transferee.is_some() {
            return Err(ProposeError::Transferring);
        }
        let first = self.log.last().index.next();
        let mut until = self.conf_change_until;
        for (entry, index) in entries.iter_mut().zip(first.0..) {
            if let Some(change) = change_of(entry)? {
                // Allow one pending change at a time. Members that are two changes apart can have
                // quorums that do not overlap, and so elect two leaders.
                let fits = until <= self.log.applied() && self.is_valid_change(&change);
                if fits || self.config.disable_conf_change_validation {
                    until.0 = index;
                } else {
                    let normal = EntryType::EntryNormal.into();
                    *entry = Entry { r#type: Some(normal), ..Entry::default() };
                }
            }
        }
        self.conf_change_until = until;
        self.append_own(entries);
        self.broadcast_append();
        Ok(Position { index: first, term: self.term })
    }

    /// Whether `change` is valid for the current configuration, which cannot change again before
    /// `change` is applied. An invalid change in the log would fail on every member.
    fn is_valid_change(&self, change: &ConfChangeV2) -> bool {
        confchange::leaves_joint(change) == change.changes.is_empty()
            && self.tracker.clone().change(change, self.log.last().index).is_ok()
    }

    /// Proposes to leave a joint configuration with `auto_leave`, once entering it is applied.
    pub(crate) fn maybe_leave_joint(&mut self) {
        let is_due = self.tracker.configuration().auto_leave
            && self.role == Role::Leader
            && self.log.applied() >= self.conf_change_until;
        if is_due {
            let kind = EntryType::EntryConfChangeV2.into();
            let leave = Entry { r#type: Some(kind), ..Entry::default() };
            // This fails only during a leadership transfer. Then the new leader proposes it, or
            // this leader retries when the next entry is applied.
            let _refused = self.append_proposals(vec![leave]);
        }
    }

    /// Appends the empty entry with which a new leader begins its term.
    pub(crate) fn append_empty(&mut self) {
        self.append_own(vec![Entry::default()]);
    }

    /// Appends entries as leader. The leader acknowledges them to itself once they are durable.
    fn append_own(&mut self, mut entries: Vec<Entry>) {
        for (entry, index) in entries.iter_mut().zip(self.log.last().index.next().0..) {
            entry.term = Some(self.term.0);
            entry.index = Some(index);
        }
        let last = self.log.extend(entries);
        let vote = message::to(self.config.id, MessageType::MsgAppResp);
        self.send(Message { index: Some(last.0), ..vote });
    }
}

/// The entry that proposes `data`.
pub fn normal_entry(data: Bytes) -> Entry {
    Entry { data: Some(data), ..Entry::default() }
}

/// The entry that proposes a configuration change.
pub fn conf_change_entry(change: &ConfChange) -> Entry {
    change_entry(EntryType::EntryConfChange, change.encode_to_vec())
}

fn change_entry(kind: EntryType, data: Vec<u8>) -> Entry {
    Entry { r#type: Some(kind.into()), data: Some(data.into()), ..Entry::default() }
}

/// Decodes the configuration change in `entry`; `None` for a normal entry.
fn change_of(entry: &Entry) -> Result<Option<ConfChangeV2>, ProposeError> {
    let change = match entry.r#type() {
        EntryType::EntryNormal => return Ok(None),
        EntryType::EntryConfChange => {
            proto::decode::<ConfChange>(entry.data()).map(|change| confchange::to_v2(&change))
        }
        EntryType::EntryConfChangeV2 => proto::decode::<ConfChangeV2>(entry.data()),
    };
    change.map(Some).map_err(|_| ProposeError::Malformed)
}
