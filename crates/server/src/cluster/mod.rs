//! Requests that only the leader can serve. Followers forward them over HTTP, outside of raft.
//!
//! ```text
//!  gRPC handler ─┬─► this member leads ──► lessor, progress of learners
//!                └─► another does ───────► peer::Client ──HTTP──► http::forwarded there
//! ```
//!
//! *Invariants.* If the contacted member has lost leadership, the request is retried at the new
//! leader until the request times out.
//!
//! *Absent.* The semantics of requests are in `node::requests`. Raft messages are in `peer`.
//!
//! *Contract.* `server/etcdserver/v3_server.go` and `server.go` of etcd v3.7.

pub(crate) mod downgrade;
pub(crate) mod leases;
pub(crate) mod members;

use std::time::Duration;

use config::Config;
use discovery::peers::readable;
use net::Url;
use node::Status;
use node::requests::Rejected;
use store::lease::Checkpoints;
use telemetry::log;
use tokio::time::{Instant, timeout_at};

use crate::core::Core;

/// The pause before a failed request to the leader is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The first such pause of a lease request. A new leader serves leases one round trip after its
/// election, so the pause starts short and doubles up to [`RETRY_INTERVAL`].
const RETRY_INTERVAL_MIN: Duration = Duration::from_millis(5);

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

/// Waits for committed entries to be applied, until `outcome` returns a result for the status.
///
/// etcd gives up after a second, but etcd applies entries before its own disk has synced them. Here
/// the wait includes that sync, so the timeout is longer.
async fn wait_applied<T>(
    core: &Core,
    outcome: impl Fn(&Status) -> Option<T>,
) -> Result<T, Rejected> {
    let until = Instant::now() + core.options.request_timeout;
    loop {
        if let Some(outcome) = outcome(&core.member.status()) {
            return Ok(outcome);
        }
        if Instant::now() >= until {
            return Err(Rejected::TimeoutWaitAppliedIndex);
        }
        tokio::time::sleep(APPLY_POLL).await;
    }
}

/// Whether this leader may have missed an election: its threads were paused, or it is waiting for
/// its disk and hears no quorum.
fn may_be_replaced(core: &Core) -> bool {
    // Read the time first: once the node has run again, its status reports the pause.
    let since_tick = core.member.since_tick(core.now());
    core.member.status().may_be_replaced(since_tick, core.options.heartbeat)
}

/// Confirms that this member, which believes it is the leader, has not been replaced.
pub(crate) async fn confirm_leadership(core: &Core) -> bool {
    if !may_be_replaced(core) {
        return true;
    }
    let confirmation = tokio::select! {
        // The read would also wait until this member has caught up with the new leader.
        () = core.member.leader_other_than(core.member.id()) => return false,
        confirmation = core.bounded_read_index() => confirmation,
    };
    match confirmation {
        Ok(()) => core.member.is_leader(),
        Err(error) => {
            log::warn("Failed to check current member's leadership").text("error", &error).emit();
            false
        }
    }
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
