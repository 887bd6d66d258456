//! Serves `/v2/auth/users`.

use std::collections::BTreeSet;

use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use store::v2::Code;

use super::{ROOT, Refusal, Role, WriteError, body_about, delete, missing, names, refused, write};
use crate::protocols::v2::access;
use crate::protocols::v2::response::to_json;
use crate::requests::api::Api;

/// A v2 user, in the JSON format of both storage and requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::protocols::v2) struct User {
    pub(in crate::protocols::v2) user: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(in crate::protocols::v2) password: String,
    pub(in crate::protocols::v2) roles: Option<Vec<String>>,
    #[serde(skip_serializing)]
    grant: Option<Vec<String>>,
    #[serde(skip_serializing)]
    revoke: Option<Vec<String>>,
    /// The index at which the user was added.
    #[serde(skip)]
    pub(in crate::protocols::v2) created: u64,
}

fn list_of(names: &Option<Vec<String>>) -> &[String] {
    names.as_deref().unwrap_or_default()
}

impl User {
    /// Whether the user has this role.
    pub(in crate::protocols::v2) fn has(&self, role: &str) -> bool {
        list_of(&self.roles).iter().any(|has| has == role)
    }
}

/// A user as clients see it: with the permissions of each of its roles.
#[derive(Serialize)]
struct WithRoles {
    user: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<Role>,
}

pub(super) fn list(api: &Api) -> String {
    let with_roles = |user: User| {
        let roles = list_of(&user.roles).iter().filter_map(|name| access::role(api, name));
        WithRoles { roles: roles.collect(), user: user.user }
    };
    let names = names(api, "/2/users");
    let users: Vec<_> =
        names.iter().filter_map(|name| access::user(api, name)).map(with_roles).collect();
    // Go writes an empty list as `null`.
    format!("{{\"users\":{}}}\n", to_json(&(!users.is_empty()).then_some(users)))
}

pub(super) async fn serve(
    api: &Api,
    method: &Method,
    body: &[u8],
    name: &str,
) -> Result<(StatusCode, String), Refusal> {
    match *method {
        Method::PUT => {
            let requested = body_about(body, ("User", name), |user: &User| &user.user)?;
            let (code, user) = change(api, requested).await?;
            // The password hash is stored, but never sent to clients.
            Ok((code, to_json(&User { password: String::new(), ..user }) + "\n"))
        }
        Method::DELETE => {
            remove(api, name).await?;
            Ok((StatusCode::OK, String::new()))
        }
        _ => show_one(api, name),
    }
}

fn show_one(api: &Api, name: &str) -> Result<(StatusCode, String), Refusal> {
    let user = access::user(api, name).ok_or_else(|| missing("User", name))?;
    let found = |name: &String| access::role(api, name).ok_or_else(|| missing("Role", name));
    let roles = list_of(&user.roles).iter().map(found).collect::<Result<Vec<_>, _>>()?;
    Ok((StatusCode::OK, to_json(&WithRoles { user: user.user, roles }) + "\n"))
}

/// Creates or updates a user, depending on which fields the request sets.
async fn change(api: &Api, requested: User) -> Result<(StatusCode, User), Refusal> {
    let is_merged = !list_of(&requested.grant).is_empty() || !list_of(&requested.revoke).is_empty();
    let has_roles = !list_of(&requested.roles).is_empty();
    if is_merged && has_roles {
        let text = "User JSON contains both roles and grant/revoke";
        return refused(StatusCode::BAD_REQUEST, text);
    }
    if is_merged {
        return Ok((StatusCode::OK, update(api, requested).await?));
    }
    if has_roles {
        // As in etcd, this creates the user but responds with 200 instead of 201.
        return Ok((StatusCode::OK, create(api, requested).await?));
    }
    match access::user(api, &requested.user) {
        Some(_) => Ok((StatusCode::OK, update(api, requested).await?)),
        None => Ok((StatusCode::CREATED, create(api, requested).await?)),
    }
}

async fn create(api: &Api, mut user: User) -> Result<User, Refusal> {
    if user.user == ROOT && !user.has(ROOT) {
        user.roles.get_or_insert_default().push(ROOT.to_owned());
    }
    if user.password.is_empty() {
        let name = &user.user;
        let text = format!("auth: Cannot create user {name} with an empty password");
        return refused(StatusCode::BAD_REQUEST, text);
    }
    user.password = hash(api, user.password).await?;
    let path = format!("/users/{}", user.user);
    match write(api, &path, to_json(&user), false).await {
        Err(WriteError::Refused(Code::NodeExists)) => {
            refused(StatusCode::CONFLICT, format!("auth: User {} already exists.", user.user))
        }
        written => Ok(written.map(|()| user)?),
    }
}

async fn hash(api: &Api, clear: String) -> Result<String, Refusal> {
    let failed = |_| (StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error".to_owned());
    api.auth.hash_password(clear).await.map_err(failed)
}

async fn update(api: &Api, requested: User) -> Result<User, Refusal> {
    let name = &requested.user;
    let old = access::user(api, name).ok_or_else(|| missing("User", name))?;
    let mut roles = BTreeSet::from_iter(list_of(&old.roles));
    if let Some(role) = list_of(&requested.grant).iter().find(|role| !roles.insert(*role)) {
        let text = format!("auth: Granting duplicate role {role} for user {name}");
        return refused(StatusCode::CONFLICT, text);
    }
    if let Some(role) = list_of(&requested.revoke).iter().find(|role| !roles.remove(*role)) {
        let text = format!("auth: Revoking ungranted role {role} for user {name}");
        return refused(StatusCode::CONFLICT, text);
    }
    let roles: Vec<String> = roles.into_iter().cloned().collect();
    let is_same = requested.password.is_empty() && old.roles.as_ref() == Some(&roles);
    if is_same {
        let text = "auth: User not updated. Use grant/revoke/password to update the user.";
        return refused(StatusCode::BAD_REQUEST, text);
    }
    let password = match requested.password.is_empty() {
        true => old.password,
        false => hash(api, requested.password).await?,
    };
    let user = User { user: old.user, password, roles: Some(roles), ..User::default() };
    write(api, &format!("/users/{}", user.user), to_json(&user), true).await?;
    Ok(user)
}

async fn remove(api: &Api, name: &str) -> Result<(), Refusal> {
    if name == ROOT && access::is_enabled(api) {
        let text = "auth: Cannot delete root user while auth is enabled.";
        return refused(StatusCode::FORBIDDEN, text);
    }
    match delete(api, &format!("/users/{name}")).await {
        Err(WriteError::Refused(Code::KeyNotFound)) => {
            refused(StatusCode::NOT_FOUND, format!("auth: User {name} does not exist"))
        }
        deleted => Ok(deleted?),
    }
}
