//! Checks the permissions of the v2 API, whose users are separate from the v3 users.
//!
//! *Contract.* `hasKeyPrefixAccess` and `hasRootAccess` of
//! `server/etcdserver/api/v2http/client_auth.go` of etcd v3.4.23.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, header};
use node::requests::Rejected;
use peer::BoxFuture;
use serde::de::DeserializeOwned;

use super::auth::{GUEST, ROOT, Role, User};
use crate::api::Api;
use crate::auth::{Caller, Origin};
use crate::pipeline::{Authority, Verdict};

/// The permission that a request requires of its v2 user.
#[derive(Debug, Clone, Copy)]
pub(super) enum Permission<'a> {
    None,
    Root,
    /// Access to a key. `key` is the name as the client sent it.
    Key {
        key: &'a [u8],
        is_write: bool,
        is_recursive: bool,
    },
}

/// The credentials of a request, and the permission that they must grant.
pub(super) struct Credentials<'a> {
    pub(super) header: Option<&'a HeaderValue>,
    pub(super) permission: Permission<'a>,
    /// Whether the request must wait until the v2 key tree is available.
    pub(super) needs_tree: bool,
}

/// Reads a JSON value from the v2 auth data. Returns `None` if the key is missing or the JSON is
/// invalid.
pub(super) fn stored<T: DeserializeOwned>(api: &Api, path: &str) -> Option<T> {
    let found = api.store.v2().get(path.as_bytes()).ok()?;
    serde_json::from_slice(found.node.value()?).ok()
}

/// Whether v2 authentication is enabled.
pub(super) fn is_enabled(api: &Api) -> bool {
    stored(api, "/2/enabled").unwrap_or(false)
}

/// Logs a warning if the v3 API requires a login and the v2 API does not.
pub(crate) fn warn_if_open(api: &Api) {
    if api.store.auth().is_enabled() && !is_enabled(api) {
        logging::warn(
            "the v2 API is open to everybody, because its users are not those of v3: enable its \
             authentication too, or start without --enable-v2",
        )
        .emit();
    }
}

/// Builds the v3 caller from the request's token or certificate. v2 basic authentication is not
/// treated as a token.
pub(super) fn v3_caller(origin: Origin, headers: &HeaderMap) -> Caller {
    let mut metadata = HeaderMap::new();
    if let Some(given) = headers.get(header::AUTHORIZATION)
        && credentials(given.as_bytes()).is_none()
    {
        metadata.insert(header::AUTHORIZATION, given.clone());
    }
    Caller::new(origin, &metadata)
}

/// Looks up a v2 user. The user `root` always has the role `root`.
pub(super) fn user(api: &Api, name: &str) -> Option<User> {
    let mut user: User = stored(api, &format!("/2/users/{name}"))?;
    if user.user == ROOT && !user.has(ROOT) {
        user.roles.get_or_insert_default().push(ROOT.to_owned());
    }
    Some(user)
}

/// Looks up a v2 role. The role `root` is built in.
pub(super) fn role(api: &Api, name: &str) -> Option<Role> {
    match name {
        ROOT => Some(Role::everything(ROOT)),
        _ => stored(api, &format!("/2/roles/{name}")),
    }
}

impl Authority for Credentials<'_> {
    fn authorize<'a>(&'a self, api: &'a Api, caller: &'a Caller) -> BoxFuture<'a, Verdict> {
        Box::pin(async {
            let anonymous = |result| Verdict { user: Default::default(), result };
            let ready = if self.needs_tree { api.native.ready().await } else { Ok(()) };
            // As in etcd, each read of the auth data counts in the store's statistics, so avoid
            // needless reads.
            let has_credentials = self.header.is_some() || caller.certificate().is_some();
            let is_open = matches!(self.permission, Permission::None) && !has_credentials;
            if ready.is_err() || is_open || !is_enabled(api) {
                return anonymous(ready);
            }
            let user = self.identify(api, caller).await;
            let is_permitted = match (self.permission, &user) {
                (Permission::None, _) => true,
                (permission, Ok(user)) => permits(api, user.as_ref(), permission),
                (_, Err(())) => false,
            };
            let user = user.ok().flatten().map(|user| user.user.into()).unwrap_or_default();
            Verdict { user, result: is_permitted.then_some(()).ok_or(Rejected::V2PermissionDenied) }
        })
    }
}

impl Credentials<'_> {
    /// The user name in the header, whether or not the password is right.
    pub(super) fn claimed_user(&self) -> Option<String> {
        credentials(self.header?.as_bytes()).map(|(name, _)| name)
    }

    /// Identifies the user by password or by certificate. Returns `Err` for wrong credentials, and
    /// `None` for a guest.
    async fn identify(&self, api: &Api, caller: &Caller) -> Result<Option<User>, ()> {
        let Some(given) = self.header.filter(|given| !given.is_empty()) else {
            let name = caller.certificate().filter(|_| api.auth.takes_certificates());
            return Ok(name.and_then(|name| user(api, name)));
        };
        let (name, password) = credentials(given.as_bytes()).ok_or(())?;
        let user = user(api, &name).ok_or(())?;
        let is_right = api.auth.is_password(password, user.password.clone().into()).await;
        if is_right { Ok(Some(user)) } else { Err(()) }
    }
}

/// Extracts the user name and the password from a basic `Authorization` header.
fn credentials(header: &[u8]) -> Option<(String, String)> {
    let (kind, encoded) = header.split_at_checked(6)?;
    let decoded = kind.eq_ignore_ascii_case(b"Basic ").then(|| STANDARD.decode(encoded).ok())??;
    let (name, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// Whether a previously authenticated user, or a guest if `name` is `None`, still has a permission.
pub(super) fn still_permits(api: &Api, name: Option<&str>, permission: Permission<'_>) -> bool {
    !is_enabled(api)
        || match name.map(|name| user(api, name)) {
            Some(None) => false,
            found => permits(api, found.flatten().as_ref(), permission),
        }
}

fn permits(api: &Api, user: Option<&User>, permission: Permission<'_>) -> bool {
    let Permission::Key { key, is_write, is_recursive } = permission else {
        return user.is_some_and(|user| user.has(ROOT));
    };
    let allows = |name: &str, is_recursive| {
        role(api, name).is_some_and(|role| role.allows(key, is_write, is_recursive))
    };
    match user {
        // As in etcd, `recursive` is ignored for a guest.
        None => allows(GUEST, false),
        Some(user) => user.roles.iter().flatten().any(|role| allows(role, is_recursive)),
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
