//! Tests that members which list the permissions of a role differently keep the same permissions.

use std::collections::BTreeSet;

use base::Rng;
use proto::authpb::Permission;
use proto::etcdserverpb::{self as pb, InternalRaftRequest as Request};
use store::auth::{Need, Right};

use crate::member::Member;

const ROLE: &str = "app";

/// The ends of the permissions that share the start key `m`.
const ENDS: [&str; 3] = ["", "n", "z"];

fn grant(key: &str, range_end: &str, perm_type: i32) -> pb::AuthRoleGrantPermissionRequest {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    let perm = Some(Permission { perm_type, key, range_end });
    pb::AuthRoleGrantPermissionRequest { name: ROLE.into(), perm }
}

/// Two members with a role of [`ENDS`] in opposite orders, and of `others` further permissions.
fn members(others: usize) -> [Member; 2] {
    [ENDS, [ENDS[2], ENDS[1], ENDS[0]]].map(|ends| {
        let mut member = Member::new(<_>::default());
        let auth_role_add = Some(pb::AuthRoleAddRequest { name: ROLE.into() });
        let auth_user_add = Some(pb::AuthUserAddRequest { name: "ann".into(), ..<_>::default() });
        let holder = pb::AuthUserGrantRoleRequest { user: "ann".into(), role: ROLE.into() };
        member.apply(Request { auth_role_add, ..<_>::default() });
        member.apply(Request { auth_user_add, ..<_>::default() });
        member.apply(Request { auth_user_grant_role: Some(holder), ..<_>::default() });
        let others = (0..others).map(|number| grant(&number.to_string(), "", 0));
        for grant in ends.iter().map(|end| grant("m", end, 2)).chain(others) {
            member.apply(Request { auth_role_grant_permission: Some(grant), ..<_>::default() });
        }
        member
    })
}

fn compare_orders([one, other]: &[Member; 2]) {
    for (own, peer) in [(one, other), (other, one)] {
        own.shared().auth().compare_role_orders(&[Some(peer.shared().auth().role_order())]);
    }
}

fn permissions(member: &Member) -> BTreeSet<(bytes::Bytes, bytes::Bytes, i32)> {
    let listed = member.shared().auth().read(|auth| auth.permissions_of(ROLE)).expect("exists");
    listed.into_iter().map(|it| (it.key, it.range_end, it.perm_type)).collect()
}

/// Grants and revokes through either member.
fn change_at_random(members: &mut [Member; 2], rng: &mut Rng) {
    let (end, rights) = (*rng.pick(&ENDS), *rng.pick(&[0, 1, 2]));
    let grant = grant("m", end, rights);
    let mut entries = Vec::new();
    if rng.one_in(4) {
        let Permission { key, range_end, .. } = grant.perm.expect("is set");
        let revoke = pb::AuthRoleRevokePermissionRequest { role: ROLE.into(), key, range_end };
        entries.push(Request { auth_role_revoke_permission: Some(revoke), ..<_>::default() });
    } else {
        let revoke = rng.pick(members).shared().auth().revocation_before(&grant);
        let entry = |it| Request { auth_role_revoke_permission: Some(it), ..<_>::default() };
        entries.extend(revoke.map(entry));
        entries.push(Request { auth_role_grant_permission: Some(grant), ..<_>::default() });
    }
    for entry in entries {
        let [one, other] = members.each_mut().map(|member| member.apply(entry.clone()).result);
        assert_eq!(one, other);
    }
    assert_eq!(permissions(&members[0]), permissions(&members[1]));
}

#[test]
fn a_large_role_stays_equal_without_any_comparison() {
    for seed in 0..20 {
        let (mut members, mut rng) = (members(12), Rng::new(seed));
        (0..30).for_each(|_| change_at_random(&mut members, &mut rng));
    }
}

#[test]
fn a_role_that_has_shrunk_stays_equal_whenever_the_orders_are_compared() {
    for seed in 0..20 {
        let (mut members, mut rng) = (members(0), Rng::new(seed));
        members.iter().for_each(|member| member.shared().auth().doubt_role_order());
        for _ in 0..30 {
            if rng.one_in(3) {
                compare_orders(&members);
            }
            change_at_random(&mut members, &mut rng);
        }
    }
}

#[test]
fn nothing_is_revoked_or_denied_unless_the_order_may_differ() {
    let is_careful = |member: &Member| {
        let (shared, inverted) = (member.shared(), Need::Keys(Right::Write, b"n", b"m"));
        let may_disagree =
            |need| shared.auth().read(|it| shared.auth().may_disagree(it, "ann", need));
        assert!(!may_disagree(Need::Keys(Right::Write, b"m", b"n")));
        assert_eq!(shared.auth().revocation_before(&grant("m", "o", 0)), None);
        assert_eq!(shared.auth().revocation_before(&grant("m", "n", 2)), None);
        // This permission is the first with its start key, so a grant replaces it.
        let is_revoked = shared.auth().revocation_before(&grant("m", "", 0)).is_some();
        assert_eq!(is_revoked, may_disagree(inverted));
        is_revoked
    };
    assert!(is_careful(&members(10)[0]));
    let mut small = members(9);
    assert!(!is_careful(&small[0]));
    compare_orders(&small);
    assert!(is_careful(&small[0]));
    // A silent peer proves nothing. A peer with the same order does, also after a restart.
    small[0].shared().auth().compare_role_orders(&[None]);
    assert!(is_careful(&small[0]));
    small[1] = members(9).into_iter().next().unwrap();
    small[1].flush();
    small[1].crash();
    compare_orders(&small);
    assert!(!is_careful(&small[0]));
}

#[test]
fn a_grant_leaves_no_other_right_and_widens_without_a_revocation() {
    for seed in 0..20 {
        let ([mut member, _], mut rng) = (members(0), Rng::new(seed));
        for _ in 0..8 {
            let (end, rights) = (*rng.pick(&ENDS), *rng.pick(&[0, 1, 2]));
            let grant = grant("m", end, rights);
            if let Some(revoke) = member.shared().auth().revocation_before(&grant) {
                assert_ne!(rights, 2);
                member
                    .apply(Request { auth_role_revoke_permission: Some(revoke), ..<_>::default() });
            }
            member.apply(Request { auth_role_grant_permission: Some(grant), ..<_>::default() });
            let listed = permissions(&member).into_iter().filter(|it| it.1 == end).map(|it| it.2);
            let listed = Vec::from_iter(listed);
            assert!(listed == [rights] || rights == 2 && listed.contains(&2), "{listed:?}");
        }
    }
}

#[test]
fn the_only_permission_with_its_start_key_is_changed_by_one_entry() {
    for others in [1, 12] {
        let [member, _] = members(others);
        member.shared().auth().doubt_role_order();
        for rights in [1, 2] {
            assert_eq!(member.shared().auth().revocation_before(&grant("0", "", rights)), None);
        }
        assert!(member.shared().auth().revocation_before(&grant("m", "", 1)).is_some());
    }
}
