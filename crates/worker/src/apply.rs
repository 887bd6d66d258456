//! Owns the replicated state: applies entries, and reports and answers in the right order.
//!
//! ```text
//!  effect ─► entries, one by one ─► members ─► receipt ─► changes of members ─► a slice of a
//!            (callers)                        (the node)  (callers)             compaction, if due
//! ```
//!
//! *Invariants.*
//! 1. The caller of an entry is answered after the view that has it is published.
//! 2. The answer to a physical compaction comes after a commit that has its removals.
//! 3. The connections are for the new members before the node has the receipt, and sends to them.
//! 4. The caller of a change of the members is answered after the node has it: until then, the node
//!    refuses the next one.
//! 5. After damage nothing is applied or handed over to be committed until another database is
//!    installed, which has every entry that was to be applied.

use std::sync::Arc;
use std::time::Duration;

use base::mutant::{Mutant, is_on};
use base::{Clock, LogIndex, MemberId, Moment, RequestId, RequestIds, Revision};
use node::{ApplyEffect, ApplyReceipt, Finder, Input, Pending};
use proto::etcdserverpb::AlarmType;
use proto::raftpb::{ConfState, Entry, Snapshot};
use storage::snap::{Document, DocumentMember};
use store::{Applied, ApplyError, ConfChangeError, Member, Response, Shared, Store, Swept};

use crate::Fatal;
use crate::alarm::SpaceAlarm;
use crate::exchange::{Exchange, FrozenState};
use crate::install::{DataFiles, ReceivedError, put_in_place};
use crate::old_members;
use crate::sweep::{self, Sweep};

/// Receives the results of applying, on the apply worker's thread. Must not block.
pub trait Listener {
    /// An input for the node: a receipt, or a request that this member makes by itself.
    fn input(&mut self, input: Input);
    /// A request is applied. There may be no caller.
    fn answer(&mut self, id: RequestId, result: Result<Response, ApplyError>);
    /// What comes next may take long: the callers that were answered are not to wait for it.
    fn flush(&mut self) {}
    /// A physical compaction is applied; it is answered when its rows are gone.
    fn removing(&mut self, _: RequestId) {}
    /// An entry of the log is done; its answer comes after this, if it has one.
    fn applied(&mut self, _applied: &Applied, _entry: &Entry) {}
    /// A snapshot is about to replace all state.
    fn installing(&mut self, _snapshot: &Snapshot) {}
    /// The snapshot has replaced all state.
    fn installed(&mut self, _snapshot: &Snapshot) {}
    /// The members may have changed.
    fn members_changed(&mut self) {}
    /// A change of the members is applied or refused; the members after it.
    fn conf_changed(&mut self, _: RequestId, _: ConfChanged) {}
    /// A slice of a compaction is done.
    fn slice_swept(&mut self, _swept: Swept, _took: Duration) {}
    /// A compaction has removed its rows.
    fn compaction_finished(&mut self, _at: Revision, _took: Duration) {}
}

/// The members after a change, or why it was refused.
pub type ConfChanged = Result<Vec<Member>, ConfChangeError>;

/// The parameters of an apply worker, beside the state.
pub struct ApplyOptions {
    /// This member.
    pub member: MemberId,
    /// Ids for its requests.
    pub ids: Arc<RequestIds>,
    /// Paces compactions.
    pub clock: Arc<dyn Clock>,
    /// The pause between two slices of a compaction; without one the worker yields between them.
    pub compaction_pause: Option<Duration>,
}

/// How far the removal for a physical compaction is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Removal {
    Sweeping,
    Swept,
    Frozen,
}

struct Physical {
    id: RequestId,
    result: Result<Response, ApplyError>,
    removal: Removal,
}

/// Executes the apply effects.
pub struct ApplyWorker {
    store: Store,
    exchange: Arc<Exchange>,
    files: DataFiles,
    clock: Arc<dyn Clock>,
    alarm: SpaceAlarm,
    pause: Option<Duration>,
    sweep: Option<Sweep>,
    /// Changes of members that are applied, and that the node does not have yet.
    conf_changed: Vec<(RequestId, ConfChanged)>,
    /// Physical compactions that wait; at most as many as there are requests.
    physical: Vec<Physical>,
    /// The database is damaged: the last entries of the batches that wait for another one. The node
    /// hands out few at once.
    halted: Option<Vec<LogIndex>>,
}

impl ApplyWorker {
    /// A worker for an open store, whose database is in these files.
    pub fn new(
        store: Store,
        exchange: Arc<Exchange>,
        files: DataFiles,
        options: ApplyOptions,
    ) -> Self {
        let ApplyOptions { member, ids, clock, compaction_pause: pause } = options;
        Self {
            store,
            exchange,
            files,
            clock,
            alarm: SpaceAlarm::new(member, ids),
            pause,
            sweep: None,
            conf_changed: Vec::new(),
            physical: Vec::new(),
            halted: None,
        }
    }

    /// The state that readers share.
    pub fn shared(&self) -> Arc<Shared> {
        self.store.handle()
    }

    /// Does one effect and what follows from it.
    pub fn run(
        &mut self,
        effect: ApplyEffect,
        now: Moment,
        listener: &mut dyn Listener,
    ) -> Result<(), Fatal> {
        let receipt = match effect {
            ApplyEffect::Entries(entries) => {
                let last = LogIndex(entries.last().map_or(0, Entry::index));
                if let Some(waiting) = &mut self.halted {
                    waiting.push(last);
                    return Ok(());
                }
                match self.apply(&entries, now, listener) {
                    Ok(receipt) => receipt,
                    Err(error) => return self.halt(error, vec![last], listener),
                }
            }
            // What is in memory may have a part of an entry.
            ApplyEffect::Freeze if self.is_halted() => {
                ApplyReceipt::Frozen { upto: None, pending: Pending::default() }
            }
            ApplyEffect::Freeze => self.freeze(),
            ApplyEffect::Install(snapshot) => {
                listener.installing(&snapshot);
                let receipt = self.install(&snapshot, now)?;
                listener.installed(&snapshot);
                self.resume(listener);
                receipt
            }
            ApplyEffect::Publish => {
                self.publish(listener);
                self.changed()
            }
        };
        if changes_members(&receipt) {
            listener.members_changed();
        }
        listener.input(Input::Applied(receipt));
        for (id, result) in self.conf_changed.drain(..) {
            listener.conf_changed(id, result);
        }
        self.sweep(listener)
    }

    /// Whether the database is damaged, and nothing is applied.
    pub fn is_halted(&self) -> bool {
        self.halted.is_some()
    }

    /// Applies nothing more, if another database may replace the damaged one.
    fn halt(
        &mut self,
        error: Fatal,
        waiting: Vec<LogIndex>,
        listener: &mut dyn Listener,
    ) -> Result<(), Fatal> {
        listener.input(error.into_input(Finder::Apply)?);
        self.halted = Some(waiting);
        Ok(())
    }

    /// Reports the batches that waited: the new state has them.
    fn resume(&mut self, listener: &mut dyn Listener) {
        for index in self.halted.take().into_iter().flatten() {
            assert!(index <= self.store.applied().0, "the new state lacks what was to be applied");
            listener.input(Input::Applied(ApplyReceipt::Entries {
                index,
                // The node has them from the snapshot.
                conf_changes: Vec::new(),
                finished: Vec::new(),
                force_snapshot: false,
                pending: self.pending(),
            }));
        }
    }

    /// Whether a compaction has rows to remove.
    pub fn is_sweeping(&self) -> bool {
        self.store.is_compacting() && !self.is_halted()
    }

    /// When [`Self::sweep`] has something to do; `None` without a compaction.
    pub fn next_sweep(&self) -> Option<Moment> {
        match &self.sweep {
            _ if self.is_halted() => None,
            Some(sweep) => Some(sweep.next),
            // One that the last process left unfinished.
            None => self.is_sweeping().then(Moment::default),
        }
    }

    /// Removes one bounded slice of what compactions left, if it is due.
    pub fn sweep(&mut self, listener: &mut dyn Listener) -> Result<(), Fatal> {
        if self.is_halted() || (self.sweep.is_none() && !self.is_sweeping()) {
            return Ok(());
        }
        let now = self.clock.now();
        let revision = || self.store.handle().view().compact_revision();
        let sweep = self.sweep.get_or_insert_with(|| Sweep::new(revision(), now));
        if now < sweep.next {
            return Ok(());
        }
        if self.store.changes_pending() > sweep::PENDING_MAX {
            sweep.wait(now);
            // The node decides about changes that wait for a commit.
            listener.input(Input::Applied(self.changed()));
            return Ok(());
        }
        if let Err(error) = self.store.compact_slice() {
            return self.halt(error.into(), Vec::new(), listener);
        }
        let swept = self.clock.now();
        listener.slice_swept(self.store.last_slice(), swept - now);
        let is_reported = sweep.swept(swept, swept - now, self.pause);
        let finished = self.sweep.take_if(|_| !self.store.is_compacting());
        self.note_swept();
        if is_reported || finished.is_some() {
            listener.input(Input::Applied(self.changed()));
        }
        if let Some(Sweep { revision, begun, .. }) = finished {
            listener.compaction_finished(revision, swept - begun);
        }
        Ok(())
    }

    /// Reports changes that no effect has made to the node.
    fn changed(&self) -> ApplyReceipt {
        ApplyReceipt::Changed { pending: self.pending() }
    }

    fn apply(
        &mut self,
        entries: &[Entry],
        now: Moment,
        listener: &mut dyn Listener,
    ) -> Result<ApplyReceipt, Fatal> {
        let mut index = LogIndex::default();
        let (mut conf_changes, mut finished) = (Vec::new(), Vec::new());
        let mut force_snapshot = false;
        for entry in entries {
            if !is_put(entry) {
                listener.flush();
            }
            let applied = self.store.apply(entry, now)?;
            index = applied.index;
            listener.applied(&applied, entry);
            force_snapshot |= applied.force_snapshot;
            if let Some(changed) = &applied.conf_change {
                conf_changes.push(changed.change.clone());
                if let Some(id) = applied.request {
                    let members = changed.refused.map_or_else(|| Ok(changed.members.clone()), Err);
                    self.conf_changed.push((id, members));
                }
            }
            if applied.raise_no_space
                && !self.store.handle().is_raised(AlarmType::Nospace)
                && let Some(request) = self.alarm.ask(now)
            {
                listener.input(request);
            }
            self.answer(applied, &mut finished, listener);
        }
        self.note_swept();
        let pending = self.pending();
        Ok(ApplyReceipt::Entries { index, conf_changes, finished, force_snapshot, pending })
    }

    fn answer(
        &mut self,
        applied: Applied,
        finished: &mut Vec<RequestId>,
        listener: &mut dyn Listener,
    ) {
        let Some(id) = applied.request else { return };
        // The node's own requests are among those without a response, or are about leases.
        if matches!(
            applied.result,
            Ok(Response::Empty | Response::LeaseRevoke(_) | Response::LeaseCheckpoint) | Err(_)
        ) {
            finished.push(id);
        }
        if applied.physical_compaction {
            listener.removing(id);
            let removal = Removal::Sweeping;
            self.physical.push(Physical { id, result: applied.result, removal });
        } else {
            listener.answer(id, applied.result);
        }
    }

    fn freeze(&mut self) -> ApplyReceipt {
        let frozen = self.store.freeze();
        let upto = frozen.as_ref().map(|frozen| frozen.upto);
        let (index, term) = self.store.applied();
        let shared = self.store.handle();
        self.exchange.put_frozen(FrozenState {
            frozen,
            term,
            document: document(&shared, index),
            conf_state: conf_state(&shared),
        });
        for physical in &mut self.physical {
            if physical.removal == Removal::Swept {
                physical.removal = Removal::Frozen;
            }
        }
        ApplyReceipt::Frozen { upto, pending: self.pending() }
    }

    fn publish(&mut self, listener: &mut dyn Listener) {
        if let Some(view) = self.exchange.take_committed() {
            self.store.committed(view);
        }
        let done = |physical: &mut Physical| physical.removal == Removal::Frozen;
        for Physical { id, result, .. } in self.physical.extract_if(.., done) {
            listener.answer(id, result);
        }
    }

    /// Installs a received database in place of all state. The old one is closed when its last view
    /// is gone, and the commit worker has taken the new one out of the exchange.
    fn install(&mut self, snapshot: &Snapshot, now: Moment) -> Result<ApplyReceipt, Fatal> {
        let index = snapshot.metadata.as_ref().map_or(0, |metadata| metadata.index());
        let index = LogIndex(index);
        let database = put_in_place(&self.files, index)?;
        self.store.replace(database.view(), now).map_err(ReceivedError::from)?;
        old_members::correct_installed(&mut self.store, snapshot);
        self.exchange.put_installed(database);
        // Callers that wait for the removal of rows wait for that of the new state.
        for physical in &mut self.physical {
            physical.removal = Removal::Sweeping;
        }
        self.note_swept();
        Ok(ApplyReceipt::Installed { index, pending: self.pending() })
    }

    fn note_swept(&mut self) {
        if self.store.is_compacting() {
            return;
        }
        for physical in &mut self.physical {
            if physical.removal == Removal::Sweeping {
                physical.removal = Removal::Swept;
            }
        }
    }

    fn pending(&self) -> Pending {
        // A swept compaction wants a commit even when it had nothing to remove.
        let swept = self.physical.iter().any(|physical| physical.removal == Removal::Swept);
        let changes = self.store.changes_pending().max(usize::from(swept));
        Pending { changes, bytes: self.store.bytes_pending() }
    }
}

/// Whether the entry is a put, which never takes long. Its field comes first in the encoding.
fn is_put(entry: &Entry) -> bool {
    /// Field 4 of `InternalRaftRequest`, a message.
    const PUT: u8 = 4 << 3 | 2;
    entry.data().first() == Some(&PUT)
}

fn changes_members(receipt: &ApplyReceipt) -> bool {
    match receipt {
        ApplyReceipt::Entries { conf_changes, .. } => !conf_changes.is_empty(),
        ApplyReceipt::Installed { .. } => true,
        ApplyReceipt::Frozen { .. } | ApplyReceipt::Changed { .. } => false,
    }
}

/// The members, for a snapshot.
pub(crate) fn document(shared: &Shared, index: LogIndex) -> Document {
    let members = shared.members().into_iter().map(|member| DocumentMember {
        id: member.id,
        name: member.name,
        peer_urls: member.peer_urls,
        client_urls: member.client_urls,
        is_learner: member.is_learner,
    });
    Document {
        index,
        members: members.collect(),
        removed: shared.removed_members(),
        cluster_version: shared.cluster_version(),
    }
}

pub(crate) fn conf_state(shared: &Shared) -> ConfState {
    let mut row = shared.conf_state();
    if is_on(Mutant::SnapshotWithoutLearners) {
        row.learners.clear();
    }
    ConfState {
        voters: row.voters,
        learners: row.learners,
        auto_leave: Some(row.auto_leave),
        ..ConfState::default()
    }
}
