//! Divides the limit of open files, so that connections cannot take the descriptors that the
//! process needs for itself.
//!
//! ```text
//!  limit = already open + executors + files and outgoing connections + peers + clients
//! ```
//!
//! Connections between members may also borrow descriptors that clients do not use, because each
//! forwarded lease renewal occupies a connection for a round trip.
//!
//! *Contract.* `reservedInternalFDNum` in `server/embed/etcd.go` of etcd v3.7. The Go runtime needs
//! the same few descriptors on any machine; here each executor has its own.

use rustix::process::{Resource, getrlimit};
use thiserror::Error;

use crate::executors::cores;
use crate::gate::{Gate, Lender};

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

/// The reserved descriptors for peer connections under a high descriptor limit.
const PEER_CONNECTIONS_MAX: usize = 2_048;

/// Further descriptors for files and outgoing connections under a high limit.
const HEADROOM: usize = 512;

/// The reserved connections to one member for requests outside raft, under a low descriptor limit.
const CONNECTIONS_PER_PEER_MIN: usize = 24;

/// The same number under a high descriptor limit.
const CONNECTIONS_PER_PEER_MAX: usize = 256;

/// Connections to the peer ports that are reserved for raft: eight for each of eight other members.
const RAFT_CONNECTIONS: usize = 64;

/// The maximum number of descriptors that connections between members borrow from clients.
const BORROWED_MAX: usize = 4_096;

/// One in this many client descriptors is never lent, so that peers cannot lock out clients.
const UNLENT_DIVISOR: usize = 8;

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

/// How many connections may be open to one member for requests outside raft, without borrowing.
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
    /// The peer connections that may carry non-raft requests even if the peer port is nearly full.
    pub questions: Gate,
    /// Lends the unused client descriptors to connections between members.
    pub lender: Lender,
}

impl Gates {
    /// Whether the remaining connections of the peer port must be kept for raft.
    pub fn is_peer_port_nearly_full(&self) -> bool {
        self.peers.places() < RAFT_CONNECTIONS
    }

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
        let lent = BORROWED_MAX.min(clients - clients.div_ceil(UNLENT_DIVISOR));
        let clients = Gate::of(clients);
        let lender = clients.lend(lent);
        let peers = Gate::borrowing(peers, Some(lender.clone()));
        Ok(Self { clients, peers, questions, lender })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(limit: usize, overhead: usize) -> Option<[usize; 3]> {
        let Gates { clients, peers, questions, .. } = Gates::of_limit(limit, overhead).ok()?;
        Some([clients.places(), peers.places(), questions.places()])
    }

    #[test]
    fn members_get_more_connections_under_a_high_limit() {
        assert_eq!(places(150, 0), None);
        assert_eq!(places(1_024, 0), Some([874, 100 + 764, 36]));
        assert_eq!(places(65_536, 0), Some([62_826, 2_048 + BORROWED_MAX, 1_984]));
    }

    #[test]
    fn clients_do_not_get_descriptors_that_are_in_use() {
        assert_eq!(places(1_024, 300), Some([574, 100 + 502, 36]));
        assert_eq!(places(170, 30), Some([CLIENTS_MIN, 100 + 14, 36]));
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
