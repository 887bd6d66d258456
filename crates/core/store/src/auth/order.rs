//! Keeps the order of a role's permissions from changing what an entry does.
//!
//! etcd sorts permissions by their start key with an unstable sort, and Quorate keeps their order.
//! Healthy members can therefore list equal start keys differently, and the digest ignores that.
//! Two things depend on the order, and applying must go on doing them as etcd does:
//!
//! - A grant replaces a permission only if that is the first with its start key. Otherwise the
//!   grant is listed again, and the old rights remain.
//! - The check of an inverted range depends on the shape of [`super::tree`].
//!
//! *Invariants.*
//! 1. While the order may differ between members, the proposer sends only entries whose result does
//!    not depend on it. Decision 111 lists the exceptions.
//! 2. After a grant, its range has no other right in the role. The proposer sees to that.

use std::num::Wrapping;
use std::sync::atomic::Ordering;

use crc32c::crc32c;
use proto::authpb::Permission;
use proto::authpb::permission::Type;
use proto::etcdserverpb::{AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest};
use serde::{Deserialize, Serialize};

use super::ranges::is_inverted;
use super::{Auth, AuthState, Need};

/// Go sorts up to this many elements by insertion, which keeps their order.
const SORTED_STABLY: usize = 12;

/// A hash of all roles that depends on the order and the repetitions of their permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleOrder {
    auth_revision: u64,
    hash: u32,
}

/// The share of one encoded role in [`RoleOrder`].
pub(super) fn role_hash(role: &[u8]) -> Wrapping<u32> {
    Wrapping(crc32c(role))
}

/// Whether etcd's sort may have given these permissions another order on another member.
pub(super) fn sorts_unstably(permissions: &[Permission]) -> bool {
    permissions.len() > SORTED_STABLY && permissions.windows(2).any(|it| it[0].key == it[1].key)
}

impl AuthState {
    /// This member's order, for its peers.
    pub fn role_order(&self) -> RoleOrder {
        let hash = |auth: &Auth| auth.role_hashes.values().sum::<Wrapping<u32>>().0;
        self.read(|auth| RoleOrder { auth_revision: auth.revision, hash: hash(auth) })
    }

    /// Puts the order of every role in doubt, until all other members have told an equal one. A
    /// difference outlives the size of the role that caused it, so only that comparison shows it.
    pub fn doubt_role_order(&self) {
        self.is_order_in_doubt.store(true, Ordering::Relaxed);
    }

    /// Notes the orders of all other members; `None` for a member that has not answered.
    pub fn compare_role_orders(&self, peers: &[Option<RoleOrder>]) {
        let own = self.role_order();
        let differs = |peer: &RoleOrder| peer.auth_revision == own.auth_revision && *peer != own;
        if peers.iter().flatten().any(differs) {
            self.doubt_role_order();
        } else if peers.iter().all(|peer| *peer == Some(own)) {
            self.is_order_in_doubt.store(false, Ordering::Relaxed);
        }
    }

    /// The revocation to propose before `grant`, if the grant alone could have different results,
    /// or would leave a right that it takes away.
    pub fn revocation_before(
        &self,
        grant: &AuthRoleGrantPermissionRequest,
    ) -> Option<AuthRoleRevokePermissionRequest> {
        let granted = grant.perm.as_ref()?;
        let Permission { key, range_end, .. } = granted;
        // Old releases of etcd stored ranges that cannot be granted again.
        let is_valid = !key.is_empty() && !is_inverted(key, range_end);
        let is_needed = |auth: &Auth| {
            let Some(role) = auth.roles.get(grant.name.as_bytes()) else { return false };
            let same_start = || role.key_permission.iter().filter(|has| has.key == *key);
            let may_differ = self.is_order_in_doubt.load(Ordering::Relaxed)
                || role.key_permission.len() > SORTED_STABLY;
            // A grant of the present rights at most lists them again, which the digest ignores.
            let changes = |has: &Permission| has.range_end == *range_end && has != granted;
            if may_differ {
                // The only permission with its start key is the first in every order.
                return same_start().count() > 1 && same_start().any(changes);
            }
            // The grant replaces only the first. The others do no harm beside all rights.
            granted.perm_type != Type::Readwrite as i32 && same_start().skip(1).any(changes)
        };
        (is_valid && self.read(is_needed)).then(|| {
            let (key, range_end) = (key.clone(), range_end.clone());
            AuthRoleRevokePermissionRequest { role: grant.name.clone(), key, range_end }
        })
    }

    /// Whether members could disagree on whether `user` meets `need`. `auth` is the locked state.
    #[inline]
    pub fn may_disagree(&self, auth: &Auth, user: &str, need: Need<'_>) -> bool {
        matches!(need, Need::Keys(_, key, range_end) if is_inverted(key, range_end))
            && auth.user(user).filter(|user| !user.is_root()).is_some_and(|user| {
                self.is_order_in_doubt.load(Ordering::Relaxed)
                    || auth.grants(user).has_unstable_order
            })
    }
}
