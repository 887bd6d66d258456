//! The apply worker. It owns the replicated state, applies entries, and notifies the node and the
//! callers in the right order.
//!
//! ```text
//!  apply entries and ─► update the ─► send the receipt ─► answer membership ─► remove a slice of
//!  answer callers       transport     to the node         changes              compacted rows
//! ```
//!
//! *Invariants.*
//! 1. A caller gets its response only after a view with its entry is published.
//! 2. A physical compaction is answered only after the removal of its rows is committed.
//! 3. The transport learns of new members before the node gets the receipt and sends to them.
//! 4. A membership change is answered only after the node has its receipt, because until then the
//!    node does not accept the next change.
//! 5. After damage is found, nothing is applied or frozen until another database is installed. That
//!    database includes every entry that was waiting to be applied.
//! 6. The watch hub's backlog holds the revisions of at most two batches of entries.

use std::sync::Arc;
use std::time::Duration;

use base::mutant;
use base::{Clock, Generation, LogIndex, MemberId, Moment, RequestId, RequestIds, Revision, Term};
use node::confirmation::Confirmation;
use node::{ApplyEffect, ApplyReceipt, Finder, Input, Pending};
use proto::raftpb::{ConfState, Entry, Snapshot};
use storage::snap::Document;
use store::{Applied, ApplyError, ConfChangeError, Decoded, Response, Shared, Store, Swept};

use crate::Fatal;
use crate::alarm::SpaceAlarm;
use crate::exchange::{Exchange, FrozenState};
use crate::install::{DataFiles, put_in_place};
use crate::job::ApplyJob;
use crate::old_members;
use crate::sweep_pace::{Flags, Sweep, SweepBounds};

/// Receives the results of applying, on the apply worker's thread. Must not block.
pub trait Listener {
    /// Passes an input to the node: a receipt, or a proposal of this member's own.
    fn input(&mut self, input: Input);
    /// Delivers the result of an applied request. The request may have no caller on this member.
    fn answer(&mut self, id: RequestId, result: Result<Response, ApplyError>);
    /// Wakes the callers and watchers of the entries so far, because the next entry may take long.
    fn flush(&mut self) {}
    /// Reports an applied physical compaction, which is answered once its rows are removed.
    fn removing(&mut self, _: RequestId) {}
    /// Reports an applied entry. Its response, if it has one, is delivered afterwards.
    fn applied(&mut self, _applied: &Applied, _entry: &Entry) {}
    /// Reports that a snapshot is about to replace all state.
    fn installing(&mut self, _snapshot: &Snapshot) {}
    /// Reports that a snapshot has replaced all state.
    fn installed(&mut self, _snapshot: &Snapshot) {}
    /// Reports that the members may have changed.
    fn members_changed(&mut self) {}
    /// Delivers the result of a membership change.
    fn conf_changed(&mut self, _: RequestId, _: ConfChanged) {}
    /// Reports that one slice of a compaction's rows was removed.
    fn slice_swept(&mut self, _swept: Swept, _took: Duration) {}
    /// Reports the rows that a long compaction has found and not yet removed.
    fn compaction_continues(&mut self, _at: Revision, _rows_left: usize, _took: Duration) {}
    /// Reports that a compaction has removed all its rows.
    fn compaction_finished(&mut self, _at: Revision, _took: Duration) {}
}

/// What the answer to an applied membership change must wait for, or why the change was rejected.
pub type ConfChanged = Result<Confirmation, ConfChangeError>;

/// The parameters of an apply worker.
pub struct ApplyOptions {
    /// The ID of this member.
    pub member: MemberId,
    /// The source of IDs for the worker's own proposals.
    pub ids: Arc<RequestIds>,
    /// The clock that paces compactions.
    pub clock: Arc<dyn Clock>,
    /// The pause between two slices of a compaction. With `None` it depends on a slice's duration.
    pub compaction_sleep_interval: Option<Duration>,
}

/// The stage that the row removal of a physical compaction has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Removal {
    Sweeping,
    Swept,
    Frozen,
}

struct Physical {
    at: Revision,
    id: RequestId,
    result: Result<Response, ApplyError>,
    removal: Removal,
}

/// Executes the apply effects.
pub struct ApplyWorker {
    member: MemberId,
    store: Store,
    exchange: Arc<Exchange>,
    files: DataFiles,
    generation: Generation,
    clock: Arc<dyn Clock>,
    alarm: SpaceAlarm,
    pause: Option<Duration>,
    sweep: Option<Sweep>,
    sweep_bounds: SweepBounds,
    /// Results of membership changes, held back until the node has their receipt.
    conf_changed: Vec<(RequestId, ConfChanged)>,
    /// Physical compactions that wait for their response. Bounded by the number of pending
    /// requests.
    physical: Vec<Physical>,
    /// Set while the database is damaged: the last index of each batch that waits for a replacement
    /// database. The node hands out only a few batches at a time.
    halted: Option<Vec<LogIndex>>,
    /// The revision before the last batch of entries.
    before_last_batch: Revision,
}

impl ApplyWorker {
    /// Creates a worker for an open store whose database is in `files`. After each effect, the
    /// caller must have [`store::watch::Hub::publish_backlog`] called, on any thread.
    pub fn new(
        mut store: Store,
        exchange: Arc<Exchange>,
        files: DataFiles,
        options: ApplyOptions,
    ) -> Self {
        let ApplyOptions { member, ids, clock, compaction_sleep_interval: pause } = options;
        store.postpone_events();
        Self {
            member,
            store,
            exchange,
            files,
            clock,
            alarm: SpaceAlarm::new(member, ids),
            pause,
            sweep: None,
            sweep_bounds: SweepBounds::default(),
            conf_changed: Vec::new(),
            physical: Vec::new(),
            generation: Generation(0),
            halted: None,
            before_last_batch: Revision::default(),
        }
    }

    /// Replaces the default bounds of compactions.
    #[must_use]
    pub fn with_sweep_bounds(self, sweep_bounds: SweepBounds) -> Self {
        Self { sweep_bounds, ..self }
    }

    /// The state that readers share.
    pub fn shared(&self) -> Arc<Shared> {
        self.store.handle()
    }

    /// The index and the term of the last applied entry, and the revision after it.
    pub fn position(&self) -> (LogIndex, Term, Revision) {
        let (index, term) = self.store.applied();
        (index, term, self.store.handle().revision())
    }

    /// Executes one effect, reports its receipt, and continues a compaction if that is due.
    pub fn run(
        &mut self,
        ApplyJob { effect, decoded }: ApplyJob,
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
                match self.apply(&entries, &decoded, now, listener) {
                    Ok(receipt) => receipt,
                    Err(error) => return self.halt(error, vec![last], listener),
                }
            }
            // After damage, memory may hold a partly applied entry, which must not be committed.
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

    /// Whether applying is halted because the database is damaged.
    pub fn is_halted(&self) -> bool {
        self.halted.is_some()
    }

    /// Halts applying if `error` is damage that a repair can fix. Any other error is returned.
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

    /// Reports the waiting batches as applied, since the installed database includes them.
    fn resume(&mut self, listener: &mut dyn Listener) {
        for index in self.halted.take().into_iter().flatten() {
            assert!(index <= self.store.applied().0, "the installed database lacks entries");
            listener.input(Input::Applied(ApplyReceipt::Entries {
                index,
                // The node takes the configuration from the snapshot.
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
            // A compaction without a sweep yet, such as one resumed after a restart, is due now.
            None => self.is_sweeping().then(Moment::default),
        }
    }

    /// Removes a slice of compacted rows if one is due, and more while the writes are ahead.
    pub fn sweep(&mut self, listener: &mut dyn Listener) -> Result<(), Fatal> {
        if self.is_halted() || (self.sweep.is_none() && !self.is_sweeping()) {
            return Ok(());
        }
        self.sweep_slice(listener)?;
        while !self.is_halted()
            && self.sweep.as_ref().is_some_and(|sweep| sweep.is_behind(self.sweep_bounds))
        {
            listener.flush();
            self.sweep_slice(listener)?;
        }
        Ok(())
    }

    fn sweep_slice(&mut self, listener: &mut dyn Listener) -> Result<(), Fatal> {
        let (now, bounds) = (self.clock.now(), self.sweep_bounds);
        let sweep = self.sweep.get_or_insert_with(|| {
            let flags = Flags { batch: self.store.compaction_batch_limit(), pause: self.pause };
            Sweep::new(self.store.handle().view().compact_revision(), now, flags)
        });
        let is_forced = sweep.is_behind(bounds);
        if !is_forced && now < sweep.next {
            return Ok(());
        }
        if !is_forced && sweep.waits_for_commit(now, self.store.changes_pending(), bounds) {
            // Report the pending changes, so that the node schedules a commit.
            listener.input(Input::Applied(self.changed()));
            return Ok(());
        }
        if let Err(error) = self.store.compact_slice() {
            return self.halt(error.into(), Vec::new(), listener);
        }
        let (swept, (result, work)) = (self.clock.now(), self.store.last_slice());
        listener.slice_swept(result, swept - now);
        // A slice that the writes have forced does not postpone the next one.
        if !is_forced {
            sweep.schedule(swept, swept - now, work);
        }
        let is_reported = sweep.swept(swept, work);
        if sweep.take_progress_report(swept) {
            let rows_left = self.store.rows_to_remove();
            listener.compaction_continues(sweep.revision, rows_left, swept - sweep.begun);
        }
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

    /// A receipt that only updates the node's count of pending changes.
    fn changed(&self) -> ApplyReceipt {
        ApplyReceipt::Changed { pending: self.pending() }
    }

    fn apply(
        &mut self,
        entries: &[Entry],
        decoded: &[Decoded],
        now: Moment,
        listener: &mut dyn Listener,
    ) -> Result<ApplyReceipt, Fatal> {
        let mut index = LogIndex::default();
        let (mut conf_changes, mut finished) = (Vec::new(), Vec::with_capacity(entries.len()));
        let mut force_snapshot = false;
        let shared = self.store.handle();
        shared.hub().shorten_backlog(self.before_last_batch);
        self.before_last_batch = shared.revision();
        let written_before = self.store.written_effort();
        for (at, entry) in entries.iter().enumerate() {
            let decoded = match decoded.get(at) {
                Some(decoded) => decoded,
                None => &Decoded::of(entry),
            };
            if !decoded.is_short() {
                listener.flush();
            }
            let applied = self.store.apply_decoded(entry, decoded, now)?;
            index = applied.index;
            listener.applied(&applied, entry);
            force_snapshot |= applied.force_snapshot;
            if let Some(changed) = &applied.conf_change {
                conf_changes.push(changed.change.clone());
                if let Some(id) = applied.request {
                    let members = changed.members.clone();
                    let count = Confirmation::new(self.member, &changed.change, index, members);
                    self.conf_changed.push((id, changed.refused.map_or(Ok(count), Err)));
                }
            }
            if applied.raise_no_space
                && self.alarm.is_needed(&self.store.handle())
                && let Some(request) = self.alarm.ask(now)
            {
                listener.input(request);
            }
            finished.extend(applied.request);
            self.answer(applied, listener);
        }
        self.note_swept();
        let pending = self.pending();
        if let Some(sweep) = &mut self.sweep {
            let written = self.store.written_effort().saturating_sub(written_before);
            sweep.count_written(written, self.store.compaction_passes());
        }
        Ok(ApplyReceipt::Entries { index, conf_changes, finished, force_snapshot, pending })
    }

    fn answer(&mut self, applied: Applied, listener: &mut dyn Listener) {
        let Some(id) = applied.request else { return };
        if applied.physical_compaction {
            listener.removing(id);
            let (at, removal) = (self.shared().view().compact_revision(), Removal::Sweeping);
            self.physical.push(Physical { at, id, result: applied.result, removal });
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
        if let Some(sweep) = &mut self.sweep {
            sweep.needs_commit = false;
        }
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

    /// Replaces all state with a received database. The old database is closed once its last view
    /// is dropped and the commit worker has taken the new database from the exchange.
    fn install(&mut self, snapshot: &Snapshot, now: Moment) -> Result<ApplyReceipt, Fatal> {
        let index = raft::snapshot_position(snapshot).index;
        self.generation.0 += 1;
        let database = put_in_place(&self.files, index, self.generation, &mut self.store, now)?;
        old_members::correct_installed(&mut self.store, snapshot);
        self.exchange.put_installed(database);
        // Waiting physical compactions now depend on the row removal in the new state.
        for physical in &mut self.physical {
            physical.removal = Removal::Sweeping;
        }
        self.note_swept();
        Ok(ApplyReceipt::Installed { index, pending: self.pending() })
    }

    fn note_swept(&mut self) {
        for physical in &mut self.physical {
            let is_done = !self.store.is_compacting() || physical.at <= self.store.swept();
            if physical.removal == Removal::Sweeping && is_done {
                physical.removal = Removal::Swept;
            }
        }
    }

    fn pending(&self) -> Pending {
        // A finished physical compaction needs a commit even if it had no rows to remove.
        let swept = self.physical.iter().any(|physical| physical.removal == Removal::Swept);
        let changes = self.store.changes_pending().max(usize::from(swept));
        let is_awaited = swept || self.sweep.as_ref().is_some_and(|sweep| sweep.needs_commit);
        Pending { changes, bytes: self.store.bytes_pending(), is_awaited }
    }
}

fn changes_members(receipt: &ApplyReceipt) -> bool {
    match receipt {
        ApplyReceipt::Entries { conf_changes, .. } => !conf_changes.is_empty(),
        ApplyReceipt::Installed { .. } => true,
        ApplyReceipt::Frozen { .. } | ApplyReceipt::Changed { .. } => false,
    }
}

/// The membership document that a snapshot at `index` stores.
pub(crate) fn document(shared: &Shared, index: LogIndex) -> Document {
    Document {
        index,
        members: shared.members(),
        removed: shared.removed_members(),
        cluster_version: shared.cluster_version(),
    }
}

pub(crate) fn conf_state(shared: &Shared) -> ConfState {
    let mut row = shared.conf_state();
    mutant!(SnapshotWithoutLearners, row.learners.clear());
    ConfState {
        voters: row.voters,
        learners: row.learners,
        auto_leave: Some(row.auto_leave),
        ..ConfState::default()
    }
}
