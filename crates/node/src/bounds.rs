//! The bounds on the log that a member sends, holds and retains. No flag changes them, but the
//! simulator draws small ones.

use std::time::Duration;

/// The bounds on a member's log.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// The size of one append to a follower. A larger entry is sent alone.
    pub message_bytes: u64,
    /// The appends that a follower may leave unacknowledged before the leader waits.
    pub inflight_messages: usize,
    /// The size of the applied entries in memory. Followers get older entries from the WAL.
    pub catchup_bytes: usize,
    /// The memory for unapplied entries above which a follower stops acknowledging appends.
    pub unapplied_bytes: usize,
    /// For lagging members, the WAL may grow to twice the database size plus this. A member that
    /// is further behind gets a snapshot.
    pub retained_wal_bytes: u64,
    /// How often obsolete log and snapshot files are deleted.
    pub purge_interval: Duration,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            // The first two are etcd's (`server/etcdserver/raft.go`).
            message_bytes: 1 << 20,
            inflight_messages: 512,
            catchup_bytes: 64 << 20,
            unapplied_bytes: 64 << 20,
            retained_wal_bytes: 256 << 20,
            purge_interval: Duration::from_secs(30),
        }
    }
}
