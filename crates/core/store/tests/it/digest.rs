//! Tests what the digest of the data depends on.

use std::collections::BTreeSet;

use arbtest::arbitrary::{Result, Unstructured};
use base::LogIndex;
use expect_test::expect;
use proto::authpb::Permission;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::InternalRaftRequest as Request;
use store::{Digests, Store, StoreOptions};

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
    let mut seen_running = BTreeSet::new();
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
        assert!(seen_running.insert(scanned(&member).sums.into_values().next()));
    }
    // Members of different releases compare digests, so these values must never change.
    expect!["f8726be2b50f477e"].assert_eq(&format!("{:016x}", digest(&member)));
    expect![[r#"{"compacted":6,"sums":{"6":1524697387183159990}}"#]]
        .assert_eq(&serde_json::to_string(&scanned(&member)).unwrap());
}

/// The running digest as a start computes it, from all rows of the committed database.
fn scanned(member: &Member) -> Digests {
    let store = Store::open(member.committed(), <_>::default(), <_>::default()).expect("opens");
    store.handle().view().digests(store.applied().0).expect("the last entry has digests")
}

fn grant(name: String, range_end: String) -> Request {
    let perm = Some(Permission { key: "!".into(), range_end: range_end.into(), perm_type: 0 });
    let auth_role_grant_permission = Some(pb::AuthRoleGrantPermissionRequest { name, perm });
    Request { auth_role_grant_permission, ..<_>::default() }
}

fn request(u: &mut Unstructured<'_>, revision: i64) -> Result<Request> {
    let (id, mut it) = (u.int_in_range(0..=2)?, Request::default());
    let (name, key) = (id.to_string(), u.int_in_range(0..=4)?.to_string());
    let put = |key: String| pb::PutRequest { key: key.into(), lease: id, ..<_>::default() };
    match u.int_in_range(0..=16)? {
        0..=3 => it.put = Some(put(key)),
        // Enough keys for a deletion to be packed.
        4 => {
            let puts = (0..40).map(|key| pb::request_op::Request::RequestPut(put(key.to_string())));
            let success = puts.map(|put| pb::RequestOp { request: Some(put) }).collect();
            it.txn = Some(pb::TxnRequest { success, ..<_>::default() });
        }
        5 | 6 => {
            let (key, range_end) = (name.into(), key.into());
            it.delete_range = Some(pb::DeleteRangeRequest { key, range_end, prev_kv: false });
        }
        7 | 8 => {
            it.compaction = Some(pb::CompactionRequest { revision: revision - id, physical: false })
        }
        9 => it.lease_grant = Some(pb::LeaseGrantRequest { ttl: 60, id }),
        10 => it.lease_revoke = Some(pb::LeaseRevokeRequest { id }),
        11 => it.auth_role_add = Some(pb::AuthRoleAddRequest { name }),
        12 => it.auth_role_delete = Some(pb::AuthRoleDeleteRequest { role: name }),
        13 => {
            let hashed_password = "eA==".into();
            it.auth_user_add =
                Some(pb::AuthUserAddRequest { name, hashed_password, ..<_>::default() });
        }
        14 => {
            it.auth_user_grant_role = Some(pb::AuthUserGrantRoleRequest { user: name, role: key })
        }
        15 => it.auth_user_delete = Some(pb::AuthUserDeleteRequest { name }),
        _ => it = grant(name, key),
    }
    Ok(it)
}

/// One member finishes all work after each entry, and is scanned. The other compacts, commits and
/// crashes at random, and must have the same digests at every entry.
#[test]
fn the_running_digest_equals_a_full_scan() {
    let run = |u: &mut Unstructured<'_>| -> Result<()> {
        let mut eager = Member::new(<_>::default());
        let mut lazy = Member::new(StoreOptions { compaction_batch_limit: 9, ..<_>::default() });
        let of = |member: &Member, at| member.view().digests(LogIndex(at));
        for last in 1..=80 {
            let request = request(u, eager.revision().0)?;
            eager.apply(request.clone());
            eager.sweep();
            eager.flush();
            let running = of(&eager, last).expect("committed");
            assert_eq!(running.sums.last_key_value(), scanned(&eager).sums.last_key_value());

            lazy.apply(request);
            match u.int_in_range(0..=15)? {
                0 => lazy.crash(),
                1 => lazy.sweep(),
                2..=4 => lazy.freeze(),
                5..=7 => lazy.commit(),
                _ => _ = lazy.store().compact_slice().expect("readable"),
            }
            for (ours, theirs) in (1..=last).filter_map(|at| of(&lazy, at).zip(of(&eager, at))) {
                assert_eq!(ours.compacted, theirs.compacted);
                assert!(ours.sums.iter().all(|(at, sum)| theirs.sums[at] == *sum));
            }
        }
        lazy.sweep();
        lazy.flush();
        let running = of(&lazy, 80).expect("committed");
        assert_eq!(running.sums.last_key_value(), scanned(&eager).sums.last_key_value());
        Ok(())
    };
    for seed in 0..40 {
        let mut rng = base::Rng::new(seed);
        let bytes: Vec<u8> = (0..400).map(|_| rng.below(256) as u8).collect();
        run(&mut Unstructured::new(&bytes)).unwrap();
    }
}

#[test]
fn the_running_digest_ignores_only_what_differs_between_healthy_members() {
    let digests = |(id, ttl), (name, password): (&str, &str), ends: [&str; 2]| {
        let mut member = Member::new(<_>::default());
        let lease_grant = Some(pb::LeaseGrantRequest { ttl, id });
        let (name, hashed_password) = (name.into(), password.into());
        let auth_user_add =
            Some(pb::AuthUserAddRequest { name, hashed_password, ..<_>::default() });
        let auth_role_add = Some(pb::AuthRoleAddRequest { name: "r".into() });
        for request in [
            Request { lease_grant, ..<_>::default() },
            Request { auth_user_add, ..<_>::default() },
            Request { auth_role_add, ..<_>::default() },
            grant("r".into(), ends[0].into()),
            grant("r".into(), ends[1].into()),
        ] {
            member.apply(request).result.unwrap();
        }
        member.flush();
        member.view().digests(LogIndex(5)).unwrap()
    };
    let first = digests((1, 2), ("u", "eA=="), ["a", "b"]);
    assert_eq!(first, digests((1, 8), ("u", "eQ=="), ["b", "a"]));
    assert_ne!(first, digests((2, 2), ("u", "eA=="), ["a", "b"]));
    assert_ne!(first, digests((1, 2), ("v", "eA=="), ["a", "b"]));
    assert_ne!(first, digests((1, 2), ("u", "eA=="), ["a", "c"]));
}
