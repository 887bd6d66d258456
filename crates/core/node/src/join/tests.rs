//! Tests of the decisions of an empty member. The simulator tests entire clusters.

use store::identity::member_id;

use super::*;
use crate::start::{Mode, Testimony};

pub(crate) const CLUSTER: ClusterId = ClusterId(9);

pub(crate) fn url(name: &str) -> String {
    format!("http://{name}:2380")
}

/// The settings of member `a` in a cluster of three.
pub(crate) fn settings() -> Settings {
    Settings {
        name: "a".to_owned(),
        members: ["a", "b", "c"].map(|name| (name.to_owned(), vec![url(name)])).into(),
        token: "token".to_owned(),
        election_timeout: Duration::from_secs(1),
        is_replica: false,
        mode: Mode::AutoJoin,
        nesting: None,
    }
}

pub(crate) fn other_token() -> Settings {
    Settings { token: "other".to_owned(), ..settings() }
}

/// Member `a` with nonce 1, waiting for the result of its first survey.
fn joiner() -> Joiner {
    let record = record(1);
    let (mut joiner, step) = Joiner::new(settings(), record.clone(), Rng::new(0));
    assert_eq!(step, Step::Store(record));
    assert_eq!(joiner.next(Outcome::Done), Step::Survey);
    joiner
}

fn record(nonce: u64) -> Record {
    Record { nonce: Some(Nonce(nonce)), token: Some(settings().token_hash()), ..Record::default() }
}

pub(crate) fn empty(nonce: u64) -> Answer {
    let (nonce, fingerprint) = (Nonce(nonce), settings().fingerprint());
    let token = Some(settings().token_hash());
    let status =
        Status::Empty { nonce, fingerprint, token, seen: None, restore: None, raised: None };
    Answer::Reached { status, membership: None }
}

pub(crate) fn down() -> Answer {
    Answer::Unreachable("refused".to_owned())
}

fn founders(nonces: [u64; 3]) -> Founders {
    Founders {
        fingerprint: settings().fingerprint(),
        nonces: nonces.map(Nonce).into(),
        cluster: Some(nonces.iter().fold(settings().fingerprint().0, |id, nonce| id ^ nonce)),
        raised: None,
    }
}

pub(crate) fn membership(names: &[&str]) -> Membership {
    let member = |name: &&str| Member {
        id: member_id(&[url(name)], "token"),
        peer_urls: vec![url(name)],
        name: (*name).to_owned(),
        client_urls: vec![format!("http://{name}:2379")],
        is_learner: false,
    };
    Membership {
        cluster: CLUSTER,
        members: names.iter().map(member).collect(),
        testimony: Testimony::default(),
    }
}

pub(crate) fn running(founders: Option<Founders>, membership: Membership) -> Answer {
    let status = Status::HasData { founders, token: None, cluster: None };
    Answer::Reached { status, membership: Some(membership) }
}

fn survey(answers: [Answer; 3]) -> Survey {
    let answers = ["a", "b", "c"].map(url).into_iter().zip(answers).collect();
    Survey { answers, ..Survey::default() }
}

fn surveyed(joiner: &mut Joiner, answers: [Answer; 3]) -> Step {
    joiner.next(Outcome::Surveyed(survey(answers)))
}

fn reason(step: Step) -> String {
    match step {
        Step::Pause(_, Some(waiting)) => waiting.to_string(),
        step => panic!("expected an obstacle, not {step:?}"),
    }
}

fn to_b(request: Request) -> Step {
    Step::Send("http://b:2379".to_owned(), request)
}

/// A member that has found a cluster in which it was a founder under another nonce.
fn replacing() -> Joiner {
    let mut joiner = joiner();
    let other = running(Some(founders([7, 2, 3])), membership(&["a", "b", "c"]));
    assert_eq!(surveyed(&mut joiner, [empty(1), other, down()]), to_b(Request::List));
    joiner
}

#[test]
fn a_cluster_is_founded_after_two_equal_surveys_in_a_row() {
    let mut joiner = joiner();
    for third in [empty(3), empty(4), down(), empty(4)] {
        let mut step = surveyed(&mut joiner, [empty(1), empty(2), third]);
        if matches!(step, Step::Store(Record { founders: None, .. })) {
            step = joiner.next(Outcome::Done);
        }
        assert!(matches!(step, Step::Pause(..)));
        assert_eq!(joiner.next(Outcome::Done), Step::Survey);
    }
    let founders = founders([1, 2, 4]);
    let mut agreed = [1, 2, 4].map(empty);
    for answer in &mut agreed {
        if let Answer::Reached { status: Status::Empty { seen, .. }, .. } = answer {
            *seen = founders.cluster;
        }
    }
    let record = Record { seen: founders.cluster, founders: Some(founders), ..record(1) };
    assert_eq!(surveyed(&mut joiner, agreed), Step::Store(record.clone()));
    assert_eq!(joiner.next(Outcome::Done), Step::Found);
    // The decision survives a restart.
    let (mut restarted, step) = Joiner::new(settings(), record.clone(), Rng::new(0));
    let stored = Step::Store(Record { seen: None, ..record });
    assert_eq!((step, restarted.next(Outcome::Done)), (stored, Step::Found));
}

#[test]
fn a_founder_that_has_lost_only_its_wal_is_a_new_member() {
    let record = Record { founders: Some(founders([1, 2, 3])), ..Record::default() };
    let (mut joiner, step) = Joiner::new(settings(), record, Rng::new(0));
    assert!(matches!(step, Step::Store(Record { nonce: Some(Nonce(4..)), founders: None, .. })));
    assert_eq!(joiner.next(Outcome::Done), Step::Survey);
}

#[test]
fn a_late_founder_keeps_its_id_unless_it_was_removed() {
    let step = |names| {
        let other = running(Some(founders([1, 2, 3])), membership(names));
        surveyed(&mut joiner(), [empty(1), other, down()])
    };
    assert!(matches!(step(&["a", "b", "c"]), Step::Store(Record { founders: Some(_), .. })));
    assert_eq!(step(&["b", "c"]), to_b(Request::List));
}

#[test]
fn every_doubt_means_waiting() {
    let ours = || running(None, membership(&["a", "b", "c"]));
    let second = running(None, Membership { cluster: ClusterId(8), ..membership(&["c"]) });
    let reached = |status| Answer::Reached { status, membership: None };
    let other_list = reached(record(3).status(&other_token(), None));
    for (answers, expected) in [
        ([empty(1), empty(2), down()], "cannot reach c at http://c:2380: refused"),
        ([down(), ours(), ours()], "cannot reach its own peer URL"),
        ([ours(), ours(), ours()], "another process answers"),
        ([empty(5), empty(2), empty(3)], "another process answers"),
        ([empty(1), empty(2), empty(2)], "member c is the same process"),
        ([empty(1), empty(2), other_list], "member c has a different --initial-cluster"),
        ([empty(1), empty(2), reached(Status::UNREPORTED)], "not started yet"),
        ([empty(1), empty(2), running(None, membership(&["x"]))], "none of the peer URLs"),
        ([empty(1), ours(), second], "different clusters"),
    ] {
        let reason = reason(surveyed(&mut joiner(), answers));
        assert!(reason.contains(expected), "{reason}");
    }
    let contacted = Survey { has_raft_traffic: true, ..survey([empty(1), empty(2), empty(3)]) };
    assert!(reason(joiner().next(Outcome::Surveyed(contacted))).contains("keeps contacting"));
}

#[test]
fn the_former_self_is_replaced_after_the_nonce_has_changed() {
    let (mut joiner, all) = (replacing(), membership(&["a", "b", "c"]));
    let step = joiner.next(Outcome::Listed(all.clone()));
    assert!(matches!(step, Step::Store(Record { nonce: Some(Nonce(4..)), founders: None, .. })));
    assert_eq!(joiner.next(Outcome::Done), to_b(Request::Remove(all.members[0].id)));
    assert_eq!(joiner.next(Outcome::Done), to_b(Request::AddLearner));
    let added = joiner.next(Outcome::Added(MemberId(5), all.clone()));
    assert_eq!(added, Step::Join(MemberId(5), all));
}

#[test]
fn a_failed_removal_leads_to_a_new_survey_and_another_client_url() {
    let (mut joiner, all) = (replacing(), membership(&["a", "b", "c"]));
    let Step::Store(record) = joiner.next(Outcome::Listed(all.clone())) else { panic!("no nonce") };
    joiner.next(Outcome::Done);
    let failed = joiner.next(Outcome::Failed(Failure::Unavailable("timeout".to_owned())));
    assert!(reason(failed).starts_with("cannot remove the former member"));
    assert_eq!(joiner.next(Outcome::Done), Step::Survey);
    let step = surveyed(&mut joiner, [empty(record.nonce.unwrap().0), running(None, all), down()]);
    assert_eq!(step, Step::Send("http://c:2379".to_owned(), Request::List));
}

#[test]
fn other_members_and_other_clusters_are_never_changed() {
    let listed = |change: fn(&mut Membership)| {
        let mut all = membership(&["a", "b", "c"]);
        change(&mut all);
        reason(replacing().next(Outcome::Listed(all)))
    };
    assert!(listed(|all| all.members[0].peer_urls = vec![url("x")]).contains("member remove"));
    assert!(listed(|all| all.members[0].peer_urls.push(url("x"))).contains("member remove"));
    assert!(listed(|all| all.cluster = ClusterId(8)).contains("belongs to cluster 8"));
}

#[test]
fn a_cluster_without_a_matching_token_is_joined_only_if_it_reports_none_and_expects_the_member() {
    let step = |joining, status: &Status, names| {
        let mut all = membership(names);
        all.members.iter_mut().for_each(|it| it.id = member_id(&it.peer_urls, "other"));
        let answer = Answer::Reached { status: status.clone(), membership: Some(all) };
        let (mut joiner, _) = Joiner::new(settings(), Record { joining, ..record(1) }, Rng::new(0));
        surveyed(&mut joiner, [empty(1), answer, down()])
    };
    let (etcd, all) = (&Status::UNREPORTED, ["a", "b", "c"].as_slice());
    assert!(reason(step(None, etcd, &all[1..])).contains("IDs do not match"));
    assert_eq!(step(None, etcd, all), to_b(Request::List));
    assert_eq!(step(Some(CLUSTER.get()), etcd, &all[1..]), to_b(Request::List));
    let restored = |settings| Record::default().status(&settings, Some(CLUSTER));
    assert_eq!(step(None, &restored(settings()), &all[1..]), to_b(Request::List));
    assert!(reason(step(None, &restored(other_token()), all)).contains("has another"));
}

#[test]
fn a_rescue_is_advised_only_if_the_voters_have_lost_their_data() {
    for (third, is_advised) in [(down(), false), (empty(3), false), (empty(4), true)] {
        let other = running(Some(founders([7, 2, 3])), membership(&["a", "b", "c"]));
        let mut joiner = joiner();
        surveyed(&mut joiner, [empty(1), other, third]);
        let text = reason(joiner.next(Outcome::Failed(Failure::Unavailable(String::new()))));
        assert_eq!(text.contains("utl rescue"), is_advised, "{text}");
    }
}

#[test]
fn a_replica_neither_founds_a_cluster_nor_replaces_a_voter() {
    let mut joiner = joiner();
    joiner.settings.is_replica = true;
    for _ in 0..3 {
        let step = surveyed(&mut joiner, [empty(1), empty(2), empty(3)]);
        assert!(reason(step).starts_with("a replica founds no cluster"));
    }
    let mut members = membership(&["a", "b", "c"]);
    surveyed(&mut joiner, [empty(1), running(None, members.clone()), down()]);
    assert!(reason(joiner.next(Outcome::Listed(members.clone()))).contains("would cost a voter"));
    let former = members.members[0].id;
    members.members[0].is_learner = true;
    assert!(matches!(joiner.next(Outcome::Listed(members)), Step::Store(_)));
    assert_eq!(joiner.next(Outcome::Done), to_b(Request::Remove(former)));
}

#[test]
fn a_replica_without_room_removes_its_own_entry_and_waits() {
    let mut joiner = joiner();
    joiner.settings.is_replica = true;
    let (voters, mut members) = (membership(&["b", "c"]), membership(&["a", "b", "c"]));
    members.members[0].is_learner = true;
    let removal = to_b(Request::Remove(members.members[0].id));
    let no_room = |members: &Membership| Outcome::NoRoom(members.clone(), "no room".to_owned());
    let list = |joiner: &mut Joiner| {
        let other = running(Some(founders([7, 2, 3])), membership(&["a", "b"]));
        let own = empty(joiner.record.nonce.unwrap().0);
        assert_eq!(surveyed(joiner, [own, other, down()]), to_b(Request::List));
    };

    list(&mut joiner);
    assert_eq!(reason(joiner.next(no_room(&voters))), "no room");
    list(&mut joiner);
    assert!(matches!(joiner.next(Outcome::Listed(voters.clone())), Step::Store(_)));
    assert_eq!(joiner.next(Outcome::Done), to_b(Request::AddLearner));
    assert_eq!(joiner.next(no_room(&members)), removal);

    // The next list repeats a removal that has failed.
    joiner.next(Outcome::Failed(Failure::Other("lost".to_owned())));
    list(&mut joiner);
    assert_eq!(joiner.next(no_room(&members)), removal);
    assert_eq!(reason(joiner.next(Outcome::Done)), "no room");

    // Nothing is removed from another cluster.
    members.cluster = ClusterId(10);
    assert!(reason(joiner.next(no_room(&members))).contains("it belongs to cluster"));
}
