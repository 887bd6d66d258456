//! Divides the limit of open files, so that connections cannot take the descriptors that the
//! process needs for itself.
//!
//! ```text
//!  limit = already open + executors + files and outgoing connections + peers + clients
//! ```
//!
//! *Contract.* `reservedInternalFDNum` in `server/embed/etcd.go` of etcd v3.7. The Go runtime needs
//! the same few descriptors on any machine; here each executor has its own.

use rustix::process::{Resource, getrlimit};
use thiserror::Error;

use crate::executors::cores;
use crate::listener::Gate;

/// The file descriptors of one runtime: its poller and a duplicate, a waker, and the signal pipe.
const PER_EXECUTOR: usize = 4;

/// One executor is allowed per this many descriptors, so executors use at most 1/64 of the limit.
const LIMIT_PER_EXECUTOR: usize = 64 * PER_EXECUTOR;

/// Descriptors that etcd never gives to clients. Two thirds of them are for incoming connections of
/// other members; the rest is for files, listeners and outgoing connections.
const RESERVED: usize = 150;

/// The reserved descriptors for peer connections, so that clients cannot lock out other members.
const PEER_CONNECTIONS_MIN: usize = 100;

/// At or above this descriptor limit, peers and the member itself get more than the reserve.
const HIGH_LIMIT: usize = 16_384;

/// The maximum number of peer connections under a high descriptor limit. An etcd member opens one
/// connection for each lease renewal that it forwards concurrently.
const PEER_CONNECTIONS_MAX: usize = 2_048;

/// Further descriptors for files and outgoing connections under a high limit.
const HEADROOM: usize = 512;

/// The number of connections to one member for requests outside raft, under a low descriptor limit.
const CONNECTIONS_PER_PEER_MIN: usize = 24;

/// The same number under a high descriptor limit.
const CONNECTIONS_PER_PEER_MAX: usize = 256;

/// Connections to the peer ports that are reserved for raft: eight for each of eight other members.
const RAFT_CONNECTIONS: usize = 64;

/// The number of client connections that remain allowed however large the overhead is.
const CLIENTS_MIN: usize = 16;

/// The number of executors that serve clients: one per core, if the descriptor limit allows.
pub fn executors() -> usize {
    executors_within(limit(), cores())
}

/// How many descriptors remain for a process that has yet to start its executors.
pub fn available() -> usize {
    limit().saturating_sub(overhead())
}

/// How many connections may be open to one member for requests outside raft. Each carries one
/// forwarded lease renewal per round trip.
pub fn connections_per_peer() -> usize {
    if limit() < HIGH_LIMIT { CONNECTIONS_PER_PEER_MIN } else { CONNECTIONS_PER_PEER_MAX }
}

fn executors_within(limit: usize, cores: usize) -> usize {
    cores.min(limit / LIMIT_PER_EXECUTOR).max(1)
}

fn limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// Counts the open descriptors, inherited ones included, plus those that the client and peer
/// executors will need. If open descriptors cannot be counted, they use up the reserve.
fn overhead() -> usize {
    platform::open_descriptors() + (executors() + 1) * PER_EXECUTOR
}

/// The process's limit of file descriptors is too low.
#[derive(Debug, Error)]
#[error(
    "file descriptor limit[{limit}] of etcd process is too low, and should be set higher than {RESERVED} to ensure internal usage"
)]
pub struct TooFewDescriptors {
    limit: usize,
}

/// The connection limits, derived from the file descriptor limit.
#[derive(Debug, Clone)]
pub struct Gates {
    /// The limit on client connections.
    pub clients: Gate,
    /// The limit on connections from other members.
    pub peers: Gate,
    /// The limit on peer connections with non-raft requests, so that they cannot starve raft.
    pub questions: Gate,
}

impl Gates {
    /// Divides the descriptor limit. Must be called before the executors are started.
    pub fn from_descriptor_limit() -> Result<Self, TooFewDescriptors> {
        Self::of_limit(limit(), overhead())
    }

    fn of_limit(limit: usize, overhead: usize) -> Result<Self, TooFewDescriptors> {
        if limit <= RESERVED {
            return Err(TooFewDescriptors { limit });
        }
        let (clients, peers) = if limit < HIGH_LIMIT {
            (limit - RESERVED, PEER_CONNECTIONS_MIN)
        } else {
            (limit - RESERVED - PEER_CONNECTIONS_MAX - HEADROOM, PEER_CONNECTIONS_MAX)
        };
        // etcd starts under any limit above the reserve, so a few clients are always admitted.
        let clients = clients.saturating_sub(overhead).max(clients.min(CLIENTS_MIN));
        let questions = Gate::of(peers - RAFT_CONNECTIONS);
        Ok(Self { clients: Gate::of(clients), peers: Gate::of(peers), questions })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(limit: usize, overhead: usize) -> Option<[usize; 3]> {
        let Gates { clients, peers, questions } = Gates::of_limit(limit, overhead).ok()?;
        Some([clients.places(), peers.places(), questions.places()])
    }

    #[test]
    fn members_get_more_connections_under_a_high_limit() {
        assert_eq!(places(150, 0), None);
        assert_eq!(places(1_024, 0), Some([874, 100, 36]));
        assert_eq!(places(65_536, 0), Some([62_826, 2_048, 1_984]));
    }

    #[test]
    fn clients_do_not_get_descriptors_that_are_in_use() {
        assert_eq!(places(1_024, 300), Some([574, 100, 36]));
        assert_eq!(places(170, 30), Some([CLIENTS_MIN, 100, 36]));
        assert_eq!(places(151, 30), Some([1, 100, 36]));
    }

    #[test]
    fn a_low_limit_caps_the_executors() {
        assert_eq!(executors_within(151, 64), 1);
        assert_eq!(executors_within(1_024, 64), 4);
        assert_eq!(executors_within(1_024, 2), 2);
        assert_eq!(executors_within(65_536, 192), 192);
    }
}
