//! Handles the receipts from the log worker and the apply worker.
//!
//! *Invariant.* Receipts come in the order of their effects.

use base::{LogIndex, mutant};
use proto::raftpb::{ConfChange, ConfChangeType, Entry, Message, MessageType};

use super::Node;
use super::work::Logging;
use crate::effect::{Completion, LogEffect};
use crate::input::{ApplyReceipt, LogReceipt};

impl Node {
    pub(super) fn logged(&mut self, receipt: LogReceipt) {
        let Some(logging) = self.log.writes.pop_front() else {
            panic!("got a log receipt, but no log effect is outstanding");
        };
        self.log.silent_ticks = 0;
        match (logging, receipt) {
            (
                Logging::Append { commit, must_sync, after, done },
                LogReceipt::Appended { synced },
            ) => {
                assert!(
                    synced || !must_sync,
                    "an append that must be synced was reported unsynced"
                );
                self.log.written_commit = commit;
                if synced {
                    self.log.synced_commit = self.log.written_commit;
                }
                // These messages have waited for the disk. A vote that is lost in a crash could
                // give a term two leaders, and a lost append could lose a committed entry.
                for message in after {
                    if message.to() == self.config.member.0 {
                        let _dropped = self.raft.step(message);
                    } else if !self.withholds(&message) {
                        self.effects.send.push(message);
                    }
                }
                self.raft.appended(&done);
                if let Some(at) = done.snapshot {
                    self.snapshot_logged(at);
                }
            }
            (Logging::Sync(commit), LogReceipt::Synced) => {
                // The sync does not cover commit indexes that were queued after it. Counting them
                // would let the database get ahead of the log.
                (self.log.written_commit, self.log.synced_commit) = (commit, commit);
                self.log.is_syncing = false;
            }
            (Logging::Snapshot(lent), LogReceipt::Snapshotted) => {
                self.log.synced_commit = self.log.written_commit;
                if let Some(at) = lent {
                    self.snapshot_logged(at);
                }
            }
            (_, receipt) => panic!("log receipt {receipt:?} out of order"),
        }
    }

    /// Whether `message` is an acknowledgement that must be dropped, because too many entries wait
    /// to be applied. The leader then stops at the end of its window, and asks again after each
    /// heartbeat. Only a member that can apply entries without further appends may make it wait.
    fn withholds(&self, message: &Message) -> bool {
        let log = self.raft.log();
        let count = log.last().index.0 - log.applied().max(log.base().index).0;
        let bytes = self.unapplied.0 as u64 + count * size_of::<Entry>() as u64;
        let can_apply = log.applied() < log.committed() && !self.is_damaged();
        mutant!(AcknowledgeUnapplied, return false);
        message.r#type() == MessageType::MsgAppResp
            && can_apply
            && bytes > self.config.bounds.unapplied_bytes as u64
    }

    pub(super) fn applied(&mut self, receipt: ApplyReceipt) {
        match receipt {
            ApplyReceipt::Entries { index, conf_changes, finished, force_snapshot, pending } => {
                let Some(applying) = self.applying.pop_front() else {
                    panic!("got an apply receipt, but no entries are being applied");
                };
                assert_eq!(applying.upto, index, "apply receipt out of order");
                self.unapplied.0 = self.unapplied.0.saturating_sub(applying.bytes);
                if !self.is_before_snapshot(index) {
                    self.change_configuration(&conf_changes);
                }
                self.raft.applied(index);
                for id in finished {
                    if !self.proposals.in_flight.remove(id)
                        && self.own_proposals.finished(id, self.now)
                    {
                        self.completions.push(Completion::Published);
                    }
                }
                // Do this after the finished proposals are forgotten. A proposal in this batch
                // could otherwise count as lost, and be applied twice.
                if let Some(term) = self.raft.log().term(index) {
                    self.report_lost(term);
                }
                if force_snapshot {
                    self.commits.force_snapshot();
                }
                self.commits.set_pending(pending, self.now);
                self.compact_log(index);
            }
            ApplyReceipt::Frozen { upto, pending } => {
                self.commits.frozen(upto);
                self.commits.set_pending(pending, self.now);
            }
            ApplyReceipt::Installed { index, pending } => {
                assert_eq!(
                    self.snapshots.installing.take(),
                    Some(index),
                    "install receipt out of order"
                );
                self.raft.applied(index);
                self.commits.installed(index);
                self.commits.set_pending(pending, self.now);
                self.snapshots.compacted_at = index;
                // Perform the release that was deferred during the installation.
                self.effects.log.extend(self.snapshots.release_at.take().map(LogEffect::Release));
                self.generation.0 += 1;
                self.repaired(index);
            }
            ApplyReceipt::Changed { pending } => self.commits.set_pending(pending, self.now),
        }
    }

    /// Whether a received snapshot covers the entry at `index`, so that the snapshot's
    /// configuration supersedes the entry's. A snapshot that arrived in this very turn is not in
    /// `restored` yet, but is already the base of raft's log.
    fn is_before_snapshot(&self, index: LogIndex) -> bool {
        mutant!(ChangeAfterSnapshot, return index <= self.snapshots.restored);
        index <= self.snapshots.restored.max(self.raft.log().base().index)
    }

    pub(super) fn change_configuration(&mut self, changes: &[ConfChange]) {
        for change in changes {
            self.changed_at = self.raft.status().committed;
            // The store has already rejected any invalid change, so an error here is a bug.
            if let Err(error) = self.raft.apply_conf_change(change) {
                panic!("raft rejects the applied configuration change {change:?}: {error}");
            }
            let removes = change.r#type() == ConfChangeType::ConfChangeRemoveNode;
            if removes && change.node_id() == self.config.member.0 {
                self.removed = Some(self.now);
            }
        }
    }
}
