//! Probes each member every few seconds. Failures, lost packets and clock differences are logged,
//! and the round-trip times help a leader choose its successor.
//!
//! Each probe opens a connection, because forwarded lease requests need new connections too.
//!
//! *Contract.* `probing_status.go` in `server/etcdserver/api/rafthttp` of etcd v3.7, and
//! github.com/xiang90/probing.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base::time::{self, Timestamp};
use net::Url;
use net::http1::FullResponse;
use serde::Deserialize;
use tokio::time::{Instant, sleep_until, timeout};

use crate::call::{Call, CallError};
use crate::event::Event;
use crate::limits;
use crate::status::Link;

/// The path at which a member answers probes.
pub(crate) const PATH: &str = "/raft/probing";

/// The kind of connection that is probed. etcd probes message and snapshot connections separately.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Route {
    Message,
    Snapshot,
}

impl Route {
    fn name(self) -> &'static str {
        match self {
            Self::Message => "ROUND_TRIPPER_RAFT_MESSAGE",
            Self::Snapshot => "ROUND_TRIPPER_SNAPSHOT",
        }
    }
}

/// Probes one member.
pub(crate) struct Prober {
    pub(crate) route: Route,
    pub(crate) link: Arc<Link>,
}

/// The results of probing one member.
#[derive(Debug, Default, Clone, PartialEq)]
struct Health {
    is_healthy: bool,
    /// A moving average of the round-trip time, in which the newest sample has weight 1/8.
    round_trip: Duration,
    /// How far this member's clock is ahead of the other member's.
    ahead: Duration,
    error: String,
}

impl Health {
    fn record(&mut self, took: Duration, ours: SystemTime, theirs: SystemTime) {
        let before = if self.round_trip.is_zero() { took } else { self.round_trip };
        self.round_trip = (before * 7 + took) / 8;
        let ahead = ours.duration_since(theirs).unwrap_or_default();
        self.ahead = ahead.saturating_sub(self.round_trip / 2);
        self.is_healthy = true;
        self.error.clear();
    }

    fn fail(&mut self, error: String) {
        self.is_healthy = false;
        self.error = error;
    }
}

impl Prober {
    /// Probes until the task is aborted.
    pub(crate) async fn run(self) {
        let mut health = Health::default();
        // The two probers of a member take turns.
        let mut probe_at = Instant::now() + limits::PROBE_INTERVAL / 2 * (self.route as u32 + 1);
        let mut report_at = Instant::now() + limits::PROBE_REPORT_INTERVAL_FAILING;
        loop {
            sleep_until(probe_at.min(report_at)).await;
            let now = Instant::now();
            if now >= probe_at {
                self.probe(&mut health).await;
                while probe_at <= Instant::now() {
                    probe_at += limits::PROBE_INTERVAL;
                }
            }
            if Instant::now() >= report_at {
                report_at = Instant::now() + self.report(&health);
            }
        }
    }

    async fn probe(&self, health: &mut Health) {
        let took = self.exchange(health).await;
        *self.link.counters.newest.lock() = took.map(|took| (took, Instant::now().into_std()));
    }

    /// Sends one probe and updates `health`. Returns the round-trip time if the probe succeeded.
    async fn exchange(&self, health: &mut Health) -> Option<Duration> {
        let Some(url) = self.link.picker.pick() else {
            health.fail("member has no address that can be dialed".to_owned());
            return None;
        };
        let exchange = async {
            let mut connection = self.link.core.caller.connect(&url).await?;
            let started = Instant::now();
            let response =
                connection.request(Call::get(PATH).into(), limits::ERROR_BODY_BYTES_MAX).await?;
            Ok::<_, CallError>((response, started.elapsed()))
        };
        let (begun, within) = (Instant::now(), limits::PROBE_TIMEOUT);
        let result = timeout(within, exchange).await.unwrap_or(Err(CallError::Timeout(within)));
        if result.as_ref().err().is_none_or(CallError::is_timeout) {
            self.check_loss(&url, begun.elapsed());
        }
        match result {
            Ok((response, took)) => match read(&response) {
                Ok(theirs) => {
                    self.link.counters.latency.lock().observe(took);
                    health.record(took, SystemTime::now(), theirs);
                    return Some(took);
                }
                Err(error) => health.fail(error),
            },
            Err(error) => health.fail(error.to_string()),
        }
        None
    }

    /// Adds a probe's total duration to the link's record, and warns if the link loses packets.
    fn check_loss(&self, url: &Url, took: Duration) {
        let Some(loss) = self.link.counters.probes.lock().add(took) else { return };
        let remedy = "check the network between the two members for packet loss, and both hosts \
                      for pauses; if leaders change meanwhile, raise the setting";
        let event = self
            .link
            .describe(Event::warn("the link to a peer loses packets or stalls"))
            .text("remote-peer-url", url)
            .number("late-probes", loss.late as u64)
            .number("probes", loss.probes as u64)
            .duration("fastest", loss.fastest)
            .duration("slowest", loss.slowest)
            .text("setting", "--election-timeout")
            .text("remedy", remedy);
        self.link.core.event_throttled(self.link.id, event);
    }

    /// Reports problems; returns the time until the next report.
    fn report(&self, health: &Health) -> Duration {
        let describe = |what| {
            Event::warn(what)
                .text("round-tripper-name", self.route.name())
                .text("remote-peer-id", self.link.id)
        };
        if !health.is_healthy {
            let event = describe("prober detected unhealthy status")
                .duration("rtt", health.round_trip)
                .text("error", &health.error);
            self.link.event(event);
        }
        if health.ahead > limits::CLOCK_DIFFERENCE_MAX {
            let event = describe("prober found high clock drift")
                .duration("clock-drift", health.ahead)
                .duration("rtt", health.round_trip);
            self.link.event(event);
        }
        self.link.counters.round_trips.lock().observe(health.round_trip);
        if health.is_healthy {
            limits::PROBE_REPORT_INTERVAL
        } else {
            limits::PROBE_REPORT_INTERVAL_FAILING
        }
    }
}

#[derive(Deserialize)]
struct ProbeResponse {
    #[serde(rename = "OK")]
    ok: bool,
    #[serde(rename = "Now")]
    now: String,
}

/// Parses a probe response, and returns the other member's clock time.
pub(crate) fn read(response: &FullResponse) -> Result<SystemTime, String> {
    if response.status != 200 {
        return Err(format!("got unexpected HTTP status code {}", response.status));
    }
    let probe: ProbeResponse =
        serde_json::from_slice(&response.body).map_err(|error| error.to_string())?;
    if !probe.ok {
        return Err("the member's probe response reports a failure".to_owned());
    }
    parse_time(&probe.now).ok_or_else(|| format!("cannot parse {:?} as time", probe.now))
}

/// The JSON body with which this member answers a probe.
pub(crate) fn response(now: SystemTime) -> String {
    format!("{{\"OK\":true,\"Now\":\"{}\"}}\n", format_time(now))
}

/// Formats a time as RFC 3339 in UTC, without trailing zeros in the fraction, as Go does.
pub(crate) fn format_time(at: SystemTime) -> String {
    Timestamp::try_from(at).unwrap_or_default().max(Timestamp::UNIX_EPOCH).to_string()
}

/// Parses an RFC 3339 time. Times before 1970 are rejected.
pub(crate) fn parse_time(text: &str) -> Option<SystemTime> {
    time::parse(text).filter(|at| *at >= Timestamp::UNIX_EPOCH)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn times() {
        for (text, seconds, nanos) in [
            ("1970-01-01T00:00:00Z", 0, 0),
            ("2000-02-29T00:00:00Z", 951_782_400, 0),
            ("2026-09-21T14:13:20.5Z", 1_790_000_000, 500_000_000),
            ("2026-09-21T14:13:20.000000001Z", 1_790_000_000, 1),
        ] {
            let at = UNIX_EPOCH + Duration::new(seconds, nanos);
            assert_eq!(format_time(at), text);
            assert_eq!(parse_time(text), Some(at));
        }
        let at = UNIX_EPOCH + Duration::new(1_790_000_000, 123_456_789);
        assert_eq!(parse_time("2026-09-21T16:13:20.123456789+02:00"), Some(at));
        assert_eq!(parse_time("2026-09-21T07:13:20.123456789-07:00"), Some(at));
        for text in [
            "",
            "2026-09-21",
            "2026-09-21T14:13:20",
            "2026-13-21T14:13:20Z",
            "2026-09-21T14:13:20.Q",
            "1969-09-21T14:13:20Z",
            "1970-01-01T00:00:00+01:00",
            "2026-09-21T14:13:20+9999999999:00",
            "2026-09-21T14:13:20+-1:00",
            "2026-09-2\u{e9}T14:13:20Z",
        ] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }

    #[test]
    fn our_own_response_can_be_parsed() {
        let now = UNIX_EPOCH + Duration::new(1_790_000_000, 120);
        let body = response(now).into();
        let response = FullResponse { status: 200, headers: http::HeaderMap::new(), body };
        assert_eq!(read(&response), Ok(now));
        let response = FullResponse { status: 503, ..response };
        assert!(read(&response).is_err());
    }

    #[test]
    fn clock_drift_excludes_half_the_round_trip() {
        let mut health = Health::default();
        let theirs = UNIX_EPOCH + Duration::from_secs(100);
        health.record(Duration::from_millis(80), theirs + Duration::from_secs(3), theirs);
        assert_eq!(health.round_trip, Duration::from_millis(80));
        assert_eq!(health.ahead, Duration::from_millis(2_960));
        health.record(Duration::from_millis(160), theirs, theirs + Duration::from_secs(3));
        assert_eq!(health.round_trip, Duration::from_millis(90));
        assert_eq!(health.ahead, Duration::ZERO);
        health.fail("gone".to_owned());
        assert!(!health.is_healthy);
    }
}
