//! Three members, their network and their clients, as a [`World`].

use std::cell::RefCell;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

use base::{MemberId, Moment, RequestId};
use node::{LeaseRequest, Ticket};
use proto::raftpb::{Message, MessageType};
use raft::Role;

use super::command::Command;
use super::judge::Judge;
use super::member::{Event, Member, Output};
use super::network::{Network, describe, is_unordered};
use super::plan::{Action, Plan, Preparation, WAIT};
use super::shared::Shared;
use super::workers::{LEARNER, Worker, Workers};
use crate::{Fingerprinted, Reached, Violation, World, fingerprint, require};

const MEMBERS: [u64; 3] = [1, 2, 3];

/// The number of remembered transitions at which all are forgotten. Each takes a few KB.
const TRANSITIONS_MAX: usize = 200_000;

/// The times that a recovery may wait. Two are enough to ask both other members for a database.
const RECOVERY_WAITS_MAX: usize = 12;

/// A cluster that still exchanges messages after this many steps never rests.
const SETTLE_STEPS_MAX: usize = 1_000;

pub(super) const REPAIRED: &str = "a repair ends";
pub(super) const TRANSFER: &str = "a leader asks another member to take over";
pub(super) const SNAPSHOT: &str = "a leader's snapshot arrives";

/// A member after an event, and what it has done.
type Transition = (Shared<Member>, Rc<Output>);

/// What all states of one search share.
struct Context {
    plan: Plan,
    /// The results of events, by the fingerprint of the member, the time and the event. Most steps
    /// repeat an event that the same member has handled beside other states of the other members.
    transitions: RefCell<Fingerprinted<u128, Transition>>,
}

/// One state of a world of nodes.
#[derive(Clone)]
pub(super) struct Cluster {
    context: Rc<Context>,
    members: [Shared<Member>; 3],
    network: Network,
    now: Moment,
    judge: Judge,
    /// What is left of each of the plan's budgets.
    left: Vec<u8>,
    /// Whether the links that the plan cuts are cut now.
    has_cuts: bool,
    /// Set after a recovery, which ends a run.
    is_over: bool,
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if !self.is_over {
            (&self.members, &self.network, self.now, &self.judge, &self.left).hash(hasher);
        }
    }
}

/// An event in the cluster. Messages have their position in the network, and actions the number of
/// their budget.
pub(super) enum Step {
    Deliver(usize, Shared<Message>),
    Lose(usize, Shared<Message>, usize),
    Work(u64, Worker),
    Tick(u64),
    Act(Action, usize),
    Recover,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deliver(_, message) => write!(f, "deliver {}", describe(message)),
            Self::Lose(_, message, _) => write!(f, "lose {}", describe(message)),
            Self::Work(at, worker) => write!(f, "run the {worker:?} worker of {at}"),
            Self::Tick(at) => write!(f, "tick {at}"),
            Self::Act(action, _) => action.fmt(f),
            Self::Recover => write!(f, "recover"),
        }
    }
}

impl World for Cluster {
    type Step = Step;

    fn bounds(&self) -> String {
        self.context.plan.to_string()
    }

    fn situations(&self) -> Vec<&'static str> {
        self.context.plan.situations.clone()
    }

    fn steps(&self) -> Vec<Step> {
        if self.is_over {
            return Vec::new();
        }
        let mut steps = Vec::from_iter(self.pending());
        if steps.is_empty() && self.context.plan.recovers {
            steps.push(Step::Recover);
        }
        // Other members do nothing when time passes, because no election timeout ends.
        let has_timers = |at: &u64| {
            let (member, status) = (self.member(*at), self.member(*at).node.status());
            member.now < self.now && (status.role == Role::Leader || status.is_damaged)
        };
        steps.extend(MEMBERS.into_iter().filter(has_timers).map(Step::Tick));
        let budgets = self.context.plan.budgets.iter().enumerate();
        for (budget, (_, actions)) in budgets.filter(|(budget, _)| self.left[*budget] > 0) {
            for action in actions.iter().copied().filter(|action| self.is_possible(*action)) {
                if action == Action::Lose {
                    let heads = self.network.heads();
                    steps.extend(heads.map(|(at, it)| Step::Lose(at, it.clone(), budget)));
                } else {
                    steps.push(Step::Act(action, budget));
                }
            }
        }
        steps
    }

    fn take(&mut self, step: &Step, reached: &mut Reached) -> Result<(), Violation> {
        match *step {
            Step::Deliver(at, _) => {
                let message = self.network.remove(at);
                let mut rest = Vec::new();
                if self.context.plan.delivers_bursts && !is_unordered(&message) {
                    let link = |it: &Message| (it.from(), it.to(), is_unordered(it));
                    rest = self.network.extract(|other| link(other) == link(&message));
                }
                [message].into_iter().chain(rest).try_for_each(|it| self.deliver(it, reached))
            }
            Step::Lose(at, _, budget) => {
                self.left[budget] -= 1;
                let message = self.network.remove(at);
                self.report(&message, false, reached)
            }
            Step::Work(at, worker) => self.handle(at, &Event::Work(worker), reached),
            Step::Tick(at) => self.handle(at, &Event::Tick, reached),
            Step::Act(action, budget) => {
                let number = 10 * (budget as u64 + 1) + u64::from(self.left[budget]);
                if self.act(action, number, reached)? {
                    self.left[budget] -= 1;
                }
                Ok(())
            }
            Step::Recover => self.recover(reached),
        }
    }
}

impl Cluster {
    /// Makes the first state of `plan`.
    pub(super) fn new(plan: Plan) -> Result<Self, Violation> {
        let now = Moment::default();
        let start = |id| Member::start(&plan, MemberId(id), Workers::founder(), (0, now));
        let mut cluster = Self {
            members: [start(1)?, start(2)?, start(3)?].map(Shared::new),
            network: Network::default(),
            now,
            judge: Judge::default(),
            left: plan.budgets.iter().map(|(times, _)| *times).collect(),
            has_cuts: false,
            is_over: false,
            context: Rc::new(Context { plan, transitions: RefCell::default() }),
        };
        let first = [Preparation::Do(Action::Elect(1, 2)), Preparation::Settle];
        let (prepare, reached) = (cluster.context.plan.prepare.clone(), &mut Reached::default());
        for (number, preparation) in (0..).zip(first.into_iter().chain(prepare)) {
            match preparation {
                Preparation::Do(action) => {
                    require!(cluster.act(action, number, reached)?, "cannot prepare: {action}");
                }
                Preparation::Settle => cluster.settle(None, reached)?,
                Preparation::SettleWithout(at) => cluster.settle(Some(at), reached)?,
            }
        }
        cluster.has_cuts = true;
        Ok(cluster)
    }

    fn member(&self, at: u64) -> &Member {
        &self.members[at as usize - 1]
    }

    /// The deliveries and the effects that wait.
    fn pending(&self) -> impl Iterator<Item = Step> {
        let slow = self.context.plan.slow.iter();
        let busy = slow.filter(|(at, worker)| self.member(*at).workers.has_work(*worker));
        let deliveries = self.network.heads().map(|(at, it)| Step::Deliver(at, it.clone()));
        busy.map(|(at, worker)| Step::Work(*at, *worker)).chain(deliveries)
    }

    fn is_possible(&self, action: Action) -> bool {
        let role = |at| self.member(at).node.raft().status().role;
        match action {
            Action::Renew(at) | Action::QueryTtl(at) => role(at) == Role::Leader,
            Action::Elect(candidate, _) => role(candidate) == Role::Follower,
            Action::Damage(at, _) => !self.member(at).workers.is_damaged(),
            _ => true,
        }
    }

    /// Performs an action, with `number` as the ID of its request. Returns false, and changes
    /// nothing, if the action is an election that fails.
    fn act(
        &mut self,
        action: Action,
        number: u64,
        reached: &mut Reached,
    ) -> Result<bool, Violation> {
        let propose = |command| Event::Propose(command, RequestId(number));
        let (at, event) = match action {
            Action::Put(at) => (at, propose(Command::Put)),
            Action::Revoke(at) => (at, propose(Command::Revoke)),
            Action::AddLearner(at) => (at, propose(Command::AddLearner)),
            Action::Grant(at) => {
                self.judge.note_grant(self.now);
                (at, propose(Command::Grant))
            }
            Action::Renew(at) => (at, Event::Lease(LeaseRequest::Renew, Ticket(number))),
            Action::QueryTtl(at) => (at, Event::Lease(LeaseRequest::TimeToLive, Ticket(number))),
            Action::CommitDatabase(at) => (at, Event::CommitDatabase),
            Action::Damage(at, finder) => (at, Event::Damage(finder)),
            Action::Restart(at) => {
                self.network.extract(|it| it.r#type() == MessageType::MsgSnap && it.from() == at);
                (at, Event::Restart)
            }
            Action::Elect(candidate, voter) => return self.elect(candidate, voter, reached),
            Action::Wait => {
                self.now = self.now + WAIT;
                return Ok(true);
            }
            Action::Lose => return Ok(false),
        };
        if let Event::Lease(kind, ticket) = event {
            self.judge.note_request(ticket, kind, self.now);
        }
        self.handle(at, &event, reached).map(|()| true)
    }

    /// Holds an entire election, if `voter` grants its vote. The election begins as in a transfer
    /// of leadership, so it can happen at any time, whatever the clocks say.
    fn elect(
        &mut self,
        candidate: u64,
        voter: u64,
        reached: &mut Reached,
    ) -> Result<bool, Violation> {
        let (mut next, term) = (self.clone(), self.member(candidate).node.status().term);
        let timeout = Shared::new(Message {
            r#type: Some(MessageType::MsgTimeoutNow.into()),
            from: Some(voter),
            to: Some(candidate),
            term: Some(term.0),
            ..Message::default()
        });
        next.deliver(timeout, reached)?;
        let exchange = [(candidate, MessageType::MsgVote), (voter, MessageType::MsgVoteResp)];
        for (from, kind) in exchange {
            next.finish_writes(from, reached)?;
            let sent = next.network.extract(|it| it.r#type() == kind && it.from() == from);
            let to = candidate + voter - from;
            for message in sent.into_iter().filter(|message| message.to() == to) {
                next.deliver(message, reached)?;
            }
        }
        let status = next.member(candidate).node.status();
        let is_elected = status.role == Role::Leader && status.term > term;
        if is_elected {
            *self = next;
        }
        Ok(is_elected)
    }

    fn finish_writes(&mut self, at: u64, reached: &mut Reached) -> Result<(), Violation> {
        while self.member(at).workers.has_work(Worker::Log) {
            self.handle(at, &Event::Work(Worker::Log), reached)?;
        }
        Ok(())
    }

    fn deliver(
        &mut self,
        message: Shared<Message>,
        reached: &mut Reached,
    ) -> Result<(), Violation> {
        if message.r#type() == MessageType::MsgSnap && !node::is_lent(&message) {
            reached.note(SNAPSHOT);
        }
        self.handle(message.to(), &Event::Message(message.clone()), reached)?;
        self.report(&message, true, reached)
    }

    /// Tells the sender of a snapshot whether it has arrived.
    fn report(&mut self, sent: &Message, ok: bool, reached: &mut Reached) -> Result<(), Violation> {
        if sent.r#type() != MessageType::MsgSnap {
            return Ok(());
        }
        self.handle(sent.from(), &Event::SnapshotSent(MemberId(sent.to()), ok), reached)
    }

    /// Gives an event to a member, judges the result, and sends the member's messages.
    fn handle(&mut self, at: u64, event: &Event, reached: &mut Reached) -> Result<(), Violation> {
        let (member, output) = self.transition(at, event)?;
        let term = member.node.raft().status().term.0;
        self.members[at as usize - 1] = member;
        // Raft's messages of an earlier term are lost, since they change no entry and no lease.
        self.network.extract(|it| it.to() == at && it.term() < term && is_replication(it));
        for entry in &output.applied {
            self.judge.check_applied(*entry, self.now, reached)?;
        }
        for completion in &output.completions {
            self.judge.check_completion(completion, reached)?;
        }
        if output.is_repaired {
            reached.note(REPAIRED);
        }
        for message in &output.messages {
            if let (node::BOUND_PROPOSAL, [entry]) = (message.r#type(), &*message.entries) {
                self.judge.note_bound(entry, message.term());
            }
            if message.r#type() == MessageType::MsgTimeoutNow {
                reached.note(TRANSFER);
            }
            if self.can_arrive(message) {
                self.network.send(message.clone());
            }
        }
        Ok(())
    }

    /// Whether `message` gets into the network. A member's publication would only add entries.
    fn can_arrive(&self, message: &Message) -> bool {
        let (kind, to) = (message.r#type(), message.to());
        let is_vote = matches!(kind, MessageType::MsgVote | MessageType::MsgVoteResp);
        let link = [to.min(message.from()), to.max(message.from())];
        let is_transfer = self.context.plan.loses_transfers && kind == MessageType::MsgTimeoutNow;
        let is_cut =
            self.has_cuts && (is_transfer || self.context.plan.cut.contains(&link) && !is_vote);
        let is_publication =
            kind == MessageType::MsgProp && message.entries.iter().all(store::is_publication);
        if to == LEARNER || is_cut || is_publication {
            return false;
        }
        !is_replication(message) || message.term() >= self.member(to).node.raft().status().term.0
    }

    fn transition(&self, at: u64, event: &Event) -> Result<Transition, Violation> {
        let before = &self.members[at as usize - 1];
        let key = fingerprint(&(before, self.now, event));
        let mut transitions = self.context.transitions.borrow_mut();
        if let Some(known) = transitions.get(&key) {
            return Ok(known.clone());
        }
        let mut member = (**before).clone();
        let output = member.handle(&self.context.plan, self.now, event)?;
        if transitions.len() >= TRANSITIONS_MAX {
            transitions.clear();
        }
        Ok(transitions.entry(key).or_insert((Shared::new(member), Rc::new(output))).clone())
    }

    /// Delivers messages and runs workers until nothing waits. Messages to `without` are lost.
    fn settle(&mut self, without: Option<u64>, reached: &mut Reached) -> Result<(), Violation> {
        for _ in 0..SETTLE_STEPS_MAX {
            for lost in self.network.extract(|message| Some(message.to()) == without) {
                self.report(&lost, false, reached)?;
            }
            let Some(step) = self.pending().next() else { return Ok(()) };
            self.take(&step, reached)?;
        }
        Err(Violation("the members never stop sending messages".to_owned()))
    }

    /// Lets time pass without any further fault, until all members have the same, intact state.
    fn recover(&mut self, reached: &mut Reached) -> Result<(), Violation> {
        self.has_cuts = false;
        for _ in 0..RECOVERY_WAITS_MAX {
            if self.is_recovered() {
                self.is_over = true;
                return self.check_learners();
            }
            for (candidate, voter) in [(1, 2), (2, 3), (3, 1), (1, 3), (2, 1), (3, 2)] {
                if self.leader().is_none() {
                    self.elect(candidate, voter, reached)?;
                }
            }
            self.now = self.now + WAIT;
            for at in MEMBERS {
                self.handle(at, &Event::Tick, reached)?;
            }
            self.settle(None, reached)?;
        }
        Err(Violation("the cluster does not recover".to_owned()))
    }

    /// The member that leads the latest term.
    fn leader(&self) -> Option<&Member> {
        let term = self.members.iter().map(|it| it.node.status().term).max()?;
        let leads = |it: &&Member| it.node.raft().is_leader() && it.node.status().term == term;
        self.members.iter().map(|it| &**it).find(leads)
    }

    fn is_recovered(&self) -> bool {
        let last = self.leader().map(|leader| leader.node.raft().log().last().index);
        let has_all = |it: &Shared<Member>| {
            let status = it.node.status();
            !status.is_damaged && [status.applied, it.workers.applied().0].map(Some) == [last; 2]
        };
        self.members.iter().all(has_all)
    }

    fn check_learners(&self) -> Result<(), Violation> {
        for member in &self.members {
            let in_raft = member.node.raft().tracker().configuration().conf_state().learners;
            let is_same = in_raft == member.workers.applied().1;
            require!(is_same, "raft and the database of {} have other members", member.id());
        }
        Ok(())
    }
}

/// Whether raft ignores `message` in a later term, except to tell its sender about that term.
fn is_replication(message: &Message) -> bool {
    message.term() > 0 && !is_unordered(message)
}
