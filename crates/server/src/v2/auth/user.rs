//! Serves `/v2/auth/users`.

use std::collections::BTreeSet;

use http::{Method, StatusCode};
use serde::Deserialize;
use store::v2::Code;

use super::{ROOT, Refusal, Role, WriteError, body_about, delete, names, refused, write};
use crate::pipeline::Permit;
use crate::v2::response::show_list;
use crate::v2::{Call, access};

/// A v2 user, in the JSON format of both storage and requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(in crate::v2) struct User {
    pub(in crate::v2) user: String,
    pub(in crate::v2) password: String,
    pub(in crate::v2) roles: Option<Vec<String>>,
    grant: Option<Vec<String>>,
    revoke: Option<Vec<String>>,
}

fn list_of(names: &Option<Vec<String>>) -> &[String] {
    names.as_deref().unwrap_or_default()
}

impl User {
    /// Whether the user has this role.
    pub(in crate::v2) fn has(&self, role: &str) -> bool {
        list_of(&self.roles).iter().any(|has| has == role)
    }

    /// Formats the user as JSON. The password hash is included for storage, but not for clients.
    fn show(&self, with_password: bool) -> String {
        let mut out = "{\"user\":".to_owned();
        base::go::json_string(&mut out, &self.user);
        if with_password && !self.password.is_empty() {
            out.push_str(",\"password\":");
            base::go::json_string(&mut out, &self.password);
        }
        out.push_str(",\"roles\":");
        show_list(&mut out, self.roles.as_deref());
        out.push('}');
        out
    }
}

/// Formats a user as JSON, with the permissions of each of its roles.
fn show_with_roles(user: &User, roles: &[Role]) -> String {
    let mut out = "{\"user\":".to_owned();
    base::go::json_string(&mut out, &user.user);
    if !roles.is_empty() {
        let roles: Vec<_> = roles.iter().map(Role::show).collect();
        out.push_str(&format!(",\"roles\":[{}]", roles.join(",")));
    }
    out + "}"
}

pub(super) fn list(api: &Permit) -> String {
    let users: Vec<_> =
        names(api, "/2/users").iter().filter_map(|name| access::user(api, name)).collect();
    if users.is_empty() {
        return "{\"users\":null}\n".to_owned();
    }
    let users = users.iter().map(|user| {
        let roles = list_of(&user.roles).iter().filter_map(|name| access::role(api, name));
        show_with_roles(user, &roles.collect::<Vec<_>>())
    });
    format!("{{\"users\":[{}]}}\n", users.collect::<Vec<_>>().join(","))
}

pub(super) async fn serve(
    call: &mut Call<'_>,
    api: &Permit,
    name: &str,
) -> Result<(StatusCode, String), Refusal> {
    match *call.request.method() {
        Method::PUT => {
            let requested = body_about(call, ("User", name), |user: &User| &user.user).await?;
            let (code, user) = change(api, requested).await?;
            Ok((code, user.show(false) + "\n"))
        }
        Method::DELETE => {
            remove(api, name).await?;
            Ok((StatusCode::OK, String::new()))
        }
        _ => show_one(api, name),
    }
}

fn show_one(api: &Permit, name: &str) -> Result<(StatusCode, String), Refusal> {
    let missing = |what: &str, name: &str| {
        (StatusCode::NOT_FOUND, format!("auth: {what} {name} does not exist."))
    };
    let user = access::user(api, name).ok_or_else(|| missing("User", name))?;
    let found = |name: &String| access::role(api, name).ok_or_else(|| missing("Role", name));
    let roles = list_of(&user.roles).iter().map(found).collect::<Result<Vec<_>, _>>()?;
    Ok((StatusCode::OK, show_with_roles(&user, &roles) + "\n"))
}

/// Creates or updates a user, depending on which fields the request sets.
async fn change(api: &Permit, requested: User) -> Result<(StatusCode, User), Refusal> {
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

async fn create(api: &Permit, mut user: User) -> Result<User, Refusal> {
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
    match write(api, &path, user.show(true), false).await {
        Err(WriteError::Refused(Code::NodeExists)) => {
            refused(StatusCode::CONFLICT, format!("auth: User {} already exists.", user.user))
        }
        written => Ok(written.map(|()| user)?),
    }
}

async fn hash(api: &Permit, clear: String) -> Result<String, Refusal> {
    let failed = |_| (StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error".to_owned());
    api.auth.hash_password(clear).await.map_err(failed)
}

async fn update(api: &Permit, requested: User) -> Result<User, Refusal> {
    let Some(old) = access::user(api, &requested.user) else {
        return refused(
            StatusCode::NOT_FOUND,
            format!("auth: User {} does not exist.", requested.user),
        );
    };
    let (name, mut roles) = (&requested.user, BTreeSet::from_iter(list_of(&old.roles)));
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
    write(api, &format!("/users/{}", user.user), user.show(true), true).await?;
    Ok(user)
}

async fn remove(api: &Permit, name: &str) -> Result<(), Refusal> {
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
