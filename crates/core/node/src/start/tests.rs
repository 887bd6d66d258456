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
fn a_silent_voter_counts_even_if_most_of_a_longer_list_is_in_another_cluster() {
    let all = ["a", "b", "c", "d", "e"];
    let related = || running(None, membership(&all));
    let members = all.map(|name| (name.to_owned(), vec![url(name)])).into();
    let (settings, data) = (Settings { members, ..settings() }, data(&all[..3], Phase::Starting));
    for (b, expected) in [(down(), "run, warning, warning, warning"), (empty(2), "Replaced")] {
        let mut survey = survey(b, related());
        survey.answers.extend(["d", "e"].map(|name| (url(name), related())));
        assert_eq!(kind(decide(Directory::Data(&data), &settings, &survey)), expected);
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
fn an_added_member_joins_beside_a_running_cluster() {
    let settings = Settings { mode: Mode::Existing, ..settings() };
    let survey = survey(running(None, membership(&["a", "b"])), down());
    let decision = decide(Directory::Empty(&Record::default()), &settings, &survey);
    assert_eq!(decision, Decision::JoinAsAdded);
}

#[test]
fn no_empty_cluster_is_founded_inside_another_data_directory() {
    let nesting = Nesting { path: "dir/default".to_owned(), outer: "dir".to_owned() };
    let nested = Settings { nesting: Some(nesting.clone()), ..settings() };
    let record = Record { nonce: Some(Nonce(1)), ..Record::default() };
    let decide_beside = |mode, b, c| {
        let mut survey = survey(b, c);
        survey.answers.insert(url("a"), empty(1));
        decide(Directory::Empty(&record), &Settings { mode, ..nested.clone() }, &survey)
    };
    let (refusal, waiting) = (Refusal::Nested(nesting.clone()), Waiting::Nested(nesting));
    assert_eq!(decide_beside(Mode::New, down(), down()), Decision::Refuse(refusal));
    assert_eq!(decide_beside(Mode::AutoJoin, empty(2), empty(3)), Decision::Wait(waiting));
    let cluster = running(None, membership(&["a", "b", "c"]));
    assert_eq!(kind(decide_beside(Mode::AutoJoin, cluster, down())), "Join");
    assert_eq!(decide_beside(Mode::Existing, down(), down()), Decision::JoinAsAdded);
    assert_eq!(decide_beside(Mode::Restore, down(), down()), Decision::Restore);
}

#[test]
fn a_record_counts_only_for_the_cluster_that_it_names() {
    let (old, new) = (Some(other_token().token_hash()), Some(settings().token_hash()));
    let record = Record { token: old, joining: Some(8), ..Record::default() };
    for (cluster, token) in [(8, old), (9, new)] {
        let expected = Status::HasData { founders: None, token, cluster: Some(cluster) };
        assert_eq!(record.status(&settings(), Some(ClusterId(cluster))), expected);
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
    let founding = Some(Founding { member, stamps, started, is_blank: false, evicted: [].into() });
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

/// The history of `member` after it has left `others`, if it knew these `stamps` before.
fn forced(member: u64, stamps: &[(u64, u64)], others: &[u64], fresh: u64) -> History {
    let stamps = stamps.iter().map(|(id, stamp)| (*id, Stamp(*stamp))).collect();
    let mut record = StampRecord { stamps, ..StampRecord::default() };
    record.fork(MemberId(member), &others.iter().copied().map(MemberId).collect(), Stamp(fresh));
    let founding = Stamps::resume(MemberId(member), record).founding(&[]);
    History { founding: Some(Founding { started: [member].into(), ..founding }), ..<_>::default() }
}

#[test]
fn a_forced_member_differs_from_all_that_it_leaves_behind() {
    // The cluster was founded with stamps, or without.
    for stamps in [&[(1, 10), (2, 20), (3, 30)][..], &[]] {
        let (one, refused) =
            (forced(1, stamps, &[2, 3], 7), Err(Difference::Founding(MemberId(1))));
        let evicted = founded(2, stamps, &[1, 2, 3]);
        assert_verdict(&one, &evicted, refused);
        assert_verdict(&one, &forced(2, stamps, &[1, 3], 8), refused);
        // The others have added member 4 without it.
        assert_verdict(&one, &founded(4, stamps, &[1, 2, 3, 4]), refused);
        assert!(!one.has_forked_after(&evicted));

        // A wiped member joins it under a new ID, and replays the log from before the fork.
        let mut joiner = Stamps::resume(MemberId(5), StampRecord::default());
        assert_verdict(&one, &founded(5, &[], &[]), Ok(()));
        joiner.meet(one.founding.as_ref().unwrap());
        let founding = Some(Founding { started: [1, 2, 3].into(), ..joiner.founding(&[]) });
        let joined = History { founding, ..History::default() };
        assert_verdict(&one, &joined, Ok(()));
        assert!(joined.compare(&evicted).is_err() && joined.has_evicted(MemberId(2)));
    }
}

#[test]
fn a_member_that_was_removed_before_a_fork_is_on_neither_side() {
    let stamps = [(1, 10), (2, 20), (3, 30)];
    let removed = founded(3, &stamps, &[1, 2, 3]);
    assert!(forced(1, &stamps, &[2], 7).has_forked_after(&removed));
    // It has made a fork of its own, or has survived an earlier founding.
    assert!(!forced(1, &stamps, &[2], 7).has_forked_after(&forced(3, &stamps, &[1, 2], 8)));
    assert!(!founded(1, &[(1, 11), (2, 21)], &[1, 2]).has_forked_after(&removed));
}

#[test]
fn a_fork_outlasts_a_crash_before_the_first_election() {
    let mut record = StampRecord::default();
    record.fork(MemberId(2), &[MemberId(1)].into(), Stamp(7));
    assert_eq!(blank(&record, 20), Stamps::resume(MemberId(2), record));
}

#[test]
fn repeated_forks_forget_the_members_of_earlier_ones() {
    let mut record = StampRecord::default();
    for id in 2..1_000 {
        record.fork(MemberId(1), &[MemberId(id)].into(), Stamp(id));
        assert!(record.evicted.contains(&id) && record.stamps.len() <= 65, "{record:?}");
    }
}

#[test]
fn a_fork_is_reported_and_is_no_reason_for_another() {
    let mut data = data(&["a", "b", "c"], Phase::Asking);
    let [a, b, c] = [0, 1, 2].map(|at| data.members[at].id.get());
    data.history = History { cluster: Some(CLUSTER.get()), ..founded(a, &[], &[a, b, c]) };
    let testimony = Testimony { history: forced(b, &[], &[a, c], 7), token: None };
    let peer = running(None, Membership { testimony, ..membership(&["b"]) });
    let decision = decide(Directory::Data(&data), &settings(), &survey(peer, down()));
    let Decision::Run { reports, has_majority: true } = decision else { panic!("{decision:?}") };
    assert!(!reports[0].is_advice && reports[0].finding.contains("after --force-new-cluster"));
}

#[test]
fn members_that_were_rescued_separately_warn_of_each_other() {
    let origin = Some(Origin { revision: 7, digest: 1 });
    for (own, other) in [(origin, origin), (origin, None), (None, origin)] {
        let mut data = data(&["a"], Phase::Serving);
        data.history.origin = own;
        let history = History { origin: other, ..History::default() };
        let testimony = Testimony { history, token: None };
        let peer = running(None, Membership { testimony, ..membership(&["b"]) });
        let decision = decide(Directory::Data(&data), &settings(), &survey(peer, down()));
        assert_eq!(kind(decision), "run, warning");
    }
}

#[test]
fn a_refusal_names_a_cluster_once() {
    let settings = Settings { mode: Mode::New, ..settings() };
    let cluster = ClusterId(settings.fingerprint().0);
    let peer = |names| running(None, Membership { cluster, ..membership(names) });
    let (record, data) = (Record::default(), data(&["a", "b", "c"], Phase::Starting));
    for (directory, names) in
        [(Directory::Empty(&record), &["b", "c"][..]), (Directory::Data(&data), &["a", "b", "c"])]
    {
        let decision = decide(directory, &settings, &survey(peer(names), peer(names)));
        let Decision::Refuse(refusal) = decision else { panic!("{decision:?}") };
        assert_eq!(refusal.to_string().matches(&cluster.to_string()).count(), 1, "{refusal}");
    }
}
