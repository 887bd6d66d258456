//! The interface of the raft core: its status, storage receipts, and the [`Ready`] it produces.

use base::mutant;
use base::mutant::{Mutant, is_on};
use base::{LogIndex, MemberId, Rng, Term};
use proto::raftpb::{Entry, HardState, Message, MessageType, Snapshot};

use crate::config::{Config, ConfigError, Restored};
use crate::failover::Suspicion;
use crate::log::{Log, Position, snapshot_position};
use crate::log_lines::{LogLine, Lost};
use crate::membership::proven_commit;
use crate::message;
use crate::old_entries::OldEntries;
use crate::read::Reads;
use crate::ready::{Append, AppendReceipt, Ready, SoftState};
use crate::tracker::Tracker;

/// The role of a member in the current term.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub enum Role {
    /// Receives entries from a leader, or waits for a leader to be elected.
    #[default]
    Follower,
    /// Checks in a pre-vote whether it could win an election.
    PreCandidate,
    /// Requests votes to become leader.
    Candidate,
    /// Proposes entries, and decides when they are committed.
    Leader,
}

/// A summary of the core's current state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// The current term.
    pub term: Term,
    /// The member that this member voted for in the current term.
    pub vote: MemberId,
    /// The leader, or [`MemberId::NONE`].
    pub leader: MemberId,
    /// The role of this member.
    pub role: Role,
    /// The commit index.
    pub committed: LogIndex,
    /// The index of the last applied entry.
    pub applied: LogIndex,
    /// The last entry of the log.
    pub last: Position,
    /// The target of the leadership transfer in progress, if any.
    pub transferee: Option<MemberId>,
}

/// The raft state machine of one member. It performs no I/O.
#[derive(Debug)]
#[cfg_attr(feature = "search", derive(Clone))]
pub struct Raft {
    pub(crate) config: Config,
    pub(crate) term: Term,
    pub(crate) vote: MemberId,
    pub(crate) role: Role,
    pub(crate) leader: MemberId,
    pub(crate) log: Log,
    pub(crate) tracker: Tracker,
    pub(crate) reads: Reads,
    /// The latest snapshot of this member's state, for followers that need compacted entries.
    pub(crate) snapshot: Option<Snapshot>,
    /// The target of the leadership transfer in progress, if any.
    pub(crate) transferee: Option<MemberId>,
    /// The number of ticks after which that transfer is aborted.
    pub(crate) transfer_ticks_left: u32,
    /// No configuration change may be proposed until this index is applied.
    pub(crate) conf_change_until: LogIndex,
    /// Configuration changes up to this index count as applied; see [`Self::assume_configured`].
    pub(crate) configured: LogIndex,
    /// Ticks since the leader's last message or, on a leader, since the last quorum check.
    pub(crate) election_elapsed: u32,
    pub(crate) heartbeat_elapsed: u32,
    /// The value of `election_elapsed` at which an election starts. Randomized for every term.
    pub(crate) election_timeout: u32,
    /// Ticks since this member last led or heard from a leader. Unlike `election_elapsed`, the
    /// count continues through the failed elections of other members.
    pub(crate) leaderless_elapsed: u32,
    /// The leader's ticks since it last decided whether to step down, not counting those of
    /// [`Self::tick_while_writing`].
    pub(crate) check_elapsed: u32,
    /// See [`Self::is_quorum_in_doubt`].
    pub(crate) is_quorum_in_doubt: bool,
    /// The ticks by which this member campaigns later than others; see [`Self::delay_campaigns`].
    pub(crate) campaign_delay: u32,
    /// Set while this follower believes that its leader's process is gone.
    pub(crate) suspicion: Option<Suspicion>,
    pub(crate) rng: Rng,
    /// Messages that may be sent at once.
    pub(crate) outbox: Vec<Message>,
    pub(crate) old_entries: OldEntries,
    /// Messages that may be sent only when the next write to the log is durable.
    pub(crate) after_append: Vec<Message>,
    /// Entries or a commit index are to be sent with the next ready.
    pub(crate) append_due: bool,
    /// Reads wait for a heartbeat that is to be sent with the next ready.
    pub(crate) heartbeat_due: bool,
    /// Lines for the process log, until the caller takes them.
    pub(crate) log_lines: Vec<LogLine>,
    /// A member whose log was found to lack acknowledged entries, until the caller takes it.
    pub(crate) lost: Option<Lost>,
    /// Consecutive heartbeats whose commit index was past the end of this member's log.
    pub(crate) heartbeats_past_log_end: u32,
    /// Whether this member has left a term because a follower's log was ahead of its own.
    pub(crate) has_left_reused_term: bool,
    /// The index of the first entry of the last term that this member has led.
    pub(crate) term_start: LogIndex,
    /// Whether a leader has committed other entries than this member.
    pub(crate) is_contradicted: bool,
    /// The hard and soft state as of the last `Ready`, to detect changes.
    pub(crate) prev_hard_state: HardState,
    pub(crate) prev_soft_state: SoftState,
}

impl Raft {
    /// Creates a follower from the state that was read from disk.
    pub fn new(config: Config, restored: Restored) -> Result<Self, ConfigError> {
        config.validate()?;
        let hard = restored.hard_state;
        let proven = proven_commit(LogIndex(hard.commit()), &restored.entries);
        let mut log =
            Log::restore(restored.base, restored.entries, &hard).map_err(ConfigError::Log)?;
        let logged_commit = log.committed();
        // Do this before raising the commit index. The proven index would otherwise count as
        // synced, although no hard state on disk has it.
        if config.durable_changes {
            log.hold_changes();
        }
        log.commit_to(proven);
        let mut tracker = Tracker::new(config.inflight_messages_max);
        tracker.restore(&restored.conf_state, log.last().index)?;
        let role = Role::Follower;
        let mut raft = Self {
            rng: Rng::new(config.seed ^ config.id.0),
            config,
            term: Term(hard.term()),
            vote: MemberId(hard.vote()),
            role,
            leader: MemberId::NONE,
            log,
            tracker,
            reads: Reads::default(),
            snapshot: None,
            transferee: None,
            transfer_ticks_left: 0,
            conf_change_until: LogIndex(0),
            configured: LogIndex(0),
            election_elapsed: 0,
            heartbeat_elapsed: 0,
            election_timeout: 0,
            leaderless_elapsed: 0,
            check_elapsed: 0,
            is_quorum_in_doubt: false,
            campaign_delay: 0,
            suspicion: None,
            outbox: Vec::new(),
            old_entries: OldEntries::default(),
            after_append: Vec::new(),
            append_due: false,
            heartbeat_due: false,
            log_lines: Vec::new(),
            lost: None,
            heartbeats_past_log_end: 0,
            has_left_reused_term: false,
            term_start: LogIndex(0),
            is_contradicted: false,
            prev_hard_state: hard,
            prev_soft_state: SoftState { leader: MemberId::NONE, role },
        };
        raft.become_follower(raft.term, MemberId::NONE);
        // Start from the logged commit index, so that the first `Ready` writes a higher proven one.
        // Otherwise a change that it commits would wait for a sync that is never requested.
        raft.prev_hard_state = HardState { commit: Some(logged_commit.0), ..raft.hard_state() };
        // A torn write can keep an entry and lose the hard state after it. This member has not
        // voted in the entry's term, because a vote is synced before it is sent.
        let last = raft.log.last();
        if last != raft.log.base() && last.term > raft.term {
            raft.become_follower(last.term, MemberId::NONE);
        }
        Ok(raft)
    }

    // ---- status ----

    /// The ID of this member.
    pub fn id(&self) -> MemberId {
        self.config.id
    }

    /// The current state of the core.
    pub fn status(&self) -> Status {
        Status {
            term: self.term,
            vote: self.vote,
            leader: self.leader,
            role: self.role,
            committed: self.log.committed(),
            applied: self.log.applied(),
            last: self.log.last(),
            transferee: self.transferee,
        }
    }

    /// The log in memory.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The configuration and each member's replication progress.
    pub fn tracker(&self) -> &Tracker {
        &self.tracker
    }

    /// Whether this member has the leader's role.
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// Whether this member is the only voter.
    pub fn is_sole_voter(&self) -> bool {
        self.tracker.is_sole_voter(self.config.id)
    }

    /// Whether this member may start an election. It must be a voter, must have applied all
    /// committed configuration changes, and must not be leading or installing a snapshot.
    pub fn can_campaign(&self) -> bool {
        // With a committed change unapplied, this member would count outdated voters. Their quorum
        // need not overlap with the current one, so a term could get two leaders.
        self.role != Role::Leader
            && self.is_promotable()
            && !self.log.has_unapplied_conf_change(self.configured)
    }

    /// Declares that the configuration already includes all changes committed so far, although
    /// their entries are not applied. Those entries then no longer prevent an election.
    pub fn assume_configured(&mut self) {
        self.configured = self.log.committed();
    }

    pub(crate) fn is_promotable(&self) -> bool {
        self.tracker.progress(self.config.id).is_some_and(|own| !own.is_learner)
            && !self.log.is_installing()
    }

    // ---- receipts ----

    /// Reports that an [`Append`] and all earlier ones are durable; one without
    /// `must_sync` need not be. First pass the append's `after` messages for this member to
    /// [`Self::step`]. If the append had a snapshot, call [`Self::applied`] once that is installed.
    pub fn appended(&mut self, receipt: &AppendReceipt) {
        assert!(receipt.term <= self.term, "the receipt is from a future term");
        // Comparing positions is not enough. One leader can replace an entry, and the next can
        // restore it. The old receipt would then mark the entry as stable, while a queued write is
        // about to overwrite it on disk.
        if receipt.term == self.term
            && let Some(last) = receipt.last
        {
            self.log.stable_to(last);
        }
        if let Some(commit) = receipt.commit {
            self.log.commit_synced_to(commit);
        }
        if let Some(at) = receipt.snapshot {
            self.log.installed(at);
        }
    }

    /// Reports that all entries up to `at` are applied.
    pub fn applied(&mut self, at: LogIndex) {
        self.log.applied_to(at);
        self.maybe_leave_joint();
    }

    // ---- ready ----

    /// Whether [`Self::ready`] would return something.
    pub fn has_ready(&self) -> bool {
        self.soft_state() != self.prev_soft_state
            || self.hard_state() != self.prev_hard_state
            || self.log.has_untaken()
            || !self.outbox.is_empty()
            || !self.after_append.is_empty()
            || self.append_due
            || (self.heartbeat_due && !self.has_held_reads())
            || self.reads.has_ready()
    }

    /// Takes all work produced since the last call. For committed entries see
    /// [`Self::take_committed`].
    pub fn ready(&mut self) -> Ready {
        self.send_gathered();
        let soft = Some(self.soft_state()).filter(|soft| *soft != self.prev_soft_state);
        self.log_leader();
        self.prev_soft_state = self.soft_state();
        Ready {
            soft,
            append: self.take_append(),
            messages: std::mem::take(&mut self.outbox),
            reads: self.reads.take_ready(),
        }
    }

    /// Logs a change of the leader since the last ready.
    fn log_leader(&mut self) {
        let (before, now, term) = (self.prev_soft_state.leader.0, self.leader.0, self.term);
        let own = self.config.id.0;
        let text = match (before, now) {
            _ if before == now => return,
            (0, _) => format!("raft.node: {own:x} elected leader {now:x} at term {term}"),
            (_, 0) => format!("raft.node: {own:x} lost leader {before:x} at term {term}"),
            _ => {
                format!(
                    "raft.node: {own:x} changed leader from {before:x} to {now:x} at term {term}"
                )
            }
        };
        self.log_change(text);
    }

    fn take_append(&mut self) -> Option<Append> {
        let hard = self.hard_state();
        let changed = hard != self.prev_hard_state;
        // A waiting message gets an append even if there is nothing to write. Sent at once, it
        // could acknowledge entries that an earlier write has not synced yet.
        if !changed && !self.log.has_untaken() && self.after_append.is_empty() {
            return None;
        }
        let ballot = |state: &HardState| (state.term(), state.vote());
        let ballot_changed = ballot(&hard) != ballot(&self.prev_hard_state);
        let commits_change = self.log.holds_change_after(LogIndex(self.prev_hard_state.commit()));
        self.prev_hard_state = hard;
        let snapshot = self.log.take_snapshot();
        let entries = self.log.take_entries();
        let must_sync =
            commits_change || must_sync(ballot_changed, snapshot.is_some(), !entries.is_empty());
        let receipt = AppendReceipt {
            term: self.term,
            // Set this even for a write without entries. After a change of term, the receipts of
            // earlier writes are ignored, so their entries would otherwise stay unstable.
            last: self.log.has_unstable_entries().then(|| self.log.last()),
            snapshot: snapshot.as_ref().map(|snapshot| snapshot_position(snapshot).index),
            commit: commits_change.then(|| self.log.committed()),
        };
        Some(Append {
            must_sync,
            snapshot,
            entries,
            hard_state: changed.then_some(hard),
            after: std::mem::take(&mut self.after_append),
            receipt,
        })
    }

    /// Whether [`Self::take_committed`] would return something.
    pub fn has_committed(&self) -> bool {
        self.log.has_committed()
    }

    /// Takes the next entries to apply, in order, up to `max_bytes`. The first entry is returned
    /// even if it is larger.
    pub fn take_committed(&mut self, max_bytes: usize) -> Vec<Entry> {
        self.log.take_committed(max_bytes)
    }

    /// The current term, vote and commit index, in the form in which they are persisted.
    pub fn hard_state(&self) -> HardState {
        HardState {
            term: Some(self.term.0),
            vote: Some(self.vote.0),
            commit: Some(self.log.committed().0),
        }
    }

    fn soft_state(&self) -> SoftState {
        SoftState { leader: self.leader, role: self.role }
    }

    // ---- helpers for the other modules ----

    /// Queues a message. A message that promises durability waits for the next write to the log.
    pub(crate) fn send(&mut self, mut message: Message) {
        if message.from() == 0 {
            message.from = Some(self.config.id.0);
        }
        let kind = message.r#type();
        let carries_no_term = matches!(kind, MessageType::MsgProp | MessageType::MsgReadIndex);
        if message.term.is_none() && !carries_no_term {
            message.term = Some(self.term.0);
        }
        if message::is_about_votes(kind) {
            self.attach_commit(&mut message);
            self.attach_partner(&mut message);
        }
        if !self.waits_for_disk(&message) {
            assert_ne!(message.to(), self.config.id.0, "a member must not send {kind:?} to itself");
            self.outbox.push(message);
        } else if !self.config.gather || !self.merge_acknowledgement(&message) {
            self.after_append.push(message);
        }
    }

    /// Whether `message` may be sent only after the next write to the log is durable.
    fn waits_for_disk(&self, message: &Message) -> bool {
        let kind = message.r#type();
        let is_answer = kind == MessageType::MsgAppResp && message.to() != self.config.id.0;
        mutant!(AnswerBeforeDisk if is_answer, return false);
        // Vote requests wait too. Otherwise a candidate could win with the others' votes alone,
        // crash before its own vote is on disk, and then win the same term again with a different
        // log, using late votes from the first attempt.
        message::waits_for_disk(kind) || self.config.gather && kind == MessageType::MsgVote
    }

    /// Merges an acknowledgement into the last queued one if both go to the same leader in the same
    /// term, since the higher index covers the lower. Returns whether they were merged.
    fn merge_acknowledgement(&mut self, message: &Message) -> bool {
        let Some(last) = self.after_append.last_mut() else { return false };
        let route = |it: &Message| (it.r#type, it.to, it.from, it.term);
        let joins = message.r#type() == MessageType::MsgAppResp
            && route(last) == route(message)
            && !last.reject()
            && !message.reject();
        if joins {
            last.index = last.index.max(message.index);
        }
        joins
    }

    /// Raises the commit index to the highest entry stored by a quorum, if that entry is from the
    /// current term.
    pub(crate) fn maybe_commit(&mut self) -> bool {
        let at = self.tracker.committed();
        // An entry of an earlier term can be replaced even after a quorum has stored it, so
        // committing it here could lose an acknowledged write. `lib.rs` has an example.
        let is_of_term =
            || self.log.term(at) == Some(self.term) || is_on(Mutant::CommitEarlierTerm);
        if at <= self.log.committed() || !is_of_term() {
            return false;
        }
        self.log.commit_to(at);
        true
    }

    /// Whether an entry of this term is committed. Until then a leader's commit index may be stale.
    pub(crate) fn has_committed_in_term(&self) -> bool {
        mutant!(ReadBeforeFirstCommit, return true);
        self.log.term(self.log.committed()) == Some(self.term)
    }
}

/// Whether a write must be synced before any message about it is sent. A new term, vote, snapshot
/// or entries need a sync; a new commit index alone does not.
fn must_sync(ballot_changed: bool, has_snapshot: bool, has_entries: bool) -> bool {
    mutant!(VoteBeforeSync, let ballot_changed = false);
    mutant!(EntriesWithoutSync, let has_entries = false);
    ballot_changed || has_snapshot || has_entries
}
