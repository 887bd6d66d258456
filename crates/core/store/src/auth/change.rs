//! Applies changes to users and roles, and enables or disables authentication.
//!
//! *Invariants.* Every effective change increments the auth revision, except enabling
//! authentication. The stored rows are byte for byte the same as etcd's.

use std::sync::OnceLock;

use base::LogIndex;
use base::mutant::{Mutant, is_on};
use bytes::Bytes;
use prost::Message;
use proto::authpb::{self, Permission, UserAddOptions};
use proto::etcdserverpb::{
    AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, InternalAuthenticateRequest, InternalRaftRequest,
};

use super::ranges::is_open;
use super::{Auth, ROOT, Since, password};
use crate::backend::Memtable;
use crate::error::ApplyError;
use crate::schema;

/// The result of a request about users and roles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthAnswer {
    /// The change was applied.
    Done,
    /// A user has logged in.
    LoggedIn {
        /// The name of the user.
        user: String,
        /// The user's simple token. Unused if the server issues signed tokens.
        token: String,
        /// The auth revision at the time of the login.
        revision: u64,
    },
}

/// The effect of a change on existing tokens.
pub(super) enum TokenEffect<'a> {
    /// All tokens stay valid.
    Valid,
    /// The tokens of this user become invalid.
    RevokeUser(&'a str),
    /// All tokens become invalid.
    RevokeAll,
}

type Changed<'a> = Result<TokenEffect<'a>, ApplyError>;

/// The context for applying one log entry that changes auth state.
pub(super) struct Change<'a> {
    pub(super) auth: &'a mut Auth,
    pub(super) table: &'a Memtable,
    pub(super) index: LogIndex,
}

impl Change<'_> {
    /// Applies an auth change. Returns `None` for any other request.
    pub(super) fn run<'r>(&mut self, request: &'r InternalRaftRequest) -> Option<Changed<'r>> {
        Some(if request.auth_enable.is_some() {
            self.enable()
        } else if request.auth_disable.is_some() {
            self.disable()
        } else if let Some(request) = &request.auth_user_add {
            self.add_user(request)
        } else if let Some(request) = &request.auth_user_delete {
            self.delete_user(&request.name)
        } else if let Some(request) = &request.auth_user_change_password {
            self.change_password(request)
        } else if let Some(request) = &request.auth_user_grant_role {
            self.grant_role(&request.user, &request.role)
        } else if let Some(request) = &request.auth_user_revoke_role {
            self.revoke_role(&request.name, &request.role)
        } else if let Some(request) = &request.auth_role_add {
            self.add_role(&request.name)
        } else if let Some(request) = &request.auth_role_delete {
            self.delete_role(&request.role)
        } else if let Some(request) = &request.auth_role_grant_permission {
            self.grant(request)
        } else if let Some(request) = &request.auth_role_revoke_permission {
            self.revoke(request)
        } else {
            return None;
        })
    }

    fn save(&self, name: &'static [u8], value: Bytes) {
        self.table.put(schema::AUTH, schema::name(name), value);
    }

    fn bump_revision(&mut self) {
        if is_on(Mutant::LeaveRevisionOfRights) {
            return;
        }
        self.auth.revision += 1;
        self.save(schema::AUTH_REVISION, schema::number(self.auth.revision));
    }

    fn put_user(&mut self, row: authpb::User) {
        let value = Bytes::from(row.encode_to_vec());
        self.table.put(schema::AUTH_USERS, row.name.clone(), value);
        let next = self.auth.revision + 1;
        let since = match self.auth.users.get(&row.name) {
            None => Since::at(next),
            Some(user) if user.row.password == row.password => user.since,
            Some(user) => Since { password: next, ..user.since },
        };
        self.auth.insert_user(row.name.clone(), row, since);
    }

    /// Stores a role and clears its users' cached permissions, which are rebuilt on demand.
    fn put_role(&mut self, row: authpb::Role) {
        self.table.put(schema::AUTH_ROLES, row.name.clone(), Bytes::from(row.encode_to_vec()));
        for name in self.auth.holders.get(&super::text(&row.name)).into_iter().flatten() {
            let user = self.auth.users.get_mut(name).expect("the holders of a role exist");
            (user.grants, user.changed_at) = (OnceLock::new(), self.auth.changes);
        }
        self.auth.roles.insert(row.name.clone(), row);
    }

    fn enable<'r>(&mut self) -> Changed<'r> {
        if self.auth.is_enabled {
            return Ok(TokenEffect::Valid);
        }
        let root = self.auth.user(ROOT).ok_or(ApplyError::RootUserNotExist)?;
        if !root.is_root() {
            return Err(ApplyError::RootRoleNotExist);
        }
        self.save(schema::AUTH_ENABLED, Bytes::from_static(&[1]));
        self.auth.is_enabled = true;
        self.auth.all_changed_at = self.auth.changes;
        self.auth.was_ever_enabled = true;
        Ok(TokenEffect::RevokeAll)
    }

    fn disable<'r>(&mut self) -> Changed<'r> {
        if self.auth.is_enabled {
            self.save(schema::AUTH_ENABLED, Bytes::from_static(&[0]));
            self.bump_revision();
            self.auth.is_enabled = false;
        }
        Ok(TokenEffect::RevokeAll)
    }

    /// Returns the password hash to store. Only etcd before 3.5 logs passwords in clear text.
    fn hashed(&self, name: &str, clear: &str, hashed: &str) -> Result<Bytes, ApplyError> {
        if !clear.is_empty() && hashed.is_empty() {
            return password::hash_old(clear, name, self.index).ok_or(ApplyError::NoPasswordUser);
        }
        password::decode(hashed).ok_or(ApplyError::NoPasswordUser)
    }

    fn add_user<'r>(&mut self, request: &'r AuthUserAddRequest) -> Changed<'r> {
        let AuthUserAddRequest { name, password, options, hashed_password } = request;
        if name.is_empty() {
            return Err(ApplyError::UserEmpty);
        }
        if self.auth.user(name).is_some() {
            return Err(ApplyError::UserExists);
        }
        let options = options.unwrap_or(UserAddOptions { no_password: false });
        let password = match options.no_password {
            true => Bytes::new(),
            false => self.hashed(name, password, hashed_password)?,
        };
        let name = Bytes::copy_from_slice(name.as_bytes());
        let options = Some(options);
        self.put_user(authpb::User { name, password, options, roles: Vec::new() });
        self.bump_revision();
        Ok(TokenEffect::Valid)
    }

    fn delete_user<'r>(&mut self, name: &'r str) -> Changed<'r> {
        if self.auth.is_enabled && name == ROOT {
            return Err(ApplyError::InvalidAuthManagement);
        }
        let key = self.auth.remove_user(name.as_bytes()).ok_or(ApplyError::UserNotFound)?;
        self.table.delete(schema::AUTH_USERS, key);
        self.bump_revision();
        Ok(TokenEffect::RevokeUser(name))
    }

    /// Returns a copy of a user's row for modification.
    fn user(&self, name: &str) -> Result<authpb::User, ApplyError> {
        self.auth.user(name).map(|user| user.row.clone()).ok_or(ApplyError::UserNotFound)
    }

    fn change_password<'r>(&mut self, request: &'r AuthUserChangePasswordRequest) -> Changed<'r> {
        let AuthUserChangePasswordRequest { name, password, hashed_password } = request;
        let mut user = self.user(name)?;
        user.password = match user.options {
            Some(UserAddOptions { no_password: true }) => Bytes::new(),
            _ => self.hashed(name, password, hashed_password)?,
        };
        self.put_user(user);
        self.bump_revision();
        Ok(TokenEffect::RevokeUser(name))
    }

    fn grant_role<'r>(&mut self, name: &str, role: &str) -> Changed<'r> {
        let mut user = self.user(name)?;
        if role != ROOT && !self.auth.roles.contains_key(role.as_bytes()) {
            return Err(ApplyError::RoleNotFound);
        }
        let has = |has: &String| has.as_str().cmp(role);
        if let Err(position) = user.roles.binary_search_by(has) {
            user.roles.insert(position, role.to_owned());
            self.put_user(user);
            self.bump_revision();
        }
        Ok(TokenEffect::Valid)
    }

    fn revoke_role<'r>(&mut self, name: &str, role: &str) -> Changed<'r> {
        if self.auth.is_enabled && name == ROOT && role == ROOT {
            return Err(ApplyError::InvalidAuthManagement);
        }
        let mut user = self.user(name)?;
        let before = user.roles.len();
        user.roles.retain(|has| has != role);
        if user.roles.len() == before {
            return Err(ApplyError::RoleNotGranted);
        }
        self.put_user(user);
        self.bump_revision();
        Ok(TokenEffect::Valid)
    }

    fn add_role<'r>(&mut self, name: &str) -> Changed<'r> {
        if name.is_empty() {
            return Err(ApplyError::RoleEmpty);
        }
        if self.auth.roles.contains_key(name.as_bytes()) {
            return Err(ApplyError::RoleExists);
        }
        let name = Bytes::copy_from_slice(name.as_bytes());
        self.put_role(authpb::Role { name, key_permission: Vec::new() });
        self.bump_revision();
        Ok(TokenEffect::Valid)
    }

    fn delete_role<'r>(&mut self, name: &str) -> Changed<'r> {
        if self.auth.is_enabled && name == ROOT {
            return Err(ApplyError::InvalidAuthManagement);
        }
        let removed = self.auth.roles.remove_entry(name.as_bytes());
        let (key, _) = removed.ok_or(ApplyError::RoleNotFound)?;
        self.table.delete(schema::AUTH_ROLES, key);
        for holder in self.auth.holders.remove(name).unwrap_or_default() {
            let mut user = self.auth.users[&holder].row.clone();
            user.roles.retain(|has| has != name);
            self.put_user(user);
        }
        self.bump_revision();
        Ok(TokenEffect::Valid)
    }

    fn role(&self, name: &str) -> Result<authpb::Role, ApplyError> {
        self.auth.roles.get(name.as_bytes()).cloned().ok_or(ApplyError::RoleNotFound)
    }

    fn grant<'r>(&mut self, request: &AuthRoleGrantPermissionRequest) -> Changed<'r> {
        let permission = request.perm.as_ref().ok_or(ApplyError::PermissionNotGiven)?;
        let Permission { key, range_end, perm_type } = permission;
        let is_valid = range_end.is_empty() || key < range_end || is_open(range_end);
        if key.is_empty() || !is_valid {
            return Err(ApplyError::InvalidAuthManagement);
        }
        let mut role = self.role(&request.name)?;
        let permissions = &mut role.key_permission;
        let position = permissions.partition_point(|has| has.key < *key);
        match permissions.get_mut(position) {
            Some(has) if has.key == *key && has.range_end == *range_end => {
                has.perm_type = *perm_type
            }
            // Insert after the permissions with the same key. etcd re-sorts the list, which gives
            // the same order except for roles with 13 to 49 permissions (docs/decisions/031).
            _ => {
                let position = permissions.partition_point(|has| has.key <= *key);
                permissions.insert(position, permission.clone());
            }
        }
        self.put_role(role);
        self.bump_revision();
        Ok(TokenEffect::Valid)
    }

    fn revoke<'r>(&mut self, request: &AuthRoleRevokePermissionRequest) -> Changed<'r> {
        let mut role = self.role(&request.role)?;
        let before = role.key_permission.len();
        role.key_permission
            .retain(|has| has.key != request.key || has.range_end != request.range_end);
        if role.key_permission.len() == before {
            return Err(ApplyError::PermissionNotGranted);
        }
        self.put_role(role);
        self.bump_revision();
        Ok(TokenEffect::Valid)
    }
}

impl Auth {
    /// Issues a token for a user whose password the proposer has checked. As in etcd, the token
    /// contains the index of the preceding log entry.
    pub(super) fn log_in(
        &self,
        request: &InternalAuthenticateRequest,
        index: LogIndex,
    ) -> Result<AuthAnswer, ApplyError> {
        let (_, revision) = self.password(&request.name).map_err(|error| match error {
            ApplyError::NoPasswordUser => ApplyError::AuthFailed,
            other => other,
        })?;
        let token = format!("{}.{}", request.simple_token, index.0.saturating_sub(1));
        Ok(AuthAnswer::LoggedIn { user: request.name.clone(), token, revision })
    }
}
