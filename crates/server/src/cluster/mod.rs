//! Requests between members beside raft: those that only the leader can serve.
//!
//! ```text
//!  gRPC handler ─┬─► this member leads ──► lessor, progress of learners
//!                └─► another does ───────► peer::Client ──HTTP──► http::forwarded there
//! ```
//!
//! *Invariants.* The member that is asked may have lost leadership meanwhile: then the request goes
//! to the new leader, until its timeout.
//!
//! *Absent.* What a request means: `node::requests`. Raft's own messages: `peer`.
//!
//! *Contract.* `server/etcdserver/v3_server.go` and `server.go` of etcd v3.7.

pub(crate) mod downgrade;
pub(crate) mod leases;
pub(crate) mod members;

use std::time::Duration;

use config::Config;
use discovery::peers::readable;
use net::Url;
use node::requests::Rejected;
use store::lease::Checkpoints;
use telemetry::log;
use tokio::time::Instant;

use crate::core::Core;

/// The pause between two requests to leaders that failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// How often a leader checks whether its state has reached what is committed.
const APPLY_POLL: Duration = Duration::from_millis(1);

/// After so many lengths of a tick without one, leadership is to be confirmed.
const SILENT_TICKS: u32 = 3;

/// Enables the checkpoints of leases, if they are wanted.
pub(crate) fn start(core: &Core, config: &Config) {
    if config.gate(config::Gate::LeaseCheckpoint) {
        let checkpoints = match config.gate(config::Gate::LeaseCheckpointPersist) {
            true => Checkpoints::Persisted,
            false => Checkpoints::On,
        };
        core.store.lessor().set_checkpoints(checkpoints);
    }
}

/// Waits until everything is applied that is committed now. etcd gives up after a second, but it
/// applies entries before its own disk has synced them. Here a slow disk is part of the wait.
pub(crate) async fn wait_applied(core: &Core) -> Result<(), Rejected> {
    let target = core.member.status().committed;
    let until = Instant::now() + core.options.request_timeout;
    while core.member.status().applied < target {
        if Instant::now() >= until {
            return Err(Rejected::TimeoutWaitAppliedIndex);
        }
        tokio::time::sleep(APPLY_POLL).await;
    }
    Ok(())
}

/// Whether this member's threads were paused: it may have missed an election.
fn is_silent(core: &Core) -> bool {
    core.member.since_tick(core.now()) >= core.options.heartbeat * SILENT_TICKS
}

/// Whether this member, which believes that it leads, still does.
pub(crate) async fn confirm_leadership(core: &Core) -> bool {
    if !is_silent(core) {
        return true;
    }
    match core.read_index().await {
        Ok(()) => core.member.is_leader(),
        Err(error) => {
            log::warn("Failed to check current member's leadership").text("error", &error).emit();
            false
        }
    }
}

/// The addresses of the leader. Waits for one.
async fn leader_urls(core: &Core, until: Instant) -> Result<Vec<Url>, Rejected> {
    loop {
        if let Some(leader) = core.store.member(core.member.status().leader) {
            let urls: Vec<Url> = readable(&leader.peer_urls).collect();
            return if urls.is_empty() { Err(Rejected::NoLeader) } else { Ok(urls) };
        }
        let next = Instant::now() + core.options.election_timeout;
        tokio::time::sleep_until(next.min(until)).await;
        if Instant::now() >= until {
            return Err(Rejected::NoLeader);
        }
    }
}

/// The client for other members. A member without a network has no leader but itself.
fn client(core: &Core) -> Result<peer::Client, Rejected> {
    core.member.peers().ok_or(Rejected::NoLeader)
}
