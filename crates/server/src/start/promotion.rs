//! Probes a learner, and asks the cluster to promote it when `node::join::Promotion` allows that.

use std::time::Duration;

use base::Clock;
use discovery::auto_join::Admin;
use member::Member;
use node::join::Promotion;
use platform::clock::SystemClock;
use tokio::time::timeout;

use super::wait_log::WaitLog;
use crate::resources::periodic::Ticker;

/// After this many failed probes in a row, the log explains why the learner is not promoted.
const QUIET_PROBES_MAX: u32 = 10;

const NOT_CAUGHT_UP: &str = "this member has not caught up with a leader; if the cluster has a \
                             leader but `etcdctl member list` no longer shows this member, move \
                             its data directory aside so that it joins again";

/// Runs until the member is a voter.
pub(super) async fn run(member: Member, mut admin: Admin, election_timeout: Duration) {
    let (clock, mut promotion) = (SystemClock::start(), Promotion::new(election_timeout));
    let mut ticker = Ticker::every(promotion.interval());
    let mut wait_log = WaitLog::new("auto-join: waiting to become a voter", election_timeout);
    let (mut failed_probes, mut requests) = (0_u32, 0_usize);
    loop {
        ticker.tick().await;
        let members = member.store().members();
        if members.iter().any(|it| it.id == member.id() && !it.is_learner) {
            return;
        }
        let is_caught_up = timeout(promotion.interval(), member.read_index()).await == Ok(Ok(()));
        failed_probes = if is_caught_up { 0 } else { failed_probes.saturating_add(1) };
        if failed_probes > QUIET_PROBES_MAX {
            wait_log.report(&NOT_CAUGHT_UP);
        }
        if !promotion.probed(clock.now(), is_caught_up) {
            continue;
        }
        // The leader comes first, because a follower of etcd cannot forward a client certificate.
        let mut voters: Vec<_> = members.iter().filter(|it| !it.is_learner).collect();
        let leader = member.status().leader;
        voters.sort_by_key(|voter| voter.id != leader);
        let endpoints: Vec<_> = voters.iter().flat_map(|voter| &voter.client_urls).collect();
        let Some(endpoint) = endpoints.get(requests % endpoints.len().max(1)) else {
            continue;
        };
        requests = requests.wrapping_add(1);
        match admin.promote(endpoint, member.id()).await {
            Ok(()) => {
                logging::info("auto-join: this member was promoted to a voter")
                    .text("local-member-id", &member.id())
                    .emit();
                return;
            }
            Err(failure) => {
                wait_log
                    .report(&format!("cannot promote this member through {endpoint}: {failure}"));
            }
        }
    }
}
