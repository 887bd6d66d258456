//! The database's buckets, their fixed rows, and how those rows are encoded.
//!
//! *Contract.* `server/storage/schema` of etcd v3.7, and the files that etcd actually writes.

use base::{LeaseId, LogIndex, MemberId, Revision, Term};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::mvcc::RevKey;

/// The bucket with all puts and deletes, keyed by revision.
pub const KEY: &[u8] = b"key";
/// The bucket with metadata about the database itself.
pub const META: &[u8] = b"meta";
/// The bucket with the leases, keyed by ID.
pub const LEASE: &[u8] = b"lease";
/// The bucket with the active alarms.
pub const ALARM: &[u8] = b"alarm";
/// The bucket with the cluster version and the downgrade state.
pub const CLUSTER: &[u8] = b"cluster";
/// The bucket with the members, keyed by ID.
pub const MEMBERS: &[u8] = b"members";
/// The bucket with the IDs of removed members.
pub const MEMBERS_REMOVED: &[u8] = b"members_removed";
/// The bucket with the auth revision and whether authentication is enabled.
pub const AUTH: &[u8] = b"auth";
/// The bucket with the users, keyed by name.
pub const AUTH_USERS: &[u8] = b"authUsers";
/// The bucket with the roles, keyed by name.
pub const AUTH_ROLES: &[u8] = b"authRoles";

/// All of etcd's buckets, sorted by name, which is the order that `Maintenance.Hash` uses.
pub const BUCKETS: [&[u8]; 10] =
    [ALARM, AUTH, AUTH_ROLES, AUTH_USERS, CLUSTER, KEY, LEASE, MEMBERS, MEMBERS_REMOVED, META];

/// The Quorate-only bucket for the v2 API, with nodes keyed by path and events keyed by index.
pub const V2: &[u8] = b"v2";
/// The row in `v2` with the index of the last change.
pub const V2_INDEX: &[u8] = b"index";
/// The key prefix of the event rows in `v2`.
const V2_EVENT: &[u8] = b"event";

/// The row in `meta` with the index of the last log entry that the database contains.
pub const CONSISTENT_INDEX: &[u8] = b"consistent_index";
/// The row in `meta` with the term of the last log entry that the database contains.
pub const TERM: &[u8] = b"term";
/// The row in `meta` with the IDs of the voters and learners.
pub const CONF_STATE: &[u8] = b"confState";
/// The row in `meta` with the version of the storage format.
pub const STORAGE_VERSION: &[u8] = b"storageVersion";
/// The row in `meta` with the revision of the newest requested compaction.
pub const SCHEDULED_COMPACT: &[u8] = b"scheduledCompactRev";
/// The row in `meta` with the revision of the newest finished compaction.
pub const FINISHED_COMPACT: &[u8] = b"finishedCompactRev";
/// The Quorate-only row in `meta` with the `NOSPACE` alarms that quotas have raised, if any has.
pub const QUOTA_ALARMS: &[u8] = b"quorateQuotaAlarms";
/// The user name in the entry with which a member's quota raises its alarm.
pub const QUOTA_AUTHOR: &str = "quorate:quota";
/// The row in `cluster` with the cluster version, which is the lowest version of all members.
pub const CLUSTER_VERSION: &[u8] = b"clusterVersion";
/// The row in `cluster` with the downgrade state.
pub const DOWNGRADE: &[u8] = b"downgrade";
/// The row in `auth` with one byte that is 1 if authentication is enabled.
pub const AUTH_ENABLED: &[u8] = b"authEnabled";
/// The row in `auth` with the auth revision, which counts changes of users and roles.
pub const AUTH_REVISION: &[u8] = b"authRevision";
/// The value of every row in `members_removed`.
pub const REMOVED: &[u8] = b"removed";

/// Wraps a fixed row key without allocating.
pub const fn name(name: &'static [u8]) -> Bytes {
    Bytes::from_static(name)
}

/// Encodes the value of a counter row.
pub fn number(value: u64) -> Bytes {
    Bytes::copy_from_slice(&value.to_be_bytes())
}

/// Decodes the value of a counter row.
pub fn read_number(row: &[u8]) -> Option<u64> {
    row.try_into().ok().map(u64::from_be_bytes)
}

/// Encodes the two `meta` rows that record the last applied entry.
pub fn applied(index: LogIndex, term: Term) -> [(Bytes, Bytes); 2] {
    [(name(CONSISTENT_INDEX), number(index.0)), (name(TERM), number(term.0))]
}

/// The row key of a v2 event.
pub fn v2_event(index: u64) -> Bytes {
    [V2_EVENT, &index.to_be_bytes()].concat().into()
}

/// Encodes the value of a compaction row.
pub fn compaction(at: Revision) -> Bytes {
    Bytes::copy_from_slice(RevKey::first_of(at).encode(false).as_ref())
}

/// Decodes the value of a compaction row.
pub fn read_compaction(row: &[u8]) -> Option<Revision> {
    RevKey::decode(row).map(|(at, _)| at.main)
}

/// The key of a lease's row.
pub fn lease(id: LeaseId) -> Bytes {
    Bytes::copy_from_slice(&id.0.to_be_bytes())
}

/// The key of a member's row.
pub fn member(id: MemberId) -> Bytes {
    Bytes::from(id.to_string())
}

/// Reads the key of a member's row.
pub fn read_member(key: &[u8]) -> Option<MemberId> {
    let text = std::str::from_utf8(key).ok()?;
    u64::from_str_radix(text, 16).ok().map(MemberId)
}

/// The `confState` row: JSON as etcd's raft library writes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfStateRow {
    /// The IDs of the voting members in ascending order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters: Vec<u64>,
    /// The IDs of the learners in ascending order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub learners: Vec<u64>,
    /// Always false: joint configurations are never proposed.
    #[serde(default)]
    pub auto_leave: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_conf_state_row_is_etcds() {
        let row = ConfStateRow { voters: vec![16011558987759319972], ..Default::default() };
        let json = serde_json::to_string(&row).expect("plain data");
        assert_eq!(json, r#"{"voters":[16011558987759319972],"auto_leave":false}"#);
        assert_eq!(serde_json::from_str::<ConfStateRow>(&json).expect("its own form"), row);
    }

    #[test]
    fn buckets_are_in_the_order_of_names() {
        assert!(BUCKETS.is_sorted());
    }
}
