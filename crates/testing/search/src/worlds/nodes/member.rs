//! One member: a real [`Node`] with a real [`Lessor`], driven as `worker::pump` drives it.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use base::invariant::Depth;
use base::mutant::allows_invariants;
use base::{LeaseId, MemberId, Moment, RequestId, RequestIds};
use node::{
    Bounds, CommitPace, Completion, Finder, Input, LeaseRequest, Node, NodeConfig, RepairStep,
    State, Ticket,
};
use proto::membershippb::Attributes;
use proto::raftpb::{ConfChange, ConfChangeType, Message, MessageType};
use store::lease::{Checkpoints, Expired, Lessor};

use super::command::{Command, LEASE};
use super::judge::Applied;
use super::plan::Plan;
use super::shared::Shared;
use super::workers::{LEARNER, Turn, Worker, Workers};
use crate::{Violation, require};

/// The length of an election timeout, in heartbeats.
const ELECTION_TICKS: u32 = 10;

/// A member that is still busy after this many rounds of effects is in an endless loop.
const ROUNDS_MAX: usize = 100;

/// Something that happens to one member.
#[derive(Clone, Hash)]
pub(super) enum Event {
    /// The member only looks at the clock.
    Tick,
    Message(Shared<Message>),
    SnapshotSent(MemberId, bool),
    Propose(Command, RequestId),
    Lease(LeaseRequest, Ticket),
    CommitDatabase,
    Work(Worker),
    Damage(Finder),
    /// The member loses power, and starts again.
    Restart,
}

/// What the other members and the clients see of an event.
#[derive(Default)]
pub(super) struct Output {
    pub(super) messages: Vec<Shared<Message>>,
    pub(super) applied: Vec<Applied>,
    pub(super) completions: Vec<Completion>,
    pub(super) is_repaired: bool,
}

/// A running member.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) node: Node,
    pub(super) workers: Workers,
    /// The time of the last event.
    pub(super) now: Moment,
    starts: u64,
    /// All clones of the node use the same generator and lessor. [`Self::handle`] loads the next
    /// two fields into them, and saves them afterwards.
    in_use: (Arc<RequestIds>, Arc<Lessor>),
    ids: u64,
    lessor: Lessor,
}

impl Hash for Member {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.in_use.0.rewind(self.ids);
        (&self.node, &self.workers, self.starts, &self.lessor).hash(hasher);
    }
}

impl Member {
    /// Starts a member on the files of `workers`. It has started `starts` times before.
    pub(super) fn start(
        plan: &Plan,
        member: MemberId,
        mut workers: Workers,
        (starts, now): (u64, Moment),
    ) -> Result<Self, Violation> {
        let (ids, lessor) =
            (Arc::new(RequestIds::new(member, starts)), Arc::new(Lessor::default()));
        if plan.has_checkpoints {
            lessor.set_checkpoints(Checkpoints::On);
        }
        let mut bounds = Bounds::default();
        if plan.drops_applied_entries {
            bounds.catchup_bytes = 0;
        }
        let config = NodeConfig {
            member,
            attributes: Attributes::default(),
            heartbeat: plan.heartbeat,
            election_ticks: ELECTION_TICKS,
            pre_vote: true,
            auto_move_leader: true,
            replica: false,
            // Every commit of the database saves a snapshot.
            snapshot_count: 0,
            snapshot_catchup_entries: 0,
            bounds,
            commit_pace: CommitPace::default(),
            server_version: (3, 7),
            seed: 0,
        };
        let started = workers.start(now, &lessor)?;
        let state = Box::new(OnlyLeases(Arc::clone(&lessor)));
        let node = Node::new(config, started, Arc::clone(&ids), state)
            .map_err(|error| Violation(format!("the member does not start: {error}")))?;
        let (in_use, ids, lessor) =
            ((ids.clone(), lessor.clone()), ids.position(), (*lessor).clone());
        Ok(Self { node, workers, now, starts, in_use, ids, lessor })
    }

    pub(super) fn id(&self) -> MemberId {
        self.node.raft().id()
    }

    /// Handles `event`, and runs the node and the workers that are not slow until they rest.
    pub(super) fn handle(
        &mut self,
        plan: &Plan,
        now: Moment,
        event: &Event,
    ) -> Result<Output, Violation> {
        if matches!(event, Event::Restart) {
            *self = Self::start(plan, self.id(), self.workers.clone(), (self.starts + 1, now))?;
        }
        let (ids, lessor) = self.in_use.clone();
        ids.rewind(self.ids);
        lessor.copy_from(&self.lessor);
        let mut turn = Turn { now, lessor: &lessor, inputs: Vec::new(), applied: Vec::new() };
        turn.inputs.push(Input::Tick { now });
        self.translate(event, &mut turn)?;
        let mut output = self.run(plan, &mut turn)?;
        output.applied = turn.applied.iter().map(Applied::of).collect();
        self.take_reports(&mut output)?;
        if allows_invariants() {
            self.node.raft().check_invariants(Depth::Full)?;
            self.node.check_invariants(Depth::Full)?;
            lessor.check_invariants()?;
        }
        self.node.rewind_timers();
        self.lessor.copy_from(&lessor);
        (self.now, self.ids) = (now, ids.position());
        Ok(output)
    }

    fn translate(&mut self, event: &Event, turn: &mut Turn<'_>) -> Result<(), Violation> {
        let input = match *event {
            Event::Tick | Event::Restart => return Ok(()),
            Event::Work(worker) => return self.workers.work(worker, turn),
            Event::Damage(finder) => {
                self.workers.damage(finder, turn);
                return Ok(());
            }
            Event::Message(ref message) if message.r#type() == MessageType::MsgSnap => {
                message.snapshot.iter().for_each(|snapshot| self.workers.receive(snapshot));
                turn.inputs.extend(node::is_lent(message).then_some(Input::LentComing(true)));
                Input::SnapshotReceived { message: Box::new((**message).clone()) }
            }
            Event::Message(ref message) => Input::Message(Box::new((**message).clone())),
            Event::SnapshotSent(member, ok) => Input::SnapshotSent { member, ok },
            Event::Propose(Command::AddLearner, id) => {
                Input::ProposeConfChange { id, change: add_learner(id) }
            }
            Event::Propose(command, id) => Input::Propose { id, data: command.encode(id) },
            Event::Lease(request, ticket) => Input::Lease { id: LEASE, request, ticket },
            Event::CommitDatabase => Input::CommitDatabase { ticket: Ticket(0) },
        };
        turn.inputs.push(input);
        Ok(())
    }

    fn run(&mut self, plan: &Plan, turn: &mut Turn<'_>) -> Result<Output, Violation> {
        let (mut output, id) = (Output::default(), self.id().0);
        for _ in 0..ROUNDS_MAX {
            turn.inputs.drain(..).for_each(|input| self.node.handle(input));
            let effects = self.node.take_effects();
            let mut is_busy = !effects.is_empty();
            self.workers.log.extend(effects.log);
            self.workers.apply.extend(effects.apply);
            self.workers.commit.extend(effects.commit);
            // A cancelled snapshot stays on its way, because it may have been sent completely.
            let snapshots = effects.snapshots.into_iter().map(|snapshot| snapshot.message);
            output.messages.extend(effects.send.into_iter().chain(snapshots).map(Shared::new));
            for completion in effects.completions {
                match completion {
                    // Every caller still waits.
                    Completion::Lost(id) => turn.inputs.push(Input::Repeat(id)),
                    _ => output.completions.push(completion),
                }
            }
            for worker in [Worker::Log, Worker::Apply, Worker::Commit] {
                while self.workers.has_work(worker) && !plan.slow.contains(&(id, worker)) {
                    self.workers.work(worker, turn)?;
                    is_busy = true;
                }
            }
            if !is_busy {
                return Ok(output);
            }
        }
        Err(Violation(format!("member {id} never runs out of effects")))
    }

    /// Takes what the node keeps for the log and the metrics, so that it distinguishes no states.
    fn take_reports(&mut self, output: &mut Output) -> Result<(), Violation> {
        let node = &mut self.node;
        drop((node.take_log_lines(), node.take_own_done(), node.take_ended_leases()));
        let _started = node.take_transfer();
        while let Some(step) = node.take_repair_step() {
            require!(!matches!(step, RepairStep::Failed(_)), "the repair has failed");
            output.is_repaired |= matches!(step, RepairStep::Done(_));
        }
        Ok(())
    }
}

fn add_learner(id: RequestId) -> ConfChange {
    let learner = store::Member {
        id: MemberId(LEARNER),
        peer_urls: vec!["http://learner:2380".to_owned()],
        is_learner: true,
        ..store::Member::default()
    };
    ConfChange {
        id: Some(id.0),
        r#type: Some(ConfChangeType::ConfChangeAddLearnerNode.into()),
        node_id: Some(LEARNER),
        context: Some(learner.to_json().into()),
    }
}

/// A store that has nothing but leases.
struct OnlyLeases(Arc<Lessor>);

impl State for OnlyLeases {
    fn cluster_version(&self) -> Option<String> {
        None
    }

    fn database_bytes(&self) -> u64 {
        0
    }

    fn downgrade(&self) -> store::Downgrade {
        store::Downgrade::default()
    }

    fn expired_leases(&self, now: Moment, max: usize) -> Expired {
        self.0.expired(now, max)
    }

    fn has_lease_checkpoints(&self, now: Moment) -> bool {
        self.0.has_due_checkpoints(now)
    }

    fn lease_checkpoints(&self, now: Moment, max: usize) -> Vec<(LeaseId, i64)> {
        self.0.due_checkpoints(now, max)
    }

    fn auth_revision(&self) -> Option<u64> {
        None
    }

    fn promote(&self, now: Moment, extend: Duration) {
        self.0.promote(now, extend);
    }

    fn demote(&self) {
        self.0.demote();
    }

    fn has_expired(&self, lease: LeaseId, now: Moment) -> bool {
        self.0.has_expired(lease, now)
    }

    fn lessor(&self) -> &Lessor {
        &self.0
    }
}
