//! Delivers messages between members, with delays, losses, duplicates, reordering and partitions.

use std::time::Duration;

use base::MemberId;
use node::{Input, Priority};
use prost::Message as _;
use proto::raftpb::{Message, MessageType};

use super::{Event, Failure, World, within};
use crate::coverage::Mark;
use crate::links::Packet;
use crate::member::Sent;

/// How long a message is held back so that others overtake it.
const HELD_BACK_MAX: Duration = Duration::from_millis(80);

/// The maximum transfer time of a snapshot, in addition to the network delay.
const SNAPSHOT_TIME_MAX: Duration = Duration::from_millis(300);

/// The two ends of a snapshot's transfer.
#[derive(Clone, Copy)]
pub(super) struct Transfer {
    from: MemberId,
    /// Identifies the process of the sender.
    life: u32,
    to: MemberId,
}

impl World {
    fn transfer_between(&self, from: MemberId, to: MemberId) -> Transfer {
        Transfer { from, life: self.life(from), to }
    }

    fn chance(&mut self, one_in: u64) -> bool {
        one_in > 0 && self.rng.one_in(one_in)
    }

    pub(super) fn send(&mut self, from: MemberId, sent: Sent) {
        let (to, is_snapshot) = match &sent {
            Sent::Message(message) => (MemberId(message.to()), false),
            Sent::Snapshot(message, _) => (MemberId(message.to()), true),
        };
        if let Sent::Message(append) = &sent
            && let Some(last) = append.entries.last()
        {
            // A leader's commit index is never beyond its last entry.
            self.coverage.add_if(last.index() < append.commit(), Mark::AppendCutShort);
        }
        let is_lost = self.chance(self.network.lose_one_in);
        let is_cut = self.cut.contains(&(from, to));
        let slow = self.slow.get(&(from, to)).copied().unwrap_or_default();
        let delay = slow + within(&mut self.rng, self.network.delay);
        let now = self.now();
        if is_lost || is_cut || !self.slots.contains_key(&to) {
            self.coverage.add_if(is_lost, Mark::MessageLost);
            if is_snapshot {
                let report =
                    Event::SnapshotSent { transfer: self.transfer_between(from, to), ok: false };
                self.agenda.plan(now + delay, report);
            } else if self.rng.one_in(2) {
                self.agenda.plan(now + delay, Event::Unreachable { at: from, member: to });
            }
            return;
        }
        if self.chance(self.network.reset_one_in) {
            self.coverage.add(Mark::ConnectionBroken);
            self.links.reset(from, to);
        }
        let delay = delay + self.transfer_time(from, to, &sent);
        match sent {
            Sent::Message(mut message) => {
                use MessageType::{MsgPreVote, MsgPreVoteResp, MsgVote, MsgVoteResp};
                let votes = [MsgVote, MsgVoteResp, MsgPreVote, MsgPreVoteResp];
                if self.votes_like_etcd && votes.contains(&message.r#type()) {
                    (message.commit, message.vote) = (None, None);
                }
                self.send_message(from, to, message, delay);
            }
            Sent::Snapshot(message, file) => {
                self.coverage.add(Mark::SnapshotSent);
                let takes = delay + self.snapshot_delay + within(&mut self.rng, SNAPSHOT_TIME_MAX);
                let transfer = self.transfer_between(from, to);
                self.agenda.plan(now + takes, Event::Snapshot(transfer, Box::new(message), file));
            }
        }
    }

    /// Ends the snapshot transfer from one member to another, unless it has arrived.
    pub(super) fn cancel_snapshot(&mut self, at: MemberId, member: MemberId) {
        let is_transfer = |event: &Event| match event {
            Event::Snapshot(transfer, ..) => (transfer.from, transfer.to) == (at, member),
            _ => false,
        };
        if self.agenda.remove(is_transfer) {
            self.links.vacate(at, member);
            let transfer = self.transfer_between(at, member);
            self.agenda.plan(self.now(), Event::SnapshotSent { transfer, ok: false });
        }
    }

    /// Tells the sender how a transfer has ended, unless it has stopped or restarted since.
    pub(super) fn report_transfer(&mut self, transfer: Transfer, ok: bool) -> Result<(), Failure> {
        if self.life(transfer.from) != transfer.life {
            return Ok(());
        }
        self.input(transfer.from, Input::SnapshotSent { member: transfer.to, ok })
    }

    /// How long a small message or a probe now waits in the queue of its sender's uplink.
    pub fn queue_time(&self, from: MemberId) -> Duration {
        (self.links.busy_until(from) - self.now()).min(self.plan.queue)
    }

    /// The time until a link with limited bandwidth has carried `sent`. Appends and snapshots wait
    /// for each other. The other messages have their own connection, and share only the queue.
    fn transfer_time(&mut self, from: MemberId, to: MemberId, sent: &Sent) -> Duration {
        let Some(bandwidth) = self.plan.bandwidth else { return Duration::ZERO };
        let bytes = match sent {
            Sent::Message(it) if it.r#type() == MessageType::MsgApp => it.encoded_len(),
            Sent::Message(_) => return self.queue_time(from),
            Sent::Snapshot(_, file) => file.len(),
        };
        let (now, time) = (self.now(), Duration::from_micros(bytes as u64 * 1_000_000 / bandwidth));
        self.links.occupy(from, to, now, time) - now
    }

    fn send_message(&mut self, from: MemberId, to: MemberId, message: Message, delay: Duration) {
        let now = self.now();
        // Never duplicate a proposal; only its client may retry it.
        let may_repeat = !peer::is_proposal(&message);
        let copies = 1 + u64::from(may_repeat && self.chance(self.network.repeat_one_in));
        self.coverage.add_if(copies > 1, Mark::MessageRepeated);
        for _ in 0..copies {
            let mut delay = delay;
            // A message can be reordered only if it bypasses the stream, as on rafthttp's pipeline.
            let is_held_back = self.chance(self.network.reorder_one_in);
            if is_held_back {
                self.coverage.add(Mark::MessageReordered);
                delay += within(&mut self.rng, HELD_BACK_MAX);
                let (at, packet) = self.links.send_apart(from, to, &message, now + delay);
                self.agenda.plan(at, Event::Packet { from, to, packet });
                continue;
            }
            let (at, packet) = self.links.send(from, to, &message, now + delay);
            self.agenda.plan(at, Event::Packet { from, to, packet });
        }
    }

    pub(super) fn arrive(
        &mut self,
        from: MemberId,
        to: MemberId,
        packet: &Packet,
    ) -> Result<(), Failure> {
        let messages = self.links.arrive(from, to, packet, &mut self.rng);
        let is_cut = self.cut.contains(&(from, to));
        let Some(member) = self.member(to) else { return Ok(()) };
        if is_cut || messages.is_empty() || member.shared().is_removed(from) {
            return Ok(());
        }
        let messages = messages.into_iter().map(|message| Input::Message(Box::new(message)));
        member.inbox.extend(messages);
        self.follow(to)
    }

    pub(super) fn receive(
        &mut self,
        transfer @ Transfer { from, to, .. }: Transfer,
        message: Message,
        file: &[u8],
    ) -> Result<(), Failure> {
        let is_cut = self.cut.contains(&(from, to));
        let mut ok = false;
        if let Some(member) = self.member(to)
            && !is_cut
        {
            // The file may be truncated if the sender crashed or the connection broke.
            let received = member.receive(message, file);
            ok = received.is_ok();
            if let Err(why) = received {
                self.digest.add(why.to_string().len() as u64);
            }
            let crashed = self.slots[&to].disk.crashed();
            self.coverage.add_if(crashed, Mark::CrashWhileReceiving);
            ok &= !crashed;
            self.follow(to)?;
        }
        let at = self.now() + within(&mut self.rng, self.network.delay);
        self.agenda.plan(at, Event::SnapshotSent { transfer, ok });
        Ok(())
    }

    /// Restores all links, and then may cut links of one member in one or both directions.
    pub(super) fn cut_some(&mut self) {
        self.cut.clear();
        let ids = self.ids();
        let victim = *self.rng.pick(&ids);
        let kind = self.rng.below(6);
        for other in ids.into_iter().filter(|other| *other != victim) {
            let half = self.rng.one_in(2);
            if matches!(kind, 1 | 2) || (kind == 4 && half) {
                self.cut_link(victim, other);
            }
            if matches!(kind, 1 | 3) || (kind == 4 && half) {
                self.cut_link(other, victim);
            }
            // A firewall that rejects connections makes a running member look dead.
            if matches!((kind, half), (1 | 4, true)) {
                self.refuse(victim, other);
                self.refuse(other, victim);
            }
        }
        let mark = match kind {
            1 => Mark::CutBothWays,
            2 | 3 => Mark::CutOneWay,
            4 => Mark::CutPartly,
            _ => Mark::Mended,
        };
        self.coverage.add(mark);
    }

    /// Cuts the link in one direction, and breaks its connection.
    pub fn cut_link(&mut self, from: MemberId, to: MemberId) {
        self.cut.insert((from, to));
        self.links.reset(from, to);
    }

    /// Cuts the link between two members in both directions.
    pub fn cut_both_ways(&mut self, one: MemberId, other: MemberId) {
        self.cut_link(one, other);
        self.cut_link(other, one);
    }

    /// Makes a member refuse new connections. Its streams keep working.
    pub fn close_port(&mut self, id: MemberId) {
        self.closed_ports.insert(id);
    }

    /// Whether one member can open a connection to another.
    pub(crate) fn can_dial(&self, from: MemberId, to: MemberId) -> bool {
        self.can_talk(from, to) && !self.closed_ports.contains(&to)
    }

    /// Lets the member `at` find that `member` refuses connections, which takes a round trip.
    pub fn refuse(&mut self, member: MemberId, at: MemberId) {
        self.coverage.add(Mark::ConnectionRefused);
        let when = self.now() + within(&mut self.rng, 2 * self.network.delay);
        self.agenda.plan(when, Event::Refused { at, member });
    }

    /// Lets the members that can reach the machine of `member` find that its process has exited.
    pub(super) fn refuse_all(&mut self, member: MemberId) {
        for at in self.ids() {
            if at != member && self.can_talk(at, member) {
                self.refuse(member, at);
            }
        }
    }

    /// Cuts all links of one member.
    pub fn isolate(&mut self, victim: MemberId) {
        for other in self.ids().into_iter().filter(|other| *other != victim) {
            self.cut_both_ways(victim, other);
        }
    }

    /// Adds `delay` to the messages from one member to another.
    pub fn slow_link(&mut self, from: MemberId, to: MemberId, delay: Duration) {
        self.slow.insert((from, to), delay);
    }

    /// Makes each further snapshot travel this much longer, as a large database would.
    pub fn delay_snapshots(&mut self, delay: Duration) {
        self.snapshot_delay = delay;
    }

    /// Restores all cut and slow links.
    pub fn restore_links(&mut self) {
        self.cut.clear();
        self.slow.clear();
        self.closed_ports.clear();
    }

    /// The leader priority of a member.
    pub fn priority(&self, id: MemberId) -> Priority {
        self.slots.get(&id).map(|slot| slot.setup.priority).unwrap_or_default()
    }
}
