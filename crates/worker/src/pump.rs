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
//! 1. The status is published before anything is sent: a new member that is sent to could answer
//!    writes, too, and then this one is not alone any more.
//! 2. It is published before any caller is answered, who may then ask for the index of that very
//!    write.
//! 3. Messages leave before the own log has its entries: they travel while it is written.
//! 4. The worker queues are first in, first out, and have one writer: this.
//!
//! *Absent.* Threads, queues, clocks, sockets: a server and a simulator implement [`Outputs`], and
//! run this very loop. The effects: the node's.

use std::sync::Arc;
use std::time::Duration;

use base::{LeaseId, LogIndex, MemberId, Moment, Term};
use node::{
    ApplyEffect, CommitEffect, Completion, DroppedChange, Effects, Input, LogEffect, Node,
    Relocation, RepairStep, Status,
};
use proto::raftpb::Message;
use storage::bolt;
use store::Operation;

use crate::{Exchange, Fatal};

/// Rounds in which effects may follow from effects; each consumes what it acts on.
const ROUNDS_MAX: usize = 64;

/// The receivers of what a pump hands out. Must not block.
pub trait Outputs {
    /// Publishes the member's status.
    fn publish(&mut self, status: Status);
    /// Sends messages to other members.
    fn send(&mut self, messages: Vec<Message>);
    /// Sends a `MsgSnap` with the pages of its view; its end is to come back as
    /// [`Input::SnapshotSent`]. Without a view it cannot be sent.
    fn send_snapshot(&mut self, message: Message, view: Option<bolt::View>);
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
    /// Another member leads, or none.
    LeaderChanged(MemberId, Term),
    /// This member led, its disk did not answer, and it asked another member to lead.
    DiskStalled,
    /// This member led, and asked another one to lead that is nearer to a quorum.
    Relocated(Relocation),
    /// A change of the members that another member asked for was dropped.
    ChangeDropped(DroppedChange),
    /// A log line of raft.
    Line(raft::LogLine),
    /// Another member's log lacks what that member has acknowledged.
    LogLost(raft::Lost),
    /// A request that this member made by itself is applied, after that time.
    OwnRequest(Operation, Duration),
    /// This member leads, and has proposed to revoke an expired lease.
    LeaseExpired(LeaseId),
    /// The database is damaged, and another member is asked for its own.
    Damaged(String),
    /// Another member's database has replaced it; the last entry that it has.
    Repaired(LogIndex),
}

/// A node, and the status published last.
pub struct Pump {
    node: Node,
    member: MemberId,
    exchange: Arc<Exchange>,
    published: Option<Status>,
    leader: MemberId,
    disk_stalls: u64,
    is_stopped: bool,
}

impl Pump {
    /// A pump for that member's node, whose workers share the exchange.
    pub fn new(node: Node, member: MemberId, exchange: Arc<Exchange>) -> Self {
        Self {
            node,
            member,
            exchange,
            published: None,
            leader: MemberId::NONE,
            disk_stalls: 0,
            is_stopped: false,
        }
    }

    /// The node, read-only.
    pub const fn node(&self) -> &Node {
        &self.node
    }

    /// When the next turn is due at the latest, with or without inputs.
    pub fn deadline(&self) -> Moment {
        self.node.deadline()
    }

    /// Whether the node has stopped: then there are no more turns.
    pub const fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Takes the inputs in, and hands out all effects. The member must end when its own log lacks
    /// what it has acknowledged.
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
        let Effects { log, apply, commit, send, snapshots, completions } = effects;
        if !send.is_empty() {
            outputs.send(send);
        }
        for node::SendSnapshot { message } in snapshots {
            let view = self.exchange.take_snapshot_view(snapshot_index(&message));
            outputs.send_snapshot(message, view);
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
        if let Some(Status { leader, term, .. }) = self.published
            && leader != self.leader
        {
            self.leader = leader;
            outputs.report(Report::LeaderChanged(leader, term));
        }
        if self.node.disk_stalls() != self.disk_stalls {
            self.disk_stalls = self.node.disk_stalls();
            outputs.report(Report::DiskStalled);
        }
        if let Some(relocation) = self.node.take_relocation() {
            outputs.report(Report::Relocated(relocation));
        }
        if let Some(dropped) = self.node.take_dropped_change() {
            outputs.report(Report::ChangeDropped(dropped));
        }
        for line in self.node.take_log_lines() {
            outputs.report(Report::Line(line));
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
    let metadata = message.snapshot.as_ref().and_then(|snapshot| snapshot.metadata.as_ref());
    LogIndex(metadata.map_or(0, |metadata| metadata.index()))
}
