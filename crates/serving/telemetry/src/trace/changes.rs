//! Logs changes to users and roles. Every member logs them as it applies them.
//!
//! *Contract.* The log messages of `server/auth/store.go` of etcd v3.7, without the fields that
//! list the full state after a change.

use proto::authpb::permission::Type;
use proto::etcdserverpb::InternalRaftRequest;
use proto::raftpb::Entry;

/// Logs an applied entry that changed users or roles.
pub fn log(entry: &Entry) {
    let data = entry.data.clone().unwrap_or_default();
    // Decoding cannot fail here, because the entry has already been decoded and applied.
    let Ok(request) = proto::decode::<InternalRaftRequest>(data) else { return };
    if let Some(line) = line(&request) {
        line.emit();
    }
}

fn line(request: &InternalRaftRequest) -> Option<logging::Line> {
    let of_user = |msg: &str, name: &str| logging::info(msg).field("user-name", name);
    let of_role = |msg: &str, name: &str| logging::info(msg).field("role-name", name);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Some(if request.auth_enable.is_some() {
        logging::info("enabled authentication")
    } else if request.auth_disable.is_some() {
        logging::info("disabled authentication")
    } else if let Some(change) = &request.auth_user_add {
        of_user("added a user", &change.name)
    } else if let Some(change) = &request.auth_user_delete {
        of_user("deleted a user", &change.name)
    } else if let Some(change) = &request.auth_user_change_password {
        of_user("changed a password of a user", &change.name)
    } else if let Some(change) = &request.auth_user_grant_role {
        of_user("granted a role to a user", &change.user).field("added-role-name", &change.role)
    } else if let Some(change) = &request.auth_user_revoke_role {
        of_user("revoked a role from a user", &change.name).field("revoked-role-name", &change.role)
    } else if let Some(change) = &request.auth_role_add {
        of_role("created a role", &change.name)
    } else if let Some(change) = &request.auth_role_delete {
        of_role("deleted a role", &change.role)
    } else if let Some(change) = &request.auth_role_grant_permission {
        let permission = change.perm.clone().unwrap_or_default();
        let kind = Type::try_from(permission.perm_type).map_or("", |kind| kind.as_str_name());
        // etcd logs the role's name under `user-name`, so do the same.
        of_user("granted/updated a permission to a user", &change.name)
            .field("permission-name", kind)
            .field("key", &text(&permission.key))
            .field("range-end", &text(&permission.range_end))
    } else if let Some(change) = &request.auth_role_revoke_permission {
        of_role("revoked a permission on range", &change.role)
            .field("key", &text(&change.key))
            .field("range-end", &text(&change.range_end))
    } else {
        return None;
    })
}
