//! Tests which users a change of users and roles concerns. Only their watchers are checked again.

use proto::authpb::{Permission, UserAddOptions};
use proto::etcdserverpb::{InternalRaftRequest, RequestHeader};
use store::StoreOptions;
use store::auth::Auth;

use crate::member::Member;

const USERS: [&str; 3] = ["ann", "bob", "root"];

fn concerned(member: &mut Member, change: impl FnOnce(&mut Member)) -> Vec<&'static str> {
    let shared = member.shared();
    let before = shared.auth().changes();
    change(member);
    let is_concerned = |user: &&str| shared.auth().read(|auth| auth.has_changed_for(user, before));
    USERS.into_iter().filter(is_concerned).collect()
}

/// Applies a request of root with the given fields, and returns the users that it concerns.
macro_rules! apply {
    ($member:expr, $kind:ident $(, $field:ident = $value:expr)*) => {{
        let header = Some(RequestHeader { username: "root".into(), ..<_>::default() });
        let mut request = InternalRaftRequest { header, ..<_>::default() };
        request.$kind.get_or_insert_default();
        $(request.$kind.get_or_insert_default().$field = $value.into();)*
        concerned(&mut $member, |member| assert!(member.apply(request).result.is_ok()))
    }};
}

fn with_users() -> Member {
    let mut member = Member::new(StoreOptions::default());
    for name in USERS {
        apply!(member, auth_user_add, name = name, options = UserAddOptions { no_password: true });
        apply!(member, auth_role_add, name = name);
        apply!(member, auth_user_grant_role, user = name, role = name);
    }
    assert_eq!(apply!(member, auth_enable), USERS);
    member.flush();
    member
}

#[test]
fn a_change_concerns_exactly_the_users_whose_permissions_it_touches() {
    let mut member = with_users();
    assert_eq!(concerned(&mut member, |member| member.replace(&with_users()).unwrap()), USERS);

    let key = || Permission { key: "k".into(), ..<_>::default() };
    assert_eq!(apply!(member, auth_role_grant_permission, name = "ann", perm = key()), ["ann"]);
    assert_eq!(apply!(member, auth_user_grant_role, user = "bob", role = "ann"), ["bob"]);
    let revoked = apply!(member, auth_role_revoke_permission, role = "ann", key = "k");
    assert_eq!(revoked, ["ann", "bob"]);
    assert_eq!(apply!(member, auth_user_revoke_role, name = "ann", role = "ann"), ["ann"]);
    assert_eq!(apply!(member, auth_role_delete, role = "ann"), ["bob"]);
    assert!(apply!(member, auth_role_add, name = "ann").is_empty());
    assert_eq!(apply!(member, auth_user_delete, name = "bob"), ["bob"]);
    assert_eq!(apply!(member, auth_role_delete, role = "bob"), ["bob"], "a missing user");
}

#[test]
fn only_a_new_user_of_the_same_name_replaces_a_caller() {
    let (mut member, mut lagging) = (with_users(), with_users());
    let now = |member: &Member| member.shared().auth().read(Auth::revision);
    let replaced = |member: &Member, revision: u64| -> Vec<_> {
        let shared = member.shared();
        let is_replaced = |user| shared.auth().read(|it| it.since(user).unwrap().user > revision);
        USERS.into_iter().filter(|user| is_replaced(*user)).collect()
    };
    let before = now(&member);
    apply!(member, auth_user_change_password, name = "bob");
    apply!(member, auth_user_grant_role, user = "bob", role = "ann");
    apply!(member, auth_user_delete, name = "ann");
    apply!(member, auth_user_add, name = "ann", hashed_password = "aGFzaA==");
    member.flush();
    lagging.replace(&member).unwrap();
    for member in [&member, &lagging] {
        assert_eq!(replaced(member, before), ["ann"]);
        assert!(replaced(member, now(member)).is_empty());
    }
}

#[test]
fn a_login_predates_each_password_that_the_member_has_learned_since() {
    let (mut member, mut lagging) = (with_users(), with_users());
    let now = |member: &Member| member.shared().auth().read(Auth::revision);
    let predated = |member: &Member, revision: u64| -> Vec<_> {
        let shared = member.shared();
        let predates = |user| shared.auth().read(|it| it.since(user).unwrap().password > revision);
        USERS.into_iter().filter(|user| predates(*user)).collect()
    };
    let before = now(&member);
    apply!(member, auth_user_grant_role, user = "bob", role = "ann");
    assert!(predated(&member, before).is_empty());
    apply!(member, auth_user_delete, name = "ann");
    apply!(member, auth_user_add, name = "ann", hashed_password = "b25l");
    let with_first_password = now(&member);
    apply!(member, auth_user_change_password, name = "ann", hashed_password = "dHdv");
    member.flush();
    lagging.replace(&member).unwrap();
    for member in [&member, &lagging] {
        assert_eq!(predated(member, before), ["ann"]);
        assert_eq!(predated(member, with_first_password), ["ann"]);
        assert!(predated(member, now(member)).is_empty());
    }
}
