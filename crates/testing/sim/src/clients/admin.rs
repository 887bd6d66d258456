//! A client that grants and revokes permissions while other clients send requests.

use base::Rng;
use bytes::Bytes;
use proto::authpb::permission::Type;
use proto::authpb::{Permission, UserAddOptions};
use proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest, InternalRaftRequest,
};
use store::auth::{Auth, ROOT};

/// The user whose permissions change.
pub(super) const ANN: &str = "ann";

/// The role with all permissions, and the role with a few.
const ALL: &str = "all";
const SOME: &str = "some";

/// One in this many requests is followed by an auth change.
const CHANGE_ONE_IN: u64 = 10;

/// Changes users and roles.
pub(super) struct Admin {
    /// A separate generator, so that the other random choices do not depend on auth.
    rng: Rng,
    keys: u64,
}

fn user(name: &str) -> InternalRaftRequest {
    let options = Some(UserAddOptions { no_password: true });
    let add = AuthUserAddRequest { name: name.into(), options, ..Default::default() };
    InternalRaftRequest { auth_user_add: Some(add), ..Default::default() }
}

fn role(name: &str) -> InternalRaftRequest {
    let auth_role_add = Some(AuthRoleAddRequest { name: name.into() });
    InternalRaftRequest { auth_role_add, ..Default::default() }
}

fn give(user: &str, role: &str) -> InternalRaftRequest {
    let grant = AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
    InternalRaftRequest { auth_user_grant_role: Some(grant), ..Default::default() }
}

fn take(user: &str, role: &str) -> InternalRaftRequest {
    let revoke = AuthUserRevokeRoleRequest { name: user.into(), role: role.into() };
    InternalRaftRequest { auth_user_revoke_role: Some(revoke), ..Default::default() }
}

fn permit(role: &str, kind: Type, key: Bytes, range_end: Bytes) -> InternalRaftRequest {
    let perm = Some(Permission { perm_type: kind as i32, key, range_end });
    let grant = AuthRoleGrantPermissionRequest { name: role.into(), perm };
    InternalRaftRequest { auth_role_grant_permission: Some(grant), ..Default::default() }
}

impl Admin {
    pub(super) fn new(seed: u64, keys: u64) -> Self {
        Self { rng: Rng::new(seed), keys }
    }

    /// Returns the next auth changes, if any, for a member with this auth state.
    pub(super) fn next(&mut self, auth: &Auth) -> Vec<InternalRaftRequest> {
        if !self.rng.one_in(CHANGE_ONE_IN) {
            return Vec::new();
        }
        let enable =
            InternalRaftRequest { auth_enable: Some(AuthEnableRequest {}), ..Default::default() };
        if !auth.is_enabled() && auth.has_user(ANN) {
            return vec![enable];
        }
        if !auth.is_enabled() {
            let all = Bytes::from_static(&[0]);
            let permit_all = permit(ALL, Type::Readwrite, all.clone(), all);
            let (root, ann) = (user(ROOT), user(ANN));
            return vec![
                root,
                role(ROOT),
                give(ROOT, ROOT),
                ann,
                role(ALL),
                role(SOME),
                permit_all,
                give(ANN, ALL),
                give(ANN, SOME),
                enable,
            ];
        }
        let (one, two) = (self.key(), self.key());
        let (key, range_end) = match self.rng.one_in(2) {
            true => (one, Bytes::new()),
            false => (one.clone().min(two.clone()), one.max(two)),
        };
        vec![match self.rng.below(24) {
            0 => {
                let auth_disable = Some(AuthDisableRequest {});
                InternalRaftRequest { auth_disable, ..Default::default() }
            }
            1..5 => take(ANN, ALL),
            5..12 => give(ANN, ALL),
            12..16 => {
                let revoke = AuthRoleRevokePermissionRequest { role: SOME.into(), key, range_end };
                let auth_role_revoke_permission = Some(revoke);
                InternalRaftRequest { auth_role_revoke_permission, ..Default::default() }
            }
            kind => {
                let kind = [Type::Read, Type::Write, Type::Readwrite][kind as usize % 3];
                permit(SOME, kind, key, range_end)
            }
        }]
    }

    fn key(&mut self) -> Bytes {
        format!("key/{:02}", self.rng.below(self.keys)).into()
    }
}
