//! The node: orders the writes to the log, the state and the database, and runs a member's
//! background tasks.
//!
//! *Invariants* (the order of writes to disk; each is asserted where the effect is produced).
//! 1. A message that promises durability, including this member's own vote, is sent only after the
//!    preceding append is reported as synced.
//! 2. A database commit up to *i* starts when the log has synced *i* and a hard state with a
//!    commit index of at least *i*.
//! 3. A snapshot record follows the database commit that covers it, and the release of segments
//!    follows the record.
//! 4. database <= committed, and applied <= committed. After a start, applied is at the snapshot,
//!    which can be below the database. Proposals are rejected while more than
//!    `limits::APPLY_BACKLOG_MAX` committed entries are not applied.
//! 5. A received snapshot is installed once the log has synced it, all earlier entries are applied,
//!    and no database commit is in progress. No later entry is handed out before that.
//!
//! *Absent.* The state itself, the disk, the network.
//!
//! *Contract.* `server/etcdserver/raft.go` and `server.go` of etcd v3.7.

mod forwarding;
#[cfg(not(feature = "no-invariants"))]
mod invariants;
mod leases;
mod proposals;
mod ready;
mod receipts;
mod repair;
#[cfg(feature = "search")]
mod search;
mod shutdown;
mod snapshots;
mod status;
mod transfer;
mod work;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use base::mutant;
use base::{Generation, LogIndex, MemberId, Moment, RequestIds, Term};
use proto::membershippb::Attributes;
use proto::raftpb::{Message, MessageType};
use raft::{Raft, Role};

use crate::bounds::Bounds;
use crate::commits::{CommitPace, Commits};
use crate::effect::{Completion, Effects, LogEffect};
use crate::held::Proposal;
use crate::input::{BOUND_PROPOSAL, CommitReceipt, Finder, Input, Ticket};
use crate::leadership::{Leadership, Priority};
use crate::leases::Leases;
use crate::own_proposals::{OwnConfig, OwnProposals};
use crate::pause::Pause;
use crate::reads::{Reads, Rounds};
use crate::report::RepairStep;
use crate::requests::Rejected;
use crate::state::State;
use proposals::Proposals;
use snapshots::Snapshots;
use work::{Applying, LogQueue, Logging, Repair, Shutdown};

/// How long a member that has applied its own removal keeps running at least, so that its clients
/// get their responses (`stopWithDelay` in etcd).
const REMOVED_INTERVAL: Duration = Duration::from_secs(1);

/// Obsolete files are deleted periodically, and each time the log has grown by this much, so that
/// writes cannot outrun their removal.
const PURGE_BYTES: usize = 128 << 20;

/// For how many ticks after the start of an election [`crate::Status::is_electing`] stays set.
const ELECTING_TICKS: u32 = 3;

/// The election timeouts that a member with [`Priority::Never`] waits in addition to its own
/// timeout. The other members get time for an election, and for another one after a split vote.
const NEVER_DELAY_TIMEOUTS: u32 = 2;

/// The election timeouts for which the target of a transfer waits for votes. It has no rival, and
/// on a slow disk a vote can be queued behind the sync before a database commit.
const TRANSFER_VOTE_TIMEOUTS: u32 = 3;

/// The parameters of a node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// The ID of this member.
    pub member: MemberId,
    /// The name and client URLs that this member publishes.
    pub attributes: Attributes,
    /// The length of a tick.
    pub heartbeat: Duration,
    /// Ticks without a leader before an election.
    pub election_ticks: u32,
    /// Whether candidates hold a pre-vote before an election.
    pub pre_vote: bool,
    /// Whether a leader with a stalled disk or bad links transfers leadership automatically.
    pub auto_move_leader: bool,
    /// Whether this member serves clients as a learner, and so must notice the loss of its leader.
    pub replica: bool,
    /// Applied entries between two snapshots on disk.
    pub snapshot_count: u64,
    /// The number of applied entries kept in memory for lagging followers.
    pub snapshot_catchup_entries: u64,
    /// The bounds on the log.
    pub bounds: Bounds,
    /// The limits that trigger a database commit.
    pub commit_pace: CommitPace,
    /// The major and minor version that this server announces.
    pub server_version: (u64, u64),
    /// The seed for the randomized election timeouts.
    pub seed: u64,
}

/// The state that was read from disk at startup.
#[derive(Debug)]
pub struct Started {
    /// The log since the last snapshot, and the members according to the database.
    pub restored: raft::Restored,
    /// The index of the last entry in the database.
    pub database: LogIndex,
    /// Set if the database is damaged: the error to exit with if no other member sends a copy. The
    /// state is then empty, and `restored` has the members as of the log's commit index.
    pub damage: Option<String>,
    /// The current time.
    pub now: Moment,
}

/// The state machine that makes all decisions of one member.
#[cfg_attr(feature = "search", derive(Clone))]
pub struct Node {
    config: NodeConfig,
    raft: Raft,
    state: Arc<dyn State>,
    reads: Reads,
    rounds: Rounds,
    commits: Commits,
    own_proposals: OwnProposals,
    now: Moment,
    next_tick: Moment,
    next_purge: Moment,
    /// The size of the entries that were logged since the last purge.
    unpurged_bytes: usize,
    log: LogQueue,
    applying: VecDeque<Applying>,
    snapshots: Snapshots,
    /// The commit index at the last configuration change. A removed member may have acknowledged
    /// writes up to this index to its clients.
    changed_at: LogIndex,
    /// The size of the entries given to the log worker but not applied yet, and their last index.
    unapplied: (usize, LogIndex),
    /// The size of the proposals that this leader has not given to the log worker yet.
    proposed_bytes: usize,
    pause: Pause,
    proposals: Proposals,
    leases: Leases,
    leadership: Leadership,
    repair: Option<Repair>,
    /// The file that is this member's database.
    generation: Generation,
    /// Repair events to be logged, until the caller takes them.
    repair_steps: VecDeque<RepairStep>,
    leader: MemberId,
    /// The last leader whose process seemed to be gone, until the caller takes it.
    suspected_leader: Option<MemberId>,
    /// The last term in which this member knew a leader.
    leader_term: Term,
    /// Set if an election has ended the term of a known leader; see [`crate::Status::is_electing`].
    electing_until: Option<Moment>,
    /// When this member was removed from the cluster. Cleared once the removal is reported.
    removed: Option<Moment>,
    shutdown: Shutdown,
    completions: Vec<Completion>,
    effects: Effects,
}

impl Node {
    /// Creates a node from the state that was read from disk.
    pub fn new(
        config: NodeConfig,
        started: Started,
        ids: Arc<RequestIds>,
        state: Box<dyn State>,
    ) -> Result<Self, raft::ConfigError> {
        let Started { restored, database, damage, now } = started;
        let election = config.heartbeat * config.election_ticks;
        let synced_commit = LogIndex(restored.hard_state.commit()).max(restored.base.index);
        let snapshot = restored.base.index;
        let raft = Raft::new(
            raft::Config {
                id: config.member,
                election_ticks: config.election_ticks,
                heartbeat_ticks: 1,
                pre_vote: config.pre_vote,
                check_quorum: true,
                message_bytes_max: config.bounds.message_bytes,
                inflight_messages_max: config.bounds.inflight_messages,
                read_mode: raft::ReadMode::Safe,
                disable_conf_change_validation: false,
                step_down_on_removal: false,
                gather: true,
                durable_changes: true,
                seed: config.seed,
            },
            restored,
        )?;
        let own = OwnConfig {
            member: config.member,
            attributes: config.attributes.clone(),
            server_version: config.server_version,
            ids: Arc::clone(&ids),
            timeout: request_timeout(election),
        };
        let mut node = Self {
            commits: Commits::new(database, snapshot, config.snapshot_count, config.commit_pace),
            own_proposals: OwnProposals::new(own),
            unapplied: (raft.log().bytes(), raft.log().last().index),
            proposed_bytes: 0,
            raft,
            state: state.into(),
            reads: Reads::new(Arc::clone(&ids), request_timeout(election)),
            rounds: Rounds::default(),
            now,
            next_tick: now + config.heartbeat,
            next_purge: now + config.bounds.purge_interval,
            unpurged_bytes: 0,
            log: LogQueue::new(synced_commit),
            applying: VecDeque::new(),
            snapshots: Snapshots {
                restored: snapshot,
                compacted_at: snapshot,
                ..Snapshots::default()
            },
            changed_at: snapshot,
            pause: Pause::new(ids, election),
            proposals: Proposals::default(),
            leases: Leases::default(),
            leadership: Leadership::new(&config),
            repair: None,
            generation: Generation(0),
            repair_steps: VecDeque::new(),
            leader: MemberId::NONE,
            suspected_leader: None,
            leader_term: Term::default(),
            electing_until: None,
            removed: None,
            shutdown: Shutdown::None,
            completions: Vec::new(),
            effects: Effects::default(),
            config,
        };
        if let Some(damage) = damage {
            // Allow campaigning: this member may have the only log that can win an election.
            node.raft.assume_configured();
            node.damaged(Finder::Apply, damage);
        }
        Ok(node)
    }

    /// Makes this member campaign late if its priority asks for that.
    #[must_use]
    pub fn with_priority(mut self, priority: Priority) -> Self {
        let timeouts = if priority == Priority::Never { NEVER_DELAY_TIMEOUTS } else { 0 };
        self.raft.delay_campaigns(self.config.election_ticks.saturating_mul(timeouts));
        self
    }

    /// The latest time at which the next [`Input::Tick`] must arrive.
    pub fn deadline(&self) -> Moment {
        let removed = self.removed.map(|since| since + REMOVED_INTERVAL);
        let own_proposals = self.own_proposals.deadline().filter(|_| self.proposes_own());
        let commits = self.commits.deadline();
        let reads = [self.reads.deadline(), self.rounds.deadline()];
        let held = self.proposals.held.deadline();
        let others = [commits, own_proposals, held, removed];
        others.into_iter().chain(reads).flatten().fold(self.next_tick, Moment::min)
    }

    // ---- inputs ----

    /// Handles an input. Collect its effects with [`Self::take_effects`].
    pub fn handle(&mut self, input: Input) {
        match input {
            Input::Tick { now } => self.tick(now),
            Input::Propose { id, data } => self.propose(id, Proposal::Request(data)),
            Input::ProposeConfChange { id, change } => {
                self.leave_before(&change);
                self.propose(id, Proposal::Change(Box::new(change)));
            }
            Input::Withdraw { id } => self.withdraw(id),
            Input::Repeat(id) => self.repeat(id),
            Input::ReadIndex { ticket } => self.read_index(ticket),
            Input::Lease { id, request, ticket } => self.request_lease(id, request, ticket),
            Input::CommitDatabase { ticket } => {
                if self.shutdown == Shutdown::Stopped || !self.commits.want(ticket) {
                    self.completions.push(Completion::TicketRefused(ticket, self.refusal()));
                }
            }
            Input::Progress { ticket } => {
                let progress = self.progress();
                self.completions.push(Completion::Progress(ticket, progress));
            }
            Input::TransferLeader { to, ticket } => match self.transfer_leader(to) {
                Ok(()) => self.completions.push(Completion::TransferStarted(ticket)),
                Err(reason) => self.completions.push(Completion::TicketRefused(ticket, reason)),
            },
            Input::HandOver { ticket } => self.stop(Shutdown::Announced(ticket)),
            Input::Message(message) => self.step(*message),
            Input::Unreachable { member } => {
                self.raft.report_unreachable(member);
                if member == self.raft.status().leader {
                    self.own_proposals.note_leader_unreachable();
                }
            }
            Input::Refused { member } => {
                self.suspect(member);
                self.leadership.note_gone(member);
            }
            Input::SnapshotSent { member, ok } => self.snapshot_sent(member, ok),
            Input::SnapshotReceived { message } => self.snapshot_received(*message),
            Input::MemberVersions { versions } => self.own_proposals.note_versions(versions),
            Input::Health(report) => self.leadership.note_report(report, self.now),
            Input::Connected => self.speed_up_election(),
            Input::Read { to, first, entries } => self.send_old_entries(to, first, &entries),
            Input::Logged(receipt) => self.logged(receipt),
            Input::LogProgress => self.log.silent_ticks = 0,
            Input::Applied(receipt) => self.applied(receipt),
            Input::Committed(CommitReceipt { upto, snapshot, is_shrinking }) => {
                self.commits.set_shrinking(is_shrinking, self.now);
                if self.commits.committed(upto, snapshot, &mut self.effects) {
                    self.log.writes.push_back(Logging::Snapshot(None));
                }
            }
            Input::Damaged { by, what } => self.damaged(by, what),
            Input::LentComing(is_arriving) => self.set_lent_arriving(is_arriving),
            Input::Stop => self.stop(Shutdown::HandingOver),
        }
    }

    fn refusal(&self) -> Rejected {
        if self.is_stopping() { Rejected::Stopped } else { Rejected::TooManyRequests }
    }

    fn tick(&mut self, now: Moment) {
        self.now = self.now.max(now);
        self.pause.tick(&mut self.raft, self.next_tick, self.now);
        if self.now >= self.next_tick {
            // Skip the ticks that a paused process missed. Time counts towards an election only
            // while this member was able to receive the leader's messages.
            self.next_tick = self.now + self.config.heartbeat;
            self.tick_raft();
            self.proposals.in_flight.expire(self.now);
            self.leases.expire(self.now, &mut self.completions);
        }
        self.snapshots.recipients.tick(self.now);
        if self.now >= self.next_purge || self.unpurged_bytes >= PURGE_BYTES {
            self.next_purge = self.now + self.config.bounds.purge_interval;
            self.unpurged_bytes = 0;
            self.purge_files();
        }
        let now = self.now;
        self.proposals.held.expire(now, &mut self.completions);
        self.reads.expire(now, &mut self.completions);
        if self.is_damaged() || self.stall() >= request_timeout(self.election()) {
            self.reads.expire_confirmed(now, &mut self.completions);
        }
        if self.removed.take_if(|since| now >= *since + REMOVED_INTERVAL).is_some() {
            self.completions.push(Completion::Removed);
        }
    }

    /// Begins a transfer of leadership if there is a cause.
    fn review_leadership(&mut self) {
        let (is_damaged, stall) = (self.is_damaged(), self.stall());
        self.leadership.tick(&mut self.raft, is_damaged, stall, self.now);
    }

    fn tick_raft(&mut self) {
        // A draining member ignores its peers. With ticks, it could start an election, and then
        // drop the votes.
        if matches!(self.shutdown, Shutdown::Draining | Shutdown::Stopped) {
            return;
        }
        self.log.tick();
        self.review_leadership();
        // Vote requests and votes are sent only after a log write. As in etcd, that time does not
        // count towards the election timeout. Otherwise slow disks would make each election time
        // out before its votes arrive.
        let is_voting = self.raft.status().leader == MemberId::NONE && !self.log.writes.is_empty();
        if is_voting || self.log.blocks_raft() {
            self.raft.tick_while_writing();
        } else {
            self.raft.tick();
        }
        if self.config.replica {
            self.raft.forget_silent_leader();
        }
    }

    /// How long the current log write has been outstanding.
    fn stall(&self) -> Duration {
        self.config.heartbeat * self.log.stalled_ticks()
    }

    /// Tells raft that the process of `member` seems to be gone.
    fn suspect(&mut self, member: MemberId) {
        let may_lead = !self.is_stopping() && !self.is_damaged();
        if !self.ignores_peers() && self.raft.suspect(member, may_lead) {
            self.suspected_leader = Some(member);
        }
    }

    /// Shortens the wait for an election, once enough members are connected and there is no leader.
    fn speed_up_election(&mut self) {
        let status = self.raft.status();
        if status.role == Role::Follower && status.leader == MemberId::NONE {
            for _ in 2..self.config.election_ticks {
                self.raft.tick();
            }
        }
    }

    fn election(&self) -> Duration {
        self.config.heartbeat * self.config.election_ticks
    }

    fn read_index(&mut self, ticket: Ticket) {
        if self.is_damaged() {
            let refusal = Rejected::NotSupportedForLearner;
            self.completions.push(Completion::TicketRefused(ticket, refusal));
        } else if self.is_stopping() || !self.reads.push(ticket) {
            self.completions.push(Completion::TicketRefused(ticket, self.refusal()));
        }
    }

    fn step(&mut self, message: Message) {
        let is_ours = message.to() == self.config.member.0;
        // `MsgSnapStatus` from a peer asks for a database for its repair. `MsgSnap` is ignored
        // here, because a snapshot arrives with its database as `Input::SnapshotReceived`.
        if is_ours && message.r#type() == MessageType::MsgSnapStatus {
            self.lend(MemberId(message.from()), LogIndex(message.index()));
        } else if is_ours && !self.ignores_peers() && message.r#type() != MessageType::MsgSnap {
            match message.r#type() {
                MessageType::MsgProp | BOUND_PROPOSAL => return self.step_proposals(message),
                MessageType::MsgApp | MessageType::MsgHeartbeat => self.note_announcement(&message),
                _ => {}
            }
            let from = MemberId(message.from());
            let is_transfer = message.r#type() == MessageType::MsgTimeoutNow;
            if self.leadership.admit(&self.raft, &message, self.now) {
                // A rejected message is dropped, as if the network had lost it.
                let _dropped = self.raft.step(message);
            }
            if self.leads() {
                self.snapshots.recipients.note_message(from, &self.raft, self.now);
            }
            if is_transfer && self.raft.status().role == Role::Candidate {
                self.raft.set_election_timeout(self.config.election_ticks * TRANSFER_VOTE_TIMEOUTS);
            }
        }
    }

    // ---- effects ----

    /// Takes all effects since the last call.
    pub fn take_effects(&mut self) -> Effects {
        // The order matters: a step can enable later steps. For example, a sole voter's read is
        // requested, confirmed and released within one call.
        self.campaign_alone();
        self.follow_leader();
        self.leadership.advance(&mut self.raft, self.now);
        self.advance_stop();
        self.advance_leases();
        self.release_held();
        self.release_changes();
        self.propose_own();
        self.ask_reads();
        self.rounds.advance(&mut self.raft, self.now);
        let was_unconfirmed = self.pause.holds_proposals();
        self.take_ready();
        self.read_old_entries();
        // Raft's output may have confirmed the leader after a pause. That alone is no effect, so
        // the turn could end, and leave the held proposals waiting for the next input.
        if was_unconfirmed && !self.pause.holds_proposals() {
            self.release_held();
            self.take_ready();
            self.read_old_entries();
        }
        self.advance_repair();
        // This also pauses database commits, so it must precede `advance_commits`. Otherwise a
        // commit could begin on the database that is being replaced.
        self.advance_install();
        self.hand_out_entries();
        if self.manages_leases() {
            self.leases.answer(&self.raft, self.state.lessor(), self.now, &mut self.completions);
        }
        self.advance_commits();
        self.discard_received();
        self.reads.release(|index, term| self.raft.is_readable(index, term), &mut self.completions);
        self.cancel_stale_snapshots();
        self.finish_stopping();
        for effect in &self.effects.log {
            if let LogEffect::Append { entries, .. } = effect {
                self.unpurged_bytes += entries.iter().map(|it| it.data().len()).sum::<usize>();
            }
        }
        self.effects.completions.append(&mut self.completions);
        std::mem::take(&mut self.effects)
    }

    /// A sole voter need not wait for an election timeout: no other member could lead.
    fn campaign_alone(&mut self) {
        let status = self.raft.status();
        if status.role == Role::Follower
            && status.leader == MemberId::NONE
            && self.raft.is_sole_voter()
            && !self.ignores_peers()
        {
            self.raft.campaign();
        }
    }

    fn ask_reads(&mut self) {
        if self.reads.is_empty() {
            return;
        }
        let has_leader = self.raft.status().leader != MemberId::NONE;
        if let Some(context) = self.reads.ask(self.now, has_leader) {
            self.raft.read_index(context);
        }
    }

    /// Reacts to a change of leader.
    fn follow_leader(&mut self) {
        let status = self.raft.status();
        let has_leader = status.leader != MemberId::NONE;
        if status.leader != self.leader {
            self.leader = status.leader;
            let is_electing = !has_leader && status.term > self.leader_term;
            let until = self.now + self.config.heartbeat * ELECTING_TICKS;
            self.electing_until = is_electing.then_some(until);
            mutant!(RepeatUndecided, self.report_lost(status.term));
            self.pause.leader_changed(&mut self.raft, self.now);
            self.reads.leader_changed();
        }
        if has_leader {
            self.leader_term = status.term;
        }
        if status.role != Role::Leader {
            // Only a leader sends snapshots.
            self.abandon_snapshots();
        }
    }
}

/// The request timeout for a given election timeout, computed as in etcd.
pub fn request_timeout(election: Duration) -> Duration {
    Duration::from_secs(5) + 2 * election
}
