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

use super::order::role_hash;
use super::ranges::is_inverted;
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

/// Whether a change increments the auth revision.
type Changed = Result<bool, ApplyError>;

/// The context for applying one log entry that changes auth state.
pub(super) struct Change<'a> {
    pub(super) auth: &'a mut Auth,
    pub(super) table: &'a Memtable,
    pub(super) index: LogIndex,
}

impl Change<'_> {
    /// Applies an auth change. Returns `None` for any other request.
    pub(super) fn run(&mut self, request: &InternalRaftRequest) -> Option<Changed> {
        let changed = if request.auth_enable.is_some() {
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
        };
        if changed == Ok(true) && !is_on(Mutant::LeaveRevisionOfRights) {
            self.auth.revision += 1;
            self.save(schema::AUTH_REVISION, schema::number(self.auth.revision));
        }
        Some(changed)
    }

    fn save(&self, name: &'static [u8], value: Bytes) {
        self.table.put(schema::AUTH, schema::name(name), value);
    }

    fn put_user(&mut self, row: authpb::User) {
        let value = Bytes::from(row.encode_to_vec());
        self.table.put(schema::AUTH_USERS, row.name.clone(), value);
        let known = self.auth.users.get(&row.name);
        let since = known.map_or(Since::at(self.auth.revision + 1), |user| user.since);
        self.auth.insert_user(row.name.clone(), row, since);
    }

    /// Stores a changed role and clears its users' cached permissions, which are rebuilt on demand.
    fn put_role(&mut self, role: &str) {
        let row = &self.auth.roles[role.as_bytes()];
        let encoded = Bytes::from(row.encode_to_vec());
        self.auth.role_hashes.insert(row.name.clone(), role_hash(&encoded));
        self.table.put(schema::AUTH_ROLES, row.name.clone(), encoded);
        for name in self.auth.holders.get(role).into_iter().flatten() {
            let user = self.auth.users.get_mut(name).expect("the holders of a role exist");
            (user.grants, user.changed_at) = (OnceLock::new(), self.auth.changes);
        }
    }

    fn enable(&mut self) -> Changed {
        if self.auth.is_enabled {
            return Ok(false);
        }
        let root = self.auth.user(ROOT).ok_or(ApplyError::RootUserNotExist)?;
        if !root.is_root() {
            return Err(ApplyError::RootRoleNotExist);
        }
        self.save(schema::AUTH_ENABLED, Bytes::from_static(&[1]));
        self.auth.is_enabled = true;
        self.auth.all_changed_at = self.auth.changes;
        self.auth.was_ever_enabled = true;
        Ok(false)
    }

    fn disable(&mut self) -> Changed {
        if self.auth.is_enabled {
            self.save(schema::AUTH_ENABLED, Bytes::from_static(&[0]));
        }
        Ok(std::mem::take(&mut self.auth.is_enabled))
    }

    /// Returns the password hash to store. Only etcd before 3.5 logs passwords in clear text.
    fn hashed(&self, name: &str, clear: &str, hashed: &str) -> Result<Bytes, ApplyError> {
        if !clear.is_empty() && hashed.is_empty() {
            return password::hash_old(clear, name, self.index).ok_or(ApplyError::NoPasswordUser);
        }
        password::decode(hashed).ok_or(ApplyError::NoPasswordUser)
    }

    fn add_user(&mut self, request: &AuthUserAddRequest) -> Changed {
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
        Ok(true)
    }

    fn delete_user(&mut self, name: &str) -> Changed {
        if self.auth.is_enabled && name == ROOT {
            return Err(ApplyError::InvalidAuthManagement);
        }
        let key = self.auth.remove_user(name.as_bytes()).ok_or(ApplyError::UserNotFound)?;
        self.table.delete(schema::AUTH_USERS, key);
        Ok(true)
    }

    /// Returns a copy of a user's row for modification.
    fn user(&self, name: &str) -> Result<authpb::User, ApplyError> {
        self.auth.user(name).map(|user| user.row.clone()).ok_or(ApplyError::UserNotFound)
    }

    fn change_password(&mut self, request: &AuthUserChangePasswordRequest) -> Changed {
        let AuthUserChangePasswordRequest { name, password, hashed_password } = request;
        let mut user = self.user(name)?;
        user.password = match user.options {
            Some(UserAddOptions { no_password: true }) => Bytes::new(),
            _ => self.hashed(name, password, hashed_password)?,
        };
        self.put_user(user);
        let user = self.auth.users.get_mut(name.as_bytes()).expect("the user was just stored");
        user.since.password = self.auth.revision + 1;
        Ok(true)
    }

    fn grant_role(&mut self, name: &str, role: &str) -> Changed {
        let mut user = self.user(name)?;
        if role != ROOT && !self.auth.roles.contains_key(role.as_bytes()) {
            return Err(ApplyError::RoleNotFound);
        }
        let has = |has: &String| has.as_str().cmp(role);
        let Err(position) = user.roles.binary_search_by(has) else { return Ok(false) };
        user.roles.insert(position, role.to_owned());
        self.put_user(user);
        Ok(true)
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Changed {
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
        Ok(true)
    }

    fn add_role(&mut self, name: &str) -> Changed {
        if name.is_empty() {
            return Err(ApplyError::RoleEmpty);
        }
        if self.auth.roles.contains_key(name.as_bytes()) {
            return Err(ApplyError::RoleExists);
        }
        let key = Bytes::copy_from_slice(name.as_bytes());
        self.auth.roles.insert(key.clone(), authpb::Role { name: key, key_permission: Vec::new() });
        self.put_role(name);
        Ok(true)
    }

    fn delete_role(&mut self, name: &str) -> Changed {
        if self.auth.is_enabled && name == ROOT {
            return Err(ApplyError::InvalidAuthManagement);
        }
        let removed = self.auth.roles.remove_entry(name.as_bytes());
        let (key, _) = removed.ok_or(ApplyError::RoleNotFound)?;
        self.auth.role_hashes.remove(&key);
        self.table.delete(schema::AUTH_ROLES, key);
        for holder in self.auth.holders.remove(name).unwrap_or_default() {
            let mut user = self.auth.users[&holder].row.clone();
            user.roles.retain(|has| has != name);
            self.put_user(user);
        }
        Ok(true)
    }

    fn role(&mut self, name: &str) -> Result<&mut authpb::Role, ApplyError> {
        self.auth.roles.get_mut(name.as_bytes()).ok_or(ApplyError::RoleNotFound)
    }

    fn grant(&mut self, request: &AuthRoleGrantPermissionRequest) -> Changed {
        let permission = request.perm.as_ref().ok_or(ApplyError::PermissionNotGiven)?;
        let Permission { key, range_end, perm_type } = permission;
        if key.is_empty() || is_inverted(key, range_end) {
            return Err(ApplyError::InvalidAuthManagement);
        }
        let permissions = &mut self.role(&request.name)?.key_permission;
        let position = permissions.partition_point(|has| has.key < *key);
        match permissions.get_mut(position) {
            Some(has) if has.key == *key && has.range_end == *range_end => {
                has.perm_type = *perm_type
            }
            // Insert after the permissions with the same key. etcd re-sorts the list, which may
            // give another order: see `super::order`.
            _ => {
                let position = permissions.partition_point(|has| has.key <= *key);
                permissions.insert(position, permission.clone());
            }
        }
        self.put_role(&request.name);
        Ok(true)
    }

    fn revoke(&mut self, request: &AuthRoleRevokePermissionRequest) -> Changed {
        let role = self.role(&request.role)?;
        let before = role.key_permission.len();
        role.key_permission
            .retain(|has| has.key != request.key || has.range_end != request.range_end);
        if role.key_permission.len() == before {
            return Err(ApplyError::PermissionNotGranted);
        }
        self.put_role(&request.role);
        Ok(true)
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
