//! Tests of single decisions. The search `identity` tries all short sequences of operator's steps.

use base::MemberId;
use proto::raftpb::MessageType::{MsgAppResp, MsgPreVote, MsgPreVoteResp, MsgVote, MsgVoteResp};

use super::*;
use crate::join::tests::{CLUSTER, down, empty, membership, other_token, running, settings, url};
use crate::origin::Origin;

fn survey(b: Answer, c: Answer) -> Survey {
    Survey { answers: [(url("b"), b), (url("c"), c)].into(), ..Survey::default() }
}

/// The data of member `a` in the cluster 8 of these members.
fn data(names: &[&str], phase: Phase) -> Data {
    let (members, history) = (membership(names).members, History::of_cluster(ClusterId(8)));
    Data { path: "dir".to_owned(), member: members[0].id, history, members, phase }
}

fn kind(decision: Decision) -> String {
    match decision {
        Decision::Run { reports, .. } => {
            let kinds =
                reports.iter().map(|it| if it.is_advice { ", advice" } else { ", warning" });
            format!("run{}", String::from_iter(kinds))
        }
        Decision::Refuse(refusal) => format!("{refusal:?}").split([' ', '(']).take(1).collect(),
        other => format!("{other:?}").split('(').take(1).collect(),
    }
}

#[test]
fn a_member_with_data_exits_only_if_another_cluster_has_replaced_its_quorum() {
    let related = || running(None, membership(&["a", "b", "c"]));
    let unrelated = || running(None, membership(&["b", "c"]));
    let all = &["a", "b", "c"][..];
    for (names, phase, b, c, expected) in [
        (all, Phase::Asking, related(), related(), "Replaced"),
        (all, Phase::Starting, related(), related(), "Replaced"),
        (&["a", "x", "y"], Phase::Asking, related(), related(), "run, warning, warning"),
        (&["a", "x", "y"], Phase::Starting, related(), related(), "Replaced"),
        (all, Phase::Serving, related(), related(), "run, warning, warning"),
        (&["a"], Phase::Asking, related(), related(), "run, warning, warning"),
        (all, Phase::Asking, related(), down(), "Wait"),
        (all, Phase::Starting, related(), down(), "run, warning"),
        (all, Phase::Asking, unrelated(), unrelated(), "run, warning, warning"),
        (&["a"], Phase::Starting, unrelated(), down(), "run, advice"),
        (all, Phase::Asking, empty(2), empty(3), "run"),
    ] {
        let decision = decide(Directory::Data(&data(names, phase)), &settings(), &survey(b, c));
        assert_eq!(kind(decision), expected, "{names:?} {phase:?}");
    }
}

#[test]
fn most_listed_members_make_a_majority() {
    let data = Data { history: History::of_cluster(CLUSTER), ..data(&["a"], Phase::Asking) };
    let own = running(None, membership(&["a", "b", "c"]));
    for (b, c, has_majority) in [(own, down(), true), (empty(2), empty(3), false)] {
        let decision = decide(Directory::Data(&data), &settings(), &survey(b, c));
        assert_eq!(decision, Decision::Run { reports: Vec::new(), has_majority });
    }
}

#[test]
fn only_a_voter_with_the_replica_flag_exits_beside_a_stranger() {
    let settings = Settings { is_replica: true, ..settings() };
    let survey = survey(running(None, membership(&["b"])), down());
    for (is_learner, expected) in [(false, "VoterAsReplica"), (true, "run, advice")] {
        let mut data = data(&["a"], Phase::Serving);
        data.members[0].is_learner = is_learner;
        assert_eq!(kind(decide(Directory::Data(&data), &settings, &survey)), expected);
    }
}

#[test]
fn a_plain_founder_starts_no_second_cluster() {
    let own = ClusterId(settings().fingerprint().0);
    let with = |cluster, names: &[&str], unstarted: &str| {
        let mut found = Membership { cluster, ..membership(names) };
        let waiting = found.members.iter_mut().filter(|it| unstarted.contains(&it.name));
        waiting.for_each(|it| it.client_urls.clear());
        running(None, found)
    };
    for (settings, peer, expected) in [
        (settings(), down(), "FoundAsListed"),
        (settings(), with(own, &["a", "b", "c"], "a"), "FoundAsListed"),
        (settings(), with(own, &["b"], "b"), "FoundAsListed"),
        (settings(), with(own, &["a", "b", "c"], ""), "StartedBefore"),
        (settings(), with(own, &["b", "c"], ""), "BesideCluster"),
        (settings(), with(CLUSTER, &["b"], ""), "BesideCluster"),
        (other_token(), with(CLUSTER, &["a", "b"], ""), "FoundAsListed"),
        (other_token(), with(CLUSTER, &["a", "b"], "a"), "BesideCluster"),
    ] {
        let (settings, survey) = (Settings { mode: Mode::New, ..settings }, survey(peer, down()));
        let decision = decide(Directory::Empty(&Record::default()), &settings, &survey);
        assert_eq!(kind(decision), expected, "{survey:?}");
    }
}

#[test]
fn a_removed_member_founds_only_with_a_new_token() {
    let removal = Removal { cluster: 9, token: settings().token_hash(), voters: "d=x".to_owned() };
    let record = Record { nonce: Some(Nonce(1)), removal: Some(removal), ..Record::default() };
    for (settings, mode, expected) in [
        (settings(), Mode::AutoJoin, "Wait"),
        (settings(), Mode::New, "Removed"),
        (other_token(), Mode::AutoJoin, "Agree"),
        (other_token(), Mode::New, "FoundAsListed"),
    ] {
        let settings =
            Settings { members: [("a".into(), vec![url("a")])].into(), mode, ..settings };
        let answer = Answer::Reached { status: record.status(&settings, None), membership: None };
        let survey = Survey { answers: [(url("a"), answer)].into(), ..Survey::default() };
        assert_eq!(kind(decide(Directory::Empty(&record), &settings, &survey)), expected);
    }
}

fn assert_verdict(one: &History, other: &History, expected: Result<(), Difference>) {
    assert_eq!([one.compare(other), other.compare(one)], [expected; 2], "{one:?} {other:?}");
}

#[test]
fn both_sides_compare_origins_alike() {
    let origin = |digest| Some(Origin { revision: 7, digest });
    let history = |origin, is_required| History { origin, is_required, ..History::default() };
    let (none, refused) = (History::default(), Err(Difference::Origin));
    assert_verdict(&none, &none, Ok(()));
    assert_verdict(&history(origin(1), true), &history(origin(1), true), Ok(()));
    assert_verdict(&history(origin(1), false), &history(origin(2), false), refused);
    assert_verdict(&history(origin(1), true), &none, refused);
    assert_verdict(&history(origin(1), false), &none, Ok(()));
}

fn founded(member: u64, stamps: &[(u64, u64)], started: &[u64]) -> History {
    let stamps = stamps.iter().map(|(id, stamp)| (*id, Stamp(*stamp))).collect();
    let started = started.iter().copied().collect();
    let founding = Some(Founding { member, stamps, started, is_blank: false });
    History { founding, ..History::default() }
}

#[test]
fn both_sides_compare_stamps_alike() {
    let new = founded(2, &[(2, 20), (3, 30)], &[2, 3]);
    let refused = |id| Err(Difference::Founding(MemberId(id)));
    assert_verdict(&new, &founded(1, &[(1, 10), (2, 20)], &[1, 2]), Ok(()));
    assert_verdict(&new, &founded(1, &[(1, 10), (2, 21)], &[1, 2]), refused(2));
    // Directories of a cluster that was founded without stamps.
    assert_verdict(&new, &founded(1, &[], &[1, 2]), refused(2));
    assert_verdict(&new, &founded(3, &[], &[1, 3]), refused(3));
    // One of them was removed, and so no longer lists itself.
    assert_verdict(&new, &founded(1, &[], &[2, 3]), refused(2));
    // A member that has run etcd in this cluster, and a late founder of a cluster without stamps.
    assert_verdict(&founded(2, &[(2, 20)], &[1, 2]), &founded(1, &[], &[1, 2]), Ok(()));
    assert_verdict(&founded(2, &[(2, 20)], &[]), &founded(1, &[], &[1, 3]), Ok(()));
    assert_verdict(&new, &History::default(), Ok(()));
    // Member 1 ran etcd, or followed an etcd leader, while founder 3 started.
    let all = founded(2, &[(1, 10), (2, 20), (3, 30)], &[1, 2, 3]);
    assert_verdict(&all, &founded(1, &[(1, 10), (2, 20)], &[1, 2, 3]), Ok(()));
}

fn blank(stored: &StampRecord, fresh: u64) -> Stamps {
    Stamps::begin(MemberId(2), stored, Stamp(fresh), false)
}

#[test]
fn a_restored_cluster_refuses_an_empty_founder_even_if_its_id_has_started() {
    let origin = Some(Origin { revision: 7, digest: 1 });
    let restored = History { origin, ..founded(1, &[(1, 10)], &[1, 2]) };
    let founding = Some(blank(&StampRecord::default(), 20).founding(&[]));
    assert_verdict(&restored, &History { founding, ..History::default() }, Err(Difference::Origin));
    // A member that has run etcd in the restored cluster.
    assert_verdict(&restored, &founded(2, &[], &[1, 2]), Ok(()));
}

#[test]
fn a_restored_member_reports_an_old_peer_that_does_not_call() {
    let mut data = data(&["a", "b", "c"], Phase::Starting);
    let origin = Some(Origin { revision: 7, digest: 1 });
    data.history = History { origin, ..History::of_cluster(CLUSTER) };
    data.members.iter_mut().for_each(|it| it.client_urls.clear());
    // A founder of the old cluster, a member that was added to it, and an empty member.
    let (b, warns) = (data.members[1].id.get(), "run, warning");
    for (id, started, expected) in [(b, &[b][..], warns), (9, &[9], warns), (b, &[], "run")] {
        let testimony = Testimony { history: founded(id, &[], started), token: None };
        let peer = running(None, Membership { testimony, ..membership(&["b", "c"]) });
        let decision = decide(Directory::Data(&data), &settings(), &survey(peer, down()));
        assert_eq!(kind(decision), expected);
    }
}

#[test]
fn a_stamp_is_shown_from_the_first_promise_on() {
    let mut stamps = blank(&StampRecord::default(), 20);
    assert!(stamps.send(MsgPreVote) && stamps.send(MsgPreVoteResp));
    assert!(stamps.founding(&[]).stamps.is_empty());
    assert!(stamps.send(MsgVote) && stamps.is_settled());
    assert_eq!(stamps.founding(&[]).stamps, [(2, Stamp(20))].into());
    // The member crashes before its log has the new term, but a peer has stored its stamp.
    let mut restarted = blank(stamps.record(), 21);
    restarted.meet(&founded(1, &[(2, 20)], &[]).founding.unwrap());
    assert_eq!(restarted, stamps);
}

#[test]
fn a_founder_that_has_lost_its_data_votes_only_after_catching_up() {
    for survivor in [founded(1, &[(1, 10), (2, 20)], &[]), founded(1, &[], &[1, 2])] {
        let mut stamps = blank(&StampRecord::default(), 21);
        stamps.meet(survivor.founding.as_ref().unwrap());
        for kind in [MsgPreVote, MsgPreVoteResp, MsgVote, MsgVoteResp] {
            assert!(!stamps.send(kind), "{kind:?}");
        }
        assert!(stamps.send(MsgAppResp));
        let history = History { founding: Some(stamps.founding(&[])), ..History::default() };
        assert_verdict(&history, &survivor, Ok(()));
        let mut restarted = Stamps::resume(MemberId(2), stamps.record().clone());
        assert!(!restarted.send(MsgVoteResp));
        restarted.caught_up();
        assert!(restarted.send(MsgVoteResp));
    }
}
