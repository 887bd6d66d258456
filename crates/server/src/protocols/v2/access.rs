//! Checks the permissions of the v2 API, whose users are separate from the v3 users.
//!
//! *Contract.* `hasKeyPrefixAccess` and `hasRootAccess` of
//! `server/etcdserver/api/v2http/client_auth.go` of etcd v3.4.23.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, header};
use node::requests::Rejected;
use peer::BoxFuture;
use serde::de::DeserializeOwned;
use store::v2::{Node, V2};

use super::Demand;
use super::auth::{GUEST, ROOT, Role, User};
use crate::access::auth::{CallOrigin, Caller};
use crate::requests::api::Api;
use crate::requests::pipeline::{Authority, V2Check, Verdict};

/// The permission that a request requires of its v2 user.
#[derive(Debug, Clone)]
pub(super) enum Permission {
    None,
    Root,
    /// Access to a key. `key` is the name as the client sent it.
    Key {
        key: Bytes,
        is_write: bool,
        is_recursive: bool,
    },
}

/// The credentials of a request, and what they must permit.
pub(super) struct Credentials<'a> {
    pub(super) header: Option<&'a HeaderValue>,
    pub(super) demand: &'a Demand<'a>,
}

/// A way to read the v2 users and roles. The reads that etcd makes too go through `Api`, and count
/// in the store's statistics. Repeated checks go through `V2`, and do not count.
pub(super) trait Tree {
    fn node(&self, path: &str) -> Option<Arc<Node>>;
}

impl Tree for Api {
    fn node(&self, path: &str) -> Option<Arc<Node>> {
        Some(self.store.v2().get(path.as_bytes()).ok()?.node)
    }
}

impl Tree for V2 {
    fn node(&self, path: &str) -> Option<Arc<Node>> {
        self.peek(path.as_bytes())
    }
}

/// Reads a JSON value. Returns `None` if the key is missing or the JSON is invalid.
fn stored<T: DeserializeOwned>(tree: &dyn Tree, path: &str) -> Option<T> {
    serde_json::from_slice(tree.node(path)?.value()?).ok()
}

/// Whether v2 authentication is enabled.
pub(super) fn is_enabled(tree: &dyn Tree) -> bool {
    stored(tree, "/2/enabled").unwrap_or(false)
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
pub(super) fn v3_caller(origin: CallOrigin, headers: &HeaderMap) -> Caller {
    let mut metadata = HeaderMap::new();
    if let Some(given) = headers.get(header::AUTHORIZATION)
        && credentials(given.as_bytes()).is_none()
    {
        metadata.insert(header::AUTHORIZATION, given.clone());
    }
    Caller::new(origin, &metadata)
}

/// Looks up a v2 user. The user `root` always has the role `root`.
pub(super) fn user(tree: &dyn Tree, name: &str) -> Option<User> {
    let node = tree.node(&format!("/2/users/{name}"))?;
    let mut user: User = serde_json::from_slice(node.value()?).ok()?;
    user.created = node.created;
    if user.user == ROOT && !user.has(ROOT) {
        user.roles.get_or_insert_default().push(ROOT.to_owned());
    }
    Some(user)
}

/// Looks up a v2 role. The role `root` is built in.
pub(super) fn role(tree: &dyn Tree, name: &str) -> Option<Role> {
    match name {
        ROOT => Some(Role::everything(ROOT)),
        _ => stored(tree, &format!("/2/roles/{name}")),
    }
}

impl Authority for Credentials<'_> {
    fn authorize<'a>(&'a self, api: &'a Api, caller: &'a Caller) -> BoxFuture<'a, Verdict> {
        Box::pin(async {
            if self.demand.needs_tree()
                && let Err(reason) = api.native.ready().await
            {
                return (Arc::default(), Err(reason));
            }
            // As in etcd, each read of the auth data counts in the store's statistics, so avoid
            // needless reads.
            let has_credentials = self.header.is_some() || caller.certificate().is_some();
            let permission = &self.demand.permission;
            let is_open = matches!(permission, Permission::None);
            let is_checked = (has_credentials || !is_open) && is_enabled(api);
            let user = if is_checked { self.identify(api, caller).await } else { Ok(None) };
            let is_allowed = |user: &Option<User>| permits(api, user.as_ref(), permission);
            let is_permitted = is_open || !is_checked || user.as_ref().is_ok_and(is_allowed);
            let user = user.ok().flatten();
            let name = user.as_ref().map(|user| user.user.as_str().into()).unwrap_or_default();
            let has_password = self.header.is_some_and(|given| !given.is_empty());
            let check = (!is_open).then(|| recheck(user, has_password, permission.clone()));
            (name, is_permitted.then_some(check).ok_or(Rejected::V2PermissionDenied))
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
            return Ok(api.auth.certified_user(caller).and_then(|name| user(api, &name)));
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

/// The check that an admitted user, or a guest, still has a permission. As in v3, a request does
/// not pass to a new user of the same name, and ends with the password that it has presented.
fn recheck(admitted: Option<User>, has_password: bool, permission: Permission) -> V2Check {
    Arc::new(move |api| {
        let tree: &V2 = api.store.v2();
        let current = admitted.as_ref().and_then(|it| user(tree, &it.user));
        let is_same = admitted.as_ref().is_none_or(|old| {
            current.as_ref().is_some_and(|new| {
                new.created == old.created && (!has_password || new.password == old.password)
            })
        });
        !is_enabled(tree) || is_same && permits(tree, current.as_ref(), &permission)
    })
}

fn permits(tree: &dyn Tree, user: Option<&User>, permission: &Permission) -> bool {
    let Permission::Key { ref key, is_write, is_recursive } = *permission else {
        return user.is_some_and(|user| user.has(ROOT));
    };
    let allows = |name: &str, is_recursive| {
        role(tree, name).is_some_and(|role| role.allows(key, is_write, is_recursive))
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
