//! Tests when election timeouts end.

use base::{LogIndex, MemberId, Rng, Term};
use proto::raftpb::{ConfState, HardState, Message, MessageType};
use raft::{Config, Position, Raft, ReadMode, Restored, Role};

const ELECTION_TICKS: u32 = 10;
const PAIRS: u32 = 2_000;

/// One of two voters, with one entry in its log.
fn follower(id: u64, seed: u64) -> Raft {
    member(id, vec![id, id ^ 1], 1, seed)
}

/// A member without pre-votes, which has applied its log up to its `last` entry.
fn member(id: u64, voters: Vec<u64>, last: u64, seed: u64) -> Raft {
    let config = Config {
        id: MemberId(id),
        election_ticks: ELECTION_TICKS,
        heartbeat_ticks: 1,
        pre_vote: false,
        check_quorum: true,
        message_bytes_max: 1 << 20,
        inflight_messages_max: 16,
        read_mode: ReadMode::Safe,
        disable_conf_change_validation: false,
        step_down_on_removal: false,
        gather: true,
        durable_changes: true,
        seed,
    };
    let restored = Restored {
        base: Position { index: LogIndex(last), term: Term(1) },
        conf_state: ConfState { voters, ..ConfState::default() },
        hard_state: HardState { term: Some(1), vote: None, commit: Some(last) },
        entries: Vec::new(),
    };
    Raft::new(config, restored).unwrap()
}

/// The number of ticks after which the member first campaigns.
fn first_election(id: u64, seed: u64) -> u32 {
    let mut raft = follower(id, seed);
    (1..)
        .find(|_| {
            raft.tick();
            raft.status().role != Role::Follower
        })
        .unwrap()
}

/// The initial members of a cluster often start in the same millisecond, and so get the same seed.
/// They must not campaign at the same tick more often than by chance, or they would split the vote.
#[test]
fn members_with_the_same_seed_campaign_at_different_times() {
    let mut rng = Rng::new(7);
    let mut together = 0;
    for moment in 0..PAIRS {
        let seed = 1_790_000_000_000 + u64::from(moment);
        let [one, other] = [rng.next_u64() | 1, rng.next_u64() | 1];
        together += u32::from(first_election(one, seed) == first_election(other, seed));
    }
    let expected = PAIRS / ELECTION_TICKS;
    assert!((expected / 2..expected * 2).contains(&together), "{together} of {PAIRS}");
}

#[test]
fn only_a_granted_vote_restarts_the_timeout() {
    for is_granted in [false, true] {
        let (mut raft, last) = (follower(2, 1), Some(u64::from(is_granted)));
        let campaigns = (0..2 * ELECTION_TICKS).any(|_| {
            let request = Message {
                r#type: Some(MessageType::MsgVote.into()),
                from: Some(3),
                to: Some(2),
                term: Some(raft.status().term.next().0),
                index: last,
                log_term: last,
                ..Message::default()
            };
            raft.step(request).unwrap();
            raft.tick();
            raft.status().role == Role::Candidate
        });
        assert_eq!(campaigns, !is_granted);
    }
}

/// Completes the writes of two members, and delivers their messages to each other.
fn exchange(members: &mut [Raft; 2]) {
    while let Some(sender) = members.iter_mut().find(|raft| raft.has_ready()) {
        let ready = sender.ready();
        let mut messages = ready.messages;
        if let Some(append) = ready.append {
            sender.appended(&append.receipt);
            messages.extend(append.after);
        }
        for message in messages {
            if let Some(to) = members.iter_mut().find(|raft| raft.id().0 == message.to()) {
                to.step(message).unwrap();
            }
        }
    }
}

/// Member 2 has missed that 3 became a voter, so it asks only 1, which is down. Its timeout is five
/// times shorter. If it raised its term each time, every request of 3 would be out of date.
#[test]
fn a_candidate_that_knows_too_few_voters_does_not_prevent_an_election() {
    for seed in 0..20 {
        let mut members = [member(2, vec![1, 2], 1, seed), member(3, vec![1, 2, 3], 2, seed)];
        let is_elected = (0..10 * ELECTION_TICKS).any(|_| {
            for at in [0, 0, 0, 0, 0, 1] {
                members[at].tick();
                exchange(&mut members);
            }
            members[1].is_leader()
        });
        assert!(is_elected, "seed {seed}");
    }
}
