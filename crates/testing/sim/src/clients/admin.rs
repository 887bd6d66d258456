//! A client that changes permissions, passwords and users while other clients send requests.

use base::Rng;
use bytes::Bytes;
use node::requests::plan::Entry as _;
use proto::authpb::Permission;
use proto::authpb::permission::Type;
use proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserDeleteRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
    InternalRaftRequest,
};
use store::auth::{Auth, ROOT, password};

/// The user whose permissions change.
pub(crate) const ANN: &str = "ann";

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

/// Stands in for a salted hash, which is never the same twice.
fn hash(rng: &mut Rng) -> String {
    password::encode(&rng.below(u64::MAX).to_be_bytes())
}

pub(crate) fn user(name: &str, rng: &mut Rng) -> InternalRaftRequest {
    let (name, hashed_password) = (name.into(), hash(rng));
    AuthUserAddRequest { name, hashed_password, ..Default::default() }.into_entry()
}

pub(crate) fn new_password(name: &str, rng: &mut Rng) -> InternalRaftRequest {
    let (name, hashed_password) = (name.into(), hash(rng));
    AuthUserChangePasswordRequest { name, hashed_password, ..Default::default() }.into_entry()
}

/// Replaces [`ANN`] by a new user with the same name.
pub(crate) fn replace_ann(roles: &[&str], rng: &mut Rng) -> Vec<InternalRaftRequest> {
    let delete = AuthUserDeleteRequest { name: ANN.into() }.into_entry();
    [delete, user(ANN, rng)].into_iter().chain(roles.iter().map(|role| give(ANN, role))).collect()
}

pub(crate) fn role(name: &str) -> InternalRaftRequest {
    let auth_role_add = Some(AuthRoleAddRequest { name: name.into() });
    InternalRaftRequest { auth_role_add, ..Default::default() }
}

pub(crate) fn give(user: &str, role: &str) -> InternalRaftRequest {
    let grant = AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
    InternalRaftRequest { auth_user_grant_role: Some(grant), ..Default::default() }
}

pub(crate) fn take(user: &str, role: &str) -> InternalRaftRequest {
    let revoke = AuthUserRevokeRoleRequest { name: user.into(), role: role.into() };
    InternalRaftRequest { auth_user_revoke_role: Some(revoke), ..Default::default() }
}

pub(crate) fn permit(role: &str, kind: Type, key: Bytes, range_end: Bytes) -> InternalRaftRequest {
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
        if !auth.is_enabled() && auth.since(ANN).is_some() {
            return vec![enable];
        }
        if !auth.is_enabled() {
            let all = Bytes::from_static(&[0]);
            let permit_all = permit(ALL, Type::Readwrite, all.clone(), all);
            let (root, ann) = (user(ROOT, &mut self.rng), user(ANN, &mut self.rng));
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
        vec![match self.rng.below(28) {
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
            24 => new_password(ROOT, &mut self.rng),
            25 => new_password(ANN, &mut self.rng),
            26.. => return replace_ann(&[ALL, SOME], &mut self.rng),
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
