//! The read and write timeouts of connections between members.
//!
//! *Contract.* `ConnReadTimeout` and `ConnWriteTimeout` of `rafthttp` of etcd v3.7.

use std::time::Duration;

use crate::limits;

/// How long another member may stop sending, or stop reading, before it counts as unreachable.
///
/// Neither timeout is below [`limits::CONNECTION_TIMEOUT`], because members time their link
/// heartbeats for that value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionTimeouts {
    read: Duration,
    write: Duration,
}

impl ConnectionTimeouts {
    /// Creates the timeouts from `--raft-read-timeout` and `--raft-write-timeout`, raising each to
    /// the minimum if needed.
    pub fn new(read: Duration, write: Duration) -> Self {
        let min = limits::CONNECTION_TIMEOUT;
        Self { read: read.max(min), write: write.max(min) }
    }

    /// How long a member may send nothing. This also limits how long a connection may be idle.
    pub fn read(&self) -> Duration {
        self.read
    }

    /// How long a write may be blocked because the member does not read.
    pub fn write(&self) -> Duration {
        self.write
    }
}

impl Default for ConnectionTimeouts {
    fn default() -> Self {
        Self::new(limits::CONNECTION_TIMEOUT, limits::CONNECTION_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_timeouts_are_raised() {
        let timeouts = ConnectionTimeouts::new(Duration::from_secs(1), Duration::from_secs(9));
        assert_eq!(timeouts.read(), limits::CONNECTION_TIMEOUT);
        assert_eq!(timeouts.write(), Duration::from_secs(9));
    }
}
