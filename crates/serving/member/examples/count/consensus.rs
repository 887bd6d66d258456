//! Raft hot paths: a single follower, and a group of three members.

use base::{LogIndex, MemberId, Term};
use bytes::Bytes;
use proto::raftpb::{ConfState, Entry, HardState, Message, MessageType};
use raft::{Config, Position, Raft, ReadMode, Restored, Role};

use super::Operation;

const MEMBERS: u64 = 3;
/// The apply limit, large enough for all committed entries at once.
const APPLY_BYTES_MAX: usize = 1 << 20;
/// The maximum rounds of message delivery before a group must be idle.
const ROUNDS_MAX: usize = 100;

fn member(id: u64) -> Raft {
    let config = Config {
        id: MemberId(id),
        election_ticks: 10,
        heartbeat_ticks: 1,
        pre_vote: true,
        check_quorum: true,
        message_bytes_max: 1 << 20,
        inflight_messages_max: 512,
        read_mode: ReadMode::Safe,
        disable_conf_change_validation: false,
        step_down_on_removal: false,
        gather: true,
        durable_changes: true,
        seed: 1,
    };
    let restored = Restored {
        base: Position { index: LogIndex(1), term: Term(1) },
        conf_state: ConfState { voters: (1..=MEMBERS).collect(), ..ConfState::default() },
        hard_state: HardState { term: Some(1), vote: None, commit: Some(1) },
        entries: Vec::new(),
    };
    Raft::new(config, restored).expect("the parameters are good")
}

/// Processes a member's ready state with an instant disk, and returns the messages that it sends.
fn settle(raft: &mut Raft) -> Vec<Message> {
    let mut sent = Vec::new();
    while raft.has_ready() {
        let ready = raft.ready();
        sent.extend(ready.messages);
        let Some(append) = ready.append else { continue };
        let (own, others): (Vec<_>, Vec<_>) =
            append.after.into_iter().partition(|message| message.to() == raft.id().0);
        sent.extend(others);
        for message in own {
            raft.step(message).expect("its own message");
        }
        raft.appended(&append.receipt);
    }
    if let Some(last) = raft.take_committed(APPLY_BYTES_MAX).last() {
        raft.applied(LogIndex(last.index()));
    }
    sent
}

/// A follower appends and acknowledges an entry, in a message that commits the previous entry.
pub(super) fn follower(operations: u64) -> Operation {
    let mut raft = member(1);
    let append = |number: u64| {
        let index = 2 + number;
        Message {
            r#type: Some(MessageType::MsgApp as i32),
            to: Some(1),
            from: Some(2),
            term: Some(2),
            log_term: Some(if number == 0 { 1 } else { 2 }),
            index: Some(index - 1),
            entries: vec![entry(index)],
            commit: Some(index - 1),
            ..Message::default()
        }
    };
    let mut appends = (0..operations).map(append).collect::<Vec<_>>().into_iter();
    Box::new(move |_| {
        raft.step(appends.next().expect("one for each operation")).expect("it is in order");
        let sent = settle(&mut raft);
        assert_eq!(sent.len(), 1, "an acknowledgement");
    })
}

pub(super) fn entry(index: u64) -> Entry {
    Entry {
        r#type: None,
        term: Some(2),
        index: Some(index),
        data: Some(Bytes::from(vec![b'v'; 256])),
    }
}

/// Three members replicate, commit and apply one entry.
pub(super) fn group(_: u64) -> Operation {
    let mut members: Vec<Raft> = (1..=MEMBERS).map(member).collect();
    members[0].campaign();
    deliver(&mut members);
    assert_eq!(members[0].status().role, Role::Leader);
    let data = Bytes::from(vec![b'v'; 256]);
    Box::new(move |_| {
        let proposed = members[0].propose(data.clone()).expect("it leads");
        deliver(&mut members);
        let index = proposed.expect("the leader's own").index;
        assert_eq!(members[0].status().applied, index);
    })
}

/// Delivers messages until no member has any left to send.
fn deliver(members: &mut [Raft]) {
    for _ in 0..ROUNDS_MAX {
        let messages: Vec<Message> = members.iter_mut().flat_map(settle).collect();
        if messages.is_empty() {
            return;
        }
        for message in messages {
            let to = message.to() as usize - 1;
            members[to].step(message).expect("a message of the group");
        }
    }
    panic!("the group never stops sending messages");
}
