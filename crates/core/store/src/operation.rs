//! The kinds of requests, and the counts of their key operations, for etcd-compatible metrics.
//!
//! *Contract.* `getRequestType` of `server/etcdserver/v3_server.go` and
//! `server/storage/mvcc/metrics_txn.go` of etcd v3.7.

use proto::etcdserverpb::InternalRaftRequest;

macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident = $field:ident,)+) => {
        /// The kind of a request in the log, named as in etcd.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[cfg_attr(feature = "search", derive(Hash))]
        pub enum Operation {
            $($(#[$doc])* $name,)+
        }

        impl Operation {
            /// All kinds, ordered by their discriminants.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// The name that etcd uses for this kind of request.
            pub fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)+ }
            }

            /// The kind of a request, or `None` for a request that the store does not execute.
            pub fn of(request: &InternalRaftRequest) -> Option<Self> {
                $(if request.$field.is_some() {
                    return Some(Self::$name);
                })+
                None
            }
        }
    };
}

operations! {
    /// Puts a key.
    Put = put,
    /// Executes a transaction that may write.
    Txn = txn,
    /// Reads a range of keys.
    Range = range,
    /// Deletes a range of keys.
    DeleteRange = delete_range,
    /// Compacts the history.
    Compaction = compaction,
    /// Grants a lease.
    LeaseGrant = lease_grant,
    /// Revokes a lease, on a client's request or because it has expired.
    LeaseRevoke = lease_revoke,
    /// Records the remaining TTLs of leases.
    LeaseCheckpoint = lease_checkpoint,
    /// Raises, clears or lists alarms.
    Alarm = alarm,
    /// Logs a user in.
    Authenticate = authenticate,
    /// Enables authentication.
    AuthEnable = auth_enable,
    /// Disables authentication.
    AuthDisable = auth_disable,
    /// Adds a user.
    AuthUserAdd = auth_user_add,
    /// Deletes a user.
    AuthUserDelete = auth_user_delete,
    /// Changes a user's password.
    AuthUserChangePassword = auth_user_change_password,
    /// Grants a role to a user.
    AuthUserGrantRole = auth_user_grant_role,
    /// Revokes a role from a user.
    AuthUserRevokeRole = auth_user_revoke_role,
    /// Adds a role.
    AuthRoleAdd = auth_role_add,
    /// Grants a permission to a role.
    AuthRoleGrantPermission = auth_role_grant_permission,
    /// Revokes a permission from a role.
    AuthRoleRevokePermission = auth_role_revoke_permission,
    /// Deletes a role.
    AuthRoleDelete = auth_role_delete,
    /// Lists all users.
    AuthUserList = auth_user_list,
    /// Lists all roles.
    AuthRoleList = auth_role_list,
    /// Publishes a member's name and client URLs.
    ClusterMemberAttrSet = cluster_member_attr_set,
    /// Sets the cluster version.
    ClusterVersionSet = cluster_version_set,
    /// Starts or ends a downgrade.
    DowngradeInfoSet = downgrade_info_set,
    /// Does nothing, or marks the data directory as native (Quorate-only).
    DowngradeVersionTest = downgrade_version_test,
    /// Executes a v2 API request.
    V2 = v2,
}

/// The key operations that a request performed. Reading a key's previous version counts as a range,
/// and so does a compare.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of ranges read.
    pub ranges: u64,
    /// The number of keys put.
    pub puts: u64,
    /// The total size of the keys and values that were put.
    pub put_bytes: u64,
    /// The number of ranges deleted.
    pub deletes: u64,
    /// The number of passes with more than one operation. A write transaction makes two passes: one
    /// for its checks and one for its operations.
    pub txns: u64,
}

impl Counts {
    /// Adds the counts of one pass.
    pub(crate) fn add(&mut self, pass: Self) {
        self.ranges += pass.ranges;
        self.puts += pass.puts;
        self.put_bytes += pass.put_bytes;
        self.deletes += pass.deletes;
        self.txns += u64::from(pass.ranges + pass.puts + pass.deletes > 1);
    }
}
