//! The steps of a world of raft members, and their text in counterexamples.

use std::fmt;
use std::rc::Rc;

use proto::raftpb::{Message, MessageType};

use super::cache::{Cache, Packet, Reaction};
use super::member::{Event, Input, Stall};

/// What happens to a message in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    /// The message is the oldest on its link.
    InOrder,
    /// The message arrives before older ones.
    Early,
    /// A copy of the message arrives, and the message stays in flight.
    Copy,
    /// The message arrives, and the older ones on its link are lost.
    AfterLoss,
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) cache: Rc<Cache>,
    pub(super) reaction: Rc<Reaction>,
    /// For a message, its position in the network and what happens to it.
    pub(super) delivery: Option<(usize, Delivery)>,
    /// The number of older messages on the same link.
    pub(super) older: usize,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.reaction.before.id)?;
        match self.reaction.input {
            Input::Receive(packet) => self.write_message(f, packet),
            Input::Local(event) => self.write_event(f, event),
        }?;
        f.write_str(match self.reaction.stall {
            None => "",
            Some(Stall::Ready) => ", and gathers its output",
            Some(Stall::Disk) => ", and its disk stalls",
            Some(Stall::Apply) => ", and applying stalls",
        })
    }
}

impl Step {
    fn write_event(&self, f: &mut fmt::Formatter<'_>, event: Event) -> fmt::Result {
        let member = &self.reaction.before.member;
        match event {
            Event::Timeout if member.raft.is_leader() => write!(f, "fails its quorum check"),
            Event::Timeout => write!(f, "times out"),
            Event::Suspect => write!(f, "suspects its leader"),
            Event::Heartbeat => write!(f, "sends heartbeats"),
            Event::Put(_) => write!(f, "proposes a put"),
            Event::Change(change) => write!(f, "proposes to {change}"),
            Event::Read(_) => write!(f, "begins a read"),
            Event::Transfer(to) => write!(f, "transfers the leadership to {to}"),
            Event::Unreachable(id) => write!(f, "finds {id} unreachable"),
            Event::SnapshotSent(id, true) => write!(f, "has sent its snapshot to {id}"),
            Event::SnapshotSent(id, false) => write!(f, "has failed to send its snapshot to {id}"),
            Event::Compact => write!(f, "compacts its log"),
            Event::TakeReady => write!(f, "takes its output"),
            Event::FinishWrite => write!(f, "finishes a write"),
            Event::FinishApply => write!(f, "finishes applying"),
            Event::Crash(count) => {
                let all = member.endangered().count();
                write!(f, "restarts with {count} of {all} unsynced records")
            }
        }
    }

    fn write_message(&self, f: &mut fmt::Formatter<'_>, packet: Packet) -> fmt::Result {
        let message = self.cache.message(packet);
        write!(f, "receives {:?} from {}", message.r#type(), packet.from)?;
        let details = details(&message);
        if !details.is_empty() {
            write!(f, " ({})", details.join(", "))?;
        }
        match self.delivery {
            Some((_, Delivery::Early)) => write!(f, " ahead of {} older", self.older),
            Some((_, Delivery::Copy)) => write!(f, " as a copy"),
            Some((_, Delivery::AfterLoss)) => write!(f, " after {} lost", self.older),
            _ => Ok(()),
        }
    }
}

fn details(message: &Message) -> Vec<String> {
    let mut details = Vec::from_iter(message.term.map(|term| format!("term {term}")));
    let kind = message.r#type();
    if kind == MessageType::MsgApp {
        details.push(format!("{} after index {}", message.entries.len(), message.index()));
    } else if matches!(kind, MessageType::MsgAppResp | MessageType::MsgReadIndexResp) {
        details.push(format!("index {}", message.index()));
    }
    if matches!(kind, MessageType::MsgApp | MessageType::MsgHeartbeat) {
        details.push(format!("commit {}", message.commit()));
    }
    if message.reject() {
        details.push("rejected".to_owned());
    }
    details
}
