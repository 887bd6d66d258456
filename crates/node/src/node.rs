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
//! 4. database <= applied <= committed. Proposals are rejected while more than
//!    `limits::APPLY_BACKLOG_MAX` committed entries are not applied.
//! 5. A received snapshot is installed once the log has synced it, all earlier entries are applied,
//!    and no database commit is in progress. No later entry is handed out before that.
//!
//! *Absent.* The state itself, the disk, the network.
//!
//! *Contract.* `server/etcdserver/raft.go` and `server.go` of etcd v3.7.

mod forwarding;
mod proposals;
mod ready;
mod receipts;
mod repair;
mod shutdown;
mod snapshots;
mod status;
mod stop_announcements;
mod transfer;
mod work;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base::mutant::{Mutant, is_on};
use base::{LogIndex, MemberId, Moment, RequestIds, Term};
use proto::membershippb::Attributes;
use proto::raftpb::{Message, MessageType};
use raft::{Raft, Role};

use crate::commits::{CommitPace, Commits};
use crate::doubt::Doubt;
use crate::effect::{Completion, Effects, LogEffect};
use crate::handover::StopTransfer;
use crate::held::{Forwarded, Held, Proposal};
use crate::in_flight::InFlight;
use crate::input::{BOUND_PROPOSAL, CommitReceipt, Finder, Input, Ticket};
use crate::leader::{OwnConfig, OwnProposals};
use crate::pause::Pause;
use crate::placement::Placement;
use crate::priority::{NEVER_DELAY_TIMEOUTS, Priorities, Priority};
use crate::reads::{Reads, Rounds};
use crate::report::{DroppedChange, RepairStep};
use crate::requests::Rejected;
use crate::stall::Stall;
use crate::state::State;
use crate::unsynced_leases::UnsyncedLeases;
use transfer::{RequestedTransfer, TransferElection};
use work::{Applying, Install, Logging, Postponed, Repair, Shutdown};

/// How long a removed member keeps running, so that the others receive the removal (`stopWithDelay`
/// in etcd).
const REMOVED_INTERVAL: Duration = Duration::from_secs(1);

/// How often obsolete log and snapshot files are deleted.
const PURGE_INTERVAL: Duration = Duration::from_secs(30);

/// The size limit of one append to a follower, as in etcd (`server/etcdserver/raft.go`).
const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// Appends that a follower may leave unacknowledged, as in etcd.
const INFLIGHT_MESSAGES_MAX: usize = 512;

/// For how many ticks after the start of an election [`crate::Status::is_electing`] stays set.
const ELECTING_TICKS: u32 = 3;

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
    /// Whether a leader with a stalled disk or slow links transfers leadership automatically.
    pub hands_over: bool,
    /// Applied entries between two snapshots on disk.
    pub snapshot_count: u64,
    /// The number of applied entries kept in memory for lagging followers.
    pub catchup_entries: u64,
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
pub struct Node {
    config: NodeConfig,
    raft: Raft,
    state: Box<dyn State>,
    reads: Reads,
    rounds: Rounds,
    commits: Commits,
    own_proposals: OwnProposals,
    now: Moment,
    next_tick: Moment,
    next_purge: Moment,
    logging: VecDeque<Logging>,
    /// The number of receipts and progress reports from the log worker so far.
    logged: u64,
    stall: Stall,
    placement: Placement,
    priorities: Priorities,
    /// The largest commit index in hard states that the log worker has written.
    written_commit: LogIndex,
    /// The largest commit index that is durable. `synced_commit <= written_commit`.
    synced_commit: LogIndex,
    /// Whether a sync of the log, requested for a database commit or a repair, is in progress.
    syncing: bool,
    applying: VecDeque<Applying>,
    /// The next snapshot to be installed.
    install: Option<Install>,
    /// The index of the snapshot that the apply worker is installing.
    installing: Option<LogIndex>,
    /// The index up to which the log is released once the current installation is done.
    release_at: Option<LogIndex>,
    /// The index of the newest snapshot that replaced raft's log. Its configuration is in force,
    /// although earlier entries may still be in the apply worker's queue.
    restored: LogIndex,
    /// The commit index at the last configuration change. A removed member may have acknowledged
    /// writes up to this index to its clients.
    changed_at: LogIndex,
    /// The size of the entries given to the log worker but not applied yet, and their last index.
    unapplied: (usize, LogIndex),
    /// The size of the proposals that this leader has not given to the log worker yet.
    proposed_bytes: usize,
    /// The applied index at the last compaction of the in-memory log.
    compacted_at: LogIndex,
    /// The recipients of snapshots: `None` while the transfer runs, and after a successful transfer
    /// the time until which the log is retained for that member.
    sending: BTreeMap<MemberId, Option<Moment>>,
    pause: Pause,
    doubt: Doubt,
    unsynced_leases: UnsyncedLeases,
    /// Proposals of this member's clients that wait for a leader.
    held: Held,
    /// Proposals of other members that wait for a leader.
    forwarded: Forwarded,
    /// Proposals of other members that wait until the leader is confirmed; see [`Pause`].
    forwarded_unconfirmed: Forwarded,
    in_flight: InFlight,
    /// The latest term whose leader has announced that it accepts bound proposals.
    binding_term: Term,
    /// Membership changes that wait until an earlier change is applied.
    changes: VecDeque<Postponed>,
    /// The last forwarded membership change that was dropped, until the caller takes it.
    dropped_change: Option<DroppedChange>,
    requested_transfer: Option<RequestedTransfer>,
    stop_transfer: Option<StopTransfer>,
    transfer_election: TransferElection,
    repair: Option<Repair>,
    /// When the last repair finished.
    repaired_at: Option<Moment>,
    /// Repair events to be logged, until the caller takes them.
    repair_steps: VecDeque<RepairStep>,
    leader: MemberId,
    /// The last leader whose process seemed to be gone, until the caller takes it.
    suspected_leader: Option<MemberId>,
    /// The last term in which this member knew a leader.
    leader_term: Term,
    /// Set if an election has ended the term of a known leader; see [`crate::Status::is_electing`].
    electing_until: Option<Moment>,
    /// When this member last became leader.
    elected: Option<Moment>,
    /// Whether this member is the last leader that it knows of.
    led_last: bool,
    /// When this member last learned that another member leads in its place.
    succeeded: Option<Moment>,
    /// The members that may take over as leader, best first. Empty until this member stops.
    successors: Vec<MemberId>,
    /// The members that have announced a stop. This member adds itself when its own stop begins.
    about_to_stop: BTreeSet<MemberId>,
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
                message_bytes_max: MESSAGE_BYTES_MAX,
                inflight_messages_max: INFLIGHT_MESSAGES_MAX,
                read_mode: raft::ReadMode::Safe,
                disable_conf_change_validation: false,
                step_down_on_removal: false,
                gather: true,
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
            extend: election,
        };
        let mut node = Self {
            commits: Commits::new(database, snapshot, config.snapshot_count, config.commit_pace),
            own_proposals: OwnProposals::new(own),
            unapplied: (raft.log().bytes(), raft.log().last().index),
            proposed_bytes: 0,
            raft,
            state,
            reads: Reads::new(Arc::clone(&ids), request_timeout(election)),
            rounds: Rounds::default(),
            now,
            next_tick: now + config.heartbeat,
            next_purge: now + PURGE_INTERVAL,
            logging: VecDeque::new(),
            logged: 0,
            pause: Pause::new(ids, config.heartbeat, election),
            stall: Stall::new(config.heartbeat, config.election_ticks),
            placement: Placement::new(election, now),
            priorities: Priorities::new(election),
            written_commit: synced_commit,
            synced_commit,
            syncing: false,
            applying: VecDeque::new(),
            install: None,
            installing: None,
            release_at: None,
            restored: snapshot,
            changed_at: snapshot,
            compacted_at: snapshot,
            sending: BTreeMap::new(),
            doubt: Doubt::default(),
            unsynced_leases: UnsyncedLeases::default(),
            held: Held::default(),
            forwarded: Forwarded::default(),
            forwarded_unconfirmed: Forwarded::default(),
            in_flight: InFlight::default(),
            binding_term: Term::default(),
            changes: VecDeque::new(),
            dropped_change: None,
            requested_transfer: None,
            stop_transfer: None,
            transfer_election: TransferElection::default(),
            repair: None,
            repaired_at: None,
            repair_steps: VecDeque::new(),
            leader: MemberId::NONE,
            suspected_leader: None,
            leader_term: Term::default(),
            electing_until: None,
            elected: None,
            led_last: false,
            succeeded: None,
            successors: Vec::new(),
            about_to_stop: BTreeSet::new(),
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

    /// Gives this member a priority other than the default.
    #[must_use]
    pub fn with_priority(mut self, priority: Priority) -> Self {
        let timeouts = if priority == Priority::Never { NEVER_DELAY_TIMEOUTS } else { 0 };
        self.raft.delay_campaigns(self.config.election_ticks.saturating_mul(timeouts));
        self.priorities.own = priority;
        self
    }

    /// The latest time at which the next [`Input::Tick`] must arrive.
    pub fn deadline(&self) -> Moment {
        let removed = self.removed.map(|since| since + REMOVED_INTERVAL);
        // A stopping or damaged member makes no proposals of its own.
        let is_idle = self.is_stopping() || self.is_damaged();
        let own_proposals = self.own_proposals.deadline().filter(|_| !is_idle);
        let commits = self.commits.deadline();
        let reads = [self.reads.deadline(), self.rounds.deadline()];
        let held = self.held.deadline();
        let transfer = self.stop_transfer.as_ref().map(|it| it.until);
        let others = [commits, own_proposals, held, transfer, self.shutdown.deadline(), removed];
        others.into_iter().chain(reads).flatten().fold(self.next_tick, Moment::min)
    }

    // ---- inputs ----

    /// Handles an input. Collect its effects with [`Self::take_effects`].
    pub fn handle(&mut self, input: Input) {
        match input {
            Input::Tick { now } => self.tick(now),
            Input::Propose { id, data } => self.propose(id, Proposal::Request(data)),
            Input::ProposeConfChange { id, change } => {
                self.propose(id, Proposal::Change(Box::new(change)));
            }
            Input::Withdraw { id } => self.withdraw(id),
            Input::ReadIndex { ticket } => self.read_index(ticket),
            Input::CommitDatabase { ticket } => {
                if self.shutdown == Shutdown::Stopped || !self.commits.want(ticket) {
                    self.completions.push(Completion::TicketRefused(ticket, self.refusal()));
                }
            }
            Input::Progress { ticket } => {
                let progress = self.progress();
                self.completions.push(Completion::Progress(ticket, progress));
            }
            Input::TransferLeader { to, ticket } => self.transfer_leader(to, ticket),
            Input::HandOver { voters, ticket } => self.hand_over_before_stop(voters, ticket),
            Input::Message(message) => self.step(*message),
            Input::Unreachable { member } => {
                self.priorities.note_unreachable(member);
                self.raft.report_unreachable(member);
                if member == self.raft.status().leader {
                    self.own_proposals.note_leader_unreachable();
                }
            }
            Input::Refused { member } => {
                self.suspect(member);
                self.replace_successor(member);
            }
            Input::SnapshotSent { member, ok } => self.snapshot_sent(member, ok),
            Input::SnapshotReceived { message } => self.snapshot_received(*message),
            Input::MemberVersions { versions } => self.own_proposals.note_versions(versions),
            // Nothing to do here: the next `take_effects` proposes the checkpoints that are due.
            Input::LeasesRenewed => {}
            Input::RoundTrips(reports) => {
                if self.config.hands_over && self.leads() && self.shutdown == Shutdown::None {
                    self.placement.judge(&mut self.raft, &reports, &self.priorities, self.now);
                }
            }
            Input::Candidacies(reports) => {
                self.priorities.note_reports(&self.raft, &reports, self.now);
            }
            Input::Connected => self.speed_up_election(),
            Input::Logged(receipt) => self.logged(receipt),
            Input::LogProgress => self.logged += 1,
            Input::Applied(receipt) => self.applied(receipt),
            Input::Committed(CommitReceipt { upto, snapshot }) => {
                if self.commits.committed(upto, snapshot, &mut self.effects) {
                    self.logging.push_back(Logging::Snapshot(None));
                }
            }
            Input::Damaged { by, what } => self.damaged(by, what),
            Input::LentComing(is_arriving) => self.set_lent_arriving(is_arriving),
            Input::Stop { connected } => self.stop(&connected),
        }
    }

    fn refusal(&self) -> Rejected {
        if self.is_stopping() { Rejected::Stopped } else { Rejected::TooManyRequests }
    }

    fn tick(&mut self, now: Moment) {
        self.now = self.now.max(now);
        self.pause.tick(&mut self.raft, self.next_tick, self.now);
        if self.pause.restarts_ttls(&self.raft, self.next_tick, self.now) {
            // Demote the lessor. `propose_own` promotes it again, which restarts the TTLs.
            self.own_proposals.follow_leadership(self.now, false, &*self.state);
            self.doubt.await_earlier_entries(&self.raft);
        }
        if self.now >= self.next_tick {
            // Skip the ticks that a paused process missed. Time counts towards an election only
            // while this member was able to receive the leader's messages.
            self.next_tick = self.now + self.config.heartbeat;
            self.tick_raft();
            self.in_flight.expire(self.now);
        }
        if self.now >= self.next_purge {
            self.next_purge = self.now + PURGE_INTERVAL;
            self.effects.log.push(LogEffect::Purge(self.commits.snapshot()));
        }
        let now = self.now;
        self.held.expire(now, &mut self.completions);
        self.reads.expire(now, &mut self.completions);
        if self.is_damaged() || self.stall.duration() >= request_timeout(self.election()) {
            self.reads.expire_confirmed(now, &mut self.completions);
        }
        self.sending.retain(|_, until| until.is_none_or(|until| until > now));
        if self.removed.take_if(|since| now >= *since + REMOVED_INTERVAL).is_some() {
            self.completions.push(Completion::Removed);
        }
        if self.shutdown.deadline().is_some_and(|until| until <= now) {
            self.drain();
        }
    }

    fn tick_raft(&mut self) {
        if matches!(self.shutdown, Shutdown::Draining | Shutdown::Stopped) {
            return;
        }
        self.stall.tick(self.logged, !self.logging.is_empty());
        self.doubt.tick(&self.raft, self.stall.ticks());
        self.delay_transfer_timeout();
        if self.raft.status().role == Role::Leader {
            self.priorities.check_health(&self.raft, self.now);
        }
        if self.config.hands_over {
            let (placement, priorities) = (&self.placement, &self.priorities);
            let is_urgent = self.unsynced_leases.blocks_renewals(&self.raft);
            self.stall.hand_over_if_stalled(
                &mut self.raft,
                placement,
                priorities,
                is_urgent,
                self.now,
            );
        }
        if self.leads() && self.shutdown == Shutdown::None {
            self.priorities.hand_over_if_outranked(&mut self.raft, self.now);
        }
        // Vote requests and votes are sent only after a log write. As in etcd, that time does not
        // count towards the election timeout. Otherwise slow disks would make each election time
        // out before its votes arrive.
        let is_voting = self.raft.status().leader == MemberId::NONE && !self.logging.is_empty();
        let awaits_votes = self.tick_transfer_election();
        if is_voting || awaits_votes || self.is_blocked_by_log() {
            self.raft.tick_while_writing();
        } else {
            self.raft.tick();
        }
    }

    /// Whether etcd's raft loop would have waited for the log during the whole tick.
    fn is_blocked_by_log(&self) -> bool {
        self.stall.is_waiting(self.logged) && self.logging.iter().any(Logging::blocks_raft)
    }

    /// Tells raft that the process of `member` seems to be gone.
    fn suspect(&mut self, member: MemberId) {
        let may_lead = !self.is_stopping() && !self.is_damaged();
        if !self.ignores_peers() && self.raft.suspect(member, may_lead) {
            self.suspected_leader = Some(member);
            // An ordinary election starts within two election timeouts. An earlier one must not
            // shorten the time that the dead leader's clients have to renew their leases.
            self.own_proposals.delay_ttl_restart(self.now + 2 * self.election());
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
                MessageType::MsgAppResp if !message.reject() => {
                    let (from, index) = (MemberId(message.from()), LogIndex(message.index()));
                    self.placement.acknowledged(from, index, self.now);
                    self.priorities.note_message(from, self.now);
                }
                MessageType::MsgTimeoutNow => {
                    if self.try_decline_transfer(&message) {
                        return;
                    }
                    self.note_transfer_election();
                    self.placement.start_cooldown(self.now);
                    self.stall.back_off(self.now);
                    self.priorities.note_transfer(&self.raft, &message, self.now);
                }
                MessageType::MsgHeartbeatResp => {
                    self.note_stop_announcement(&message);
                    self.doubt.note_response(MemberId(message.from()));
                    self.priorities.note_message(MemberId(message.from()), self.now);
                }
                _ => {}
            }
            // A rejected message is dropped, as if the network had lost it.
            let _dropped = self.raft.step(message);
        }
    }

    // ---- effects ----

    /// Takes all effects since the last call.
    pub fn take_effects(&mut self) -> Effects {
        // The order matters: a step can enable later steps. For example, a sole voter's read is
        // requested, confirmed and released within one call.
        self.campaign_alone();
        self.follow_leader();
        self.release_held();
        self.release_changes();
        self.propose_own();
        self.ask_reads();
        self.rounds.advance(&mut self.raft, self.now);
        let was_unconfirmed = self.pause.holds_proposals();
        self.take_ready();
        if was_unconfirmed && !self.pause.holds_proposals() {
            self.release_held();
            self.take_ready();
        }
        self.advance_repair();
        self.advance_install();
        self.hand_out_entries();
        self.unsynced_leases.advance(&self.raft, &*self.state);
        self.advance_commits();
        self.reads.release(self.raft.log().applied(), &mut self.completions);
        self.finish_stopping();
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
            if self.leader == self.config.member {
                (self.elected, self.led_last) = (Some(self.now), true);
            } else if has_leader && std::mem::take(&mut self.led_last) {
                self.succeeded = Some(self.now);
            }
            let is_electing = !has_leader && status.term > self.leader_term;
            let until = self.now + self.config.heartbeat * ELECTING_TICKS;
            self.electing_until = is_electing.then_some(until);
            if is_on(Mutant::RepeatUndecided) {
                self.repeat_lost(status.term);
            }
            self.pause.leader_changed(&mut self.raft, self.now);
            self.reads.leader_changed();
            self.placement.leader_changed();
            self.priorities.leader_changed();
        }
        if has_leader {
            self.leader_term = status.term;
        }
        self.finish_stop_transfer();
        if status.role == Role::Leader {
            return;
        }
        // Only a leader sends snapshots.
        self.abandon_snapshots();
        if matches!(self.shutdown, Shutdown::HandingOver(_)) && has_leader {
            self.linger();
        }
    }
}

/// The request timeout for a given election timeout, computed as in etcd.
pub fn request_timeout(election: Duration) -> Duration {
    Duration::from_secs(5) + 2 * election
}
