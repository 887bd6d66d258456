//! The first states of the searches. Each is reached by running the real code, with all checks.

use proto::raftpb::MessageType;

use super::bounds::Settings;
use super::cache::Packet;
use super::cluster::Cluster;
use super::item::{Change, Id};
use super::member::Event;
use crate::{Violation, require};

pub(super) type Prepared = Result<Cluster, Violation>;

/// The numbers of the puts in prepared states begin here, above those of a search.
const FIRST_PUT: u8 = 100;

impl Cluster {
    /// Lets an event happen, and delivers all messages to the members `among`. The rest are lost.
    fn run(&mut self, id: Id, event: Event, among: &[Id]) -> Result<(), Violation> {
        self.happen(id, event)?;
        self.settle(|_, packet| among.contains(&packet.to))
    }

    /// Empties the network, and returns the messages that were for `id`.
    fn take_messages_to(&mut self, id: Id) -> Vec<Packet> {
        self.network.drain(..).filter(|packet| packet.to == id).collect()
    }

    /// Elects `id` with the votes of `voters`. None of them gets the new leader's entries.
    fn elect_silently(&mut self, id: Id, voters: &[Id]) -> Result<(), Violation> {
        self.happen(id, Event::Timeout)?;
        self.settle(|cluster, packet| {
            (packet.to == id || voters.contains(&packet.to))
                && cluster.cache.kind(packet) != MessageType::MsgApp
        })?;
        require!(self.member(id).member.raft.is_leader(), "{id} is not elected by {voters:?}");
        Ok(())
    }
}

/// Member 1 leads the first `voters` of `count` members, and all of those have its log.
pub(super) fn led(voters: Id, count: Id, settings: Settings) -> Prepared {
    let mut cluster = Cluster::found(voters, count, settings)?;
    cluster.run(1, Event::Timeout, &Vec::from_iter(1..=voters))?;
    require!(cluster.member(1).member.raft.is_leader(), "1 is not elected");
    Ok(cluster)
}

/// Like [`led`], and the other members are learners that have the log too.
pub(super) fn with_learners(voters: Id, count: Id, settings: Settings) -> Prepared {
    let (mut cluster, all) = (led(voters, count, settings)?, Vec::from_iter(1..=count));
    for id in voters + 1..=count {
        cluster.run(1, Event::Change(Change::AddLearner(id)), &all)?;
    }
    Ok(cluster)
}

/// Member 1 leads three voters, and has sent a put that has not arrived yet.
pub(super) fn put_in_flight(settings: Settings) -> Prepared {
    let mut cluster = led(3, 3, settings)?;
    cluster.happen(1, Event::Put(FIRST_PUT))?;
    Ok(cluster)
}

/// Figure 8 of the Raft paper, with three members: 1 and 3 have each led, and have different
/// entries at one index, which no other member has. Member 1 has restarted, and knows 3's term.
pub(super) fn figure_8(settings: Settings) -> Prepared {
    let mut cluster = led(3, 3, settings)?;
    cluster.run(1, Event::Put(FIRST_PUT), &[])?;
    cluster.happen(1, Event::Crash(0))?;
    cluster.elect_silently(3, &[1, 2])?;
    Ok(cluster)
}

/// Members 1 and 2 have each led, and have two entries that no other member has. Both have
/// restarted.
pub(super) fn divergent(settings: Settings) -> Prepared {
    let mut cluster = led(3, 3, settings)?;
    cluster.run(1, Event::Put(FIRST_PUT), &[])?;
    cluster.run(1, Event::Put(FIRST_PUT + 1), &[])?;
    cluster.happen(1, Event::Crash(0))?;
    cluster.elect_silently(2, &[1, 3])?;
    cluster.run(2, Event::Put(FIRST_PUT + 2), &[])?;
    cluster.happen(2, Event::Crash(0))?;
    Ok(cluster)
}

/// Like [`led`], but in member 1's second term as leader. In its first, all have confirmed a
/// read, so that anything which a member keeps across terms is not empty.
pub(super) fn led_again(voters: Id, settings: Settings) -> Prepared {
    let (mut cluster, all) = (led(voters, voters, settings)?, Vec::from_iter(1..=voters));
    cluster.run(1, Event::Put(FIRST_PUT), &all)?;
    cluster.run(1, Event::Read(0), &all)?;
    for (from, to) in [(1, 2), (2, 1)] {
        cluster.run(from, Event::Transfer(to), &all)?;
        require!(cluster.member(to).member.raft.is_leader(), "{to} does not take over");
    }
    Ok(cluster)
}

/// Member 1 believes that it leads, but the other `voters` have elected member 2.
pub(super) fn deposed(mut cluster: Cluster, voters: &[Id]) -> Prepared {
    cluster.run(2, Event::Timeout, voters)?;
    require!(cluster.member(2).member.raft.is_leader(), "2 is not elected by {voters:?}");
    Ok(cluster)
}

/// Member 1 has led three voters, and has promoted the learners 4 and 5 while member 3 was away.
/// Then 1, 4 and 5 have committed a put.
pub(super) fn two_promotions(settings: Settings) -> Prepared {
    let mut cluster = with_learners(3, 5, settings)?;
    // Syncs every member's commit index, which covers the additions of the learners.
    cluster.run(1, Event::Put(FIRST_PUT), &[1, 2, 3, 4, 5])?;
    for id in [4, 5] {
        cluster.run(1, Event::Change(Change::AddVoter(id)), &[1, 2, 4, 5])?;
    }
    cluster.run(1, Event::Put(FIRST_PUT + 1), &[1, 4, 5])?;
    Ok(cluster)
}

/// Member 1 leads three voters, and has committed a put and added the learner 4 while 3 was away.
/// Member 1 has then compacted its log.
pub(super) fn compacted(settings: Settings) -> Prepared {
    let mut cluster = led(3, 4, settings)?;
    cluster.run(1, Event::Put(FIRST_PUT), &[1, 2])?;
    cluster.run(1, Event::Change(Change::AddLearner(4)), &[1, 2])?;
    cluster.happen(1, Event::Compact)?;
    Ok(cluster)
}

/// Member 1 leads three voters, has committed one of two puts, and has compacted its log. Both puts
/// are in flight to member 3, which the leader takes for unreachable.
pub(super) fn compacted_during_probe(settings: Settings) -> Prepared {
    let mut cluster = led(3, 3, settings)?;
    cluster.happen(1, Event::Put(FIRST_PUT))?;
    let first = cluster.take_messages_to(2);
    cluster.happen(1, Event::Unreachable(3))?;
    cluster.happen(1, Event::Put(FIRST_PUT + 1))?;
    let probe = cluster.take_messages_to(3);
    cluster.network.clone_from(&first);
    cluster.settle(|_, packet| packet.to == 1 || first.contains(&packet))?;
    cluster.happen(1, Event::Compact)?;
    cluster.network = probe;
    Ok(cluster)
}
