//! When a member tells its node what it knows about its peers.
//!
//! *Absent.* Timers and connections.
//!
//! *Contract.* `adjustTicks` in `server/etcdserver/server.go` of etcd v3.7.

use std::time::Duration;

/// How often a leader collects each member's [`crate::HealthReport`].
pub const HEALTH_INTERVAL: Duration = Duration::from_secs(1);

/// For how long after its start a member waits to send [`crate::Input::Connected`], which it does
/// at most once.
pub const CONNECTED_WAIT_MAX: Duration = Duration::from_secs(5);

/// Whether a starting member with this many connected peers sends [`crate::Input::Connected`].
pub const fn is_connected(peers: usize) -> bool {
    peers > 1
}
