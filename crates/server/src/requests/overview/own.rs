//! This member's state. It has parts of `Status` and `/metrics`, some settings, its reports, and
//! its record of recent trouble.

use diagnosis::state;
use proto::quorate::v1::{ClockOffset, MemberState, Readings};

use crate::features::overview_state::{reports, trouble};
use crate::requests::api::Api;
use crate::state::status::own_status;

/// The state without the entry of the member list, which the asking member adds.
pub(crate) async fn state(api: &Api) -> MemberState {
    let next_start = api.overview.next_start(api.member.clone());
    let next_start = tokio::time::timeout(super::ANSWER_TIMEOUT / 2, next_start);
    let (readings, next_start) = tokio::join!(readings(api), next_start);
    let next_start = next_start.ok().flatten().and_then(|it| it.files);
    MemberState {
        status: Some(own_status(api)),
        is_reachable: true,
        quorate_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..readings.map(|it| state::of(Readings { next_start, ..it })).unwrap_or_default()
    }
}

/// The state as the peer port serves it.
pub(crate) async fn for_peer(api: &Api) -> MemberState {
    let mut state = state(api).await;
    if !api.overview.trouble.is_for_peers(api.store.auth().is_enabled()) {
        state::withhold_trouble(&mut state, trouble::NEEDS_PEER_CERTIFICATES);
    }
    state
}

async fn readings(api: &Api) -> Option<Readings> {
    let scrape = telemetry::metrics::scrape(&api.scraped, false);
    let mut text = tokio::time::timeout(super::ANSWER_TIMEOUT / 2, scrape).await.ok()??;
    let bytes = std::iter::from_fn(|| text.next_piece()).collect::<Vec<_>>().concat();
    let metrics = String::from_utf8_lossy(&bytes).into_owned();
    let rules = (api.limits.as_deref(), api.auditor.as_deref());
    let settings = api.overview.settings.current(
        &api.options.live,
        &api.certificates,
        &api.auth,
        rules,
        api.backup.as_ref(),
    );
    let mut reports = api.rehearsal.reports().await;
    reports.extend(api.reports.lock().found.iter().map(reports::reading));
    let clock = Some(ClockOffset::default());
    let trouble = Some(api.overview.trouble.read(&api.metrics));
    Some(Readings { metrics, settings, reports, clock, trouble, ..Readings::default() })
}
