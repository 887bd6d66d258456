//! Completes the overview that `quorate console` polls.
//!
//! *Invariants.* Nothing is added to the cluster's log, not even a login.

use std::time::Duration;

use diagnosis::state::{merge, trouble};
use diagnosis::{Observed, Silence};
use futures_util::future::join_all;
use proto::quorate::v1::MemberState;
use rpc::Credentials;

use super::probe::Depth;
use super::{Collector, lists, metrics, records};
use crate::global::Settings;

/// The longest wait for one answer, so that the page gets the other members before it gives up.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

impl Collector {
    /// Asks the members whose states are incomplete. `token` replaces the flags' login.
    pub async fn complete(&self, states: &mut [MemberState], token: Option<String>) {
        // A peer port may withhold the record of trouble from a caller who may read it.
        let may_read_trouble = states.iter().any(|it| trouble(it).is_some());
        let is_incomplete = |it: &MemberState| {
            let lacks_trouble =
                may_read_trouble && !it.quorate_version.is_empty() && trouble(it).is_none();
            it.status.is_none() || it.readings.is_none() || lacks_trouble
        };
        if !states.iter().any(is_incomplete) {
            return;
        }
        let settings = Settings {
            credentials: token.map(Credentials::Token),
            command_timeout: self.answer_time() * 2,
            ..self.0.clone()
        };
        let lists = lists::read(&settings).await.unwrap_or_default();
        // With fewer endpoints than members, one may be a load balancer, which would pass a remedy
        // to any member. Otherwise the advertised URLs, which may be unreachable, are not needed.
        let is_direct = settings.endpoints.len() >= states.len();
        // Offsets from a member's clock cannot be compared with offsets from this machine's.
        let has_other_clock = states.iter().any(|it| it.readings.is_some());
        let complete = async |state: &mut MemberState| {
            let Some(mut member) = state.member.clone() else { return };
            let given = lists.endpoint_of(&member);
            if let Some(given) = given.clone().filter(|_| is_direct) {
                member.client_ur_ls = vec![given];
            }
            let (probed, _) = records::examine(&settings, member, given, Depth::Glance).await;
            add(state, probed, has_other_clock);
        };
        join_all(states.iter_mut().filter(|it| is_incomplete(it)).map(complete)).await;
    }

    /// Says for each given endpoint whether it has a leader. This needs no login.
    pub async fn describe_leaders(&self) -> String {
        let (tls, time_max) = (&self.0.tls, self.answer_time());
        let describe = async |url: &String| match metrics::has_leader(tls, url, time_max).await {
            Some(true) => format!("{url} has a leader"),
            Some(false) => format!("{url} has no leader"),
            None => format!("{url} does not answer"),
        };
        join_all(self.0.endpoints.iter().map(describe)).await.join(", ")
    }

    fn answer_time(&self) -> Duration {
        let given = Some(self.0.dial_timeout).filter(|it| !it.is_zero());
        given.unwrap_or(self.0.command_timeout).min(ANSWER_TIME_MAX)
    }
}

fn add(state: &mut MemberState, mut probed: Observed, has_other_clock: bool) {
    // A member's error about the peer port says more than one about a URL behind a tunnel.
    if state.status.is_none() && (probed.status.is_some() || state.error.is_empty()) {
        state.error = match probed.silence() {
            None | Some(Silence::Waiting | Silence::OtherServer) => probed.error.clone(),
            Some(_) => format!("cannot connect to {}", probed.error),
        };
    }
    probed.is_reachable = probed.status.is_some() || Collector::is_denial(&probed.error);
    probed.readings.take_if(|it| it.metrics.is_empty());
    if let Some(readings) = &mut probed.state.readings {
        readings.endpoint = probed.endpoint.unwrap_or_default();
        readings.clock.take_if(|_| has_other_clock);
    }
    merge(state, probed.state);
}
