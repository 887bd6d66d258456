//! Tests of single decisions. The search `identity` tries all short sequences of operator's steps.

use base::{ClusterId, MemberId, Rng, Term};
use proto::raftpb::Message;
use proto::raftpb::MessageType::{
    MsgApp, MsgAppResp, MsgHeartbeatResp, MsgPreVote, MsgPreVoteResp, MsgVote, MsgVoteResp,
};

use super::*;
use crate::join::tests::{CLUSTER, down, empty, membership, other_token, running, settings, url};
use crate::join::{Joiner, Outcome, Step};
use crate::origin::Origin;

const PEER: MemberId = MemberId(1);

fn survey(b: Answer, c: Answer) -> Survey {
    Survey { answers: [(url("b"), b), (url("c"), c)].into(), ..Survey::default() }
}

/// The data of member `a` in the cluster 8 of these members.
fn data(names: &[&str]) -> Data {
    let (members, history) = (membership(names).members, History::of_cluster(ClusterId(8)));
    Data { member: members[0].id, history, members, removed: Vec::new() }
}

/// Whether each report is advice.
fn advice(data: &Data, b: Answer, c: Answer) -> Vec<bool> {
    data.reports(&settings(), &survey(b, c)).iter().map(|it| it.is_advice).collect()
}

fn kind(step: &Step) -> String {
    let text = match step {
        Step::Pause(_, Some(waiting)) => format!("{waiting:?}"),
        Step::Refuse(refusal) => format!("{refusal:?}"),
        other => format!("{other:?}"),
    };
    text.split([' ', '(']).take(1).collect()
}

/// The first step of an empty member, or the one after its survey. Its own URL leads to itself.
fn step(settings: Settings, record: &Record, mut survey: Survey) -> Step {
    let (mut joiner, mut step) = Joiner::new(settings.clone(), record.clone(), Rng::new(0));
    if let Step::Store(record) = &step {
        let status = record.status(&settings, None);
        survey.answers.insert(url("a"), Answer::Reached { status, membership: None });
        step = joiner.next(Outcome::Done);
    }
    if step == Step::Survey { joiner.next(Outcome::Surveyed(survey)) } else { step }
}

fn plain(settings: Settings) -> Settings {
    Settings { mode: Mode::New, ..settings }
}

/// A running member of a cluster in which the `unstarted` members have published nothing.
fn member_of(cluster: ClusterId, names: &[&str], unstarted: &str) -> Answer {
    let mut found = Membership { cluster, ..membership(names) };
    let waiting = found.members.iter_mut().filter(|it| unstarted.contains(&it.name));
    waiting.for_each(|it| it.client_urls.clear());
    running(None, found)
}

#[test]
fn a_stranger_is_only_advice_if_nothing_but_the_list_names_it() {
    let related = || running(None, membership(&["a", "b", "c"]));
    let unrelated = || running(None, membership(&["b", "c"]));
    let all = &["a", "b", "c"][..];
    assert_eq!(advice(&data(&["a"]), related(), related()), [false, false]);
    assert_eq!(advice(&data(all), unrelated(), down()), [false]);
    assert_eq!(advice(&data(&["a"]), unrelated(), down()), [true]);
    assert!(advice(&data(all), empty(2), empty(3)).is_empty());
}

#[test]
fn most_listed_members_make_a_majority() {
    let data = Data { history: History::of_cluster(CLUSTER), ..data(&["a"]) };
    let own = running(None, membership(&["a", "b", "c"]));
    for (b, c, expected) in
        [(own, down(), Some(true)), (empty(2), empty(3), Some(false)), (empty(2), down(), None)]
    {
        assert_eq!(data.has_majority(&settings(), &survey(b, c)), expected);
    }
}

#[test]
fn only_a_voter_with_the_replica_flag_exits_beside_a_stranger() {
    let (replica, mut data) = (Settings { is_replica: true, ..settings() }, data(&["a"]));
    assert!(data.is_voter_as_replica(&replica) && !data.is_voter_as_replica(&settings()));
    let stranger = running(None, membership(&["b"]));
    assert!(data.check_replica(&replica, &survey(stranger, down())).is_err());
    assert_eq!(data.check_replica(&replica, &survey(empty(2), down())), Ok(()));
    data.members[0].is_learner = true;
    assert!(!data.is_voter_as_replica(&replica));
}

#[test]
fn a_plain_founder_starts_no_second_cluster() {
    let own = ClusterId(settings().fingerprint().0);
    let mut added = membership(&["a", "b"]);
    (added.members[0].name, added.members[0].client_urls) = Default::default();
    for (settings, peer, expected) in [
        (settings(), down(), "FoundAsListed"),
        (settings(), member_of(own, &["a", "b", "c"], "a"), "FoundAsListed"),
        (settings(), member_of(own, &["b"], "b"), "FoundAsListed"),
        (settings(), member_of(own, &["a", "b", "c"], ""), "StartedBefore"),
        (settings(), member_of(own, &["b", "c"], ""), "BesideCluster"),
        (settings(), member_of(CLUSTER, &["b"], ""), "BesideCluster"),
        // A founder with another list or token, which nobody has joined.
        (settings(), member_of(CLUSTER, &["a", "b"], "ab"), "FoundAsListed"),
        (other_token(), member_of(CLUSTER, &["a", "b"], ""), "FoundAsListed"),
        (other_token(), member_of(CLUSTER, &["a", "b"], "a"), "FoundAsListed"),
        (other_token(), running(None, added), "BesideCluster"),
    ] {
        let survey = survey(peer, down());
        let step = step(plain(settings), &Record::default(), survey.clone());
        assert_eq!(kind(&step), expected, "{survey:?}");
    }
}

#[test]
fn a_plain_founder_waits_until_its_witness_answers_without_the_data() {
    let (mut joiner, _) = Joiner::new(plain(settings()), Record::default(), Rng::new(0));
    let own = ClusterId(settings().fingerprint().0);
    let opening = Answer::Reached { status: Status::UNREPORTED, membership: None };
    for (b, expected) in [
        (member_of(CLUSTER, &["b"], ""), "BesideCluster"),
        (down(), "BesideCluster"),
        (opening, "BesideCluster"),
        (member_of(own, &["a", "b", "c"], "abc"), "FoundAsListed"),
    ] {
        assert_eq!(kind(&joiner.next(Outcome::Surveyed(survey(b, down())))), expected);
    }
}

#[test]
fn no_empty_cluster_is_founded_inside_another_data_directory() {
    let nesting = Some(Nesting { path: "dir/default".to_owned(), outer: "dir".to_owned() });
    let nested = |mode| Settings { nesting: nesting.clone(), mode, ..settings() };
    let alone = |mode| Settings { members: [("a".into(), vec![url("a")])].into(), ..nested(mode) };
    let modes = [Mode::New, Mode::AutoJoin, Mode::Existing, Mode::Restore];
    assert_eq!(modes.map(|it| nested(it).check_nesting().is_ok()), [false, true, true, true]);
    assert_eq!(modes.map(|it| alone(it).check_nesting().is_ok()), [false, false, true, true]);
    let beside = |mode, b, c| kind(&step(nested(mode), &Record::default(), survey(b, c)));
    assert_eq!(beside(Mode::AutoJoin, empty(2), empty(3)), "Nested");
    assert_eq!(beside(Mode::AutoJoin, running(None, membership(&["a", "b"])), down()), "Send");
    assert_eq!(beside(Mode::Existing, down(), down()), "JoinAsAdded");
    assert_eq!(beside(Mode::Restore, down(), down()), "Stage");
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
        (settings(), Mode::AutoJoin, "Removed"),
        (settings(), Mode::New, "Removed"),
        (other_token(), Mode::AutoJoin, "Store"),
        (other_token(), Mode::New, "FoundAsListed"),
    ] {
        let settings =
            Settings { members: [("a".into(), vec![url("a")])].into(), mode, ..settings };
        assert_eq!(kind(&step(settings, &record, Survey::default())), expected);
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
    let founding = Some(Founding { member, stamps, started, ..Founding::default() });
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
    // The founders 1 and 2 have met only the etcd member 3.
    assert_verdict(&founded(1, &[(1, 10)], &[1, 3]), &founded(2, &[(2, 20)], &[1, 2, 3]), Ok(()));
    // A late founder of a cluster without stamps, beside a second founding.
    assert_verdict(&new, &founded(1, &[(1, 10)], &[1, 2, 3]), refused(2));
}

#[test]
fn only_the_leader_of_a_second_quorum_supersedes_a_member() {
    let alone = [store::Member { id: MemberId(1), ..store::Member::default() }];
    let (wiped, grown) = (founded(1, &[(1, 11)], &[1]), founded(7, &[(1, 10)], &[1, 7, 8]));
    let leading = |history: &History| History { is_leader: true, ..history.clone() };
    assert!(wiped.is_superseded_by(&leading(&grown), &alone));
    assert!(wiped.is_superseded_by(&leading(&founded(7, &[], &[1, 7, 8])), &alone));
    assert!(!wiped.is_superseded_by(&grown, &alone));
    assert!(!wiped.is_superseded_by(&leading(&founded(7, &[(1, 10)], &[7, 8])), &alone));
    assert!(!founded(1, &[(1, 10)], &[1]).is_superseded_by(&leading(&grown), &alone));
    assert!(!forced(1, &[(1, 10)], &[8], 9).is_superseded_by(&leading(&grown), &alone));
    let in_cluster = |id, history: &History| History { cluster: Some(id), ..leading(history) };
    assert!(!in_cluster(1, &wiped).is_superseded_by(&in_cluster(2, &grown), &alone));
    let fellow = [store::Member { id: MemberId(7), ..store::Member::default() }];
    assert!(!wiped.is_superseded_by(&leading(&grown), &fellow));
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
    let mut data = data(&["a", "b", "c"]);
    let origin = Some(Origin { revision: 7, digest: 1 });
    data.history = History { origin, ..History::of_cluster(CLUSTER) };
    data.members.iter_mut().for_each(|it| it.client_urls.clear());
    // A founder of the old cluster, a member that was added to it, and an empty member.
    let (b, warns) = (data.members[1].id.get(), &[false][..]);
    for (id, started, expected) in [(b, &[b][..], warns), (9, &[9], warns), (b, &[], &[])] {
        let testimony = Testimony { history: founded(id, &[], started), token: None };
        let peer = running(None, Membership { testimony, ..membership(&["b", "c"]) });
        assert_eq!(advice(&data, peer, down()), expected);
    }
}

#[test]
fn a_stamp_is_shown_from_the_first_promise_on() {
    let mut stamps = blank(&StampRecord::default(), 20);
    assert!(stamps.send(MsgPreVote, PEER) && stamps.send(MsgPreVoteResp, PEER));
    assert!(stamps.founding(&[]).stamps.is_empty());
    assert!(stamps.send(MsgVote, PEER) && stamps.is_settled());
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
            assert!(!stamps.send(kind, PEER), "{kind:?}");
        }
        assert!(stamps.send(MsgAppResp, PEER));
        let history = History { founding: Some(stamps.founding(&[])), ..History::default() };
        assert_verdict(&history, &survivor, Ok(()));
        let mut restarted = Stamps::resume(MemberId(2), stamps.record().clone());
        assert!(!restarted.send(MsgVoteResp, PEER));
        restarted.caught_up();
        assert!(restarted.send(MsgVoteResp, PEER));
    }
}

#[test]
fn a_successor_without_entries_founds_again_when_all_witnesses_have_gone() {
    let witness = |id| founded(id, &[(1, 10), (2, 20), (3, 30)], &[1, 2, 3]).founding.unwrap();
    let wiped = Founding { member: 1, is_blank: true, ..Founding::default() };
    let first = blank(&StampRecord::default(), 21);
    for has_entries in [false, true] {
        let mut stamps = first.clone();
        [1, 3].into_iter().for_each(|id| stamps.meet(&witness(id)));
        assert!(stamps.send(MsgHeartbeatResp, PEER) && stamps.founding(&[]).is_blank);
        if has_entries {
            stamps.receive(&Message { r#type: Some(MsgApp.into()), ..Message::default() });
        }
        // A restart has the same effect, whatever term the member has heard of.
        let log_term = Term(1 + u64::from(has_entries));
        assert_eq!(Stamps::is_due(MemberId(2), Term(5), log_term, stamps.record()), !has_entries);
        stamps.meet(&wiped);
        assert!(!stamps.send(MsgPreVote, PEER));
        stamps.lose_witnesses(|id| id == MemberId(3));
        assert_eq!(stamps == first, !has_entries);
    }
}

#[test]
fn a_successor_without_entries_stays_blank_however_often_it_restarts() {
    let is_due = |stamps: &Stamps| Stamps::is_due(MemberId(2), Term(5), Term(1), stamps.record());
    let survivor = founded(1, &[(1, 10), (2, 20)], &[1, 2]).founding.unwrap();
    let mut stamps = blank(&StampRecord::default(), 21);
    stamps.meet(&survivor);
    for fresh in 22..25 {
        assert!(is_due(&stamps));
        stamps = blank(stamps.record(), fresh);
    }
    // A founder that may have voted keeps the candidate's stamp, and a joiner is never a founder.
    let mut voter = stamps.clone();
    voter.meet(&founded(1, &[(1, 11)], &[]).founding.unwrap());
    let mut joiner = Stamps::resume(MemberId(2), StampRecord::default());
    joiner.meet(&founded(1, &[(1, 11)], &[]).founding.unwrap());
    assert!(!is_due(&voter) && !is_due(&joiner));
    stamps.meet(&survivor);
    assert!(stamps.record().is_successor);
}

#[test]
fn a_successor_votes_for_its_only_fellow_voter() {
    // A survivor of two voters, one of three, and an empty founder of two.
    for (reject_hint, log_term, votes) in
        [(Some(2), 5, true), (None, 5, false), (Some(2), 1, false)]
    {
        let mut stamps = blank(&StampRecord::default(), 21);
        stamps.meet(&founded(1, &[(1, 10), (2, 20)], &[1, 2]).founding.unwrap());
        let (r#type, from, to, log_term) =
            (Some(MsgPreVote.into()), Some(1), Some(2), Some(log_term));
        stamps.receive(&Message { r#type, from, to, log_term, reject_hint, ..Message::default() });
        assert_eq!(stamps.send(MsgVoteResp, PEER), votes);
        assert!(!stamps.send(MsgVoteResp, MemberId(3)) && !stamps.send(MsgVote, PEER));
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
    let mut data = data(&["a"]);
    let own = data.member.get();
    data.history = History { cluster: Some(CLUSTER.get()), ..forced(own, &[], &[2], 7) };
    data.removed = vec![MemberId(2), MemberId(3)];
    // An evicted member, a removed one, and a removed one that was forced itself.
    for (id, names, reports) in [(2, ["a", "b"], 1), (3, ["a", "b"], 0), (3, ["b", "c"], 1)] {
        let testimony = Testimony { history: founded(id, &[], &[own, 2, 3]), token: None };
        let peer = running(None, Membership { testimony, ..membership(&names) });
        assert_eq!(advice(&data, peer, down()).len(), reports, "{id} {names:?}");
    }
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
    let mut data = data(&["a", "b", "c"]);
    let [a, b, c] = [0, 1, 2].map(|at| data.members[at].id.get());
    data.history = History { cluster: Some(CLUSTER.get()), ..founded(a, &[], &[a, b, c]) };
    let testimony = Testimony { history: forced(b, &[], &[a, c], 7), token: None };
    let peer = running(None, Membership { testimony, ..membership(&["b"]) });
    let survey = survey(peer, down());
    assert_eq!(data.has_majority(&settings(), &survey), Some(true));
    let reports = data.reports(&settings(), &survey);
    assert!(!reports[0].is_advice && reports[0].finding.contains("after --force-new-cluster"));
}

#[test]
fn members_that_were_rescued_separately_warn_of_each_other() {
    let origin = Some(Origin { revision: 7, digest: 1 });
    for (own, other) in [(origin, origin), (origin, None), (None, origin)] {
        let mut data = data(&["a"]);
        data.history.origin = own;
        let history = History { origin: other, ..History::default() };
        let testimony = Testimony { history, token: None };
        let peer = running(None, Membership { testimony, ..membership(&["b"]) });
        assert_eq!(advice(&data, peer, down()), [false]);
    }
}

#[test]
fn a_refusal_names_a_cluster_once() {
    let cluster = ClusterId(settings().fingerprint().0);
    let survey = survey(member_of(cluster, &["b", "c"], ""), down());
    let Step::Pause(_, Some(reason)) = step(plain(settings()), &Record::default(), survey) else {
        panic!("the member does not wait")
    };
    assert_eq!(reason.to_string().matches(&cluster.to_string()).count(), 1, "{reason}");
}
