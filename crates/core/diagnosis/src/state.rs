//! Builds the state of a member, in the one form that members, tools and the console exchange.
//!
//! *Invariants.* Whatever a member's metrics show is derived from them here, for Quorate and etcd
//! alike. A collector only measures, and merges what it has learned in several ways.

use std::time::{Duration, UNIX_EPOCH};

use proto::quorate::v1::{ClockOffset, LoggedLine, MemberState, Readings, Trouble};

use crate::backup::Reported;
use crate::metrics::{self, Page};

/// The `quorate_version` of a Quorate member that has not told its release.
pub(crate) const UNKNOWN_RELEASE: &str = "unknown";

/// The state that follows from readings with a whole response of `/metrics`. It has no status
/// unless these are the metrics of a member.
pub fn of(readings: Readings) -> MemberState {
    let metrics = metrics::select(&readings.metrics);
    let page = Page(&metrics);
    let release = page.label("quorate_build_info", "version");
    let release = release.or(metrics.contains("\nquorate_").then_some(UNKNOWN_RELEASE));
    MemberState {
        status: metrics::status(page),
        is_reachable: true,
        quorate_version: release.unwrap_or_default().to_owned(),
        counters: Some(page.counters()),
        backup: Reported::from_metrics(page).map(Reported::into_state),
        diverged: page.labels("quorate_data_diverged", "server_id"),
        readings: Some(Readings { metrics, ..readings }),
        ..MemberState::default()
    }
}

/// The ID in the status. A member that has not joined yet has one, although it is in no list.
pub fn answering_id(state: &MemberState) -> Option<u64> {
    Some(state.status.as_ref()?.header?.member_id)
}

/// Adds to the state of a member what only `other` knows about it.
pub fn merge(state: &mut MemberState, other: MemberState) {
    state.status = state.status.take().or(other.status);
    state.is_reachable |= other.is_reachable;
    if state.quorate_version.is_empty() || !["", UNKNOWN_RELEASE].contains(&&*other.quorate_version)
    {
        state.quorate_version = other.quorate_version;
    }
    match (&mut state.readings, other.readings) {
        (_, None) => {}
        (None, readings) => {
            (state.readings, state.counters) = (readings, other.counters);
            (state.backup, state.diverged) = (other.backup, other.diverged);
        }
        (Some(known), Some(Readings { settings, next_start, reports, trouble, .. })) => {
            if known.settings.is_empty() {
                (known.settings, known.next_start, known.reports) = (settings, next_start, reports);
            }
            known.trouble = trouble.or(known.trouble.take());
        }
    }
}

/// Drops the logged lines, which may name keys, users and clients. A diagnosis then gives `reason`
/// for what it could not see.
pub fn withhold_trouble(state: &mut MemberState, reason: &str) {
    if let Some(trouble) = state.readings.as_mut().and_then(|it| it.trouble.as_mut()) {
        let (withheld, start_age_ms) = (reason.to_owned(), trouble.start_age_ms);
        *trouble = Trouble { withheld, start_age_ms, ..Trouble::default() };
    }
}

/// The record of recent trouble, unless it is missing or withheld.
pub fn trouble(state: &MemberState) -> Option<&Trouble> {
    state.readings.as_ref()?.trouble.as_ref().filter(|it| it.withheld.is_empty())
}

/// The value of a field of a line in that record.
pub(crate) fn field<'a>(line: &'a LoggedLine, name: &str) -> Option<&'a str> {
    line.fields.iter().find(|it| it.name == name).map(|it| it.value.as_str())
}

/// Bounds a server's clock by the `Date` header of its response. `sent` and `received` are the
/// observer's times since the Unix epoch. The header is rounded down to a second.
pub fn clock_offset(date: Option<&str>, sent: Duration, received: Duration) -> Option<ClockOffset> {
    let date = httpdate::parse_http_date(date?).ok()?.duration_since(UNIX_EPOCH).ok()?;
    let since = |time: Duration| date.as_millis() as i64 - time.as_millis() as i64;
    Some(ClockOffset { min_ms: since(received), max_ms: since(sent) + 1000 })
}
