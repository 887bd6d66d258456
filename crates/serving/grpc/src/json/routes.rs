//! Maps the gateway's URL paths to gRPC methods.

use proto::json::Method;

/// Each path below `/v3/` with its gRPC method.
const ROUTES: &[(&str, &str)] = &[
    ("kv/range", "etcdserverpb.KV/Range"),
    ("kv/put", "etcdserverpb.KV/Put"),
    ("kv/deleterange", "etcdserverpb.KV/DeleteRange"),
    ("kv/txn", "etcdserverpb.KV/Txn"),
    ("kv/compaction", "etcdserverpb.KV/Compact"),
    ("watch", "etcdserverpb.Watch/Watch"),
    ("lease/grant", "etcdserverpb.Lease/LeaseGrant"),
    ("lease/revoke", "etcdserverpb.Lease/LeaseRevoke"),
    ("kv/lease/revoke", "etcdserverpb.Lease/LeaseRevoke"),
    ("lease/keepalive", "etcdserverpb.Lease/LeaseKeepAlive"),
    ("lease/timetolive", "etcdserverpb.Lease/LeaseTimeToLive"),
    ("kv/lease/timetolive", "etcdserverpb.Lease/LeaseTimeToLive"),
    ("lease/leases", "etcdserverpb.Lease/LeaseLeases"),
    ("kv/lease/leases", "etcdserverpb.Lease/LeaseLeases"),
    ("cluster/member/add", "etcdserverpb.Cluster/MemberAdd"),
    ("cluster/member/remove", "etcdserverpb.Cluster/MemberRemove"),
    ("cluster/member/update", "etcdserverpb.Cluster/MemberUpdate"),
    ("cluster/member/list", "etcdserverpb.Cluster/MemberList"),
    ("cluster/member/promote", "etcdserverpb.Cluster/MemberPromote"),
    ("maintenance/alarm", "etcdserverpb.Maintenance/Alarm"),
    ("maintenance/status", "etcdserverpb.Maintenance/Status"),
    ("maintenance/defragment", "etcdserverpb.Maintenance/Defragment"),
    ("maintenance/hash", "etcdserverpb.Maintenance/Hash"),
    ("maintenance/hashkv", "etcdserverpb.Maintenance/HashKV"),
    ("maintenance/snapshot", "etcdserverpb.Maintenance/Snapshot"),
    ("maintenance/transfer-leadership", "etcdserverpb.Maintenance/MoveLeader"),
    ("maintenance/downgrade", "etcdserverpb.Maintenance/Downgrade"),
    ("auth/enable", "etcdserverpb.Auth/AuthEnable"),
    ("auth/disable", "etcdserverpb.Auth/AuthDisable"),
    ("auth/status", "etcdserverpb.Auth/AuthStatus"),
    ("auth/authenticate", "etcdserverpb.Auth/Authenticate"),
    ("auth/user/add", "etcdserverpb.Auth/UserAdd"),
    ("auth/user/get", "etcdserverpb.Auth/UserGet"),
    ("auth/user/list", "etcdserverpb.Auth/UserList"),
    ("auth/user/delete", "etcdserverpb.Auth/UserDelete"),
    ("auth/user/changepw", "etcdserverpb.Auth/UserChangePassword"),
    ("auth/user/grant", "etcdserverpb.Auth/UserGrantRole"),
    ("auth/user/revoke", "etcdserverpb.Auth/UserRevokeRole"),
    ("auth/role/add", "etcdserverpb.Auth/RoleAdd"),
    ("auth/role/get", "etcdserverpb.Auth/RoleGet"),
    ("auth/role/list", "etcdserverpb.Auth/RoleList"),
    ("auth/role/delete", "etcdserverpb.Auth/RoleDelete"),
    ("auth/role/grant", "etcdserverpb.Auth/RoleGrantPermission"),
    ("auth/role/revoke", "etcdserverpb.Auth/RoleRevokePermission"),
    ("lock/lock", "v3lockpb.Lock/Lock"),
    ("lock/unlock", "v3lockpb.Lock/Unlock"),
    ("election/campaign", "v3electionpb.Election/Campaign"),
    ("election/proclaim", "v3electionpb.Election/Proclaim"),
    ("election/leader", "v3electionpb.Election/Leader"),
    ("election/observe", "v3electionpb.Election/Observe"),
    ("election/resign", "v3electionpb.Election/Resign"),
];

/// Each path below `/quorate/v1/` with its gRPC method.
const OWN_ROUTES: &[(&str, &str)] = &[
    ("list", "quorate.v1.Explorer/List"),
    ("usage", "quorate.v1.Explorer/Usage"),
    ("find", "quorate.v1.Explorer/Find"),
    ("history", "quorate.v1.Explorer/History"),
    ("top", "quorate.v1.Explorer/Top"),
    ("overview", "quorate.v1.Explorer/Overview"),
];

/// Looks up the gRPC method for a path.
pub fn find(path: &str) -> Option<&'static Method> {
    let (routes, below) = match path.strip_prefix("/v3/") {
        Some(below) => (ROUTES, below),
        None => (OWN_ROUTES, path.strip_prefix("/quorate/v1/")?),
    };
    let (_, method) = routes.iter().find(|(route, _)| *route == below)?;
    proto::json::METHODS.iter().find(|known| known.path.strip_prefix('/') == Some(method))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_except_range_stream_has_a_path() {
        for (path, _) in ROUTES {
            assert!(find(&format!("/v3/{path}")).is_some(), "{path}");
        }
        for (path, _) in OWN_ROUTES {
            assert!(find(&format!("/quorate/v1/{path}")).is_some(), "{path}");
        }
        for method in proto::json::METHODS {
            let mut routes = ROUTES.iter().chain(OWN_ROUTES);
            let is_routed = routes.any(|(_, known)| method.path.ends_with(known));
            assert_eq!(is_routed, method.path != "/etcdserverpb.KV/RangeStream", "{}", method.path);
        }
        for path in ["/v3/kv/range/", "/v3/", "/v3/kv", "/v3beta/kv/range", "/v3/KV/range"] {
            assert!(find(path).is_none(), "{path}");
        }
    }
}
