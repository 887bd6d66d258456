//! The bounds on the log that a member sends, holds and retains. No flag changes them, but the
//! simulator draws small ones.

use std::time::Duration;

// The defaults. The first two are etcd's (`server/etcdserver/raft.go`).
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
const INFLIGHT_MESSAGES_MAX: usize = 512;
const CATCHUP_BYTES_MAX: usize = 64 << 20;
const FOLLOWER_UNAPPLIED_BYTES_MAX: usize = 64 << 20;
const EXTRA_WAL_BYTES_MAX: u64 = 256 << 20;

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
            message_bytes: MESSAGE_BYTES_MAX,
            inflight_messages: INFLIGHT_MESSAGES_MAX,
            catchup_bytes: CATCHUP_BYTES_MAX,
            unapplied_bytes: FOLLOWER_UNAPPLIED_BYTES_MAX,
            retained_wal_bytes: EXTRA_WAL_BYTES_MAX,
            purge_interval: Duration::from_secs(30),
        }
    }
}
