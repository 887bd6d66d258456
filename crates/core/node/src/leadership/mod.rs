//! Decides when a leader transfers leadership, and to whom.
//!
//! ```text
//!  health table ─► must leave, or another is clearly better ─► successor ─► transfer
//! ```
//!
//! *Invariants.*
//! 1. No guarantee about data or leases depends on this module. Only availability does.
//! 2. At most one transfer runs, and it ends within [`TRANSFER_TIMEOUTS_MAX`] election timeouts.
//!
//! *Contract.* None; see decision 078.

mod health;
mod policy;

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::time::Duration;

use base::{MemberId, Moment, Term};
use bytes::Bytes;
use proto::raftpb::{Message, MessageType};
use raft::Raft;

use crate::input::HealthReport;
use crate::node::NodeConfig;
pub use base::Priority;
use health::{Candidate, Health};
pub use policy::Cause;

/// The longest transfer, in election timeouts. Writes wait during a transfer.
const TRANSFER_TIMEOUTS_MAX: u32 = 6;

/// The back-off resets after this many election timeouts without an automatic transfer. This is
/// well above the longest wait, so the back-off cannot reset during a wait.
const BACKOFF_TIMEOUTS: u32 = 1_800;

/// The contexts of `MsgTimeoutNow`, which tell the successor who has chosen it. etcd sets none.
const BY_OPERATOR: &[u8] = b"operator";
const AUTOMATIC: &[u8] = b"automatic";

#[derive(Clone, Copy, PartialEq)]
#[cfg_attr(feature = "search", derive(Hash))]
enum Stage {
    CatchingUp,
    TargetVotes,
    OthersVote,
    /// Another member leads. etcd members may still have proposals on their way to this one.
    Done,
}

#[derive(Clone, Copy)]
#[cfg_attr(feature = "search", derive(Hash))]
struct Transfer {
    to: MemberId,
    cause: Cause,
    began: Moment,
    /// The current stage, and when it began.
    stage: (Stage, Moment),
}

/// The leadership policy of one member.
#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Leadership {
    health: Health,
    /// Whether `--auto-move-leader` is on.
    moves_automatically: bool,
    /// Whether this member is about to stop.
    pub(crate) is_stopping: bool,
    /// The voters for which there is a cause to transfer, and since when.
    causes: BTreeMap<MemberId, (Cause, Moment)>,
    /// The number of recent automatic transfers from this member, and when it returns to zero.
    backoff: (u32, Moment),
    /// The term for which an operator chose this member. etcd does not say why it transfers, so
    /// the choice then holds only while that former leader keeps running.
    appointment: Option<(Term, Option<MemberId>)>,
    transfer: Option<Transfer>,
    /// The target and the cause of the last transfer, until the caller takes them.
    pub(crate) started: Option<(MemberId, Cause)>,
}

impl Leadership {
    pub(crate) fn new(config: &NodeConfig) -> Self {
        let (heartbeat, election) = (config.heartbeat, config.heartbeat * config.election_ticks);
        let health = Health { heartbeat, election, ..Health::default() };
        Self { health, moves_automatically: config.auto_move_leader, ..Self::default() }
    }

    pub(crate) fn is_transferring(&self) -> bool {
        self.transfer.is_some()
    }

    pub(crate) fn note_report(&mut self, report: HealthReport, now: Moment) {
        self.health.rows.entry(report.from).and_modify(|row| row.report = Some((report, now)));
    }

    /// Notes that the process of a member seems to be gone.
    pub(crate) fn note_gone(&mut self, id: MemberId) {
        self.health.rows.entry(id).and_modify(|row| row.responded_at = None);
        self.appointment.take_if(|(_, former)| *former == Some(id));
    }

    /// Notes a message before raft handles it. Returns false if the message must be dropped.
    pub(crate) fn admit(&mut self, raft: &Raft, message: &Message, now: Moment) -> bool {
        let from = MemberId(message.from());
        let Some(row) = self.health.rows.get_mut(&from) else { return true };
        match message.r#type() {
            MessageType::MsgAppResp | MessageType::MsgVoteResp => row.responded_at = Some(now),
            MessageType::MsgHeartbeatResp => {
                (row.responded_at, row.is_stopping) = (Some(now), message.reject());
            }
            // The leader learns of the stop from the next heartbeat response, and chooses again.
            MessageType::MsgTimeoutNow if message.context() == AUTOMATIC => {
                return !self.is_stopping;
            }
            MessageType::MsgTimeoutNow if message.term() == raft.status().term.0 => {
                let former = (message.context() != BY_OPERATOR).then_some(from);
                self.appointment = Some((raft.status().term.next(), former));
            }
            _ => {}
        }
        true
    }

    /// Announces a stop or the author of a transfer in a message, in fields that etcd ignores.
    pub(crate) fn label(&self, message: &mut Message) {
        match message.r#type() {
            MessageType::MsgHeartbeatResp if self.is_stopping => message.reject = Some(true),
            MessageType::MsgTimeoutNow => {
                let is_automatic = self.transfer.is_some_and(|it| it.cause != Cause::Operator);
                let author = if is_automatic { AUTOMATIC } else { BY_OPERATOR };
                message.context = Some(Bytes::from_static(author));
            }
            _ => {}
        }
    }

    /// Starts a transfer. A repeated request does not prolong it, and naming the leader cancels it.
    pub(crate) fn begin(&mut self, raft: &mut Raft, to: MemberId, cause: Cause, now: Moment) {
        let running = self.transfer.filter(|_| raft.transferee() == Some(to));
        let new = Transfer { to, cause, began: now, stage: (Stage::CatchingUp, now) };
        raft.transfer_leader_until_cancelled(to);
        self.transfer = raft.transferee().map(|_| Transfer { cause, ..running.unwrap_or(new) });
        self.started = raft.transferee().map(|to| (to, cause));
    }

    /// Starts a transfer for a leader that goes away in any case. If no voter is eligible, the
    /// best one is still better than none.
    pub(crate) fn leave(&mut self, raft: &mut Raft, cause: Cause, now: Moment) {
        let best = || policy::successor(self.health.candidates(raft, now)).map(|it| it.id);
        if let Some(to) = raft.transferee().or_else(best).filter(|_| raft.is_leader()) {
            self.begin(raft, to, cause, now);
        }
    }

    /// Starts a transfer if a cause has lasted long enough. Call this on every tick, with the time
    /// for which the current log write has been outstanding.
    pub(crate) fn tick(&mut self, raft: &mut Raft, is_damaged: bool, stall: Duration, now: Moment) {
        let before = std::mem::take(&mut self.causes);
        let own = raft.is_leader().then(|| self.health.assess(raft, raft.id(), now));
        let Some(own) = own.flatten() else { return };
        let (mut others, election) = (self.health.candidates(raft, now), self.health.election);
        let voters = raft.tracker().configuration().voters.ids().len();
        let must_leave = [
            self.is_stopping.then_some(Cause::Stop),
            is_damaged.then_some(Cause::Damage),
            (stall >= election && policy::stalls_alone(&own, &others, voters))
                .then_some(Cause::Stall),
        ];
        let recent = if now < self.backoff.1 { self.backoff.0 } else { 0 };
        others.retain(|other| {
            let mut all = must_leave.into_iter().flatten().chain(policy::advantages(&own, other));
            // The voter must be eligible throughout the wait. For `Reach`, only the end of the wait
            // counts, because each restart of the wait would leave a member cut off for longer.
            let counts = |cause| other.is_eligible() || matches!(cause, Cause::Reach(..));
            let cause = all.find(|cause| counts(*cause) && self.allows(raft, *cause));
            let Some(cause) = cause else { return false };
            let same =
                before.get(&other.id).filter(|it| discriminant(&it.0) == discriminant(&cause));
            let since = same.filter(|_| self.transfer.is_none()).map_or(now, |(_, since)| *since);
            self.causes.insert(other.id, (cause, since));
            other.is_eligible() && now - since >= cause.wait(recent, election)
        });
        if let Some(best) = policy::successor(others).filter(|_| self.transfer.is_none()) {
            self.backoff = (recent.saturating_add(1), now + election * BACKOFF_TIMEOUTS);
            self.begin(raft, best.id, self.causes[&best.id].0, now);
        }
    }

    /// Whether the flag and the operator's choice allow a transfer for this cause.
    fn allows(&self, raft: &Raft, cause: Cause) -> bool {
        let is_appointed = self.appointment.is_some_and(|(term, _)| term == raft.status().term);
        match cause {
            Cause::Stall | Cause::Reach(..) => self.moves_automatically,
            Cause::Priority(..) => !is_appointed,
            _ => true,
        }
    }

    /// Updates the table, and redirects or ends the transfer in progress.
    pub(crate) fn advance(&mut self, raft: &mut Raft, now: Moment) {
        self.health.observe(raft, now);
        let Some(mut transfer) = self.transfer else { return };
        let all = self.health.candidates(raft, now);
        let target = all.iter().find(|it| it.id == transfer.to);
        let is_automatic = raft.transferee().is_some() && transfer.cause != Cause::Operator;
        if is_automatic && !target.is_some_and(Candidate::is_eligible) {
            let helps = |id| transfer.cause.must_leave() || self.causes.contains_key(&id);
            let eligible = all.iter().copied().filter(|it| it.is_eligible() && helps(it.id));
            let to = policy::successor(eligible).or(target.copied()).map_or(raft.id(), |it| it.id);
            if to != transfer.to {
                (transfer.to, transfer.stage) = (to, (Stage::CatchingUp, now));
                raft.transfer_leader_until_cancelled(to);
            }
        }
        // The fastest voter sets the pace, so that a stalled target does not hold up writes.
        let fastest = all.iter().map(|it| it.ack_time).min().unwrap_or_default();
        let vote = self.health.election + 2 * target.map_or(fastest, |it| it.ack_time);
        let (stage, time) = match raft.transferee() {
            Some(to) if raft.has_complete_log(to) => (Stage::TargetVotes, vote),
            Some(_) => (Stage::CatchingUp, self.health.election + fastest),
            None if raft.status().leader == MemberId::NONE => (Stage::OthersVote, vote),
            None => (Stage::Done, self.health.heartbeat),
        };
        if stage != transfer.stage.0 {
            transfer.stage = (stage, now);
            // A transfer that reconnects a member has helped, so the next one need not wait longer.
            if matches!(transfer.cause, Cause::Reach(..))
                && target.is_some_and(|it| it.id == raft.status().leader)
            {
                self.backoff.0 = self.backoff.0.saturating_sub(1);
            }
        }
        let latest = transfer.began + self.health.election * TRANSFER_TIMEOUTS_MAX;
        self.transfer = (now < latest.min(transfer.stage.1 + time)).then_some(transfer);
        if self.transfer.is_none() && raft.is_leader() {
            raft.transfer_leader(raft.id());
        }
    }
}
