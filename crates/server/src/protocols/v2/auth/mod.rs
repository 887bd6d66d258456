//! Serves `/v2/auth`: manages v2 users and roles, and enables or disables v2 authentication.
//!
//! *Invariants.* Users and roles are stored as keys under `/2` in etcd's format, so the users in an
//! old etcd data directory keep working.
//!
//! *Contract.* `server/etcdserver/api/v2http/client_auth.go` and `v2auth` of etcd v3.4.23.

mod role;
mod user;

use bytes::Bytes;
use grpc::Body;
use grpc::method::Method as Rpc;
use grpc::plain::response as plain;
use http::{Method, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use node::requests::Rejected;
use node::requests::plan::Subject;
use proto::etcdserverpb::Request as Change;
use serde::de::DeserializeOwned;
use store::v2::Code;

use super::access::{self, Permission};
use super::keys::change;
use super::response::{Failure, to_json};
use super::{AUTH, Call, Demand, refuse_method};
use crate::protocols::cluster_header::with_cluster_id;
use crate::requests::api::Api;

pub(super) use role::Role;
pub(super) use user::User;

/// The name of the superuser, and of the role with all permissions.
pub(super) const ROOT: &str = "root";

/// The role of callers without credentials.
pub(super) const GUEST: &str = "guest";

/// The maximum body size of a request about a user or a role.
const BODY_BYTES_MAX: usize = 1 << 20;

/// An HTTP error status and its message.
pub(super) type Refusal = (StatusCode, String);

fn refused<T>(code: StatusCode, text: impl Into<String>) -> Result<T, Refusal> {
    Err((code, text.into()))
}

/// The refusal for a user or role that does not exist.
fn missing(kind: &str, name: &str) -> Refusal {
    (StatusCode::NOT_FOUND, format!("auth: {kind} {name} does not exist."))
}

/// Converts a rejection from the pipeline to an HTTP status and message.
pub(super) fn refusal_of(reason: &Rejected) -> Refusal {
    match reason {
        Rejected::V2PermissionDenied => (StatusCode::UNAUTHORIZED, reason.to_string()),
        Rejected::TooManyRequests => (StatusCode::TOO_MANY_REQUESTS, reason.to_string()),
        Rejected::Other(..) => (StatusCode::SERVICE_UNAVAILABLE, reason.to_string()),
        _ => {
            (StatusCode::UNAUTHORIZED, format!("Insufficient credentials of the v3 API: {reason}"))
        }
    }
}

/// Builds an error response in the JSON format of the auth and members endpoints.
pub(super) fn failure((code, text): Refusal) -> Response<Body> {
    plain::json(code, format!("{{\"message\":{}}}", to_json(&text)))
}

/// Serves a request under `/v2/auth`.
pub(super) async fn serve(call: &mut Call<'_>) -> Response<Body> {
    let path = String::from_utf8_lossy(&call.path).into_owned();
    let parts: Vec<&str> = path[AUTH.len()..].trim_matches('/').split('/').collect();
    let allowed = match parts[..] {
        ["users" | "roles"] => "GET",
        ["enable"] | ["users" | "roles", _] => "GET,PUT,DELETE",
        ["users" | "roles", ..] => {
            return failure((StatusCode::BAD_REQUEST, "Invalid path".to_owned()));
        }
        _ => return plain::not_found(),
    };
    if let Some(refusal) = refuse_method(call, allowed) {
        return refusal;
    }
    let (method, cluster) = (call.request.method().clone(), call.pipeline.cluster_id());
    let served = async {
        let demand = demand(&method, &parts);
        let permit = call.admit(&demand).await?;
        if method == Method::GET {
            return permit.read(&demand, |api| respond(api, &method, &parts, &[])).await;
        }
        // The client decides how long its body takes, so the check follows the body.
        let body = Limited::new(call.request.body_mut(), BODY_BYTES_MAX).collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        permit.act(&demand, |api| respond(api, &method, &parts, &body)).await
    };
    match served.await {
        Ok(response) => with_cluster_id(cluster, response),
        Err(reason @ Rejected::V2PermissionDenied) => failure(refusal_of(&reason)),
        Err(reason) => Failure::from(reason).into_response(cluster),
    }
}

async fn respond(
    api: &Api,
    method: &Method,
    parts: &[&str],
    body: &[u8],
) -> Result<Response<Body>, Rejected> {
    let result = match *parts {
        ["enable"] => enable(api, method).await,
        ["users"] => Ok((StatusCode::OK, user::list(api))),
        ["users", name] => user::serve(api, method, body, name).await,
        [_, name] => role::serve(api, method, body, name).await,
        _ => Ok((StatusCode::OK, role::list(api))),
    };
    Ok(result.map_or_else(failure, |(code, body)| plain::json(code, body)))
}

/// Describes a request for the pipeline. A `PUT` is audited as an addition, even if it changes an
/// existing user or role.
fn demand<'a>(method: &Method, parts: &[&'a str]) -> Demand<'a> {
    let (subject, [get, put, delete]) = match *parts {
        ["enable"] if method == Method::GET => return Demand::open(Rpc::AuthStatus),
        ["enable"] => (Subject::default(), [Rpc::AuthStatus, Rpc::AuthEnable, Rpc::AuthDisable]),
        ["users"] => (Subject::default(), [Rpc::UserList; 3]),
        ["users", name] => (Subject::user(name), [Rpc::UserGet, Rpc::UserAdd, Rpc::UserDelete]),
        [_, name] => (Subject::role(name), [Rpc::RoleGet, Rpc::RoleAdd, Rpc::RoleDelete]),
        _ => (Subject::default(), [Rpc::RoleList; 3]),
    };
    let method = match *method {
        Method::PUT => put,
        Method::DELETE => delete,
        _ => get,
    };
    Demand { permission: Permission::Root, subject, ..Demand::open(method) }
}

async fn enable(api: &Api, method: &Method) -> Result<(StatusCode, String), Refusal> {
    let is_enabled = access::is_enabled(api);
    let done = Ok((StatusCode::OK, String::new()));
    match *method {
        Method::PUT if is_enabled => refused(StatusCode::CONFLICT, "auth: already enabled"),
        Method::PUT => {
            if access::user(api, ROOT).is_none() {
                let text = "auth: No root user available, please create one";
                return refused(StatusCode::CONFLICT, text);
            }
            if access::role(api, GUEST).is_none() {
                let guest = Role::everything(GUEST);
                write(api, "/roles/guest", to_json(&guest), false).await?;
            }
            write(api, "/enabled", "true".to_owned(), true).await?;
            logging::info("enabled auth").field("api", "v2").emit();
            done
        }
        Method::DELETE if !is_enabled => refused(StatusCode::CONFLICT, "auth: already disabled"),
        Method::DELETE => {
            write(api, "/enabled", "false".to_owned(), true).await?;
            logging::info("disabled auth").field("api", "v2").emit();
            done
        }
        _ => Ok((StatusCode::OK, format!("{{\"enabled\":{is_enabled}}}\n"))),
    }
}

/// Parses the body of a request about a user or a role, and checks that its name matches the path.
fn body_about<T: DeserializeOwned>(
    body: &[u8],
    (kind, name): (&str, &str),
    name_of: fn(&T) -> &str,
) -> Result<T, Refusal> {
    // As in Go's decoder, anything after the first JSON value is ignored.
    let value = serde_json::Deserializer::from_slice(body).into_iter().next();
    let invalid = || (StatusCode::BAD_REQUEST, "Invalid JSON in request body.".to_owned());
    let requested: T = value.and_then(Result::ok).ok_or_else(invalid)?;
    if name_of(&requested) != name {
        let text = format!("{kind} JSON name does not match the name in the URL");
        return refused(StatusCode::BAD_REQUEST, text);
    }
    Ok(requested)
}

/// The reason why a write to the v2 auth data failed.
#[derive(Debug, PartialEq, Eq)]
enum WriteError {
    Refused(Code),
    Failed,
}

impl From<WriteError> for Refusal {
    fn from(_: WriteError) -> Self {
        (StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error".to_owned())
    }
}

async fn put(api: &Api, request: Change) -> Result<(), WriteError> {
    let request = Change { time: Some(api.unix_ns()), ..request };
    match change(api, request).await {
        Ok(_) => Ok(()),
        Err(Failure::Refused(refused)) => Err(WriteError::Refused(refused.code)),
        Err(Failure::Rejected(error)) => {
            logging::warn("cannot write users and roles of the v2 API")
                .text("error", &error)
                .emit();
            Err(WriteError::Failed)
        }
    }
}

/// Creates the directories for users and roles, as etcd does before the first change.
async fn prepare(api: &Api) -> Result<(), WriteError> {
    if api.store.v2().get(b"/2/enabled").is_ok() {
        return Ok(());
    }
    let initial =
        [("/2", None), ("/2/users", None), ("/2/roles", None), ("/2/enabled", Some("false"))];
    for (path, value) in initial {
        let request = Change {
            method: Some("PUT".to_owned()),
            path: Some(Bytes::from_static(path.as_bytes())),
            val: value.map(|value| Bytes::from_static(value.as_bytes())),
            dir: Some(value.is_none()),
            prev_exist: Some(false),
            ..Change::default()
        };
        match put(api, request).await {
            Ok(()) | Err(WriteError::Refused(Code::NodeExists)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Writes a key of the v2 auth data. `must_exist` states whether the key must already exist.
async fn write(api: &Api, path: &str, value: String, must_exist: bool) -> Result<(), WriteError> {
    prepare(api).await?;
    let request = Change {
        method: Some("PUT".to_owned()),
        path: Some(format!("/2{path}").into()),
        val: Some(value.into()),
        prev_exist: Some(must_exist),
        ..Change::default()
    };
    put(api, request).await
}

/// Deletes a key of the v2 auth data.
async fn delete(api: &Api, path: &str) -> Result<(), WriteError> {
    // Before the first v2 write there is nothing to delete, and a failed delete must not mark the
    // data directories.
    if api.store.is_native() {
        prepare(api).await?;
    }
    let request = Change {
        method: Some("DELETE".to_owned()),
        path: Some(format!("/2{path}").into()),
        prev_exist: Some(true),
        ..Change::default()
    };
    put(api, request).await
}

/// Lists the user names or role names in a directory of the auth data.
fn names(api: &Api, directory: &str) -> Vec<String> {
    let found = api.store.v2().get(directory.as_bytes());
    let found = found.ok().and_then(|found| {
        let children = found.node.children()?.keys();
        Some(children.map(|name| String::from_utf8_lossy(name).into_owned()).collect())
    });
    found.unwrap_or_default()
}
