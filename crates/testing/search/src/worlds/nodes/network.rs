//! The messages on their way.
//!
//! Proposals, requests for a database and snapshots can overtake any message, and be overtaken. The
//! other messages of a link arrive in order: the worlds of `raft` search their other orders.

use proto::raftpb::{Message, MessageType};

use super::shared::Shared;

/// The messages, sorted so that equal networks have equal hashes.
#[derive(Clone, Default, Hash)]
pub(super) struct Network(Vec<Shared<Message>>);

pub(super) fn is_unordered(message: &Message) -> bool {
    use MessageType::{MsgProp, MsgSnap, MsgSnapStatus};
    matches!(message.r#type(), node::BOUND_PROPOSAL | MsgProp | MsgSnap | MsgSnapStatus)
}

/// Messages with the same queue arrive in order.
fn queue(message: &Shared<Message>) -> (u64, u64, u128) {
    (message.from(), message.to(), if is_unordered(message) { message.fingerprint() } else { 0 })
}

impl Network {
    pub(super) fn send(&mut self, message: Shared<Message>) {
        let own = queue(&message);
        self.0.insert(self.0.partition_point(|other| queue(other) <= own), message);
    }

    /// The messages that can arrive next, each with its position.
    pub(super) fn heads(&self) -> impl Iterator<Item = (usize, &Shared<Message>)> {
        let is_head = |at: usize| at == 0 || queue(&self.0[at - 1]) != queue(&self.0[at]);
        self.0.iter().enumerate().filter(move |(at, _)| is_head(*at))
    }

    pub(super) fn remove(&mut self, at: usize) -> Shared<Message> {
        self.0.remove(at)
    }

    /// Removes and returns the messages that match.
    pub(super) fn extract(&mut self, matches: impl Fn(&Message) -> bool) -> Vec<Shared<Message>> {
        self.0.extract_if(.., |message| matches(message)).collect()
    }
}

/// Describes a message in the text of a step.
pub(super) fn describe(message: &Message) -> String {
    let (kind, term) = (message.r#type(), message.term());
    let index = message
        .snapshot
        .as_ref()
        .map_or(message.index(), |snapshot| raft::snapshot_position(snapshot).index.0);
    let requests = message.entries.iter().filter_map(|entry| super::command::Command::of(entry).1);
    let what = match kind {
        node::BOUND_PROPOSAL | MessageType::MsgProp => {
            format!("proposal {:?}", Vec::from_iter(requests.map(|id| id.0)))
        }
        MessageType::MsgSnapStatus => format!("request for database {index}"),
        MessageType::MsgSnap if node::is_lent(message) => format!("lent database {index}"),
        _ => format!("{kind:?} {}", index + message.entries.len() as u64),
    };
    format!("{}->{} {what} of term {term}", message.from(), message.to())
}
