//! The measurements from which a diagnosis is made.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::LazyLock;

use base::{Comparison, HashKv, Revision};
use proto::Rejected;
use proto::etcdserverpb as pb;
use proto::quorate::v1::{MemberState, NewConnection, Readings, UsageEntry};

use crate::metrics::{self, Page, STARTED};
use crate::text::safe;
use crate::{NotChecked, Silence, record, settings, state};

/// Why a check lacks its measurement, with the remedy.
pub(crate) const NO_METRICS: &str = "/metrics cannot be read; give \"quorate ctl doctor \
    --metrics-endpoints\" each member's --listen-client-http-urls or --listen-metrics-urls";

const ONLY_DOCTOR: &str = "only \"quorate ctl doctor\" measures this";

/// The state of one member, and the caller's own tests of that member.
#[derive(Debug, Default)]
pub struct Observed {
    /// What the member reports. Its error also says why the member did not confirm a quorum.
    pub state: MemberState,
    /// The endpoint at which the member answered. Its metrics may have come from another one.
    pub endpoint: Option<String>,
    /// Whether the member's client port accepts connections, but answers nothing on them.
    pub is_silent: bool,
    /// Whether the certificate of the client port may authenticate a client, if one was seen.
    pub has_client_purpose: Option<bool>,
    /// The name and the key ID of the CA of that certificate, or empty.
    pub authority: String,
    /// Whether the member was asked to apply a new log entry, and the caller was allowed to ask.
    pub is_tested: bool,
    /// The current member list, which the member has served after applying that entry.
    pub confirmed: Option<Vec<pb::Member>>,
    /// The metrics of the same process at least a second earlier, or empty.
    pub earlier: String,
    /// The certificates that the member has presented.
    pub certificates: Vec<Certificate>,
    /// `None` unless the member has applied a further entry after all members were read.
    pub recheck: Option<Recheck>,
    /// `None` if the caller does not compare contents.
    pub contents: Option<Result<Contents, NotChecked>>,
    /// The attempts of other members to connect to this one, by their IDs.
    pub new_connections: BTreeMap<u64, NewConnection>,
    /// `None` if the caller does not connect to peer ports.
    pub peer_port: Option<PeerPort>,
}

/// A reading at a later log position than the other readings of all members.
#[derive(Debug, Default)]
pub struct Recheck {
    /// Empty if the metrics are unknown.
    pub metrics: String,
    /// The member list.
    pub members: Vec<pb::Member>,
}

/// A member's keys at the revision for which all members were asked.
#[derive(Debug, Clone, Copy, Default)]
pub struct Contents {
    /// That revision, or the latest one if the member lacks it although it has applied the log.
    pub revision: i64,
    /// The revision at which the hashed history begins.
    pub compacted: i64,
    /// The hash of the history.
    pub hash: u32,
    /// The number of keys. `None` if the member rejects reads.
    pub keys: Option<i64>,
}

impl Contents {
    /// Compares the hashes of two members. A member that cannot count its keys may have some.
    pub fn compare(self, other: Self) -> Comparison {
        let hash = |it: Self| HashKv {
            hash: it.hash,
            compact_revision: Revision(it.compacted),
            hash_revision: Revision(it.revision),
            has_keys: it.keys != Some(0),
        };
        hash(self).compare(hash(other))
    }
}

/// What the caller's own connections to a member's peer URLs have shown.
#[derive(Debug, Default)]
pub struct PeerPort {
    /// Why the connection to the registered URL has failed.
    pub error: Option<String>,
    /// Whether the configured URL accepts a connection, although the registered one does not.
    pub has_moved: bool,
    /// `None` without TLS, and if the certificate is self-signed, as with `--peer-auto-tls`.
    pub certificate: Option<PeerCertificate>,
}

/// The unverified certificate of a peer port.
#[derive(Debug)]
pub struct PeerCertificate {
    /// The name and the key ID of its CA.
    pub authority: String,
    /// Whether it may authenticate a client.
    pub is_for_clients: bool,
    /// Whether it may authenticate a server.
    pub is_for_servers: bool,
    /// Whether it is valid for the host of the peer URL, if that is known.
    pub names_host: Option<bool>,
    /// The start of its validity, in seconds since the Unix epoch.
    pub not_before: i64,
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
    /// The given endpoints that answer, but are not members of the examined cluster.
    pub strangers: Vec<Observed>,
    /// A sentence for each given endpoint that has not answered and is not in the member list.
    pub unidentified: Vec<String>,
    /// A sentence that names the prefix that takes the most space, or says why that is unknown.
    pub largest_prefix: Option<String>,
    /// The totals of all keys, as far as the caller may read them. For etcd they are estimated.
    pub usage: Option<UsageEntry>,
    /// The names of the CAs in the caller's file, if the last is replacing the others.
    pub changing_cas: Vec<String>,
    /// The caller's own certificates.
    pub certificates: Vec<Certificate>,
}

impl Deref for Observed {
    type Target = MemberState;

    fn deref(&self) -> &MemberState {
        &self.state
    }
}

impl DerefMut for Observed {
    fn deref_mut(&mut self) -> &mut MemberState {
        &mut self.state
    }
}

impl Observed {
    /// A member of which only its entry in the member list is known.
    pub fn of(member: pb::Member) -> Self {
        let state = MemberState { member: Some(member), ..MemberState::default() };
        Self { state, ..Self::default() }
    }

    /// The entry of the member list.
    pub fn member(&self) -> &pb::Member {
        static UNKNOWN: LazyLock<pb::Member> = LazyLock::new(pb::Member::default);
        self.member.as_ref().unwrap_or(&UNKNOWN)
    }

    /// The ID in the member list.
    pub fn id(&self) -> u64 {
        self.member().id
    }

    /// Whether the member has no vote.
    pub fn is_learner(&self) -> bool {
        self.member().is_learner
    }

    /// False if the member runs etcd, or if its product is unknown.
    pub fn is_quorate(&self) -> bool {
        !self.quorate_version.is_empty()
    }

    /// The member's product, and its release if that is known. `None` if both are unknown.
    pub fn product(&self) -> Option<(&'static str, Option<&str>)> {
        // Only the metrics or a report tell the products apart.
        let status = self.status.as_ref().filter(|_| self.is_quorate() || self.has_metrics())?;
        Some(match &*self.quorate_version {
            "" => ("etcd", Some(&*status.version)),
            release => ("Quorate", Some(release).filter(|it| *it != state::UNKNOWN_RELEASE)),
        })
    }

    /// Why the member did not answer, or did not confirm a quorum.
    pub fn error(&self) -> Option<&str> {
        Some(&*self.error).filter(|it| !it.is_empty())
    }

    /// The member's readings, which are empty if they are unknown.
    pub fn readings(&self) -> &Readings {
        static UNKNOWN: LazyLock<Readings> = LazyLock::new(Readings::default);
        self.readings.as_ref().unwrap_or(&UNKNOWN)
    }

    /// The endpoint that has served `/metrics`. It may not serve gRPC.
    pub fn metrics_endpoint(&self) -> Option<&str> {
        Some(&*self.readings().endpoint).filter(|it| !it.is_empty())
    }

    /// The latest metrics, which are empty if they are unknown.
    pub fn metrics(&self) -> Page<'_> {
        Page(&self.readings().metrics)
    }

    /// The earlier metrics, which are empty if they are unknown, or if a restart has reset them.
    pub fn earlier(&self) -> Page<'_> {
        let starts = Page(&self.earlier).number(STARTED).zip(self.metrics().number(STARTED));
        let has_restarted = starts.is_some_and(|(before, now)| (now - before).abs() > 1.0);
        Page(if has_restarted { "" } else { &self.earlier })
    }

    /// Records a presented certificate once, unless its expiry is 0, which means unknown.
    pub fn add_certificate(&mut self, place: &str, expires_at: i64) {
        let is_same = |it: &Certificate| it.place == place && it.expires_at == expires_at;
        if expires_at != 0 && !self.certificates.iter().any(is_same) {
            self.certificates.push(Certificate { place: place.into(), expires_at, is_ca: false });
        }
    }

    /// The member's status.
    pub(crate) fn answer(&self) -> Result<&pb::StatusResponse, NotChecked> {
        self.status.as_ref().ok_or_else(|| "no answer".into())
    }

    /// The latest metrics.
    pub(crate) fn page(&self) -> Result<Page<'_>, NotChecked> {
        self.answer()?;
        if self.has_metrics() { Ok(self.metrics()) } else { Err(NO_METRICS.into()) }
    }

    /// The earlier and the latest metrics.
    pub(crate) fn pages(&self) -> Result<(Page<'_>, Page<'_>), NotChecked> {
        let latest = self.page()?;
        match self.earlier().0.is_empty() {
            true => Err("the metrics have been read only once".into()),
            false => Ok((self.earlier(), latest)),
        }
    }

    /// The latest value of a metric without labels.
    pub(crate) fn number(&self, name: &str) -> Result<f64, NotChecked> {
        self.page()?.number(name).ok_or_else(|| NotChecked(format!("it does not report {name}")))
    }

    pub(crate) fn setting(&self, name: &str) -> Result<&str, NotChecked> {
        self.answer()?;
        let found = self.readings().settings.iter().find(|it| it.name == name);
        found.map(|it| it.value.as_str()).ok_or_else(|| match self.is_quorate() {
            true => "it has not reported its settings".into(),
            false => "etcd shows only the flags on its command line, and only to clients".into(),
        })
    }

    pub(crate) fn contents(&self) -> Result<Contents, NotChecked> {
        self.answer()?;
        self.contents.clone().ok_or(ONLY_DOCTOR)?
    }

    pub(crate) fn peer_port(&self) -> Result<&PeerPort, NotChecked> {
        Ok(self.peer_port.as_ref().ok_or(ONLY_DOCTOR)?)
    }

    /// The peer URLs in the member's settings, if the member list has others.
    pub fn unregistered_peer_urls(&self) -> Option<String> {
        let configured = record::sorted(self.setting(settings::PEER_URLS).ok()?.split(','));
        let registered = record::sorted(self.member().peer_ur_ls.iter().map(String::as_str));
        (!configured.is_empty() && configured != registered).then_some(configured)
    }

    /// `None` if the status is unknown, or comes from the metrics.
    pub fn cluster_id(&self) -> Option<u64> {
        Some(self.status.as_ref()?.header?.cluster_id).filter(|id| *id != 0)
    }

    /// `None` if the member has answered, or the cause is unknown.
    pub fn silence(&self) -> Option<Silence> {
        match self.status {
            Some(_) => None,
            None if self.is_silent => Some(Silence::Waiting),
            None => Silence::of_error(self.error()?),
        }
    }

    /// The printable name, or the ID of a member without a name.
    pub fn name(&self) -> String {
        match self.member().name.as_str() {
            "" => format!("{:x}", self.id()),
            name => safe(name),
        }
    }

    /// Whether the member is a voter that has applied a new entry and served a linearizable read.
    pub fn is_healthy_voter(&self) -> bool {
        self.confirmed.is_some() && !self.is_learner()
    }

    /// Whether the member is a learner that serves clients. Only the member itself knows that, so
    /// this is false without its metrics.
    pub fn is_replica(&self) -> bool {
        self.is_learner() && metrics::has_replica_flag(self.metrics())
    }

    /// Whether the member is a voter or a replica.
    pub fn serves_clients(&self) -> bool {
        !self.is_learner() || self.is_replica()
    }

    /// Whether the member takes itself for the leader.
    pub fn is_leader(&self) -> bool {
        self.status.as_ref().is_some_and(|it| it.leader != 0 && it.leader == self.id())
    }

    /// Whether the member knows a leader.
    pub fn has_leader(&self) -> bool {
        self.status.as_ref().is_some_and(|status| match status.raft_term {
            // The status comes from the metrics.
            0 => !status.errors.iter().any(|error| Rejected::NoLeader.is(error)),
            _ => status.leader != 0,
        })
    }

    /// The member's `--leader-priority`. An etcd member has the default.
    pub fn priority(&self) -> Option<&str> {
        let given = self.metrics().label("quorate_leader_priority", "priority");
        self.has_metrics().then(|| given.unwrap_or("0"))
    }

    /// The bytes that count against the quota: for etcd the file, for Quorate the part in use.
    pub(crate) fn quota_used(&self) -> i64 {
        let Some(status) = &self.status else { return 0 };
        if self.is_quorate() { status.db_size_in_use } else { status.db_size }
    }

    /// `None` if the quota is disabled or unknown. The status of etcd before 3.6 lacks it.
    pub(crate) fn quota(&self) -> Option<i64> {
        let quota = match self.status.as_ref()?.db_size_quota {
            0 => self.metrics().number("etcd_server_quota_backend_bytes")? as i64,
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
        Some((self.metrics().number("etcd_debugging_mvcc_compact_revision")? as i64).max(0))
    }

    pub(crate) fn uses_tls(&self) -> bool {
        let mut urls = self.member().client_ur_ls.iter().chain(&self.member().peer_ur_ls);
        urls.any(|url| url.starts_with("https:"))
    }

    pub(crate) fn has_metrics(&self) -> bool {
        !self.metrics().0.is_empty()
    }

    /// By how much the sum of a metric's series has grown between the two readings.
    pub(crate) fn increase(&self, name: &str) -> Result<f64, NotChecked> {
        let sum = |page: Page<'_>| page.samples(name).iter().map(|it| it.value).sum::<f64>();
        self.pages().map(|(earlier, latest)| sum(latest) - sum(earlier))
    }

    /// The lower of a gauge's two readings, which ignores a brief peak.
    pub(crate) fn sustained(&self, name: &str) -> Result<f64, NotChecked> {
        Ok(self.number(name)?.min(self.pages()?.0.number(name).unwrap_or(0.0)))
    }
}
