//! Numbers the states of single members, and remembers how each state reacts to each input.
//!
//! The states of a cluster are combinations of far fewer states of members. Raft is deterministic,
//! so the real code needs to run only once for a member's state and an input.

use std::cell::RefCell;
use std::rc::Rc;

use prost::Message as _;
use proto::raftpb::{Message, MessageType};
use raft::Status;

use super::bounds::Settings;
use super::disk::Disk;
use super::item::{Id, Item, Membership, small};
use super::member::{Input, Member, Output, Stall};
use crate::engine::catching;
use crate::{Fingerprinted, Violation, fingerprint};

/// A message: its sender, its recipient, and the number of its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Packet {
    pub(super) from: Id,
    pub(super) to: Id,
    number: u32,
}

impl Packet {
    pub(super) fn link(&self) -> (Id, Id) {
        (self.from, self.to)
    }
}

impl std::hash::Hash for Packet {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        (self.number << 3 | u32::from(self.from)).hash(hasher);
    }
}

/// A state of a member, with what the checks of the cluster need to know about it.
#[derive(Debug)]
pub(super) struct Known {
    pub(super) number: u32,
    pub(super) id: Id,
    pub(super) member: Member,
    pub(super) status: Status,
    pub(super) log: Vec<Item>,
    pub(super) membership: Membership,
    /// The fingerprint of the synced records.
    pub(super) disk: u128,
}

/// A member's reaction to an input.
#[derive(Debug)]
pub(super) struct Reaction {
    pub(super) input: Input<Packet>,
    pub(super) stall: Option<Stall>,
    pub(super) before: Rc<Known>,
    /// The same as `before` if there is a violation.
    pub(super) after: Rc<Known>,
    pub(super) sent: Vec<Packet>,
    /// The output, without its messages.
    pub(super) output: Output,
    pub(super) violation: Option<Violation>,
}

impl Reaction {
    pub(super) fn has_effect(&self) -> bool {
        self.after.number != self.before.number
            || !self.sent.is_empty()
            || !self.output.served.is_empty()
            || self.violation.is_some()
    }
}

type Key = (u32, Input<Packet>, Option<Stall>);

#[derive(Debug)]
pub(super) struct Cache {
    pub(super) settings: Settings,
    members: RefCell<Fingerprinted<u128, Rc<Known>>>,
    messages: RefCell<Vec<Message>>,
    message_numbers: RefCell<Fingerprinted<Vec<u8>, u32>>,
    reactions: RefCell<Fingerprinted<Key, Rc<Reaction>>>,
}

impl Cache {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            members: RefCell::default(),
            messages: RefCell::default(),
            message_numbers: RefCell::default(),
            reactions: RefCell::default(),
        }
    }

    /// A member that has just read `disk`, and has applied nothing yet.
    pub(super) fn start(&self, id: Id, disk: Disk) -> Result<Rc<Known>, Violation> {
        Ok(self.know(Member::start(id, disk, self.settings)?))
    }

    fn know(&self, member: Member) -> Rc<Known> {
        let mut members = self.members.borrow_mut();
        let number = members.len() as u32;
        let known = members.entry(fingerprint(&member)).or_insert_with(|| {
            Rc::new(Known {
                number,
                id: small(member.raft.id().0),
                status: member.raft.status(),
                log: member.items(),
                membership: member.membership(),
                disk: fingerprint(&member.disk),
                member,
            })
        });
        Rc::clone(known)
    }

    pub(super) fn message(&self, packet: Packet) -> Message {
        self.messages.borrow()[packet.number as usize].clone()
    }

    pub(super) fn kind(&self, packet: Packet) -> MessageType {
        self.messages.borrow()[packet.number as usize].r#type()
    }

    fn pack(&self, from: Id, message: Message) -> Packet {
        let (to, mut messages) = (small(message.to()), self.messages.borrow_mut());
        let mut numbers = self.message_numbers.borrow_mut();
        let number = *numbers.entry(message.encode_to_vec()).or_insert_with(|| {
            messages.push(message);
            messages.len() as u32 - 1
        });
        Packet { from, to, number }
    }

    pub(super) fn react(
        &self,
        before: &Rc<Known>,
        input: Input<Packet>,
        stall: Option<Stall>,
    ) -> Rc<Reaction> {
        let key = (before.number, input, stall);
        if let Some(reaction) = self.reactions.borrow().get(&key) {
            return Rc::clone(reaction);
        }
        let run = || {
            let mut member = before.member.clone();
            let input = input.map(|packet| self.message(packet));
            let output = member.handle(input, stall, self.settings)?;
            Ok((self.know(member), output))
        };
        let (after, mut output, violation) = match catching(run) {
            Ok((after, output)) => (after, output, None),
            Err(violation) => {
                let violation = Violation(format!("member {}: {violation}", before.id));
                (Rc::clone(before), Output::default(), Some(violation))
            }
        };
        let messages = std::mem::take(&mut output.sent).into_iter();
        let sent = messages.map(|message| self.pack(before.id, message)).collect();
        let before = Rc::clone(before);
        let reaction = Rc::new(Reaction { input, stall, before, after, sent, output, violation });
        self.reactions.borrow_mut().insert(key, Rc::clone(&reaction));
        reaction
    }
}
