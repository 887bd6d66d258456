//! This member's state. It has parts of `Status` and `/metrics`, some settings, its reports, and
//! its record of recent trouble.

use proto::quorate::v1::{ClockOffset, Counters, MemberState, Readings};
use telemetry::metrics::Histogram;

use crate::features::overview_state::{reports, trouble};
use crate::requests::api::Api;
use crate::state::status::own_status;

/// The state without the entry of the member list, which the asking member adds.
pub(crate) async fn state(api: &Api) -> MemberState {
    let next_start = tokio::time::timeout(
        super::ANSWER_TIMEOUT / 2,
        api.overview.next_start(api.member.clone()),
    );
    let (readings, next_start) = tokio::join!(readings(api), next_start);
    MemberState {
        readings: readings.map(|it| Readings { next_start: next_start.ok().flatten(), ..it }),
        status: Some(own_status(api)),
        is_reachable: true,
        quorate_version: env!("CARGO_PKG_VERSION").to_owned(),
        counters: Some(counters(api)),
        backup: api.backup.as_ref().map(|backup| backup.state()),
        diverged: api.divergence.ids(),
        ..MemberState::default()
    }
}

/// The state as the peer port serves it.
pub(crate) async fn for_peer(api: &Api) -> MemberState {
    let mut state = state(api).await;
    if !api.overview.trouble.is_for_peers(api.store.auth().is_enabled()) {
        trouble::withhold(&mut state, trouble::NEEDS_PEER_CERTIFICATES);
    }
    state
}

async fn readings(api: &Api) -> Option<Readings> {
    let scrape = telemetry::metrics::scrape(&api.scraped, false);
    let mut text = tokio::time::timeout(super::ANSWER_TIMEOUT / 2, scrape).await.ok()??;
    let bytes = std::iter::from_fn(|| text.next_piece()).collect::<Vec<_>>().concat();
    let metrics = diagnosis::metrics::select(&String::from_utf8_lossy(&bytes)).0;
    let settings = api.overview.settings.current(&api.options.live, &api.certificates, &api.auth);
    let mut reports = api.rehearsal.reports().await;
    reports.extend(api.reports.lock().found.iter().map(reports::reading));
    let clock = Some(ClockOffset::default());
    let trouble = Some(api.overview.trouble.read(&api.metrics));
    Some(Readings { metrics, settings, reports, clock, trouble, ..Readings::default() })
}

fn counters(api: &Api) -> Counters {
    let metrics = &api.metrics;
    let (wal_syncs, wal_sync_us) = totals(&metrics.wal_sync_seconds);
    let (database_commits, database_commit_us) = totals(&metrics.commit_seconds);
    Counters {
        keys: api.store.index_size().live as i64,
        watchers: metrics.watchers.get().saturating_sub(metrics.watchers_ended.get()).cast_signed(),
        applied: api.member.status().applied.get().cast_signed(),
        reads: metrics.ranges.get().cast_signed(),
        watch_events: api.store.hub().totals().0.cast_signed(),
        wal_syncs,
        wal_sync_us,
        database_commits,
        database_commit_us,
        leader_changes: metrics.leader_changes.get().cast_signed(),
    }
}

/// The number of durations in a histogram, and their sum in microseconds.
fn totals(seconds: &Histogram) -> (i64, i64) {
    let counted = seconds.counted();
    (counted.buckets.iter().sum::<u64>().cast_signed(), (counted.sum * 1e6) as i64)
}
