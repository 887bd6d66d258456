//! The measurements from which a diagnosis is made.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use proto::etcdserverpb as pb;
use proto::quorate::v1::{ClockOffset, Readings};

use crate::metrics::{self, NO_LEADER, Page, STARTED};
use crate::text::safe;

/// Everything that is known about one member.
#[derive(Debug, Default)]
pub struct Observed {
    /// The entry of the member list.
    pub member: pb::Member,
    /// `None` if the member did not answer.
    pub status: Option<pb::StatusResponse>,
    /// The endpoint at which the member answered.
    pub endpoint: Option<String>,
    /// The endpoint that has served `/metrics`. It may not serve gRPC.
    pub metrics_endpoint: Option<String>,
    /// Whether the member answered, if only with a refusal.
    pub is_reachable: bool,
    /// Whether the member's client port accepts connections, but answers nothing on them.
    pub is_silent: bool,
    /// False if the member runs etcd, or if its product is unknown.
    pub is_quorate: bool,
    /// Whether the member was asked to apply a new log entry, and the caller was allowed to ask.
    pub is_tested: bool,
    /// The current member list, which the member has served after applying that entry.
    pub confirmed: Option<Vec<pb::Member>>,
    /// Why the member did not answer, or did not confirm a quorum.
    pub error: Option<String>,
    /// Empty if the metrics are unknown.
    pub metrics: Page,
    /// The metrics of the same process at least a second earlier, or empty.
    pub earlier: Page,
    /// The offset from the observer's clock.
    pub clock: Option<ClockOffset>,
    /// The certificates that the member has presented.
    pub certificates: Vec<Certificate>,
    /// The hexadecimal IDs of the members whose data this member has found to differ.
    pub diverged: Vec<String>,
}

/// The end of a certificate's validity.
#[derive(Debug, Clone)]
pub struct Certificate {
    /// Where the certificate is used, such as "the peer port".
    pub place: String,
    /// Seconds since the Unix epoch.
    pub expires_at: i64,
    /// Whether it is a trusted CA.
    pub is_ca: bool,
}

/// Measurements that only some callers make.
#[derive(Debug, Default)]
pub struct Inspection {
    /// Why the member list is unknown. The members are then only those of the given endpoints.
    pub list_error: Option<String>,
    /// A sentence for each given endpoint that belongs to another cluster than the examined one.
    pub other_clusters: Vec<String>,
    /// For each member that was compared, a description of its data at one revision. Equal data
    /// has equal descriptions. `None` if no comparison was tried.
    pub hashes: Option<BTreeMap<u64, String>>,
    /// A sentence that names the prefix that takes the most space.
    pub largest_prefix: Option<String>,
    /// The caller's own certificates.
    pub certificates: Vec<Certificate>,
    /// The measurements that failed, each with the reason.
    pub unchecked: Vec<String>,
}

impl Observed {
    /// Takes over the latest readings, and the metrics of earlier ones.
    pub fn add_readings(&mut self, readings: Readings, earlier: Page) {
        self.metrics = Page(readings.metrics);
        // A restart resets the counters.
        let starts = earlier.number(STARTED).zip(self.metrics.number(STARTED));
        if starts.is_none_or(|(before, now)| (now - before).abs() <= 1.0) {
            self.earlier = earlier;
        }
        self.is_quorate |= metrics::is_quorate(&self.metrics);
        self.diverged = metrics::diverged(&self.metrics);
        self.clock = readings.clock;
        self.metrics_endpoint = Some(readings.endpoint).filter(|it| !it.is_empty());
        self.add_certificate("the client port", readings.certificate_expires_at);
    }

    /// Records a presented certificate once, unless its expiry is 0, which means unknown.
    pub fn add_certificate(&mut self, place: &str, expires_at: i64) {
        let is_same = |it: &Certificate| it.place == place && it.expires_at == expires_at;
        if expires_at != 0 && !self.certificates.iter().any(is_same) {
            self.certificates.push(Certificate { place: place.into(), expires_at, is_ca: false });
        }
    }

    /// The printable name, or the ID of a member without a name.
    pub fn name(&self) -> String {
        match self.member.name.as_str() {
            "" => format!("{:x}", self.member.id),
            name => safe(name),
        }
    }

    /// Whether the member is a voter that has applied a new entry and served a linearizable read.
    pub fn is_healthy_voter(&self) -> bool {
        self.confirmed.is_some()
    }

    /// Whether the member takes itself for the leader.
    pub fn is_leader(&self) -> bool {
        self.status.as_ref().is_some_and(|it| it.leader != 0 && it.leader == self.member.id)
    }

    /// Whether the member knows a leader.
    pub fn has_leader(&self) -> bool {
        self.status.as_ref().is_some_and(|status| match status.raft_term {
            // The status comes from the metrics.
            0 => !status.errors.iter().any(|error| error == NO_LEADER),
            _ => status.leader != 0,
        })
    }

    /// The member's `--leader-priority`. An etcd member has the default.
    pub fn priority(&self) -> Option<&str> {
        let given = self.metrics.label("quorate_leader_priority", "priority");
        self.has_metrics().then(|| given.unwrap_or("0"))
    }

    /// The bytes that count against the quota: for etcd the file, for Quorate the part in use.
    pub(crate) fn quota_used(&self) -> i64 {
        let Some(status) = &self.status else { return 0 };
        if self.is_quorate { status.db_size_in_use } else { status.db_size }
    }

    /// `None` if the quota is disabled or unknown. The status of etcd before 3.6 lacks it.
    pub(crate) fn quota(&self) -> Option<i64> {
        let quota = match self.status.as_ref()?.db_size_quota {
            0 => self.metrics.number("etcd_server_quota_backend_bytes")? as i64,
            quota => quota,
        };
        (quota > 0).then_some(quota)
    }

    pub(crate) fn quota_fraction(&self) -> f64 {
        self.quota().map_or(0.0, |quota| self.quota_used() as f64 / quota as f64)
    }

    pub(crate) fn revision(&self) -> i64 {
        self.status.as_ref().and_then(|it| it.header).map_or(0, |header| header.revision)
    }

    /// The revision of the last compaction, or 0 if there was none.
    pub fn compact_revision(&self) -> Option<i64> {
        Some((self.metrics.number("etcd_debugging_mvcc_compact_revision")? as i64).max(0))
    }

    pub(crate) fn has_metrics(&self) -> bool {
        !self.metrics.0.is_empty()
    }

    /// By how much the sum of a metric's series has grown between the two readings.
    pub(crate) fn increase(&self, name: &str) -> Option<f64> {
        let sum = |page| metrics::samples(page, name).iter().map(|it| it.value).sum::<f64>();
        (!self.earlier.0.is_empty()).then(|| sum(&self.metrics) - sum(&self.earlier))
    }

    /// The lower of a gauge's two readings, which ignores a brief peak.
    pub(crate) fn sustained(&self, name: &str) -> f64 {
        self.metrics.number(name).zip(self.earlier.number(name)).map_or(0.0, |(a, b)| a.min(b))
    }
}

/// Bounds a server's clock by the `Date` header of its response. `sent` and `received` are the
/// observer's times since the Unix epoch. The header is rounded down to a second.
pub fn clock_offset(date: Option<&str>, sent: Duration, received: Duration) -> Option<ClockOffset> {
    let date = httpdate::parse_http_date(date?).ok()?.duration_since(UNIX_EPOCH).ok()?;
    let since = |time: Duration| date.as_millis() as i64 - time.as_millis() as i64;
    Some(ClockOffset { min_ms: since(received), max_ms: since(sent) + 1000 })
}
