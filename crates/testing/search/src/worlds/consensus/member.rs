//! One member: the real [`Raft`], driven as `node::Node` drives it, with its disk and its queues.
//!
//! *Invariants.* These are checked here, because they concern one member alone.
//! 1. A vote or an acknowledgement is sent only when the disk has what it promises.
//! 2. Entries are applied in order, and only when the disk has them.
//! 3. Raft's configuration is that of the applied entries, and only its voters campaign. They do
//!    so only after they have applied all changes that they know to be committed.
//! 4. Raft rejects no message of another member as malformed.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use base::invariant::Depth;
use base::mutant::allows_invariants;
use base::{LogIndex, MemberId, Term};
use bytes::Bytes;
use prost::Message as _;
use proto::raftpb::{Entry, Message, MessageType};
use raft::{AppendReceipt, Raft, ReadState, Role, StepError};

use super::bounds::{Puts, Settings};
use super::disk::{self, Disk, Record};
use super::item::{Change, Id, Item, Membership, small};
use super::situation;
use crate::{Violation, require};

const ELECTION_TICKS: u32 = 2;
const MEDIUM_PUT_BYTES: usize = 4 << 10;

/// An event at a member. `M` stands for a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Input<M> {
    Receive(M),
    Local(Event),
}

/// An input that does not come from the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Event {
    Timeout,
    Suspect,
    Heartbeat,
    Put(u8),
    Change(Change),
    Read(u8),
    Transfer(Id),
    Unreachable(Id),
    /// The transfer of a snapshot to that member has ended, and whether it has succeeded.
    SnapshotSent(Id, bool),
    Compact,
    /// Ends a [`Stall::Ready`].
    TakeReady,
    /// The oldest write of a [`Stall::Disk`] completes.
    FinishWrite,
    /// The oldest batch of a [`Stall::Apply`] is reported as applied.
    FinishApply,
    /// A crash that keeps this many unsynced records, and a restart.
    Crash(u8),
}

impl<M> Input<M> {
    pub(super) fn map<N>(self, convert: impl FnOnce(M) -> N) -> Input<N> {
        match self {
            Self::Receive(message) => Input::Receive(convert(message)),
            Self::Local(event) => Input::Local(event),
        }
    }
}

/// Work that does not complete before the member's next input. A stalled queue advances only by
/// steps of its own, until it is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Stall {
    /// Raft's output is gathered with that of the next input.
    Ready,
    Disk,
    Apply,
}

/// What a member has done in one step.
#[derive(Debug, Default)]
pub(super) struct Output {
    pub(super) sent: Vec<Message>,
    /// The number of each read that was served, and the applied index that served it.
    pub(super) served: Vec<(u8, u8)>,
    /// The highest index that was handed out to be applied. Clients may have got their answers.
    pub(super) applied: u8,
    /// The stalls that would have made a difference.
    pub(super) stalls: Vec<Stall>,
    pub(super) situations: Vec<&'static str>,
}

impl Output {
    fn could_stall(&mut self, stall: Stall) {
        if !self.stalls.contains(&stall) {
            self.stalls.push(stall);
        }
    }
}

/// A write whose receipt is outstanding.
#[derive(Debug, Clone)]
struct Write {
    records: Vec<Record>,
    must_sync: bool,
    after: Vec<Message>,
    /// `None` for a commit index alone, of which raft never learns that it was written.
    receipt: Option<AppendReceipt>,
}

impl Hash for Write {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Self { records, must_sync, after, receipt } = self;
        let after = Vec::from_iter(after.iter().map(Message::encode_to_vec));
        (records, must_sync, after, receipt).hash(hasher);
    }
}

#[derive(Debug, Clone, Hash)]
pub(super) struct Member {
    pub(super) raft: Raft,
    pub(super) disk: Disk,
    /// The entries up to the base of raft's log.
    compacted: Vec<Entry>,
    /// The records of completed writes that needed no sync.
    unsynced: Vec<Record>,
    writes: VecDeque<Write>,
    /// The last index and the changes of each batch or snapshot that is being applied.
    applying: VecDeque<(LogIndex, Vec<Change>)>,
    /// The reads that have their read index, and wait for entries to be applied.
    reads: Vec<ReadState>,
}

impl Member {
    /// Starts a member with the configuration of `node::Node::new`.
    pub(super) fn start(id: Id, disk: Disk, settings: Settings) -> Result<Self, Violation> {
        let config = raft::Config {
            id: MemberId(id.into()),
            election_ticks: ELECTION_TICKS,
            heartbeat_ticks: 1,
            pre_vote: settings.pre_vote,
            check_quorum: true,
            message_bytes_max: if settings.puts == Puts::Large { 1 } else { 1 << 20 },
            inflight_messages_max: 512,
            read_mode: raft::ReadMode::Safe,
            disable_conf_change_validation: false,
            step_down_on_removal: false,
            gather: true,
            durable_changes: !settings.etcd.contains(&id),
            seed: 0,
        };
        let mut raft = Raft::new(config, disk.restored())
            .map_err(|error| Violation(format!("cannot start: {error}")))?;
        let compacted = disk.entries[..disk.base()].to_vec();
        let base = raft.log().base().index;
        raft.create_snapshot(
            base,
            disk.restored().conf_state,
            disk::encode_state(&compacted).into(),
        );
        raft.rewind_timers();
        let (writes, applying) = (VecDeque::new(), VecDeque::new());
        Ok(Self {
            raft,
            disk,
            compacted,
            unsynced: Vec::new(),
            writes,
            applying,
            reads: Vec::new(),
        })
    }

    fn id(&self) -> Id {
        small(self.raft.id().0)
    }

    /// All entries from index 1 on.
    fn entries(&self) -> impl Iterator<Item = &Entry> {
        let log = self.raft.log();
        let indexes = log.base().index.0 + 1..=log.last().index.0;
        self.compacted.iter().chain(indexes.filter_map(|index| log.entry(LogIndex(index))))
    }

    pub(super) fn items(&self) -> Vec<Item> {
        self.entries().map(Item::of).collect()
    }

    /// The members that raft must be using. A received snapshot takes effect at once.
    pub(super) fn membership(&self) -> Membership {
        let log = self.raft.log();
        Membership::after(&self.items()[..log.applied().max(log.base().index).0 as usize])
    }

    /// The records that a crash may lose, in the order in which they are written.
    pub(super) fn endangered(&self) -> impl Iterator<Item = &Record> {
        self.unsynced.iter().chain(self.writes.iter().flat_map(|write| &write.records))
    }

    pub(super) fn is_stalled(&self, stall: Stall) -> bool {
        match stall {
            Stall::Ready => self.raft.has_ready() || self.raft.has_committed(),
            Stall::Disk => !self.writes.is_empty(),
            Stall::Apply => !self.applying.is_empty(),
        }
    }

    /// Handles an input, and then completes all work that is not stalled.
    pub(super) fn handle(
        &mut self,
        input: Input<Message>,
        stall: Option<Stall>,
        settings: Settings,
    ) -> Result<Output, Violation> {
        let mut output = Output::default();
        let is_crash = matches!(input, Input::Local(Event::Crash(_)));
        let waits = |queue| stall == Some(queue) || self.is_stalled(queue) && !is_crash;
        let (disk_waits, apply_waits) = (waits(Stall::Disk), waits(Stall::Apply));
        let term = self.raft.status().term;
        match input {
            Input::Receive(message) => self.receive(&message, settings, &mut output)?,
            Input::Local(event) => self.accept(event, settings, &mut output)?,
        }
        self.check_campaign(term)?;
        if self.raft.has_ready() && !is_crash {
            output.could_stall(Stall::Ready);
        }
        let mut is_busy = stall != Some(Stall::Ready);
        while is_busy {
            self.take_ready(&mut output)?;
            if !disk_waits && self.is_stalled(Stall::Disk) {
                output.could_stall(Stall::Disk);
                self.finish_write(&mut output)?;
            } else if !apply_waits && self.is_stalled(Stall::Apply) {
                output.could_stall(Stall::Apply);
                self.finish_apply()?;
            } else {
                is_busy = false;
            }
        }
        let (used, expected) = (self.raft.tracker().configuration(), self.membership());
        require!(used.conf_state() == expected.conf_state(), "has the wrong members: {used:?}");
        if allows_invariants() {
            self.raft.check_invariants(Depth::Full)?;
        }
        self.raft.take_log_lines();
        self.raft.rewind_timers();
        Ok(output)
    }

    fn check_campaign(&self, term_before: Term) -> Result<(), Violation> {
        let status = self.raft.status();
        if status.role == Role::Candidate && status.term > term_before {
            let members = self.membership();
            require!(members.voters.has(self.id()), "campaigns although it is no voter");
            let committed = Membership::after(&self.items()[..status.committed.0 as usize]);
            require!(members == committed, "campaigns before it has applied a committed change");
        }
        Ok(())
    }

    fn accept(
        &mut self,
        event: Event,
        settings: Settings,
        output: &mut Output,
    ) -> Result<(), Violation> {
        let member = |id: Id| MemberId(id.into());
        match event {
            Event::Timeout if self.raft.is_leader() => {
                // All members count as active in the first period, and none in the second.
                for _ in 0..2 * ELECTION_TICKS {
                    self.raft.tick();
                }
                self.take_ready(output)?;
                output.sent.retain(|message| message.r#type() != MessageType::MsgHeartbeat);
            }
            Event::Timeout => {
                self.raft.set_election_timeout(1);
                self.raft.tick();
            }
            Event::Suspect => _ = self.raft.suspect(self.raft.status().leader, true),
            Event::Heartbeat => self.raft.tick(),
            Event::Put(number) => {
                let bytes = if settings.puts == Puts::Medium { MEDIUM_PUT_BYTES } else { 1 };
                let _dropped = self.raft.propose(Bytes::from(vec![number; bytes]));
            }
            Event::Change(change) => _ = self.raft.propose_conf_change(&change.encode()),
            Event::Read(number) => self.raft.read_index(Bytes::from(vec![number])),
            Event::Transfer(to) => self.raft.transfer_leader(member(to)),
            Event::Unreachable(id) => self.raft.report_unreachable(member(id)),
            Event::SnapshotSent(id, is_ok) => self.raft.report_snapshot(member(id), is_ok),
            Event::Compact => return self.compact(),
            Event::TakeReady => {}
            Event::FinishWrite => return self.finish_write(output),
            Event::FinishApply => return self.finish_apply(),
            Event::Crash(count) => return self.crash(count.into(), settings, output),
        }
        Ok(())
    }

    fn receive(
        &mut self,
        message: &Message,
        settings: Settings,
        output: &mut Output,
    ) -> Result<(), Violation> {
        let (kind, status) = (message.r#type(), self.raft.status());
        let is_alone = self.raft.is_leader() && self.raft.is_sole_voter();
        if settings.etcd.contains(&self.id()) && is_alone && kind == MessageType::MsgReadIndex {
            output.sent.push(Message {
                r#type: Some(MessageType::MsgReadIndexResp.into()),
                from: message.to,
                to: message.from,
                term: Some(status.term.0),
                index: Some(status.committed.0),
                entries: message.entries.clone(),
                ..Message::default()
            });
            return Ok(());
        }
        // A follower ignores candidates for a time after it has heard from its leader. That has the
        // effect of a lost message, so here that time has always passed.
        let asks_for_vote = matches!(kind, MessageType::MsgVote | MessageType::MsgPreVote);
        if asks_for_vote && status.role == Role::Follower && !self.raft.suspects_leader() {
            (0..ELECTION_TICKS).for_each(|_| self.raft.tick());
        }
        let last = self.raft.log().last();
        self.step(message.clone())?;
        if let Some(snapshot) = &message.snapshot
            && self.raft.log().base().index.0 > self.compacted.len() as u64
        {
            self.compacted = disk::decode_state(snapshot);
            output.situations.push(situation::SNAPSHOT);
        } else if !self.raft.log().has(last) {
            output.situations.push(situation::REPLACED);
        }
        Ok(())
    }

    fn step(&mut self, message: Message) -> Result<(), Violation> {
        match self.raft.step(message) {
            Ok(()) | Err(StepError::UnknownMember(_) | StepError::Dropped(_)) => Ok(()),
            Err(error) => Err(Violation(format!("rejects a message: {error}"))),
        }
    }

    /// Takes raft's output, as `Node::take_effects` does.
    fn take_ready(&mut self, output: &mut Output) -> Result<(), Violation> {
        if self.raft.has_ready() {
            let ready = self.raft.ready();
            for message in ready.messages {
                self.send(message, output)?;
            }
            self.reads.extend(ready.reads);
            self.writes.extend(ready.append.map(|append| Write {
                records: disk::records(&append),
                must_sync: append.must_sync,
                receipt: append.lone_commit_index().is_none().then_some(append.receipt),
                after: append.after,
            }));
        }
        let log = self.raft.log();
        let first = log.applying().0 + 1;
        let entries = self.raft.take_committed(usize::MAX);
        for (index, entry) in (first..).zip(&entries) {
            require!(entry.index() == index, "applies entry {} out of order", entry.index());
            let is_synced = self.disk.entries.get(index as usize - 1) == Some(entry);
            require!(is_synced, "applies entry {index}, which its disk may lose");
        }
        if let Some(last) = entries.last() {
            let changes = entries.iter().filter_map(|entry| Item::of(entry).change()).collect();
            self.applying.push_back((LogIndex(last.index()), changes));
            output.applied = small(last.index());
        }
        let raft = &self.raft;
        for read in self.reads.extract_if(.., |read| raft.is_readable(read.index, read.term)) {
            output.served.push((read.context[0], small(raft.log().applied().0)));
        }
        Ok(())
    }

    fn send(&self, message: Message, output: &mut Output) -> Result<(), Violation> {
        self.check_promise(&message)?;
        output.sent.push(message);
        Ok(())
    }

    /// Checks that the disk has what a vote or an acknowledgement promises, or a later term.
    fn check_promise(&self, message: &Message) -> Result<(), Violation> {
        let (state, term) = (self.disk.hard_state, message.term());
        if message.reject() || state.term() > term {
            return Ok(());
        }
        let has_vote = |candidate| (state.term(), state.vote()) == (term, candidate);
        let is_durable = match message.r#type() {
            MessageType::MsgVote => has_vote(message.from()),
            MessageType::MsgVoteResp => has_vote(message.to()),
            MessageType::MsgAppResp if message.index() > 0 => {
                state.term() == term && message.index() <= self.disk.entries.len() as u64
            }
            _ => true,
        };
        require!(is_durable, "sends a {:?} that its disk does not back", message.r#type());
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Violation> {
        self.unsynced.drain(..).try_for_each(|record| self.disk.store(record))
    }

    /// Completes the oldest write, as `Node::logged` does.
    fn finish_write(&mut self, output: &mut Output) -> Result<(), Violation> {
        let Some(write) = self.writes.pop_front() else { return Ok(()) };
        self.unsynced.extend(write.records);
        if write.must_sync {
            self.sync()?;
        }
        for message in write.after {
            if message.to() == self.raft.id().0 {
                self.check_promise(&message)?;
                self.step(message)?;
            } else {
                self.send(message, output)?;
            }
        }
        let Some(receipt) = write.receipt else { return Ok(()) };
        self.raft.appended(&receipt);
        if let Some(at) = receipt.snapshot {
            self.applying.push_back((at, Vec::new()));
            output.applied = small(at.0);
        }
        Ok(())
    }

    /// Completes the oldest batch, as `Node::applied` does.
    fn finish_apply(&mut self) -> Result<(), Violation> {
        let Some((index, changes)) = self.applying.pop_front() else { return Ok(()) };
        if index > self.raft.log().base().index {
            for change in changes {
                let result = self.raft.apply_conf_change(&change.encode());
                result.map_err(|error| Violation(format!("cannot apply `{change}`: {error}")))?;
            }
        }
        self.raft.applied(index);
        Ok(())
    }

    /// Takes a snapshot. As in the product, the commit index is synced first.
    fn compact(&mut self) -> Result<(), Violation> {
        let (at, members) = (self.raft.log().applied(), self.membership().conf_state());
        let is_idle = self.writes.is_empty() && !self.raft.has_ready();
        if !is_idle || at <= self.raft.log().base().index {
            return Ok(());
        }
        self.sync()?;
        self.compacted = self.entries().take(at.0 as usize).cloned().collect();
        let state = disk::encode_state(&self.compacted).into();
        let Some(position) = self.raft.create_snapshot(at, members.clone(), state) else {
            return Err(Violation(format!("cannot take a snapshot at {at}")));
        };
        self.raft.compact(at, None);
        self.disk.compact(position, members);
        Ok(())
    }

    fn crash(
        &mut self,
        count: usize,
        settings: Settings,
        output: &mut Output,
    ) -> Result<(), Violation> {
        let mut disk = self.disk.clone();
        let mut last = None;
        for record in self.endangered().take(count) {
            disk.store(record.clone())?;
            last = Some(record);
        }
        match (last, self.endangered().nth(count)) {
            (Some(Record::Entry(_)), Some(_)) => output.situations.push(situation::TORN),
            (_, Some(_)) => output.situations.push(situation::LOST_WRITE),
            _ => {}
        }
        let mut end = self.unsynced.len();
        for write in &self.writes {
            end += write.records.len();
            if write.receipt.is_none() && end == count + 1 {
                output.situations.push(situation::TORN_COMMIT_INDEX);
            }
        }
        *self = Self::start(self.id(), disk, settings)?;
        Ok(())
    }
}
