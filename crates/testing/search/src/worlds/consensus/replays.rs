//! Counterexamples that the searches have printed. Each must break a check with its mutant, and
//! pass without it.

use base::mutant::Mutant;

use super::SEARCHES;
use crate::Size;

#[track_caller]
fn check(world: &str, mutant: Mutant, script: &str, violation: &str) {
    let search = SEARCHES.iter().find(|search| search.name == world).expect("a known world");
    let found = search.replay(Size::Quick, Some(mutant), script).unwrap_err();
    assert!(found.0.ends_with(violation), "{found}");
    assert_eq!(search.replay(Size::Quick, None, script), Ok(()));
}

#[test]
fn an_entry_of_an_earlier_term_is_not_committed_by_counting() {
    let script = "
        1 times out
        2 receives MsgPreVote from 1 (term 4)
        1 receives MsgPreVoteResp from 2 (term 4)
        2 receives MsgVote from 1 (term 4)
        1 receives MsgVoteResp from 2 (term 4)
        2 receives MsgApp from 1 (term 4, 1 after index 5, commit 4)
        1 receives MsgAppResp from 2 (term 4, index 5, rejected)
        2 receives MsgApp from 1 (term 4, 1 after index 4, commit 4)
        1 receives MsgAppResp from 2 (term 4, index 5)";
    let violation = "3 commits the empty entry of term 3 at index 5, in place of put 100 of term 2";
    check("raft-figure-8", Mutant::CommitEarlierTerm, script, violation);
}

#[test]
fn a_torn_catch_up_elects_no_minority() {
    let script = "
        1 sends heartbeats
        3 receives MsgHeartbeat from 1 (term 2, commit 7)
        1 receives MsgHeartbeatResp from 3 (term 2)
        3 receives MsgApp from 1 (term 2, 0 after index 10, commit 10)
        1 receives MsgAppResp from 3 (term 2, index 10, rejected)
        3 receives MsgApp from 1 (term 2, 3 after index 7, commit 10), and its disk stalls
        3 restarts with 3 of 5 unsynced records";
    let violation =
        "3 commits the empty entry of term 3 at index 10, in place of put 101 of term 2";
    check("raft-torn-catch-up", Mutant::TrustTornCommit, script, violation);
}

#[test]
fn the_last_member_serves_after_a_removal_and_a_crash() {
    let script = "
        1 proposes to remove 2
        2 receives MsgApp from 1 (term 2, 1 after index 3, commit 3)
        1 receives MsgAppResp from 2 (term 2, index 4)";
    let violation = "no leader commits, although the acknowledged voters are {1}";
    check("raft-2-to-1-follower", Mutant::ApplyChangeBeforeSync, script, violation);
}

#[test]
fn an_acknowledged_removal_holds_without_the_leader() {
    let script = "
        1 proposes to remove 4
        2 receives MsgApp from 1 (term 2, 1 after index 5, commit 5)
        3 receives MsgApp from 1 (term 2, 1 after index 5, commit 5)
        1 receives MsgAppResp from 2 (term 2, index 6)
        1 receives MsgAppResp from 3 (term 2, index 6)";
    let violation = "no leader commits, although the acknowledged voters are {1, 2, 3}";
    check("raft-4-to-3", Mutant::AnswerChangeAtOnce, script, violation);
}

#[test]
fn a_removed_member_with_the_longest_log_blocks_no_election() {
    let script = "
        1 proposes to remove 4
        2 receives MsgApp from 1 (term 2, 1 after index 5, commit 5)
        4 receives MsgApp from 1 (term 2, 1 after index 5, commit 5)
        1 receives MsgAppResp from 2 (term 2, index 6)
        1 receives MsgAppResp from 4 (term 2, index 6), and gathers its output
        1 proposes a put
        4 receives MsgApp from 1 (term 2, 1 after index 6, commit 6)";
    let violation = "no leader commits, although the acknowledged voters are {1, 2, 3, 4}";
    check("raft-4-to-3", Mutant::VoteWithoutCommit, script, violation);
}

#[test]
fn a_learner_of_a_restarted_etcd_voter_reads_no_stale_state() {
    let script = "
        1 proposes a put
        1 restarts with 0 of 1 unsynced records
        1 times out, and its disk stalls
        1 finishes a write
        1 finishes a write
        2 begins a read
        1 receives MsgReadIndex from 2
        2 receives MsgReadIndexResp from 1 (term 3, index 3) after 3 lost";
    let violation = "2 reads at index 3, after 4 was applied";
    check("raft-reads-of-a-sole-etcd-voter", Mutant::TrustEarlyReadIndex, script, violation);
}

#[test]
fn an_empty_probe_acknowledges_no_divergent_entries() {
    let script = "
        1 times out
        3 receives MsgPreVote from 1 (term 4)
        1 receives MsgPreVoteResp from 3 (term 4)";
    let violation = "leader 2 counts entry 6 on 1, which lacks it";
    check("raft-divergent-logs", Mutant::AcknowledgeEntireLog, script, violation);
}
