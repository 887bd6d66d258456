//! Runs one member in a single thread, with the server's pump and workers and plain queues between
//! them. A seed decides which of them runs next.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::{Clock, HashKv, LogIndex, MemberId, Moment, RequestId, RequestIds, Revision, Rng};
use node::{
    ApplyEffect, CommitEffect, Completion, Input, LogEffect, Node, NodeConfig, Started, Status,
    Ticket,
};
use prost::Message;
use proto::etcdserverpb::RequestHeader;
use proto::membershippb::Attributes;
use proto::raftpb::{self, Entry};
use storage::bolt;
use storage::datadir::DataDir;
use storage::disk::{Disk, SimDisk};
use storage::wal;
use store::{ApplyError, Response, Shared, StoreOptions};
use worker::bootstrap::{self, FileOptions, InitialMember, Role, StartError};
use worker::pump::{Outputs, Pump};
use worker::{
    ApplyOptions, ApplyWorker, CommitWorker, DataFiles, Exchange, Fatal, Listener, LogWorker,
};

use crate::oracle::Answers;
use crate::workload::{Proposal, Workload};

/// The member's directory on its disk.
pub(crate) const ROOT: &str = "/default.etcd";

/// The usual upper bound on the simulated time between two steps.
const PAUSE: Duration = Duration::from_millis(60);

/// The number of unapplied entries above which the driver stops proposing.
const OUTSTANDING_MAX: usize = 120;

/// The number of steps within which an idle member must finish starting or stopping.
const SETTLE_STEPS_MAX: usize = 60_000;

/// The member's limits. They are small, so that snapshots and segment cuts happen often.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) segment_bytes: u64,
    pub(crate) snapshot_count: u64,
    pub(crate) catchup_entries: u64,
    pub(crate) retained: (usize, usize),
    pub(crate) compaction_batch_limit: usize,
    /// Whether to sync. `CRASH_SYNC=off` disables syncs, to show that the tests then fail.
    pub(crate) sync: bool,
}

impl Settings {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        Self {
            segment_bytes: *rng.pick(&[16 << 10, 32 << 10, 64 << 10]),
            snapshot_count: 15 + rng.below(100),
            catchup_entries: 5 + rng.below(50),
            retained: (1 + rng.below(3) as usize, 1 + rng.below(3) as usize),
            compaction_batch_limit: 3 + rng.below(60) as usize,
            sync: std::env::var("CRASH_SYNC").map_or(true, |how| how != "off"),
        }
    }

    pub(crate) fn files(&self) -> FileOptions {
        FileOptions {
            wal: wal::Options { segment_bytes: self.segment_bytes, sync: self.sync },
            database: bolt::Options {
                cache_bytes: 1 << 20,
                sync: self.sync,
                ..bolt::Options::default()
            },
        }
    }

    pub(crate) fn store(&self, member: MemberId) -> StoreOptions {
        StoreOptions {
            member,
            quota_bytes: None,
            compaction_batch_limit: self.compaction_batch_limit,
            max_learners: 1,
            ..StoreOptions::default()
        }
    }
}

/// The only initial member, with etcd's default name and peer URL.
pub(crate) fn initial() -> InitialMember {
    InitialMember { name: "default".into(), peer_urls: vec!["http://localhost:2380".into()] }
}

pub(crate) fn own_id() -> MemberId {
    bootstrap::member_id(&initial().peer_urls, TOKEN)
}

const TOKEN: &str = "etcd-cluster";

/// A clock that the test advances.
#[derive(Debug, Default)]
pub(crate) struct Time(AtomicU64);

impl Time {
    pub(crate) fn pass(&self, duration: Duration) {
        self.0.fetch_add(duration.as_nanos() as u64, Ordering::Relaxed);
    }
}

impl Clock for Time {
    fn now(&self) -> Moment {
        Moment::from_nanos(self.0.load(Ordering::Relaxed))
    }

    fn unix_ms(&self) -> u64 {
        1_700_000_000_000 + self.0.load(Ordering::Relaxed) / 1_000_000
    }
}

/// Everything that clients have observed of a member, across all its restarts.
#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    /// All entries given to the log, starting at index 1.
    pub(crate) entries: Vec<Entry>,
    /// The response to each acknowledged request.
    pub(crate) answers: Answers,
    /// The last entry that a reader may have seen.
    pub(crate) applied: u64,
    /// The last index that was reported as committed to the database.
    pub(crate) database: u64,
    /// The newest revision in an acknowledgement.
    pub(crate) acknowledged: Revision,
}

impl History {
    fn append(&mut self, entries: &[Entry]) {
        for entry in entries {
            self.entries.truncate(entry.index() as usize - 1);
            assert_eq!(self.entries.len() as u64, entry.index() - 1, "a gap in the log");
            self.entries.push(entry.clone());
        }
    }

    fn answer(&mut self, id: RequestId, result: Result<Response, ApplyError>) {
        if let Some(revision) = result.as_ref().ok().and_then(revision_of) {
            self.acknowledged = self.acknowledged.max(revision);
        }
        let before = self.answers.insert(id, result);
        let again = &self.answers[&id];
        assert!(before.is_none_or(|before| before == *again), "{id} was answered differently");
    }

    /// Checks the log found after a crash against this history, and drops the lost entries.
    fn recover(&mut self, base: u64, found: &[Entry]) -> Result<(), String> {
        let (base, last) = (base as usize, base as usize + found.len());
        if self.entries.is_empty() && base == 0 {
            // On the first start, adopt the entries that bootstrap the cluster.
            self.entries = found.to_vec();
        }
        if last > self.entries.len() || self.entries[base..last] != *found {
            return Err(format!("the log holds entries that were never written after {base}"));
        }
        if (last as u64) < self.applied {
            return Err(format!("entry {} was applied, the log ends at {last}", self.applied));
        }
        self.entries.truncate(last);
        Ok(())
    }
}

pub(crate) fn revision_of(response: &Response) -> Option<Revision> {
    let header = match response {
        Response::Put(answer) => &answer.header,
        Response::DeleteRange(answer) => &answer.header,
        Response::Txn(answer) => &answer.header,
        Response::Compaction(answer) => &answer.header,
        Response::LeaseGrant(answer) => &answer.header,
        Response::LeaseRevoke(answer) => &answer.header,
        _ => return None,
    };
    header.as_ref().map(|header| Revision(header.revision))
}

/// Receives the results of applying.
struct Applier<'a> {
    inbox: &'a mut VecDeque<Input>,
    history: &'a mut History,
}

impl Listener for Applier<'_> {
    fn input(&mut self, input: Input) {
        self.inbox.push_back(input);
    }

    fn answer(&mut self, id: RequestId, result: Result<Response, ApplyError>) {
        self.history.answer(id, result);
    }
}

/// The kind of operation that a crash interrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Doing {
    Create,
    Open,
    Append,
    Cut,
    SnapshotFile,
    Snapshot,
    Purge,
    Commit,
    CommitWhileCompacting,
    Other,
}

/// Why a member cannot start.
#[derive(Debug)]
pub(crate) enum OpenFailure {
    Refused(StartError),
    /// The member would start, but it has lost data.
    Wrong(String),
}

/// A running member, which the test advances one step at a time.
pub(crate) struct Member {
    disk: SimDisk,
    time: Arc<Time>,
    pump: Pump,
    ids: Arc<RequestIds>,
    log: LogWorker,
    apply: ApplyWorker,
    commit: CommitWorker,
    queues: Queues,
    inbox: VecDeque<Input>,
    tickets: BTreeMap<Ticket, (u64, Revision)>,
    next_ticket: u64,
    /// The last entry found on the disk at the start.
    pub(crate) recovered: u64,
    pub(crate) doing: Doing,
}

/// The queued effects of each worker.
#[derive(Default)]
struct Queues {
    log: VecDeque<LogEffect>,
    apply: VecDeque<ApplyEffect>,
    commit: VecDeque<CommitEffect>,
}

/// Receives the pump's output, and checks it against what was acknowledged earlier.
struct Outside<'a> {
    queues: &'a mut Queues,
    tickets: &'a BTreeMap<Ticket, (u64, Revision)>,
    shared: &'a Shared,
    history: &'a mut History,
}

impl Outputs for Outside<'_> {
    fn publish(&mut self, _status: Status) {}

    /// Drops all messages, because the learners that the workload adds never start.
    fn send(&mut self, _messages: Vec<raftpb::Message>) {}

    fn send_snapshot(&mut self, _message: raftpb::Message, _view: Option<bolt::View>) {}

    fn cancel_snapshot(&mut self, _to: MemberId) {}

    fn log(&mut self, effects: Vec<LogEffect>) {
        for effect in &effects {
            if let LogEffect::Append { entries, .. } = effect {
                self.history.append(entries);
            }
        }
        self.queues.log.extend(effects);
    }

    fn apply(&mut self, effects: Vec<ApplyEffect>) {
        self.queues.apply.extend(effects);
    }

    fn commit(&mut self, effects: Vec<CommitEffect>) {
        self.queues.commit.extend(effects);
    }

    fn respond(&mut self, answer: Completion) {
        match answer {
            Completion::DatabaseCommitted(ticket) => {
                let (applied, _) = self.tickets[&ticket];
                self.history.database = self.history.database.max(applied);
            }
            Completion::ReadReady(ticket) => {
                let (_, acknowledged) = self.tickets[&ticket];
                assert!(self.shared.revision() >= acknowledged, "a stale read");
            }
            Completion::Refused { .. }
            | Completion::Lost(_)
            | Completion::TicketRefused(..)
            | Completion::Progress(..) => {}
            Completion::Published
            | Completion::TransferStarted(_)
            | Completion::Transferred(_)
            | Completion::Lease(..)
            | Completion::Removed
            | Completion::Stopped => {}
        }
    }
}

/// Makes a member's directory.
pub(crate) fn create(disk: &SimDisk, settings: &Settings) -> Result<(), StartError> {
    let (disk, dir) = (Arc::new(disk.clone()) as Arc<dyn Disk>, DataDir::new(ROOT));
    let initial = initial();
    bootstrap::create(&disk, &dir, &initial.name.clone(), &[initial], TOKEN, &settings.files())
}

impl Member {
    /// Starts a member from the disk, and checks the recovered data against `history`.
    pub(crate) fn open(
        sim_disk: &SimDisk,
        settings: &Settings,
        time: &Arc<Time>,
        history: &mut History,
        seed: u64,
    ) -> Result<Self, OpenFailure> {
        let (disk, dir) = (Arc::new(sim_disk.clone()) as Arc<dyn Disk>, DataDir::new(ROOT));
        time.pass(Duration::from_secs(1));
        let now = time.now();
        let options = |identity: bootstrap::Identity| settings.store(identity.member);
        let opened = bootstrap::open(&disk, &dir, &settings.files(), options, now, Role::Member)
            .map_err(OpenFailure::Refused)?;
        let restored = &opened.restored;
        history
            .recover(restored.base.index.get(), &restored.entries)
            .map_err(OpenFailure::Wrong)?;
        let database = opened.store.applied().0;
        if database.get() < history.database {
            let promised = history.database;
            return Err(OpenFailure::Wrong(format!("the database has {database}, not {promised}")));
        }
        let member = opened.identity.member;
        let config = NodeConfig {
            member,
            attributes: Attributes {
                name: initial().name,
                client_urls: vec!["http://localhost:2379".into()],
            },
            heartbeat: Duration::from_millis(100),
            election_ticks: 10,
            pre_vote: true,
            auto_move_leader: true,
            replica: false,
            snapshot_count: settings.snapshot_count,
            snapshot_catchup_entries: settings.catchup_entries,
            bounds: node::Bounds::default(),
            commit_pace: node::CommitPace::default(),
            server_version: (3, 7),
            seed,
        };
        let ids = Arc::new(RequestIds::new(member, time.unix_ms() << 8));
        let exchange = Arc::new(Exchange::default());
        let shared = opened.store.handle();
        let started = Started { restored: opened.restored, database, damage: opened.damage, now };
        let node = Node::new(config, started, Arc::clone(&ids), Box::new(shared))
            .map_err(|error| OpenFailure::Refused(error.into()))?;
        let clock: Arc<dyn Clock> = Arc::clone(time) as Arc<dyn Clock>;
        let options = ApplyOptions {
            member,
            ids: Arc::clone(&ids),
            clock: Arc::clone(&clock),
            compaction_sleep_interval: None,
        };
        let wal_dir = dir.wal().to_owned();
        let database = settings.files().database;
        let files = DataFiles { disk: Arc::clone(&disk), dir: dir.clone(), database };
        Ok(Self {
            disk: sim_disk.clone(),
            time: Arc::clone(time),
            pump: Pump::new(node, member, Arc::clone(&exchange)),
            ids,
            log: LogWorker::new(
                opened.wal,
                opened.snapshots.clone(),
                disk,
                wal_dir,
                settings.retained,
                Arc::clone(&clock),
            ),
            apply: ApplyWorker::new(opened.store, Arc::clone(&exchange), files, options),
            commit: CommitWorker::new(opened.database, opened.snapshots, exchange, clock),
            queues: Queues::default(),
            inbox: VecDeque::new(),
            tickets: BTreeMap::new(),
            next_ticket: 0,
            recovered: history.entries.len() as u64,
            doing: Doing::Other,
        })
    }

    pub(crate) fn shared(&self) -> Arc<Shared> {
        self.apply.shared()
    }

    /// Runs one step of a randomly chosen worker.
    pub(crate) fn step(
        &mut self,
        rng: &mut Rng,
        history: &mut History,
        workload: Option<&mut Workload>,
    ) -> Result<(), Fatal> {
        self.doing = Doing::Other;
        match rng.below(16) {
            0..4 => self.pump(rng, history)?,
            4 if self.log.purge().has_work() => {
                self.doing = Doing::Purge;
                self.log.purge().remove_next()?;
            }
            4..7 => self.run_log(rng)?,
            7..10 => self.run_apply(history)?,
            10 | 11 => self.run_commit()?,
            12 if self.apply.is_sweeping() => {
                self.apply.sweep(&mut Applier { inbox: &mut self.inbox, history })?;
            }
            13 | 14 => {
                if let Some(workload) = workload {
                    self.propose(rng, history, workload);
                }
            }
            _ if workload.is_some() => self.pass_time(rng),
            _ => self.time.pass(Duration::from_micros(rng.below(1500))),
        }
        self.log.check_invariants(&self.commit).unwrap();
        Ok(())
    }

    fn pass_time(&self, rng: &mut Rng) {
        // Occasionally skip enough time for files to be purged and leases to expire.
        let pause = match rng.below(100) {
            0 => Duration::from_secs(31),
            1..4 => Duration::from_secs(2),
            _ => Duration::from_micros(rng.below(PAUSE.as_micros() as u64)),
        };
        self.time.pass(pause);
    }

    fn propose(&mut self, rng: &mut Rng, history: &mut History, workload: &mut Workload) {
        let waiting = history.entries.len().saturating_sub(history.applied as usize);
        if waiting > OUTSTANDING_MAX {
            return;
        }
        if rng.one_in(12) {
            let ticket = Ticket(self.next_ticket);
            self.next_ticket += 1;
            let applied = self.pump.node().status().applied.get();
            self.tickets.insert(ticket, (applied, history.acknowledged));
            self.inbox.push_back(if rng.one_in(2) {
                // Ask for shrinking and a commit, as a defragmentation does.
                self.shared().view().database().ask_to_shrink();
                Input::CommitDatabase { ticket }
            } else {
                Input::ReadIndex { ticket }
            });
        }
        let revision = self.shared().revision().get();
        for _ in 0..1 + rng.below(6) {
            let id = self.ids.next();
            self.inbox.push_back(match workload.next(revision) {
                Proposal::Request(mut request) => {
                    request.header = Some(RequestHeader { id: id.get(), ..Default::default() });
                    Input::Propose { id, data: request.encode_to_vec().into() }
                }
                Proposal::Members(mut change) => {
                    change.id = Some(id.get());
                    Input::ProposeConfChange { id, change }
                }
            });
        }
    }

    fn pump(&mut self, rng: &mut Rng, history: &mut History) -> Result<(), Fatal> {
        let count = if rng.one_in(2) { self.inbox.len() } else { rng.below(4) as usize };
        let inputs = self.inbox.drain(..count.min(self.inbox.len()));
        let shared = self.apply.shared();
        let (queues, tickets) = (&mut self.queues, &self.tickets);
        let mut outside = Outside { queues, tickets, shared: &shared, history };
        self.pump.turn(self.time.now(), inputs, &mut outside)
    }

    fn run_log(&mut self, rng: &mut Rng) -> Result<(), Fatal> {
        if self.queues.log.is_empty() || self.log.purge().is_behind() {
            return Ok(());
        }
        let count = 1 + rng.below(self.queues.log.len() as u64) as usize;
        let batch: Vec<LogEffect> = self.queues.log.drain(..count).collect();
        let snapshot = batch.iter().any(|effect| matches!(effect, LogEffect::RecordSnapshot(_)));
        let before = self.disk.operations();
        let logged = self.log.run(batch, &|| {});
        if let Ok(logged) = &logged {
            logged.check_invariants().unwrap();
            // The log worker saves none of the member's own snapshot files, and syncs at most once.
            assert!(logged.saved.is_empty() && logged.syncs.len() <= 1, "{logged:?}");
        }
        self.doing = match self.disk.operations() - before {
            _ if snapshot => Doing::Snapshot,
            // A plain append takes two operations, a write and a sync. More means a segment cut.
            3.. => Doing::Cut,
            _ => Doing::Append,
        };
        self.inbox.extend(logged?.receipts.into_iter().map(Input::Logged));
        Ok(())
    }

    fn run_apply(&mut self, history: &mut History) -> Result<(), Fatal> {
        let Some(effect) = self.queues.apply.pop_front() else { return Ok(()) };
        if let ApplyEffect::Entries(entries) = &effect
            && let Some(last) = entries.last()
        {
            history.applied = history.applied.max(last.index());
        }
        let mut applier = Applier { inbox: &mut self.inbox, history };
        self.apply.run(effect.into(), self.time.now(), &mut applier)
    }

    fn run_commit(&mut self) -> Result<(), Fatal> {
        let Some(effect) = self.queues.commit.pop_front() else { return Ok(()) };
        let compacting = self.apply.is_sweeping();
        self.doing = if compacting { Doing::CommitWhileCompacting } else { Doing::Commit };
        let is_saving = std::cell::Cell::new(false);
        let committed = self.commit.run(effect, &|| is_saving.set(true));
        if is_saving.get() {
            self.doing = Doing::SnapshotFile;
        }
        self.inbox.push_back(committed?.input);
        Ok(())
    }

    /// Whether the member leads and has applied all entries that it found at startup.
    fn has_replayed(&self) -> bool {
        let status = self.pump.node().status();
        status.leader == own_id() && status.applied >= LogIndex(self.recovered)
    }

    /// Stops the member gracefully, as on a signal, so that the database has all entries.
    pub(crate) fn stop(mut self, rng: &mut Rng, history: &mut History) -> Result<(), String> {
        self.inbox.push_back(Input::Stop);
        for _ in 0..SETTLE_STEPS_MAX {
            if self.pump.is_stopped() {
                return self.log.close().map_err(|error| error.to_string());
            }
            self.step(rng, history, None).map_err(|error| error.to_string())?;
        }
        Err(format!("the member never stopped: {:?}", self.pump.node().status()))
    }

    /// Runs without new requests until the member has replayed its log and finished its
    /// compactions. Returns the hashes taken during the compactions, which must all be equal.
    pub(crate) fn settle(
        &mut self,
        rng: &mut Rng,
        history: &mut History,
    ) -> Result<Vec<HashKv>, String> {
        let mut hashes = Vec::new();
        for _ in 0..SETTLE_STEPS_MAX {
            if self.has_replayed() {
                let hash = self.shared().view().hash_rows(Revision(0));
                hashes.push(hash.map_err(|error| format!("hash: {error}"))?);
                if !self.apply.is_sweeping() {
                    return Ok(hashes);
                }
            }
            self.step(rng, history, None).map_err(|error| error.to_string())?;
        }
        Err(format!("the member never became leader: {:?}", self.pump.node().status()))
    }
}

/// Whether the disk has an initialized data directory.
pub(crate) fn is_initialized(disk: &SimDisk) -> bool {
    DataDir::new(ROOT).is_initialized(disk).unwrap_or(false)
}

/// Checks the invariant that etcd verifies at startup, snapshot <= database <= commit, and that the
/// snapshot's file exists.
pub(crate) fn verify_order(disk: &SimDisk) -> Result<(), String> {
    let dir = DataDir::new(ROOT);
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let snapshots = wal::snapshots(disk, dir.wal()).map_err(|error| error.to_string())?;
    let at = snapshots.last().cloned().unwrap_or_default();
    let options = wal::Options { segment_bytes: 4096, sync: false };
    let opened = wal::Wal::open(Arc::clone(&shared), dir.wal(), &at, options)
        .map_err(|error| error.to_string())?;
    let mut index = 0;
    if disk.exists(&dir.database()).unwrap_or(false) {
        let database = bolt::Database::open(disk, &dir.database(), bolt::Options::default())
            .map_err(|error| error.to_string())?;
        index = store::Store::consistent_index(&database.view())
            .map_err(|error| error.to_string())?
            .get();
    }
    let commit = opened.hard_state.commit();
    if at.index() > index || index > commit {
        return Err(format!("not {} (snapshot) <= {index} (database) <= {commit}", at.index()));
    }
    let files = storage::snap::Snapshots::new(shared, dir.snap());
    if at.index() == 0 {
        return Ok(());
    }
    let loaded = files.read_recorded(&at).map_err(|error| error.to_string())??;
    let found = loaded.metadata.map_or(0, |metadata| metadata.index());
    if found != at.index() {
        return Err(format!("the snapshot at {} has no file, that at {found} has", at.index()));
    }
    Ok(())
}
