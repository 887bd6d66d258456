//! A model of a member's workers and files. It stands for `log.rs`, `apply.rs`, `commit.rs`,
//! `inspect.rs` and `damaged.rs` of the crate `worker`.
//!
//! A state is represented by its snapshot: the last applied entry, the members, and the row of the
//! lease. Each effect is atomic.
//!
//! *Absent.* Keys, torn writes and the removal of old segments.

use std::collections::{BTreeMap, VecDeque};

use base::{LogIndex, Moment};
use node::{
    ApplyEffect, ApplyReceipt, CommitEffect, CommitReceipt, Finder, Input, LogEffect, LogRead,
    LogReceipt, Pending, Started,
};
use prost::Message as _;
use proto::leasepb;
use proto::raftpb::{ConfChange, ConfState, Entry, HardState, Snapshot, SnapshotMetadata};
use raft::{Restored, snapshot_position};
use store::lease::Lessor;

use super::command::{Command, LEASE, TTL_SECONDS};
use crate::{Violation, require};

/// The member that [`Command::AddLearner`] adds. It never starts.
pub(super) const LEARNER: u64 = 4;

/// One of a member's three queues of effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Worker {
    Log,
    Apply,
    Commit,
}

/// What survives a loss of power.
#[derive(Clone, Hash)]
struct Files {
    /// The hard state as of the last sync.
    hard_state: HardState,
    /// The last snapshot that the log has recorded.
    recorded: Snapshot,
    entries: Vec<Entry>,
    database: Snapshot,
    /// Set if the database is damaged: who is going to notice.
    damage: Option<Finder>,
    /// The received databases. The name of such a file is its index.
    received: BTreeMap<LogIndex, Snapshot>,
}

/// The workers of one member, with their queues.
#[derive(Clone, Hash)]
pub(super) struct Workers {
    pub(super) log: VecDeque<LogEffect>,
    pub(super) apply: VecDeque<ApplyEffect>,
    pub(super) commit: VecDeque<CommitEffect>,
    files: Files,
    /// The hard state as last written.
    hard_state: HardState,
    /// The applied state.
    state: Snapshot,
    /// The index of the state at the last freeze.
    frozen_at: LogIndex,
    /// The state that waits for the commit worker.
    frozen: Option<Snapshot>,
    /// Set once the apply worker has met damage: the last index of each batch that it has skipped.
    halted: Option<Vec<LogIndex>>,
}

/// What the workers need to execute an effect, and what results from it.
pub(super) struct Turn<'a> {
    pub(super) now: Moment,
    pub(super) lessor: &'a Lessor,
    pub(super) inputs: Vec<Input>,
    /// The entries that have changed the state.
    pub(super) applied: Vec<Entry>,
}

fn index(snapshot: &Snapshot) -> LogIndex {
    snapshot_position(snapshot).index
}

fn members(snapshot: &Snapshot) -> ConfState {
    snapshot.metadata.as_ref().and_then(|it| it.conf_state.clone()).unwrap_or_default()
}

impl Workers {
    /// A founder of a cluster of three, whose database has the first entry.
    pub(super) fn founder() -> Self {
        let conf_state = Some(ConfState { voters: vec![1, 2, 3], ..ConfState::default() });
        let metadata = Some(SnapshotMetadata { conf_state, index: Some(1), term: Some(1) });
        let first = Snapshot { data: None, metadata };
        Self::on(Files {
            hard_state: HardState { term: Some(1), vote: Some(0), commit: Some(1) },
            recorded: first.clone(),
            entries: Vec::new(),
            database: first,
            damage: None,
            received: BTreeMap::new(),
        })
    }

    fn on(files: Files) -> Self {
        Self {
            log: VecDeque::new(),
            apply: VecDeque::new(),
            commit: VecDeque::new(),
            hard_state: files.hard_state,
            state: files.database.clone(),
            frozen_at: index(&files.database),
            frozen: None,
            halted: None,
            files,
        }
    }

    /// Forgets all that is not durable, and reads the files as a starting member does.
    pub(super) fn start(&mut self, now: Moment, lessor: &Lessor) -> Result<Started, Violation> {
        let mut files = self.files.clone();
        let base = snapshot_position(&files.recorded);
        if (files.damage.is_some() || index(&files.database) < base.index)
            && let Some(received) = files.received.remove(&base.index)
        {
            (files.database, files.damage) = (received, None);
        }
        files.entries.retain(|entry| entry.index() > base.index.0);
        let (mut hard_state, entries) = (files.hard_state, files.entries.clone());
        let (mut conf_state, mut database) = (members(&files.database), index(&files.database));
        if files.damage.is_some() {
            (conf_state, database) = (members(&files.recorded), LogIndex(0));
            let mut committed = entries.iter().filter(|it| it.index() <= hard_state.commit());
            if committed.any(|entry| Command::of(entry).0 == Command::AddLearner) {
                conf_state.learners = vec![LEARNER];
            }
            files.database = Snapshot::default();
        } else {
            let last = entries.last().map_or(base.index.0, Entry::index);
            require!(database >= base.index, "the database is behind the log's snapshot");
            require!(database.0 <= last, "the log is behind the database");
        }
        hard_state.commit = Some(hard_state.commit().max(database.0).max(base.index.0));
        let damage = files.damage.map(|_| String::new());
        *self = Self::on(files);
        self.load_lease(now, lessor);
        let restored = Restored { base, conf_state, hard_state, entries };
        Ok(Started { restored, database, damage, now })
    }

    /// The last entry in the applied state, and the learners in that state.
    pub(super) fn applied(&self) -> (LogIndex, Vec<u64>) {
        (index(&self.state), members(&self.state).learners)
    }

    pub(super) const fn is_damaged(&self) -> bool {
        self.files.damage.is_some()
    }

    /// Damages the database, in a place that only `finder` reads.
    pub(super) fn damage(&mut self, finder: Finder, turn: &mut Turn<'_>) {
        self.files.damage = Some(finder);
        if matches!(finder, Finder::Reader(_)) {
            turn.inputs.push(Input::Damaged { by: finder, what: String::new() });
        }
    }

    /// Saves the database that has come with a snapshot.
    pub(super) fn receive(&mut self, snapshot: &Snapshot) {
        self.files.received.insert(index(snapshot), snapshot.clone());
    }

    pub(super) fn has_work(&self, worker: Worker) -> bool {
        match worker {
            Worker::Log => !self.log.is_empty(),
            Worker::Apply => !self.apply.is_empty(),
            Worker::Commit => !self.commit.is_empty(),
        }
    }

    /// Executes the next effect of one worker, if there is one.
    pub(super) fn work(&mut self, worker: Worker, turn: &mut Turn<'_>) -> Result<(), Violation> {
        match worker {
            Worker::Log => self.log.pop_front().map(|effect| self.write(effect, turn)),
            Worker::Apply => self.apply.pop_front().map(|effect| self.change(effect, turn)),
            Worker::Commit => self.commit.pop_front().map(|effect| self.save(effect, turn)),
        }
        .unwrap_or(Ok(()))
    }

    // ---- the log worker ----

    fn write(&mut self, effect: LogEffect, turn: &mut Turn<'_>) -> Result<(), Violation> {
        let files = &mut self.files;
        let receipt = match effect {
            LogEffect::Append { snapshot, entries, hard_state, must_sync } => {
                let synced = must_sync || snapshot.is_some();
                if let Some(snapshot) = snapshot {
                    (files.recorded, files.entries) = (*snapshot, Vec::new());
                }
                if let Some(first) = entries.first() {
                    files.entries.retain(|entry| entry.index() < first.index());
                }
                files.entries.extend(entries);
                self.hard_state = hard_state.unwrap_or(self.hard_state);
                LogReceipt::Appended { synced }
            }
            LogEffect::CommitIndex(hard_state) => {
                self.hard_state = hard_state;
                return Ok(());
            }
            LogEffect::Sync => LogReceipt::Synced,
            LogEffect::Snapshot(snapshot) | LogEffect::RecordSnapshot(snapshot) => {
                let at = index(&snapshot);
                require!(at.0 <= self.hard_state.commit(), "snapshot {at} is ahead of the log");
                require!(at >= index(&files.recorded), "snapshot {at} follows a newer one");
                files.recorded = *snapshot;
                LogReceipt::Snapshotted
            }
            LogEffect::Release(at) => {
                files.received.retain(|index, _| *index >= at);
                return Ok(());
            }
            LogEffect::Discard(at) => {
                files.received.remove(&at);
                return Ok(());
            }
            LogEffect::Purge(..) => return Ok(()),
            LogEffect::Read(LogRead { to, first, last, .. }) => {
                let wanted = |entry: &&Entry| (first.0..=last.index.0).contains(&entry.index());
                let entries: Vec<_> = files.entries.iter().filter(wanted).cloned().collect();
                let is_found = entries.first().is_some_and(|entry| entry.index() == first.0);
                let entries = if is_found { Ok(entries) } else { Err("released".to_owned()) };
                turn.inputs.push(Input::Read { to, first, entries });
                return Ok(());
            }
        };
        if receipt != (LogReceipt::Appended { synced: false }) {
            files.hard_state = self.hard_state;
        }
        turn.inputs.push(Input::Logged(receipt));
        Ok(())
    }

    // ---- the apply worker ----

    fn change(&mut self, effect: ApplyEffect, turn: &mut Turn<'_>) -> Result<(), Violation> {
        let pending = Pending::default();
        let receipt = match effect {
            ApplyEffect::Entries(entries) => {
                if self.files.damage == Some(Finder::Apply) && self.halted.is_none() {
                    turn.inputs.push(Input::Damaged { by: Finder::Apply, what: String::new() });
                    self.halted = Some(Vec::new());
                }
                if let Some(skipped) = &mut self.halted {
                    skipped.extend(entries.last().map(|entry| LogIndex(entry.index())));
                    return Ok(());
                }
                self.apply_entries(&entries, turn)?
            }
            ApplyEffect::Freeze if self.halted.is_some() => {
                ApplyReceipt::Frozen { upto: None, pending }
            }
            ApplyEffect::Freeze => {
                let (before, upto) = (self.frozen_at, index(&self.state));
                (self.frozen_at, self.frozen) = (upto, Some(self.state.clone()));
                ApplyReceipt::Frozen { upto: (upto > before).then_some(upto), pending }
            }
            ApplyEffect::Publish => ApplyReceipt::Changed { pending },
            ApplyEffect::Install(snapshot) => {
                self.install(index(&snapshot), turn)?;
                ApplyReceipt::Installed { index: index(&snapshot), pending }
            }
        };
        turn.inputs.push(Input::Applied(receipt));
        Ok(())
    }

    fn apply_entries(
        &mut self,
        entries: &[Entry],
        turn: &mut Turn<'_>,
    ) -> Result<ApplyReceipt, Violation> {
        let (mut conf_changes, mut finished) = (Vec::new(), Vec::new());
        for entry in entries {
            let (command, id) = Command::of(entry);
            finished.extend(id);
            if command == Command::AddLearner {
                conf_changes.extend(ConfChange::decode(entry.data()));
            }
            // After a restart, the node hands out entries that the database already has.
            let next = index(&self.state).next().0;
            require!(entry.index() <= next, "entry {} is applied before {next}", entry.index());
            if entry.index() == next {
                self.apply_entry(entry, command, turn);
            }
        }
        Ok(entries_receipt(
            LogIndex(entries.last().map_or(0, Entry::index)),
            conf_changes,
            finished,
        ))
    }

    fn apply_entry(&mut self, entry: &Entry, command: Command, turn: &mut Turn<'_>) {
        let metadata = self.state.metadata.get_or_insert_default();
        (metadata.index, metadata.term) = (entry.index, entry.term);
        let row = match command {
            Command::Nothing | Command::Put => None,
            Command::AddLearner => {
                metadata.conf_state.get_or_insert_default().learners = vec![LEARNER];
                None
            }
            Command::Grant => turn.lessor.grant(LEASE, TTL_SECONDS, turn.now).ok(),
            Command::Checkpoint(seconds) => turn.lessor.apply_checkpoint(LEASE, seconds),
            Command::Revoke | Command::Expire => {
                turn.lessor.remove(LEASE);
                self.state.data = None;
                None
            }
        };
        if let Some(row) = row {
            self.state.data = Some(row.encode_to_vec().into());
        }
        turn.applied.push(entry.clone());
    }

    fn install(&mut self, at: LogIndex, turn: &mut Turn<'_>) -> Result<(), Violation> {
        let Some(received) = self.files.received.remove(&at) else {
            return Err(Violation(format!("the database of snapshot {at} has been deleted")));
        };
        let skipped = self.halted.take().unwrap_or_default();
        let handed_out = skipped.iter().copied().fold(index(&self.state), LogIndex::max);
        require!(at >= handed_out, "snapshot {at} takes the state back from entry {handed_out}");
        require!(at <= index(&self.files.recorded), "snapshot {at} is installed before its record");
        (self.state, self.frozen_at) = (received.clone(), at);
        (self.files.database, self.files.damage) = (received, None);
        self.load_lease(turn.now, turn.lessor);
        let receipt = |index| Input::Applied(entries_receipt(index, Vec::new(), Vec::new()));
        turn.inputs.extend(skipped.into_iter().map(receipt));
        Ok(())
    }

    fn load_lease(&self, now: Moment, lessor: &Lessor) {
        lessor.remove(LEASE);
        let row = self.state.data.as_ref().and_then(|row| leasepb::Lease::decode(&**row).ok());
        lessor.restore(Vec::from_iter(row), now);
    }

    // ---- the commit worker ----

    fn save(&mut self, effect: CommitEffect, turn: &mut Turn<'_>) -> Result<(), Violation> {
        let frozen = self.frozen.take();
        if self.files.damage == Some(Finder::Commit) {
            turn.inputs.push(Input::Damaged { by: Finder::Commit, what: String::new() });
            return Ok(());
        }
        let (upto, mut snapshot) = (effect.upto, None);
        if let Some(frozen) = frozen {
            require!(index(&frozen) == upto, "the commit up to {upto} has another state");
            snapshot = effect.needs_snapshot().then(|| Box::new(frozen.clone()));
            self.files.database = frozen;
        }
        turn.inputs.push(Input::Committed(CommitReceipt { upto, snapshot, is_shrinking: false }));
        Ok(())
    }
}

fn entries_receipt(
    index: LogIndex,
    conf_changes: Vec<ConfChange>,
    finished: Vec<base::RequestId>,
) -> ApplyReceipt {
    let pending = Pending::default();
    ApplyReceipt::Entries { index, conf_changes, finished, force_snapshot: false, pending }
}
