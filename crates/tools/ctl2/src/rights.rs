//! Sends the requests that manage users and roles.
//!
//! *Contract.* `client/auth_user.go` and `client/auth_role.go` of etcd v3.4.

use cli::failure::Outcome;
use cli::output::print;
use hyper::Method;
use net::http1::FullResponse as Response;
use serde::{Deserialize, Serialize};
use v2_client::Request;

use super::client::Client;
use super::command::Call;
use super::error::Error;
use super::members::{expect, json, refusal};

/// Connects for a command that takes exactly one name, and returns that name. `missing` is the
/// error for any other number of arguments.
pub(super) async fn connect_for_name(call: &Call, missing: &str) -> Outcome<(Client, String)> {
    let [name] = call.exactly(missing)?;
    Ok((Client::connect(call).await.inspect(Client::show_endpoints)?, name))
}

/// Connects for a command that takes no arguments.
pub(super) async fn connect(call: &Call) -> Outcome<Client> {
    Client::connect(call).await.inspect(Client::show_endpoints)
}

/// Prints one name per line.
pub(super) fn print_names(names: &[String]) -> Outcome {
    let lines: String = names.iter().map(|name| format!("{name}\n")).collect();
    print(lines.as_bytes())
}

/// The body of a request that creates or changes a user.
#[derive(Default, Serialize)]
pub(super) struct UserChange<'a> {
    pub(super) user: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) password: &'a str,
    /// Always `None`, because the server treats a request with a role list as a creation.
    pub(super) roles: Option<Vec<String>>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub(super) grant: &'a [String],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub(super) revoke: &'a [String],
}

/// A user as the server returns it. The roles are full objects for a single user, and otherwise
/// names.
#[derive(Deserialize)]
pub(super) struct User {
    #[serde(default)]
    pub(super) user: String,
    #[serde(default)]
    pub(super) roles: Option<Vec<RoleOfUser>>,
}

#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum RoleOfUser {
    Name(String),
    Full(Role),
}

/// A role and its permissions. `grant` and `revoke` are set only in a request for a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    pub(super) role: String,
    pub(super) permissions: Permissions,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) grant: Option<Permissions>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) revoke: Option<Permissions>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Permissions {
    pub(super) kv: Paths,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Paths {
    pub(super) read: Option<Vec<String>>,
    pub(super) write: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Users {
    users: Option<Vec<User>>,
}

#[derive(Deserialize)]
struct Roles {
    roles: Option<Vec<Role>>,
}

/// Builds a request for a user or a role. `kind` is `users` or `roles`.
fn request_for(method: Method, kind: &str, name: &str) -> Request {
    Request::new(method, format!("/v2/auth/{kind}/{name}").trim_end_matches('/'))
}

/// Sends a request, and converts any status other than 200 and 201 to an error.
async fn accepted(client: &mut Client, request: &Request) -> Result<Response, Error> {
    let response = client.send(request).await?;
    if matches!(response.status, 200 | 201) { Ok(response) } else { Err(refusal(&response)) }
}

/// Enables or disables authentication.
pub(super) async fn switch(client: &mut Client, is_on: bool) -> Result<(), Error> {
    let method = if is_on { Method::PUT } else { Method::DELETE };
    accepted(client, &Request::new(method, "/v2/auth/enable")).await.map(drop)
}

/// Fetches the names of all users.
pub(super) async fn users(client: &mut Client) -> Result<Vec<String>, Error> {
    let response = accepted(client, &request_for(Method::GET, "users", "")).await?;
    let found = json::<Users>(&response.body)?.users.unwrap_or_default();
    Ok(found.into_iter().map(|user| user.user).collect())
}

/// Fetches the names of all roles.
pub(super) async fn roles(client: &mut Client) -> Result<Vec<String>, Error> {
    let response = expect(client.send(&request_for(Method::GET, "roles", "")).await?, &[200])?;
    let found = json::<Roles>(&response.body)?.roles.unwrap_or_default();
    Ok(found.into_iter().map(|role| role.role).collect())
}

/// Fetches one role.
pub(super) async fn role(client: &mut Client, name: &str) -> Result<Role, Error> {
    json(&accepted(client, &request_for(Method::GET, "roles", name)).await?.body)
}

/// Fetches one user.
pub(super) async fn user(client: &mut Client, name: &str) -> Result<User, Error> {
    json(&accepted(client, &request_for(Method::GET, "users", name)).await?.body)
}

/// Creates or changes a user, and returns whether the user was created.
pub(super) async fn put_user(client: &mut Client, change: &UserChange<'_>) -> Result<bool, Error> {
    let request = request_for(Method::PUT, "users", change.user).json(change);
    Ok(accepted(client, &request).await?.status == 201)
}

/// Creates or changes a role, and returns the resulting role.
pub(super) async fn put_role(client: &mut Client, change: &Role) -> Result<Role, Error> {
    let request = request_for(Method::PUT, "roles", &change.role).json(change);
    json(&accepted(client, &request).await?.body)
}

/// Removes a user or a role.
pub(super) async fn remove(client: &mut Client, kind: &str, name: &str) -> Result<(), Error> {
    accepted(client, &request_for(Method::DELETE, kind, name)).await.map(drop)
}
