//! Turns raft's output into effects: messages to send, entries to log and to apply, and database
//! commits. Each effect is produced only when the steps that it depends on are done.

use base::{LogIndex, mutant};
use proto::raftpb::{Message, MessageType};
use raft::Role;

use super::Node;
use super::work::{Applying, Install, Logging};
use crate::effect::{ApplyEffect, LogEffect};

/// The maximum encoded size of one batch of entries to apply; etcd's `MaxSizePerMsg`.
const APPLY_BYTES_MAX: usize = 1 << 20;

/// Batches of entries that the apply worker's queue may hold: enough to keep it busy, few enough
/// for the next batch to be large under load.
pub(super) const APPLYING_MAX: usize = 3;

impl Node {
    fn send_messages(&mut self, messages: Vec<Message>) {
        for mut message in messages {
            match message.r#type() {
                MessageType::MsgSnap => self.want_snapshot(message),
                _ => {
                    self.leadership.label(&mut message);
                    super::forwarding::announce(&mut message);
                    self.effects.send.push(message);
                }
            }
        }
    }

    pub(super) fn take_ready(&mut self) {
        // A leader that hears no quorum keeps its role while it waits for its disk. As in etcd, it
        // sends nothing meanwhile, so that the others can replace it.
        let is_silent = self.raft.is_quorum_in_doubt() && self.log.blocks_raft();
        if is_silent || !self.raft.has_ready() {
            return;
        }
        let ready = self.raft.ready();
        self.send_messages(ready.messages);
        for read in ready.reads {
            self.pause.note_read(&read.context);
            self.leases.confirm(&read.context, read.index);
            self.reads.found(&read);
        }
        if let Some(append) = ready.append {
            self.append(append);
        }
    }

    fn append(&mut self, append: raft::Append) {
        if let Some(state) = append.hard_state {
            self.log.queued_commit = self.log.queued_commit.max(LogIndex(state.commit()));
        }
        if let Some(state) = append.lone_commit_index() {
            return self.effects.log.push(LogEffect::CommitIndex(state));
        }
        let snapshot = append.snapshot.map(Box::new);
        if let (Some(snapshot), Some(index)) = (&snapshot, append.receipt.snapshot) {
            // This replaces any earlier snapshot whose installation has not begun.
            let snapshot = snapshot.clone();
            self.snapshots.install = Some(Install { snapshot, index, is_logged: false });
            self.snapshots.restored = index;
        }
        self.count_appended(&append.entries, snapshot.is_some());
        self.log.writes.push_back(Logging::Append {
            commit: self.log.queued_commit,
            must_sync: append.must_sync,
            after: append.after,
            done: append.receipt,
        });
        self.effects.log.push(LogEffect::Append {
            snapshot,
            entries: append.entries,
            hard_state: append.hard_state,
            must_sync: append.must_sync,
        });
    }

    /// Hands committed entries to the apply worker, while its queue has room and uncommitted
    /// changes are within their memory limit.
    pub(super) fn hand_out_entries(&mut self) {
        // Raft offers the entries after a snapshot as soon as the snapshot is logged. They must
        // wait until its installation is queued, or they would be applied to the old state.
        while self.applying.len() < APPLYING_MAX
            && !self.commits.is_full()
            && !self.is_damaged()
            && self.snapshots.install.is_none()
        {
            let entries = self.raft.take_committed(APPLY_BYTES_MAX);
            let Some(last) = entries.last() else { return };
            let upto = LogIndex(last.index());
            assert!(
                upto <= self.raft.log().stable(),
                "an entry must be synced before it is applied"
            );
            let bytes = entries.iter().map(|entry| entry.data().len()).sum();
            self.applying.push_back(Applying { upto, bytes });
            self.effects.apply.push(ApplyEffect::Entries(entries));
        }
    }

    /// Requests a sync of the log, unless one is already in progress.
    pub(super) fn sync_log(&mut self) {
        if !self.log.is_syncing {
            self.log.is_syncing = true;
            self.log.writes.push_back(Logging::Sync(self.log.queued_commit));
            self.effects.log.push(LogEffect::Sync);
        }
    }

    pub(super) fn commits_alone(&self) -> bool {
        let leads = self.raft.status().role == Role::Leader;
        mutant!(StopAwaitsElection, let leads = true);
        leads && self.raft.is_sole_voter()
    }

    pub(super) fn advance_commits(&mut self) {
        let log = self.raft.log();
        // When stopping, only a sole voter that leads waits for its whole log to commit. Any other
        // member cannot commit more entries by itself.
        let last = if self.commits_alone() { log.last().index } else { log.committed() };
        let reached = (log.applied(), last);
        let (now, synced) = (self.now, self.log.synced_commit);
        let before = self.effects.commit.len();
        let lacks_sync = self.commits.advance(now, reached, synced, &mut self.effects);
        // A write in progress may sync the commit index too, so wait for its result. Do not wait
        // any longer: etcd's `--force-new-cluster` drops the entries beyond that index.
        if lacks_sync && !self.log.writes.iter().any(Logging::blocks_raft) {
            self.sync_log();
        }
        for effect in &self.effects.commit[before..] {
            let log = self.raft.log();
            assert!(
                effect.upto <= self.log.synced_commit && effect.upto <= log.stable(),
                "the database must not get ahead of the log"
            );
        }
    }
}
