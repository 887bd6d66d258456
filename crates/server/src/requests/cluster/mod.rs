//! Requests that only the leader can serve. Followers forward them over HTTP, outside of raft.
//!
//! ```text
//!  gRPC handler ─┬─► this member leads ──► its node
//!                └─► another does ───────► peer::Client ──HTTP──► http::forwarded there
//! ```
//!
//! *Invariants.* If the contacted member has lost leadership, the request is retried at the new
//! leader until the request times out.
//!
//! *Absent.* The semantics of requests are in `node::requests`. Raft messages are in `peer`.
//!
//! *Contract.* `server/etcdserver/v3_server.go` and `server.go` of etcd v3.7.

pub(crate) mod confirm;
pub(crate) mod downgrade;
pub(crate) mod leases;
pub(crate) mod members;

use std::time::Duration;

use config::Config;
use discovery::peers::readable;
use net::Url;
use node::requests::Rejected;
use store::lease::Checkpoints;
use tokio::time::{Instant, timeout_at};

use crate::state::core::Core;

/// The pause before a failed request to the leader is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// How often the leader checks whether it has applied the entries that a request waits for.
const APPLY_POLL: Duration = Duration::from_millis(1);

/// Enables lease checkpoints if their feature gate is on.
pub(crate) fn start(core: &Core, config: &Config) {
    if config.gate(config::Gate::LeaseCheckpoint) {
        let checkpoints = match config.gate(config::Gate::LeaseCheckpointPersist) {
            true => Checkpoints::Persisted,
            false => Checkpoints::On,
        };
        core.store.lessor().set_checkpoints(checkpoints);
    }
}

/// Waits until the entries that are committed now have been applied.
///
/// etcd gives up after a second, but etcd applies entries before its own disk has synced them. Here
/// the wait includes that sync, so the timeout is longer.
async fn wait_applied(core: &Core) -> Result<(), Rejected> {
    let until = Instant::now() + core.options.request_timeout;
    let committed = core.member.status().committed;
    while core.member.status().applied < committed {
        if Instant::now() >= until {
            return Err(Rejected::TimeoutWaitAppliedIndex);
        }
        tokio::time::sleep(APPLY_POLL).await;
    }
    Ok(())
}

/// Returns the leader's peer URLs. Waits for a leader if there is none.
async fn leader_urls(core: &Core, until: Instant) -> Result<Vec<Url>, Rejected> {
    loop {
        let id = core.member.status().leader;
        if let Some(leader) = core.store.member(id) {
            let urls: Vec<Url> = readable(&leader.peer_urls).collect();
            return if urls.is_empty() { Err(Rejected::NoLeader) } else { Ok(urls) };
        }
        // A known leader may be missing from the members until more entries are applied.
        let next = Instant::now() + core.options.heartbeat;
        let _unchanged = timeout_at(next.min(until), core.member.leader_other_than(id)).await;
        if Instant::now() >= until {
            return Err(Rejected::NoLeader);
        }
    }
}

/// The HTTP client for other members. A member without a peer network has no other leader to ask.
fn client(core: &Core) -> Result<peer::Client, Rejected> {
    core.member.peers().ok_or(Rejected::NoLeader)
}
