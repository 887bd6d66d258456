//! Users, roles and permissions: their replicated state, and all permission checks.
//!
//! ```text
//!  entries ─► change ─► rows, Auth ◄─ judge ─┬─ apply, by the user in the entry
//!                │                           └─ `node::requests::authorization`
//!                └─► tokens (simple ones) ◄─► table ◄─► other members, `member/tokens`
//! ```
//!
//! *Invariants.*
//! 1. Whether an entry is rejected depends only on the preceding entries and exactly matches etcd's
//!    decision. Members that decided differently would diverge permanently.
//! 2. A user's permissions are merged from the user's roles at the first check after a change.
//!
//! *Absent.* Clear-text passwords, except in entries from etcd 3.4. Signed tokens (see `server`).
//!
//! *Contract.* `server/auth/store.go` and `server/etcdserver/apply/auth.go` of etcd v3.7.

mod apply;
mod change;
mod grants;
pub mod need;
mod order;
pub mod password;
mod ranges;
mod readable;
mod table;
mod tokens;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::num::Wrapping;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base::mutant::{Mutant, is_on};
use base::{LeaseId, mutant};
use bytes::Bytes;
use prost::Message;
use proto::authpb::{self, Permission};

use crate::backend::Tables;
use crate::error::{ApplyError, Damage};
use crate::lease::Lessor;
use crate::schema;
use crate::sync::RwLock;
pub use change::AuthAnswer;
use grants::Grants;
pub use need::{Need, Right};
pub use order::RoleOrder;
pub use readable::Readable;
pub use table::{TABLE_BYTES_MAX, TokenTable};
pub use tokens::{TokenDigest, Tokens};

/// The name of the user that cannot be deleted, and of the role that has every permission.
pub const ROOT: &str = "root";

/// The caller of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Identity<'a> {
    /// The user's name.
    pub user: &'a str,
    /// The auth revision at which the caller was authenticated, or 0 for an anonymous caller.
    pub revision: u64,
}

/// A user and the cache of the user's merged permissions.
struct User {
    row: authpb::User,
    grants: OnceLock<Grants>,
    /// The number of the last change of the user or of the user's roles.
    changed_at: u64,
    since: Since,
}

/// The auth revisions since which this member knows a user, and the user's current password. The
/// database does not record them, so both begin at the revision that was loaded.
#[derive(Clone, Copy)]
pub struct Since {
    /// The revision that added the user.
    pub user: u64,
    /// The revision that set the password.
    pub password: u64,
}

impl Since {
    fn at(revision: u64) -> Self {
        Self { user: revision, password: revision }
    }
}

impl User {
    fn has_role(&self, role: &str) -> bool {
        // Roles are sorted. Use a binary search, as etcd does.
        self.row.roles.binary_search_by(|has| has.as_str().cmp(role)).is_ok()
    }

    fn is_root(&self) -> bool {
        self.has_role(ROOT)
    }
}

/// The replicated auth state: users, roles, and whether authentication is enabled.
pub struct Auth {
    is_enabled: bool,
    was_ever_enabled: bool,
    revision: u64,
    /// The auth revision of the database that this state was loaded from.
    loaded_at: u64,
    /// The users by name, in the same order as in the database.
    users: BTreeMap<Bytes, User>,
    roles: BTreeMap<Bytes, authpb::Role>,
    /// The hash of each role, for [`RoleOrder`].
    role_hashes: BTreeMap<Bytes, Wrapping<u32>>,
    /// The names of the users that have each role.
    holders: BTreeMap<String, BTreeSet<Bytes>>,
    /// The number of the last change, or of the change in progress. It is local to this member.
    changes: u64,
    /// The number of the last change that concerned all users.
    all_changed_at: u64,
}

impl Auth {
    /// Loads the state from the `auth`, `authUsers` and `authRoles` buckets.
    pub(crate) fn load(tables: &Tables) -> Result<Self, Damage> {
        let enabled = tables.get(schema::AUTH, schema::AUTH_ENABLED)?;
        let revision = match tables.get(schema::AUTH, schema::AUTH_REVISION)? {
            None => 1,
            Some(row) => schema::read_number(&row).ok_or_else(|| {
                Damage::row(
                    schema::AUTH,
                    schema::AUTH_REVISION,
                    "the value is not an 8-byte number",
                )
            })?,
        };
        let mut users = Vec::new();
        for (name, row) in tables.bucket_rows(schema::AUTH_USERS)? {
            let user = proto::decode::<authpb::User>(row)
                .map_err(|error| Damage::row(schema::AUTH_USERS, &name, error.to_string()))?;
            users.push((name, user));
        }
        let mut roles = BTreeMap::new();
        for (name, row) in tables.bucket_rows(schema::AUTH_ROLES)? {
            let role = proto::decode::<authpb::Role>(row)
                .map_err(|error| Damage::row(schema::AUTH_ROLES, &name, error.to_string()))?;
            roles.insert(name, role);
        }
        let is_enabled = enabled.as_ref().is_some_and(|row| row[..] == [1]);
        // As in etcd, the first `AuthEnable` creates the row, and nothing deletes it.
        let was_ever_enabled = enabled.is_some();
        mutant!(RestartForgetsDisable, let was_ever_enabled = false);
        let hash = |row: &authpb::Role| order::role_hash(&row.encode_to_vec());
        let mut auth = Self {
            is_enabled,
            was_ever_enabled,
            revision,
            loaded_at: revision,
            users: BTreeMap::new(),
            role_hashes: roles.iter().map(|(name, row)| (name.clone(), hash(row))).collect(),
            roles,
            holders: BTreeMap::new(),
            changes: 0,
            all_changed_at: 0,
        };
        let since = Since::at(revision);
        mutant!(RestartRevivesTokens, let since = Since::at(0));
        users.into_iter().for_each(|(name, row)| auth.insert_user(name, row, since));
        Ok(auth)
    }

    /// Continues with the state of an installed snapshot.
    pub(crate) fn replace(&mut self, mut loaded: Self) {
        for (name, user) in &mut loaded.users {
            // Another password hash may mean that the user was deleted and added again.
            if let Some(known) = self.users.get(name)
                && (known.row.password == user.row.password || is_on(Mutant::SnapshotKeepsTokens))
            {
                user.since = known.since;
            }
        }
        *self = Self { changes: self.changes, all_changed_at: self.changes, ..loaded };
    }

    fn insert_user(&mut self, name: Bytes, row: authpb::User, since: Since) {
        self.remove_user(&name);
        for role in &row.roles {
            self.holders.entry(role.clone()).or_default().insert(name.clone());
        }
        let user = User { row, grants: OnceLock::new(), changed_at: self.changes, since };
        self.users.insert(name, user);
    }

    /// Removes a user, and returns the key of the user's row.
    fn remove_user(&mut self, name: &[u8]) -> Option<Bytes> {
        let (key, user) = self.users.remove_entry(name)?;
        for role in &user.row.roles {
            if let Some(holders) = self.holders.get_mut(role) {
                holders.remove(name);
            }
        }
        Some(key)
    }

    /// Whether a user may have lost permissions since [`AuthState::changes`] returned `changes`.
    pub fn has_changed_for(&self, user: &str, changes: u64) -> bool {
        let has_changed = |user: &User| user.changed_at.max(self.all_changed_at) > changes;
        self.is_enabled && self.user(user).is_none_or(has_changed)
    }

    /// Since when a user and the user's password exist. Older credentials are revoked.
    pub fn since(&self, user: &str) -> Option<Since> {
        self.user(user).map(|user| user.since)
    }

    /// Whether the user of this name at `revision` is known to be deleted. [`Self::since`] also
    /// covers a user who may have been replaced before the state was loaded.
    pub fn is_deleted(&self, user: &str, revision: u64) -> bool {
        self.since(user).is_none_or(|since| since.user > revision.max(self.loaded_at))
    }

    /// Whether authentication is on.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether authentication is on, or was on until root turned it off.
    pub fn was_ever_enabled(&self) -> bool {
        self.was_ever_enabled
    }

    /// The auth revision, which increases with every change of users and roles.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name.as_bytes())
    }

    /// Returns a user's password hash and the current auth revision.
    pub fn password(&self, name: &str) -> Result<(Bytes, u64), ApplyError> {
        if !self.is_enabled {
            return Err(ApplyError::AuthNotEnabled);
        }
        let user = self.user(name).ok_or(ApplyError::AuthFailed)?;
        if self.lacks_password(name) {
            return Err(ApplyError::NoPasswordUser);
        }
        Ok((user.row.password.clone(), self.revision))
    }

    /// A user's password hash, also while authentication is off. It is empty if there is none.
    pub fn hash_of(&self, name: &str) -> Option<Bytes> {
        self.user(name).map(|user| user.row.password.clone())
    }

    /// Whether a user was added without a password.
    pub fn lacks_password(&self, name: &str) -> bool {
        self.user(name).and_then(|user| user.row.options).is_some_and(|it| it.no_password)
    }

    /// The names of all users.
    pub fn users(&self) -> Vec<String> {
        self.users.keys().map(text).collect()
    }

    /// The names of all roles.
    pub fn roles(&self) -> Vec<String> {
        self.roles.keys().map(text).collect()
    }

    /// The roles of a user.
    pub fn roles_of(&self, user: &str) -> Result<Vec<String>, ApplyError> {
        self.user(user).map(|user| user.row.roles.clone()).ok_or(ApplyError::UserNotFound)
    }

    /// The permissions of a role.
    pub fn permissions_of(&self, role: &str) -> Result<Vec<Permission>, ApplyError> {
        let found = self.roles.get(role.as_bytes()).ok_or(ApplyError::RoleNotFound)?;
        if role == ROOT {
            let (perm_type, key) = (authpb::permission::Type::Readwrite as i32, Bytes::new());
            return Ok(vec![Permission { perm_type, key, range_end: Bytes::from_static(&[0]) }]);
        }
        Ok(found.key_permission.clone())
    }

    /// Checks that the caller `who` meets `need`. The checks run in the same order as in etcd.
    pub fn judge(
        &self,
        who: Identity<'_>,
        need: Need<'_>,
        lessor: &Lessor,
    ) -> Result<(), ApplyError> {
        if !self.is_enabled {
            return Ok(());
        }
        match need {
            Need::Nothing => Ok(()),
            Need::User if who.revision == 0 => Err(ApplyError::UserEmpty),
            Need::User => Ok(()),
            Need::Root => self.judge_root(who),
            Need::Keys(right, key, range_end) => self.judge_keys(who, right, key, range_end),
            Need::Leased(right, lease) => self.judge_leased(who, right, lease, lessor),
            Need::AllLeased => {
                let all = lessor.leases();
                all.into_iter()
                    .try_for_each(|lease| self.judge_leased(who, Right::Read, lease, lessor))
            }
            Need::Itself(name) => {
                let is_itself = |name: &str| !name.is_empty() && name == who.user;
                self.judge_root(who)
                    .or_else(|error| if is_itself(name) { Ok(()) } else { Err(error) })
            }
            Need::Role(role) => {
                let has_it = || self.user(who.user).is_some_and(|user| user.has_role(role));
                self.judge_root(who).or_else(|error| if has_it() { Ok(()) } else { Err(error) })
            }
        }
    }

    fn judge_root(&self, who: Identity<'_>) -> Result<(), ApplyError> {
        if who.user.is_empty() {
            return Err(ApplyError::UserEmpty);
        }
        let user = self.user(who.user).ok_or(ApplyError::UserNotFound)?;
        if user.is_root() { Ok(()) } else { Err(ApplyError::PermissionDenied) }
    }

    /// The keys that the caller may read.
    pub fn readable(&self, who: Identity<'_>) -> Result<Readable, ApplyError> {
        if !self.is_enabled {
            return Ok(Readable::ALL);
        }
        let user = self.key_user(who)?;
        Ok(Readable((!user.is_root()).then(|| self.grants(user).readable())))
    }

    /// The user whose permissions decide about the caller's access to keys.
    fn key_user(&self, who: Identity<'_>) -> Result<&User, ApplyError> {
        if who.revision == 0 {
            return Err(ApplyError::UserEmpty);
        }
        if who.revision < self.revision && !is_on(Mutant::HonourOldRevision) {
            return Err(ApplyError::AuthOldRevision);
        }
        self.user(who.user).ok_or(ApplyError::PermissionDenied)
    }

    fn judge_keys(
        &self,
        who: Identity<'_>,
        right: Right,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), ApplyError> {
        let user = self.key_user(who)?;
        if user.is_root() || self.grants(user).allow(right, key, range_end) {
            return Ok(());
        }
        Err(ApplyError::PermissionDenied)
    }

    /// Checks that the caller has `right` for every key attached to a lease.
    fn judge_leased(
        &self,
        who: Identity<'_>,
        right: Right,
        lease: LeaseId,
        lessor: &Lessor,
    ) -> Result<(), ApplyError> {
        if self.judge_root(who).is_ok() {
            return Ok(());
        }
        // Skip each granted range as a whole, so that the cost does not grow with the keys.
        let mut from: &[u8] = &[];
        while let Some(key) = lessor.first_key(lease, from) {
            let grants = self.grants(self.key_user(who)?);
            from = grants.end_around(right, &key).ok_or(ApplyError::PermissionDenied)?;
            if from.is_empty() {
                break;
            }
        }
        Ok(())
    }

    fn grants<'a>(&'a self, user: &'a User) -> &'a Grants {
        user.grants.get_or_init(|| {
            let mut roles = user.row.roles.iter().filter_map(|it| self.roles.get(it.as_bytes()));
            let has_unstable_order = roles.any(|role| order::sorts_unstably(&role.key_permission));
            let mut grants = Grants::merge(self.granted(user));
            grants.has_unstable_order = has_unstable_order;
            grants
        })
    }

    /// The permissions of all of a user's roles, in the order in which etcd iterates over them.
    fn granted<'a>(&'a self, user: &'a User) -> impl Iterator<Item = &'a Permission> {
        let roles = user.row.roles.iter().filter_map(|role| self.roles.get(role.as_bytes()));
        roles.flat_map(|role| &role.key_permission)
    }
}

fn text(name: &Bytes) -> String {
    String::from_utf8_lossy(name).into_owned()
}

/// The current auth state, shared with readers on all threads.
pub struct AuthState {
    auth: RwLock<Auth>,
    // These are std atomics, not `crate::sync` ones. Every entry reads them, so the interleaving
    // tests would otherwise spend most of their time here.
    is_enabled: AtomicBool,
    changes: AtomicU64,
    /// See [`Self::doubt_role_order`].
    is_order_in_doubt: AtomicBool,
}

impl AuthState {
    pub(crate) fn new(auth: Auth) -> Self {
        let is_enabled = AtomicBool::new(auth.is_enabled);
        Self {
            auth: RwLock::new(auth),
            is_enabled,
            changes: AtomicU64::new(0),
            is_order_in_doubt: AtomicBool::new(false),
        }
    }

    /// Whether authentication is on.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Acquire)
    }

    /// The number of auth changes so far. When it changes, callers must be authorized again.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Calls `look` with the current state under a read lock.
    pub fn read<T>(&self, look: impl FnOnce(&Auth) -> T) -> T {
        look(&self.auth.read())
    }

    /// Changes the state under the write lock, which blocks readers.
    pub(crate) fn write<T>(&self, change: impl FnOnce(&mut Auth) -> T) -> T {
        let mut auth = self.auth.write();
        auth.changes += 1;
        let changed = change(&mut auth);
        self.is_enabled.store(auth.is_enabled, Ordering::Release);
        self.changes.store(auth.changes, Ordering::Release);
        changed
    }
}
