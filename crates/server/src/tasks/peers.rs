//! Background tasks that depend on responses from other members.
//!
//! *Invariants.* These tasks make no cluster decisions: they pass responses to the node. Each task
//! has at most one round of requests in flight.
//!
//! *Absent.* Comparing hashes (`corruption`), and cluster IDs (`start::witnesses`).
//!
//! *Contract.* `adjustTicks`, `monitorClusterVersions` in `server/etcdserver/server.go` of etcd
//! v3.7.

use std::time::{Duration, Instant};

use config::Config;
use discovery::peers::{self};
use member::Member;
use node::HealthReport;
use node::peers::{CONNECTED_WAIT_MAX, HEALTH_INTERVAL, is_connected};
use tokio::task::JoinSet;

use crate::resources::periodic::Ticker;
use crate::state::members::other_members;

/// How often a starting member checks whether its peers are connected.
const CONNECTED_POLL: Duration = Duration::from_millis(50);

/// How long a leader waits for a member to report its health.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

/// Shortens the first election timeout of a member that has just started and is connected to its
/// peers. If there were a leader, its heartbeat would have arrived by then.
pub(super) async fn shorten_first_election(member: Member, config: Config) {
    let (Some(transport), false) = (member.transport().cloned(), other_members(&member).is_empty())
    else {
        return;
    };
    let ticks = config.election_ticks();
    if !config.initial_election_tick_advance {
        logging::info("skipping initial election tick advance")
            .field("election-ticks", &ticks)
            .emit();
        return;
    }
    logging::info("starting initial election tick advance").field("election-ticks", &ticks).emit();
    let until = Instant::now() + CONNECTED_WAIT_MAX;
    while Instant::now() < until {
        tokio::time::sleep(CONNECTED_POLL).await;
        let active = transport.active_peers();
        if is_connected(active) {
            logging::info("initialized peer connections; fast-forwarding election ticks")
                .text("local-member-id", &member.id())
                .field("forward-ticks", &ticks.saturating_sub(2))
                .field("election-ticks", &ticks)
                .field("active-remote-members", &active)
                .emit();
            member.report_connected();
            return;
        }
    }
}

/// While this member leads, passes each member's health to the node as soon as it arrives.
pub(super) async fn ask_health(member: Member) {
    let Some(client) = member.peers() else { return };
    let mut ticker = Ticker::from_election(&member, HEALTH_INTERVAL);
    loop {
        ticker.tick().await;
        member.report_health(member.health());
        let mut asked = JoinSet::new();
        for (from, urls) in other_members(&member) {
            for url in peers::readable(&urls) {
                let (client, member) = (client.clone(), member.clone());
                asked.spawn(async move {
                    let Ok(answer) = client.version(&url, HEALTH_TIMEOUT).await else { return };
                    let priority = answer.leader_priority.parse().unwrap_or_default();
                    let (can_lead, round_trips) = (!answer.cannot_lead, answer.round_trips());
                    member.report_health(HealthReport { from, priority, can_lead, round_trips });
                });
            }
        }
        asked.join_all().await;
    }
}

/// While this member leads, asks the other members for their versions. The node derives the cluster
/// version from them.
pub(super) async fn ask_versions(member: Member) {
    let Some(client) = member.peers() else { return };
    let mut ticker = Ticker::from_election(&member, node::VERSIONS_INTERVAL);
    loop {
        ticker.tick().await;
        let others = other_members(&member);
        let reported = peers::versions(&client, &others, member.request_timeout()).await;
        let versions = reported
            .into_iter()
            .map(|(id, versions)| (id, versions.map(|versions| versions.server)));
        member.report_versions(versions.collect());
    }
}
