//! Plans for requests about users, roles, and enabling authentication.
//!
//! Reads are answered from a view after a read index, whereas etcd sends them through its log.

use proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
    AuthRoleGetRequest, AuthRoleGrantPermissionRequest, AuthRoleListRequest,
    AuthRoleRevokePermissionRequest, AuthStatusRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest, AuthenticateRequest,
};
use store::auth::Need;

use super::{Subject, simple_plans};

fn membership<'a>(user: &'a str, role: &'a str) -> Subject<'a> {
    Subject { user, role, ..Subject::default() }
}

simple_plans! {
    // Unlike in etcd, learners serve logins, because a client logs in at the member whose status it
    // asks for. Clients send their outdated token along when they log in again.
    AuthenticateRequest: Propose [Login] + is_for_learners + ignores_credentials,
        |_| Need::Nothing, |it| Subject::user(&it.name);
    AuthEnableRequest: Propose, |_| Need::Root;
    AuthDisableRequest: Propose, |_| Need::Root;
    AuthStatusRequest: ConfirmedView, |_| Need::Nothing;
    AuthUserAddRequest: Propose, |_| Need::Root, |it| Subject::user(&it.name);
    AuthUserDeleteRequest: Propose, |_| Need::Root, |it| Subject::user(&it.name);
    AuthUserChangePasswordRequest: Propose, |_| Need::Root, |it| Subject::user(&it.name);
    AuthUserGrantRoleRequest: Propose, |_| Need::Root, |it| membership(&it.user, &it.role);
    AuthUserRevokeRoleRequest: Propose, |_| Need::Root, |it| membership(&it.name, &it.role);
    AuthUserGetRequest: ConfirmedView, |it| Need::Itself(&it.name), |it| Subject::user(&it.name);
    AuthUserListRequest: ConfirmedView, |_| Need::Root;
    AuthRoleAddRequest: Propose, |_| Need::Root, |it| Subject::role(&it.name);
    AuthRoleDeleteRequest: Propose, |_| Need::Root, |it| Subject::role(&it.role);
    AuthRoleGrantPermissionRequest: Propose, |_| Need::Root, |it| Subject::role(&it.name);
    AuthRoleRevokePermissionRequest: Propose, |_| Need::Root, |it| Subject::role(&it.role);
    AuthRoleGetRequest: ConfirmedView, |it| Need::Role(&it.role), |it| Subject::role(&it.role);
    AuthRoleListRequest: ConfirmedView, |_| Need::Root;
}
