//! Permissions of the v2 API, whose users are not those of v3.
//!
//! *Contract.* `hasKeyPrefixAccess` and `hasRootAccess` of
//! `server/etcdserver/api/v2http/client_auth.go` of etcd v3.4.23.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, header};
use serde::de::DeserializeOwned;
use telemetry::log;

use super::Call;
use super::auth::{GUEST, ROOT, Role, User};
use crate::api::Api;
use crate::auth::{Caller, Origin};

/// Reads a key of the users' store; `None` where it does not exist, or is invalid.
pub(super) fn stored<T: DeserializeOwned>(api: &Api, path: &str) -> Option<T> {
    let found = api.store.v2().get(path.as_bytes()).ok()?;
    serde_json::from_slice(found.node.value()?).ok()
}

/// Whether authentication is enabled.
pub(super) fn is_enabled(api: &Api) -> bool {
    stored(api, "/2/enabled").unwrap_or(false)
}

/// Warns if the v3 API demands a login and the v2 API does not.
pub(crate) fn warn_if_open(api: &Api) {
    if api.store.auth().is_enabled() && !is_enabled(api) {
        log::warn(
            "the v2 API is open to everybody, because its users are not those of v3: enable its \
             authentication too, or start without --enable-v2",
        )
        .emit();
    }
}

/// The caller by its v3 token or its certificate. The name and password of a v2 user are no token.
pub(super) fn v3_caller(origin: Origin, headers: &HeaderMap) -> Caller {
    let mut metadata = HeaderMap::new();
    if let Some(given) = headers.get(header::AUTHORIZATION)
        && credentials(given.as_bytes()).is_none()
    {
        metadata.insert(header::AUTHORIZATION, given.clone());
    }
    Caller::new(origin, &metadata)
}

/// A user with its roles; the user root has the role root.
pub(super) fn user(api: &Api, name: &str) -> Option<User> {
    let mut user: User = stored(api, &format!("/2/users/{name}"))?;
    if user.user == ROOT && !user.has(ROOT) {
        user.roles.get_or_insert_default().push(ROOT.to_owned());
    }
    Some(user)
}

/// A role with its permissions.
pub(super) fn role(api: &Api, name: &str) -> Option<Role> {
    match name {
        ROOT => Some(Role::everything(ROOT)),
        _ => stored(api, &format!("/2/roles/{name}")),
    }
}

/// The user of a call: by name and password, or by certificate. `Err` for wrong credentials.
async fn caller(call: &Call<'_>) -> Result<Option<User>, ()> {
    let (api, headers) = (call.api, call.request.headers());
    let Some(given) = headers.get(header::AUTHORIZATION).filter(|given| !given.is_empty()) else {
        let name = call.caller.certificate().filter(|_| api.auth.takes_certificates());
        return Ok(name.and_then(|name| user(api, name)));
    };
    let (name, password) = credentials(given.as_bytes()).ok_or(())?;
    let user = user(api, &name).ok_or(())?;
    let is_right = api.auth.is_password(password, user.password.clone().into()).await;
    if is_right { Ok(Some(user)) } else { Err(()) }
}

/// Name and password of a header.
fn credentials(header: &[u8]) -> Option<(String, String)> {
    let (kind, encoded) = header.split_at_checked(6)?;
    let decoded = kind.eq_ignore_ascii_case(b"Basic ").then(|| STANDARD.decode(encoded).ok())??;
    let (name, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// Whether a request has root's permissions.
pub(super) async fn is_root(call: &Call<'_>) -> bool {
    !is_enabled(call.api) || matches!(caller(call).await, Ok(Some(user)) if user.has(ROOT))
}

/// Whether a request may read or write a key, by the client's name of it.
pub(super) async fn may_key(call: &Call<'_>, key: &[u8], is_recursive: bool) -> bool {
    may(call, key, !call.is_read(), is_recursive).await
}

/// Whether a request may create a key, whatever its method.
pub(super) async fn may_create(call: &Call<'_>, key: &[u8]) -> bool {
    may(call, key, true, false).await
}

async fn may(call: &Call<'_>, key: &[u8], is_write: bool, is_recursive: bool) -> bool {
    if !is_enabled(call.api) {
        return true;
    }
    let allows = |name: &str, is_recursive| {
        role(call.api, name).is_some_and(|role| role.allows(key, is_write, is_recursive))
    };
    match caller(call).await {
        // As in etcd, `recursive` is ignored for a guest.
        Ok(None) => allows(GUEST, false),
        Ok(Some(user)) => user.roles.iter().flatten().any(|role| allows(role, is_recursive)),
        Err(()) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_as_go_does() {
        let read = |header: &str| credentials(header.as_bytes());
        let ann = Some(("ann".to_owned(), "a:b".to_owned()));
        assert_eq!((read("Basic YW5uOmE6Yg=="), read("basic YW5uOmE6Yg==")), (ann.clone(), ann));
        for header in ["Bearer x", "Basic", "Basic !", "Basic YW5u", ""] {
            assert_eq!(read(header), None, "{header}");
        }
    }
}
