//! Serves `/v2/auth/roles`.

use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use store::v2::Code;

use super::{ROOT, Refusal, WriteError, body_about, delete, missing, names, refused, write};
use crate::protocols::v2::access;
use crate::protocols::v2::response::to_json;
use crate::requests::api::Api;

/// The key patterns that a role may read and write. A pattern that ends with `*` matches a prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Patterns {
    read: Option<Vec<String>>,
    write: Option<Vec<String>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Permissions {
    kv: Patterns,
}

impl Permissions {
    fn is_empty(&self) -> bool {
        [&self.kv.read, &self.kv.write].iter().all(|list| list.as_ref().is_none_or(Vec::is_empty))
    }
}

/// A v2 role, in the JSON format of both storage and requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::protocols::v2) struct Role {
    role: String,
    permissions: Permissions,
    #[serde(skip_serializing)]
    grant: Option<Permissions>,
    #[serde(skip_serializing)]
    revoke: Option<Permissions>,
}

impl Role {
    /// Creates a role with full access to all keys.
    pub(in crate::protocols::v2) fn everything(name: &str) -> Self {
        let all = || Some(vec!["/*".to_owned()]);
        let kv = Patterns { read: all(), write: all() };
        Self { role: name.to_owned(), permissions: Permissions { kv }, ..Self::default() }
    }

    /// Whether the role may read or write a key, including all keys below it if `is_recursive` is
    /// set.
    pub(in crate::protocols::v2) fn allows(
        &self,
        key: &[u8],
        is_write: bool,
        is_recursive: bool,
    ) -> bool {
        let kv = &self.permissions.kv;
        let patterns = if is_write { &kv.write } else { &kv.read };
        self.role == ROOT
            || patterns.iter().flatten().any(|pattern| match pattern.strip_suffix('*') {
                Some(start) => key.starts_with(start.as_bytes()),
                None => !is_recursive && key == pattern.as_bytes(),
            })
    }
}

pub(super) fn list(api: &Api) -> String {
    let mut names = names(api, "/2/roles");
    names.push(ROOT.to_owned());
    names.sort();
    let roles: Vec<_> = names.iter().filter_map(|name| access::role(api, name)).collect();
    format!("{{\"roles\":{}}}\n", to_json(&roles))
}

pub(super) async fn serve(
    api: &Api,
    method: &Method,
    body: &[u8],
    name: &str,
) -> Result<(StatusCode, String), Refusal> {
    match *method {
        Method::PUT => {
            let requested = body_about(body, ("Role", name), |role: &Role| &role.role)?;
            let (code, role) = change(api, requested).await?;
            Ok((code, to_json(&role) + "\n"))
        }
        Method::DELETE => {
            remove(api, name).await?;
            Ok((StatusCode::OK, String::new()))
        }
        _ => match access::role(api, name) {
            Some(role) => Ok((StatusCode::OK, to_json(&role) + "\n")),
            None => Err(missing("Role", name)),
        },
    }
}

fn check_root(name: &str) -> Result<(), Refusal> {
    match name {
        ROOT => {
            let text = format!("auth: Cannot modify role {name}: is root role.");
            refused(StatusCode::FORBIDDEN, text)
        }
        _ => Ok(()),
    }
}

async fn change(api: &Api, requested: Role) -> Result<(StatusCode, Role), Refusal> {
    let is_empty = |given: &Option<Permissions>| given.as_ref().is_none_or(Permissions::is_empty);
    if is_empty(&requested.grant) && is_empty(&requested.revoke) {
        check_root(&requested.role)?;
        let path = format!("/roles/{}", requested.role);
        return match write(api, &path, to_json(&requested), false).await {
            Err(WriteError::Refused(Code::NodeExists)) => refused(
                StatusCode::CONFLICT,
                format!("auth: Role {} already exists.", requested.role),
            ),
            written => Ok(written.map(|()| (StatusCode::CREATED, requested))?),
        };
    }
    if !requested.permissions.is_empty() {
        let text = "Role JSON contains both permissions and grant/revoke";
        return refused(StatusCode::BAD_REQUEST, text);
    }
    check_root(&requested.role)?;
    let old = access::role(api, &requested.role).ok_or_else(|| missing("Role", &requested.role))?;
    let mut role = old.clone();
    let (grant, revoke) =
        (requested.grant.unwrap_or_default(), requested.revoke.unwrap_or_default());
    let lists = [
        ("read", &mut role.permissions.kv.read, grant.kv.read, revoke.kv.read),
        ("write", &mut role.permissions.kv.write, grant.kv.write, revoke.kv.write),
    ];
    for (what, list, grant, revoke) in lists {
        let mut all: std::collections::BTreeSet<_> = list.take().into_iter().flatten().collect();
        for pattern in grant.into_iter().flatten() {
            if !all.insert(pattern.clone()) {
                let text = format!("auth: Granting duplicate {what} permission {pattern}");
                return refused(StatusCode::CONFLICT, text);
            }
        }
        // Revoking a pattern that the role does not have is not an error.
        all.retain(|pattern| !revoke.iter().flatten().any(|revoked| revoked == pattern));
        *list = Some(all.into_iter().collect());
    }
    if role == old {
        let text = "auth: Role not updated. Use grant/revoke to update the role.";
        return refused(StatusCode::BAD_REQUEST, text);
    }
    write(api, &format!("/roles/{}", role.role), to_json(&role), true).await?;
    Ok((StatusCode::OK, role))
}

async fn remove(api: &Api, name: &str) -> Result<(), Refusal> {
    check_root(name)?;
    match delete(api, &format!("/roles/{name}")).await {
        Err(WriteError::Refused(Code::KeyNotFound)) => {
            refused(StatusCode::NOT_FOUND, format!("auth: Role {name} doesn't exist."))
        }
        deleted => Ok(deleted?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_with_a_star_allow_what_is_below() {
        let role: Role = serde_json::from_str(
            r#"{"role":"r","permissions":{"kv":{"read":["/a/*","/b"],"write":null}}}"#,
        )
        .unwrap();
        let reads = |key: &str, is_recursive| role.allows(key.as_bytes(), false, is_recursive);
        assert!(reads("/a/x", true) && reads("/b", false));
        assert!(!reads("/a", true) && !reads("/b", true) && !reads("/bb", false));
        assert!(!role.allows(b"/b", true, false));
    }
}
