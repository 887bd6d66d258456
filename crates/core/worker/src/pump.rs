//! One turn of a member's pump: inputs go into the node, and its effects go to the workers, to
//! other members and to callers.
//!
//! ```text
//!  inputs ─► Node::handle ─► Node::take_effects ─► 1. status        for readers
//!                                 ▲                2. messages      to other members
//!                                 │                3. log, apply and commit: the workers' queues
//!                                 └── next round ─ 4. completions   to callers
//!                                                  5. reports       once, after the last round
//! ```
//!
//! *Invariants.*
//! 1. The status is published before any message is sent. A new member that receives a message
//!    could answer writes too, so readers must already know that this member is no longer alone.
//! 2. The status is published before any caller is answered, because the caller may then ask for
//!    the index of its own write.
//! 3. Messages are sent before this member's log has their entries, so both proceed in parallel.
//! 4. The worker queues are first in, first out, and the pump is their only producer.
//!
//! *Absent.* Threads, queues, clocks and sockets: the server and the simulator implement
//! [`Outputs`], and both run this loop. Deciding on effects, which the node does.

use std::sync::Arc;
use std::time::Duration;

use base::{LeaseId, LogIndex, MemberId, Moment, Term};
use node::{
    ApplyEffect, Cause, CommitEffect, Completion, DroppedChange, Effects, Input, LogEffect, Node,
    RepairStep, Status,
};
use proto::raftpb::Message;
use storage::bolt;
use store::Operation;

use crate::{Exchange, Fatal};

/// The maximum number of rounds in one turn. Taking effects can produce further effects.
const ROUNDS_MAX: usize = 64;

/// The destinations of a pump's output. The methods must not block.
pub trait Outputs {
    /// Publishes the member's status.
    fn publish(&mut self, status: Status);
    /// Sends messages to other members.
    fn send(&mut self, messages: Vec<Message>);
    /// Sends a `MsgSnap` with the pages of `view`, and later reports the result as
    /// [`Input::SnapshotSent`]. Without a view the transfer fails.
    fn send_snapshot(&mut self, message: Message, view: Option<bolt::View>);
    /// Ends the snapshot transfer to a member, if it still runs. Its result is reported as usual.
    fn cancel_snapshot(&mut self, to: MemberId);
    /// Queues effects for the log worker.
    fn log(&mut self, effects: Vec<LogEffect>);
    /// Queues effects for the apply worker.
    fn apply(&mut self, effects: Vec<ApplyEffect>);
    /// Queues effects for the commit worker.
    fn commit(&mut self, effects: Vec<CommitEffect>);
    /// Passes an outcome to its caller.
    fn respond(&mut self, completion: Completion);
    /// Reports an event for logs and metrics.
    fn report(&mut self, _report: Report) {}
}

/// An event for the operators of a member.
#[derive(Debug)]
pub enum Report {
    /// The leader has changed. [`MemberId::NONE`] means that there is no leader.
    LeaderChanged(MemberId, Term),
    /// This leader refuses connections, so an early election may follow.
    LeaderSuspected(MemberId),
    /// This member began to transfer leadership to another member.
    Transferring(MemberId, Cause),
    /// An invalid membership change that another member forwarded was dropped.
    ChangeDropped(DroppedChange),
    /// A log line from raft.
    Line(raft::LogLine),
    /// Another member's log lacks entries that it has acknowledged.
    LogLost(raft::Lost),
    /// One of this member's own proposals was applied, after the given time.
    OwnRequest(Operation, Duration),
    /// This member leads, and has proposed to revoke an expired lease.
    LeaseExpired(LeaseId),
    /// The database is damaged, and other members are being asked for a copy.
    Damaged(String),
    /// Another member's database, complete up to this index, has replaced the damaged database.
    Repaired(LogIndex),
}

/// Drives a node: feeds it inputs and distributes its effects.
pub struct Pump {
    node: Node,
    member: MemberId,
    exchange: Arc<Exchange>,
    published: Option<Status>,
    leader: MemberId,
    is_stopped: bool,
}

impl Pump {
    /// Creates a pump for the node of `member`, whose workers share `exchange`.
    pub fn new(node: Node, member: MemberId, exchange: Arc<Exchange>) -> Self {
        Self { node, member, exchange, published: None, leader: MemberId::NONE, is_stopped: false }
    }

    /// The node, read-only.
    pub const fn node(&self) -> &Node {
        &self.node
    }

    /// The latest time for the next turn, even if no input arrives.
    pub fn deadline(&self) -> Moment {
        self.node.deadline()
    }

    /// Whether the node has stopped, so that no more turns are needed.
    pub const fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Handles the inputs and distributes all effects. Fails if this member's log lacks
    /// acknowledged entries or contradicts the leader's, or if a repair has failed; the process
    /// must then exit.
    pub fn turn(
        &mut self,
        now: Moment,
        inputs: impl IntoIterator<Item = Input>,
        outputs: &mut impl Outputs,
    ) -> Result<(), Fatal> {
        self.node.handle(Input::Tick { now });
        for input in inputs {
            self.node.handle(input);
        }
        for _ in 0..ROUNDS_MAX {
            let effects = self.node.take_effects();
            if effects.is_empty() {
                break;
            }
            self.publish(outputs);
            self.hand_out(effects, outputs);
        }
        self.publish(outputs);
        self.report(outputs)
    }

    fn publish(&mut self, outputs: &mut impl Outputs) {
        let status = self.node.status();
        if self.published != Some(status) {
            self.published = Some(status);
            outputs.publish(status);
        }
    }

    fn hand_out(&mut self, effects: Effects, outputs: &mut impl Outputs) {
        let Effects { log, apply, commit, send, snapshots, cancelled_snapshots, completions } =
            effects;
        if !send.is_empty() {
            outputs.send(send);
        }
        for node::SendSnapshot { message } in snapshots {
            let view = self.exchange.take_snapshot_view(snapshot_index(&message));
            outputs.send_snapshot(message, view);
        }
        for to in cancelled_snapshots {
            outputs.cancel_snapshot(to);
        }
        if !log.is_empty() {
            outputs.log(log);
        }
        if !apply.is_empty() {
            outputs.apply(apply);
        }
        if !commit.is_empty() {
            outputs.commit(commit);
        }
        for completion in completions {
            self.is_stopped |= matches!(completion, Completion::Stopped);
            outputs.respond(completion);
        }
    }

    fn report(&mut self, outputs: &mut impl Outputs) -> Result<(), Fatal> {
        if let Some(leader) = self.node.take_suspected_leader() {
            outputs.report(Report::LeaderSuspected(leader));
        }
        if let Some(Status { leader, term, .. }) = self.published
            && leader != self.leader
        {
            self.leader = leader;
            outputs.report(Report::LeaderChanged(leader, term));
        }
        if let Some((to, cause)) = self.node.take_transfer() {
            outputs.report(Report::Transferring(to, cause));
        }
        if let Some(dropped) = self.node.take_dropped_change() {
            outputs.report(Report::ChangeDropped(dropped));
        }
        for line in self.node.take_log_lines() {
            outputs.report(Report::Line(line));
        }
        if let Some(committed) = self.node.raft().contradicted() {
            return Err(Fatal::Contradicted(committed));
        }
        if let Some(lost) = self.node.take_lost() {
            if lost.member == self.member {
                return Err(Fatal::LogLost(lost));
            }
            outputs.report(Report::LogLost(lost));
        }
        while let Some(step) = self.node.take_repair_step() {
            match step {
                RepairStep::Found(what) => outputs.report(Report::Damaged(what)),
                RepairStep::Done(index) => outputs.report(Report::Repaired(index)),
                RepairStep::Failed(what) => return Err(Fatal::Damaged(what)),
            }
        }
        for (operation, took) in self.node.take_own_done() {
            outputs.report(Report::OwnRequest(operation, took));
        }
        for lease in self.node.take_ended_leases() {
            outputs.report(Report::LeaseExpired(lease));
        }
        Ok(())
    }
}

/// The index of the snapshot in a `MsgSnap`.
pub fn snapshot_index(message: &Message) -> LogIndex {
    message.snapshot.as_ref().map(raft::snapshot_position).unwrap_or_default().index
}
