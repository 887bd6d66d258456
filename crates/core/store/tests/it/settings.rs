//! Members with different settings apply the same entries.

use base::{LeaseId, MemberId, Moment};
use proto::etcdserverpb::{
    InternalRaftRequest, LeaseCheckpoint, LeaseCheckpointRequest, LeaseGrantRequest, RequestHeader,
};
use proto::membershippb::{ClusterMemberAttrSetRequest, ClusterVersionSetRequest};
use proto::raftpb::{ConfChange, ConfChangeType};
use store::lease::Checkpoints;
use store::{ConfChangeError, StoreOptions};

use crate::member::Member;

const TOO_MANY: Option<ConfChangeError> = Some(ConfChangeError::TooManyLearners);

/// The change that adds a member, as etcd proposes it. Only member 1 is a voter.
fn add(id: u64) -> ConfChange {
    let (peer_urls, is_learner) = (vec![format!("http://m{id}:2380")], id != 1);
    let member = store::Member { id: MemberId(id), peer_urls, is_learner, ..<_>::default() };
    let kind = match is_learner {
        true => ConfChangeType::ConfChangeAddLearnerNode,
        false => ConfChangeType::ConfChangeAddNode,
    };
    let context = Some(member.to_json().into());
    ConfChange { id: Some(id), r#type: Some(kind.into()), node_id: Some(id), context }
}

fn refusal(member: &mut Member, change: &ConfChange) -> Option<ConfChangeError> {
    member.change(change).expect("not fatal").conf_change.expect("a conf change").refused
}

fn voter(max_learners: usize) -> Member {
    let mut member = Member::new(StoreOptions { max_learners, ..<_>::default() });
    assert_eq!(refusal(&mut member, &add(1)), None);
    member
}

fn grant(id: i64, ttl: i64) -> InternalRaftRequest {
    let header = Some(RequestHeader { id: 7, ..<_>::default() });
    InternalRaftRequest {
        header,
        lease_grant: Some(LeaseGrantRequest { id, ttl }),
        ..<_>::default()
    }
}

#[test]
fn every_member_applies_the_proposers_limit_on_learners() {
    let mut changes = [2, 3, 4].map(add);
    let proposer = voter(2).shared();
    changes.iter_mut().for_each(|change| proposer.prepare_change(change).unwrap());
    for own in 0..4 {
        let mut member = voter(own);
        assert_eq!(changes.each_ref().map(|it| refusal(&mut member, it)), [None, None, TOO_MANY]);
        let expected = TOO_MANY.filter(|_| own < 3);
        assert_eq!(member.shared().prepare_change(&mut add(5)).err(), expected);
        assert_eq!(refusal(&mut member, &add(5)), expected, "etcd's entry has no limit");
    }
}

#[test]
fn a_refused_learner_is_added_when_it_publishes_its_name() {
    for (is_forgotten, url) in [(false, "http://m2:2380"), (true, "http://2.invalid:2380")] {
        let mut member = voter(0);
        assert_eq!(refusal(&mut member, &add(2)), TOO_MANY);
        if is_forgotten {
            member.flush();
        }
        member.crash();
        let set = ClusterMemberAttrSetRequest { member_id: 2, member_attributes: None };
        let publish = InternalRaftRequest { cluster_member_attr_set: Some(set), ..<_>::default() };
        assert_eq!(member.apply(publish.clone()).conf_change.unwrap().change.node_id(), 2);
        assert!(member.apply(publish).conf_change.is_none());
        member.flush();
        member.crash();
        assert_eq!(member.shared().conf_state().learners, [2]);
        assert_eq!(member.shared().member(MemberId(2)).unwrap().peer_urls, [url]);
    }
}

#[test]
fn a_lease_keeps_the_ttl_that_its_proposer_gave_it() {
    let with = |min_lease_ttl| Member::new(StoreOptions { min_lease_ttl, ..<_>::default() });
    let mut prepared = grant(1, -7);
    with(3).shared().prepare_request(&mut prepared);
    for own in [1, 3, 8] {
        let mut member = with(own);
        member.apply(prepared.clone());
        member.apply(grant(2, 0));
        member.flush();
        member.crash();
        let ttl = |id| member.shared().lessor().time_to_live(LeaseId(id), Moment::default());
        assert_eq!([1, 2].map(|id| ttl(id).unwrap().granted), [3, own]);
    }
}

#[test]
fn a_stored_checkpoint_is_cleared_after_its_feature_gate_is_turned_off() {
    for (version, before) in [("3.0.0", Checkpoints::Off), ("3.5.0", Checkpoints::Persisted)] {
        let mut member = voter(1);
        let cluster_version_set = Some(ClusterVersionSetRequest { ver: version.to_owned() });
        member.apply(InternalRaftRequest { cluster_version_set, ..<_>::default() });
        member.apply(grant(1, 60));
        member.shared().lessor().set_checkpoints(before);
        for (remaining_ttl, expected) in [(5, 5), (0, 60)] {
            let checkpoints = vec![LeaseCheckpoint { id: 1, remaining_ttl }];
            let lease_checkpoint = Some(LeaseCheckpointRequest { checkpoints });
            member.apply(InternalRaftRequest { lease_checkpoint, ..<_>::default() });
            member.flush();
            member.crash();
            let (shared, now) = (member.shared(), Moment::default());
            shared.lessor().promote(now, <_>::default());
            assert_eq!(shared.lessor().time_to_live(LeaseId(1), now).unwrap().remaining, expected);
        }
    }
}
