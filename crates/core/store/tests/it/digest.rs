//! Tests what the digest of the data depends on.

use std::collections::BTreeSet;

use expect_test::expect;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::InternalRaftRequest as Request;

use crate::member::Member;

#[test]
fn the_digest_changes_with_the_data_and_with_nothing_else() {
    let put = |key: &'static str| Request {
        put: Some(pb::PutRequest { key: key.into(), value: "v".into(), ..<_>::default() }),
        ..<_>::default()
    };
    let compact = |revision| Request {
        compaction: Some(pb::CompactionRequest { revision, physical: false }),
        ..<_>::default()
    };
    let delete_range = Some(pb::DeleteRangeRequest { key: "b".into(), ..<_>::default() });
    let lease_grant = Some(pb::LeaseGrantRequest { ttl: 60, id: 1 });
    let auth_role_add = Some(pb::AuthRoleAddRequest { name: "r".into() });
    let alarm = Some(pb::AlarmRequest { action: 1, member_id: 1, alarm: 1 });
    let digest = |member: &Member| member.view().digest().expect("readable").0;
    let mut member = Member::new(<_>::default());
    let mut seen = BTreeSet::from([digest(&member)]);
    for request in [
        put("a"),
        put("a"),
        put("b"),
        Request { delete_range, ..<_>::default() },
        put("a"),
        compact(5),
        put("b"),
        compact(6),
        Request { lease_grant, ..<_>::default() },
        Request { auth_role_add, ..<_>::default() },
        Request { alarm, ..<_>::default() },
    ] {
        member.apply(request);
        let applied = digest(&member);
        assert!(seen.insert(applied));
        for step in [Member::flush, Member::crash, Member::sweep, Member::flush, Member::crash] {
            step(&mut member);
            assert_eq!(digest(&member), applied);
        }
    }
    // Members of different releases compare digests, so this value must never change.
    expect!["f8726be2b50f477e"].assert_eq(&format!("{:016x}", digest(&member)));
}
