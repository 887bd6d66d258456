//! A simulated member: the same pump and workers as in a server, connected by plain queues.
//!
//! ```text
//!  inbox ─► Pump ─┬─► Outside::log ────► LogWorker ────┐
//!    ▲            ├─► Outside::apply ──► ApplyWorker ──┤ receipts
//!    │            ├─► Outside::commit ─► CommitWorker ─┤
//!    └────────────┼────────────────────────────────────┘
//!                 └─► Outside::sent, notifications, shown   (the world takes them)
//! ```
//!
//! *Invariants.* Nothing happens between calls; the world decides which task runs when.
//!
//! *Absent.* Timing and faults, which the world controls.

pub(crate) mod backups;
mod invariants;
mod outside;
mod receive;
mod setup;

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Clock, LogIndex, MemberId, Moment, RequestId, RequestIds, Rng};
use node::requests::Rejected;
use node::{ApplyEffect, Cause, Input, LogEffect, Node, NodeConfig, Started, Status, Ticket};
use proto::membershippb::Attributes;
use proto::raftpb::{Entry, Message};
use storage::datadir::DataDir;
use storage::disk::{Disk, SimDisk};
use store::{Applied, ApplyError, Response, Shared};
use worker::bootstrap::{self, Opened, Role, StartError};
use worker::pump::Pump;
use worker::{
    ApplyOptions, ApplyWorker, CommitWorker, ConfChanged, DataFiles, Exchange, Fatal, Listener,
    LogWorker,
};

use crate::clock::Skewed;
use crate::world::tokens::Round;
use outside::Outside;
pub(crate) use setup::Setup;

/// One in this many commits is followed by a slice of the page scrub.
const SCRUB_EVERY: u64 = 8;

/// The member's directory on its disk.
pub(crate) const ROOT: &str = "/default.etcd";

/// The client URL that a member publishes.
pub(crate) fn client_url(id: MemberId) -> String {
    format!("http://{id}:2379")
}

/// A task of a member. In a server, these run on separate threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    /// The pump processes its inputs.
    Pump,
    /// The log is written.
    Log,
    /// Entries are applied.
    Apply,
    /// The database is committed.
    Commit,
    /// Compacted rows are removed.
    Sweep,
    /// Applied revisions are published to their watchers.
    Watch,
    /// An old file is removed.
    Purge,
}

/// A message for another member.
#[derive(Debug)]
pub enum Sent {
    /// An ordinary raft message.
    Message(Message),
    /// A message with the pages of a snapshot.
    Snapshot(Message, Vec<u8>),
}

/// A notification for callers.
#[derive(Debug)]
pub enum Notification {
    /// A request was applied.
    Applied(RequestId, Result<Response, ApplyError>),
    /// A request was applied, but its response is sent later, if at all.
    Decided(RequestId, Result<Response, ApplyError>),
    /// A request was applied beyond this member's quota.
    Exceeded,
    /// A membership change was applied, successfully or not.
    Changed(RequestId, ConfChanged),
    /// A proposal was rejected and will never be in the log.
    Refused(RequestId, Rejected),
    /// A change of leader has lost a proposal.
    Lost(RequestId),
    /// The request with this ticket has completed.
    Ready(Ticket),
    /// The request with this ticket was rejected.
    NotReady(Ticket),
    /// The answer to a lease request.
    Lease(Ticket, Result<Option<store::lease::TimeToLive>, Rejected>),
    /// This member was removed.
    Removed,
    /// This member has stopped.
    Stopped,
}

/// An internal event of a member that the checkers observe.
#[derive(Debug)]
pub enum Shown {
    /// Entries were handed to the log, not yet written.
    Logging(Vec<Entry>),
    /// A write to the log, and whether it was synced.
    Logged(LogEffect, bool),
    /// Entries were applied, and readers see them.
    Applied(Vec<Entry>),
    /// A snapshot replaced all state.
    Installed(LogIndex),
    /// The member has begun to transfer leadership.
    Transferring(MemberId, Cause),
    /// The member found its database damaged, and began a repair.
    FoundDamage,
}

/// A running member.
pub struct Member {
    /// The member's ID.
    pub id: MemberId,
    /// The generator of the member's request IDs.
    pub ids: Arc<RequestIds>,
    clock: Arc<Skewed>,
    pump: Pump,
    log: LogWorker,
    apply: ApplyWorker,
    commit: CommitWorker,
    pub(crate) files: DataFiles,
    /// Set if the member has `--backup-to`.
    pub(crate) backups: Option<backups::Workers>,
    /// The exchange of tokens that is under way.
    pub(crate) token_round: Option<Round>,
    /// The inputs that the pump has not processed yet.
    pub inbox: VecDeque<Input>,
    /// The outputs of the pump.
    pub outside: Outside,
    next_ticket: u64,
    /// Whether the member was asked to stop.
    pub stopping: bool,
    /// The snapshots that this process has received.
    pub(crate) received: u64,
    /// Commits of the database so far.
    commits: u64,
    checks: invariants::Schedule,
}

/// Receives the results of applying.
struct Applier<'a> {
    inbox: &'a mut VecDeque<Input>,
    notifications: &'a mut Vec<Notification>,
}

impl Listener for Applier<'_> {
    fn input(&mut self, input: Input) {
        self.inbox.push_back(input);
    }

    fn answer(&mut self, id: RequestId, result: Result<Response, ApplyError>) {
        self.notifications.push(Notification::Applied(id, result));
    }

    fn applied(&mut self, applied: &Applied, _entry: &Entry) {
        self.notifications.extend(applied.raise_no_space.then_some(Notification::Exceeded));
        // The response to a physical compaction waits for the removal, and is lost in a crash.
        if let Some(id) = applied.request.filter(|_| applied.physical_compaction) {
            self.notifications.push(Notification::Decided(id, applied.result.clone()));
        }
    }

    fn conf_changed(&mut self, id: RequestId, result: ConfChanged) {
        self.notifications.push(Notification::Changed(id, result));
    }
}

/// A member's opened data directory, which can be inspected before the member starts.
pub struct Found {
    opened: Opened,
    files: DataFiles,
}

impl Found {
    /// Opens the data directory on `disk`.
    pub fn open(disk: &SimDisk, setup: &Setup) -> Result<Self, StartError> {
        let settings = &setup.settings;
        let shared = Arc::new(disk.clone()) as Arc<dyn Disk>;
        let database = settings.files().database;
        let files = DataFiles { disk: shared, dir: DataDir::new(ROOT), database };
        let options = |identity: bootstrap::Identity| setup.store(identity.member);
        let (options_of_files, now) = (settings.files(), setup.clock.now());
        let (disk, dir) = (&files.disk, &files.dir);
        let opened = bootstrap::open(disk, dir, &options_of_files, options, now, Role::Member)?;
        Ok(Self { opened, files })
    }

    /// The state that raft starts from.
    pub fn restored(&self) -> &raft::Restored {
        &self.opened.restored
    }

    /// Everything that was read.
    pub(crate) const fn opened(&self) -> &Opened {
        &self.opened
    }

    /// Whether the database is damaged and must be replaced.
    pub fn is_damaged(&self) -> bool {
        self.opened.damage.is_some()
    }

    /// The index of the last entry that the database contains.
    pub fn database(&self) -> LogIndex {
        self.opened.store.applied().0
    }
}

impl Member {
    /// Starts from an opened disk.
    pub fn start(found: Found, setup: &Setup, seed: u64) -> Result<Self, StartError> {
        let Found { opened, files } = found;
        let clock = Arc::clone(&setup.clock);
        let id = opened.identity.member;
        let config = NodeConfig {
            member: id,
            attributes: Attributes { name: format!("m{id}"), client_urls: vec![client_url(id)] },
            heartbeat: setup.heartbeat,
            election_ticks: setup.election_ticks,
            pre_vote: setup.pre_vote,
            auto_move_leader: setup.auto_move_leader,
            replica: setup.is_replica,
            snapshot_count: setup.settings.snapshot_count,
            snapshot_catchup_entries: setup.settings.catchup_entries,
            bounds: setup.settings.bounds,
            commit_pace: setup.settings.commit_pace,
            server_version: base::etcd::LINE,
            seed,
        };
        let ids = Arc::new(RequestIds::new(id, seed));
        let exchange = Arc::new(Exchange::default());
        let shared = opened.store.handle();
        if setup.settings.checkpoints {
            shared.lessor().set_checkpoints(setup.checkpoints);
        }
        let database = opened.store.applied().0;
        let now = clock.now();
        let started = Started { restored: opened.restored, database, damage: opened.damage, now };
        let node = Node::new(config, started, Arc::clone(&ids), Box::new(shared))?
            .with_priority(setup.priority);
        let options = ApplyOptions {
            member: id,
            ids: Arc::clone(&ids),
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            // The world schedules the pauses between compaction slices.
            compaction_sleep_interval: None,
        };
        let (disk, wal_dir) = (Arc::clone(&files.disk), files.dir.wal().to_owned());
        let worker_clock = || Arc::clone(&clock) as Arc<dyn Clock>;
        let retained = setup.settings.retained;
        let status = Status { is_alone: false, ..node.status() };
        Ok(Self {
            id,
            pump: Pump::new(node, id, Arc::clone(&exchange)),
            ids,
            log: LogWorker::new(
                opened.wal,
                opened.snapshots.clone(),
                disk,
                wal_dir,
                retained,
                worker_clock(),
            ),
            apply: ApplyWorker::new(opened.store, Arc::clone(&exchange), files.clone(), options)
                .with_sweep_bounds(setup.settings.sweep),
            commit: CommitWorker::new(opened.database, opened.snapshots, exchange, worker_clock()),
            clock,
            files,
            backups: None,
            inbox: VecDeque::new(),
            outside: Outside::new(status),
            token_round: None,
            next_ticket: 0,
            stopping: false,
            received: 0,
            commits: 0,
            checks: invariants::Schedule::default(),
        })
    }

    /// The node, read-only.
    pub fn node(&self) -> &Node {
        self.pump.node()
    }

    /// The status that the pump last published, which is the status that requests see.
    pub fn status(&self) -> Status {
        self.outside.status
    }

    /// The replicated state, for readers.
    pub fn shared(&self) -> Arc<Shared> {
        self.apply.shared()
    }

    /// The time on the member's clock.
    pub fn now(&self) -> Moment {
        self.clock.now()
    }

    /// Whether the member believes that it is the leader.
    pub fn leads(&self) -> bool {
        self.node().status().leader == self.id
    }

    /// Whether the member leads and has applied an entry of its term, so that it can serve reads.
    pub fn serves(&self) -> bool {
        let status = self.node().status();
        self.leads() && self.node().raft().log().term(status.applied) == Some(status.term)
    }

    /// Whether all of the member's queues are empty and no compaction is running.
    pub fn is_quiet(&self) -> bool {
        self.outside.log.is_empty()
            && self.outside.apply.is_empty()
            && self.outside.commit.is_empty()
            && self.inbox.is_empty()
            && self.apply.next_sweep().is_none()
            && !self.has_work(Task::Watch)
            && !self.has_work(Task::Purge)
    }

    /// Whether a task has something to do.
    pub fn has_work(&self, task: Task) -> bool {
        match task {
            Task::Pump => !self.inbox.is_empty(),
            Task::Log => !self.outside.log.is_empty() && !self.log.purge().is_behind(),
            Task::Purge => self.log.purge().has_work(),
            Task::Apply => !self.outside.apply.is_empty(),
            Task::Commit => !self.outside.commit.is_empty(),
            Task::Sweep => self.apply.next_sweep().is_some(),
            Task::Watch => self.shared().hub().has_backlog(),
        }
    }

    /// The lengths of the queues: the inbox, and those of the log, apply and commit workers.
    pub fn waiting(&self) -> [usize; 4] {
        [
            self.inbox.len(),
            self.outside.log.len(),
            self.outside.apply.len(),
            self.outside.commit.len(),
        ]
    }

    /// A new ticket for a request to the node.
    pub fn ticket(&mut self) -> Ticket {
        self.next_ticket += 1;
        Ticket(self.next_ticket)
    }

    /// Runs one task.
    pub fn work(&mut self, task: Task, rng: &mut Rng) -> Result<(), Fatal> {
        self.checks.note(task);
        match task {
            Task::Pump => self.pump(rng),
            Task::Log => self.run_log(rng),
            Task::Purge => self.log.purge().remove_next(),
            Task::Apply => self.run_apply(),
            Task::Commit => self.run_commit(),
            Task::Watch => {
                self.shared().hub().publish_backlog();
                Ok(())
            }
            Task::Sweep => {
                let (inbox, notifications) = (&mut self.inbox, &mut self.outside.notifications);
                self.apply.sweep(&mut Applier { inbox, notifications })
            }
        }
    }

    fn pump(&mut self, rng: &mut Rng) -> Result<(), Fatal> {
        // Sometimes process only some of the inputs, and leave the rest for the next turn.
        let all = self.inbox.len() as u64;
        let count = if rng.one_in(8) { rng.below(all + 1) } else { all };
        let inputs = self.inbox.drain(..usize::try_from(count).unwrap_or(0));
        self.pump.turn(self.clock.now(), inputs, &mut self.outside)
    }

    fn run_log(&mut self, rng: &mut Rng) -> Result<(), Fatal> {
        let all = self.outside.log.len() as u64;
        if !self.has_work(Task::Log) {
            return Ok(());
        }
        let count = if rng.one_in(4) { 1 + rng.below(all) } else { all };
        let batch: Vec<LogEffect> =
            self.outside.log.drain(..usize::try_from(count).unwrap_or(1)).collect();
        // A simulated batch completes at one instant, so it has no progress to report.
        let logged = self.log.run(batch.clone(), &|| {})?;
        let mut receipts = logged.receipts.iter();
        for effect in batch {
            let synced = match effect {
                LogEffect::Append { .. } => {
                    let receipt = receipts.next();
                    matches!(receipt, Some(node::LogReceipt::Appended { synced: true }))
                }
                LogEffect::Sync | LogEffect::Snapshot(_) | LogEffect::RecordSnapshot(_) => {
                    receipts.next().is_some()
                }
                LogEffect::CommitIndex(_)
                | LogEffect::Release(_)
                | LogEffect::Discard(_)
                | LogEffect::Purge(..)
                | LogEffect::Read(_) => continue,
            };
            self.outside.shown.push(Shown::Logged(effect, synced));
        }
        self.inbox.extend(logged.receipts.into_iter().map(Input::Logged).chain(logged.read));
        Ok(())
    }

    fn run_apply(&mut self) -> Result<(), Fatal> {
        let Some(effect) = self.outside.apply.pop_front() else { return Ok(()) };
        let shown = match &effect {
            ApplyEffect::Entries(entries) => Some(Shown::Applied(entries.clone())),
            ApplyEffect::Install(snapshot) => {
                let index = snapshot.metadata.as_ref().map_or(0, |metadata| metadata.index());
                Some(Shown::Installed(LogIndex(index)))
            }
            ApplyEffect::Freeze | ApplyEffect::Publish => None,
        };
        let (inbox, notifications) = (&mut self.inbox, &mut self.outside.notifications);
        let time_ms = self.clock.unix_ms();
        self.apply.run(effect.into(), self.clock.now(), &mut Applier { inbox, notifications })?;
        if self.apply.is_halted() {
            return Ok(());
        }
        self.outside.shown.extend(shown);
        if let Some(workers) = &self.backups {
            let (index, term, revision) = self.apply.position();
            let mark = backup::Mark { index, term, revision, time_ms };
            workers.backup.applied(mark);
        }
        Ok(())
    }

    fn run_commit(&mut self) -> Result<(), Fatal> {
        let Some(effect) = self.outside.commit.pop_front() else { return Ok(()) };
        self.inbox.push_back(self.commit.run(effect, &|| {})?.input);
        self.commits += 1;
        if self.commits.is_multiple_of(SCRUB_EVERY) {
            let (_, damage) = self.commit.scrub()?;
            self.inbox.extend(damage);
        }
        Ok(())
    }

    /// Closes the log, after the node has stopped.
    pub fn close(self) -> Result<(), Fatal> {
        self.log.close()
    }

    /// The true time by which the pump must run again.
    pub fn deadline(&self) -> Moment {
        self.clock.when(self.pump.deadline())
    }
}
