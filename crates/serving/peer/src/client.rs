//! The client for the peer API outside raft: members, versions, hashes and leases.
//!
//! *Invariants.* Every request finishes within its timeout, and its response size is bounded.
//! Redirects are not followed.
//!
//! *Absent.* Choosing an address, retrying and logging, which the caller does.
//!
//! *Contract.* `cluster_util.go`, `corrupt.go` in `server/etcdserver` and
//! `server/lease/leasehttp/http.go` of etcd v3.7.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base::go::parse_uint;
use base::{ClusterId, LeaseId, LogIndex, MemberId, Revision};
use bytes::Bytes;
use http::{Method, header};
use net::Url;
use net::http1::FullResponse;
use prost::Message as _;
pub use proto::Member;
use proto::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use proto::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use proto::{Rejected, or_default};
use serde::Deserialize;
use thiserror::Error;
use tokio::time::Instant;

pub use crate::call::CallError;
use crate::call::{Call, Caller, require_member};
use crate::codec;
use crate::dial::Dial;
use crate::limits;
pub use crate::local::ORIGIN;
use crate::local::{CLUSTER_ID, Local};
use crate::version::Version;
use crate::writer::StreamKind;

/// How long a joining member waits for the list of members (etcd: `GetClusterFromRemotePeers`).
pub const MEMBERS_TIMEOUT: Duration = Duration::from_secs(10);

/// The value of `quorate` in `/version` for a member that understands v2 requests in the log.
pub const KNOWS_V2: u64 = 2;

/// Like [`KNOWS_V2`], and the member's data directory is marked so that etcd does not open it.
pub const MARKED: u64 = 3;

/// The Quorate-only header of `/members` that names the answering member and its applied index, as
/// `ID/INDEX`.
pub const APPLIED: header::HeaderName = header::HeaderName::from_static("x-quorate-applied");

/// The Quorate-only header of `/members` that describes the history of the answering member.
pub const TESTIMONY: header::HeaderName = header::HeaderName::from_static("x-quorate-history");

/// The path at which a member with `--auto-join` reports whether it has data. etcd answers 404.
pub const JOIN_STATUS_PATH: &str = "/members/auto-join";

/// The path at which a member with `--backup-to` reports on its backup. Other members answer 404.
pub const BACKUP_STATUS_PATH: &str = "/members/backup";

/// The path at which a member reports its status and counters. etcd answers 404.
pub const STATE_PATH: &str = "/members/state";

/// Followed by a log index, the path of a member's digests. etcd answers 404.
pub const DIGESTS_PATH: &str = "/members/digests/";

/// The path of a member's table of simple tokens. etcd answers 404.
pub const TOKENS_PATH: &str = "/members/tokens";

/// Followed by a member's ID, the path to which that member reports the error with which it exits.
/// etcd answers 404.
pub const EXIT_PATH: &str = "/members/exit/";

/// The path at which the leader renews a lease for a follower's client.
pub const RENEWAL_PATH: &str = "/leases";

/// A request to another member failed.
#[derive(Debug, Error)]
pub enum ClientError {
    /// The request got no usable response.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The response has an error status. It may be from a router, so it proves nothing.
    #[error("unknown error: {text}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The response body, without its trailing newline.
        text: String,
    },
    /// The response cannot be parsed.
    #[error("failed to unmarshal response: {0}")]
    Malformed(String),
}

/// The reasons why a learner was not promoted.
#[derive(Debug, Error)]
pub enum PromoteError {
    /// No such member (etcd: `ErrIDNotFound`).
    #[error("membership: ID not found")]
    NotFound,
    /// The member is already a voter (etcd: `ErrMemberNotLearner`).
    #[error("membership: can only promote a learner member")]
    NotLearner,
    /// The learner has not caught up with the leader (etcd: `ErrLearnerNotReady`).
    #[error("{}", Rejected::LearnerNotReady)]
    NotReady,
    /// The request failed for another reason.
    #[error("member promote: {0}")]
    Other(ClientError),
}

impl From<CallError> for PromoteError {
    fn from(error: CallError) -> Self {
        Self::Other(error.into())
    }
}

/// The reasons why a member returned no hash for a revision.
#[derive(Debug, Error)]
pub enum HashError {
    /// The member has compacted the revision.
    #[error("{}", Rejected::Compacted)]
    Compacted,
    /// The member has not reached the revision yet.
    #[error("{}", Rejected::FutureRevision)]
    Future,
    /// The member withholds a hash that can differ between intact members.
    #[error("no key exists at this revision")]
    NoKeys,
    /// The member belongs to another cluster.
    #[error("{}", Rejected::ClusterIdMismatch)]
    ClusterMismatch,
    /// The request failed for another reason.
    #[error(transparent)]
    Other(#[from] ClientError),
}

/// The reasons why a forwarded lease renewal or TTL query failed.
#[derive(Debug, Error)]
pub enum LeaseError {
    /// There is no such lease.
    #[error("lease not found")]
    NotFound,
    /// The request failed for another reason, for example because the member is not the leader.
    #[error("lease: {0}")]
    Other(ClientError),
}

/// A cluster as one of its members knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// The cluster ID.
    pub id: ClusterId,
    /// The members of the cluster.
    pub members: Vec<Member>,
    /// The JSON record of the restore that the cluster began with, if the member has one.
    pub origin: Option<String>,
    /// What the member says of its history, as JSON. etcd says nothing.
    pub testimony: Option<String>,
    /// The answering member and its applied index. etcd does not tell.
    pub applied: Option<(MemberId, LogIndex)>,
}

/// The response of `/version`. The versions are strings, because they can also be `not_decided` or
/// `unknown`.
#[derive(Debug, Default, Clone, PartialEq, Eq, Deserialize)]
pub struct Versions {
    /// The version of the server binary.
    #[serde(rename = "etcdserver")]
    pub server: String,
    /// The cluster version.
    #[serde(rename = "etcdcluster", default, deserialize_with = "or_default")]
    pub cluster: String,
    /// The storage version of the data directory; empty for a member before 3.6.
    #[serde(default, deserialize_with = "or_default")]
    pub storage: String,
    /// The level of Quorate extensions that the member supports; 0 for an etcd member.
    #[serde(default, deserialize_with = "or_default")]
    pub quorate: u64,
    /// The member's round-trip times in microseconds, keyed by the hexadecimal IDs of the other
    /// members; empty for an etcd member.
    #[serde(rename = "roundTrips", default, deserialize_with = "or_default")]
    pub round_trips: BTreeMap<String, u64>,
    /// The member's `--leader-priority`; empty for the default and for an etcd member.
    #[serde(rename = "leaderPriority", default, deserialize_with = "or_default")]
    pub leader_priority: String,
    /// Whether the member is damaged, or far behind with applying entries.
    #[serde(rename = "cannotLead", default, deserialize_with = "or_default")]
    pub cannot_lead: bool,
}

impl Versions {
    /// The round-trip times that the member has measured. Keys that are not valid IDs are skipped.
    pub fn round_trips(&self) -> BTreeMap<MemberId, Duration> {
        let read = |(id, micros): (&String, &u64)| {
            Some((MemberId(parse_uint(id, 16).ok()?), Duration::from_micros(*micros)))
        };
        self.round_trips.iter().filter_map(read).collect()
    }
}

/// Formats round-trip times as the JSON object `roundTrips` of the `/version` response.
pub fn show_round_trips(round_trips: &BTreeMap<MemberId, Duration>) -> String {
    let one = |(id, took): (&MemberId, &Duration)| format!("\"{id}\":{}", took.as_micros());
    format!("{{{}}}", round_trips.iter().map(one).collect::<Vec<_>>().join(","))
}

/// A hash of the key space (`HashKVResponse`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashKv {
    /// The newest revision of the member.
    pub revision: Revision,
    /// The hash of the member's key-value history.
    pub hash: u32,
    /// The compaction revision when the hash was computed.
    pub compact_revision: Revision,
    /// The revision that the hash covers.
    pub hash_revision: Revision,
}

/// A client for requests to other members. Cheap to clone.
#[derive(Clone)]
pub struct Client(Caller);

impl Client {
    /// Creates a client that opens connections with `dial`, each within `dial_timeout`.
    pub fn new(dial: Arc<dyn Dial>, dial_timeout: Duration) -> Self {
        Self(Caller::new(dial, dial_timeout))
    }

    /// A client that dials in the same way, but shares no open connection with this one.
    pub fn unconnected(&self, dial_timeout: Duration) -> Self {
        Self::new(Arc::clone(&self.0.dial), dial_timeout)
    }

    pub(crate) fn of(caller: Caller) -> Self {
        Self(caller)
    }

    async fn get(
        &self,
        url: &Url,
        path: &str,
        within: Duration,
    ) -> Result<FullResponse, ClientError> {
        require_success(
            self.0.request(url, Call::get(path), limits::RESPONSE_BYTES_MAX, within).await?,
        )
    }

    /// `GET /members`: the cluster as that member knows it.
    pub async fn members(&self, url: &Url, within: Duration) -> Result<Cluster, ClientError> {
        let response = self.get(url, "/members", within).await?;
        let members = json(&response.body)?;
        let id = response.header(CLUSTER_ID.as_str()).and_then(|id| parse_uint(id, 16).ok());
        let id = id.ok_or_else(|| ClientError::Malformed("no cluster ID".to_owned()))?;
        let origin = response.header(ORIGIN.as_str()).map(str::to_owned);
        let applied = response.header(APPLIED.as_str()).and_then(|value| {
            let (member, index) = value.split_once('/')?;
            Some((MemberId(parse_uint(member, 16).ok()?), LogIndex(index.parse().ok()?)))
        });
        let testimony = response.header(TESTIMONY.as_str()).map(str::to_owned);
        Ok(Cluster { id: ClusterId(id), members, origin, testimony, applied })
    }

    /// `GET /members/auto-join`: the state of the member's data directory, as JSON.
    pub async fn join_status(&self, url: &Url, within: Duration) -> Result<Bytes, ClientError> {
        Ok(self.get(url, JOIN_STATUS_PATH, within).await?.body)
    }

    /// Whether the member at `url` says that `member` was removed from `cluster`. This asks for a
    /// stream as `member`, which a removed member is denied with status 410. The request names no
    /// recipient, so it is denied in any other case too, and never replaces a real stream.
    pub async fn is_removed(
        &self,
        url: &Url,
        (cluster, member): (ClusterId, MemberId),
        within: Duration,
    ) -> bool {
        let local = Local::new(member, cluster, (Version::ETCD, Version::OLDEST_PEER), &[]);
        let call =
            local.add_identity(Call::get(format!("{}/{member}", StreamKind::Message.path())));
        let response = self.0.request_once(url, call, limits::ERROR_BODY_BYTES_MAX, within).await;
        response.is_ok_and(|it| it.status == 410 && require_member(410, &it.headers).is_ok())
    }

    /// `GET /members/backup`: the state of the member's backup, as JSON.
    pub async fn backup_status(&self, url: &Url, within: Duration) -> Result<Bytes, ClientError> {
        Ok(self.get(url, BACKUP_STATUS_PATH, within).await?.body)
    }

    /// `GET /members/state`: the member's status and counters, as a `quorate.v1.MemberState`.
    pub async fn state(&self, url: &Url, within: Duration) -> Result<FullResponse, ClientError> {
        self.get(url, STATE_PATH, within).await
    }

    /// `GET /members/digests/INDEX`: the member's digests after that log entry, as JSON.
    pub async fn digests(
        &self,
        url: &Url,
        cluster: ClusterId,
        at: LogIndex,
        within: Duration,
    ) -> Result<Bytes, ClientError> {
        let response = self.get(url, &format!("{DIGESTS_PATH}{}", at.get()), within).await?;
        if response.header(CLUSTER_ID.as_str()) != Some(&cluster.to_string()) {
            return Err(ClientError::Malformed("cluster ID mismatch".to_owned()));
        }
        Ok(response.body)
    }

    /// `POST /members/tokens`: the member's table of the tokens with the `wanted` digests, or its
    /// whole table if there is no digest.
    pub async fn tokens(
        &self,
        url: &Url,
        wanted: Bytes,
        within: Duration,
    ) -> Result<Bytes, ClientError> {
        let call = Call::post(TOKENS_PATH, "application/octet-stream", wanted);
        let response = self.0.request(url, call, limits::RESPONSE_BYTES_MAX, within).await?;
        Ok(require_success(response)?.body)
    }

    /// `POST /members/exit/ID`: reports that this member of this cluster exits with an error.
    pub async fn report_exit(
        &self,
        url: &Url,
        (cluster, member): (ClusterId, MemberId),
        error: String,
        within: Duration,
    ) -> Result<(), ClientError> {
        let call = Call::post(format!("{EXIT_PATH}{member}"), "text/plain", error.into())
            .header(CLUSTER_ID, &cluster.to_string());
        let response = self.0.request(url, call, limits::ERROR_BODY_BYTES_MAX, within).await?;
        require_success(response).map(drop)
    }

    /// `GET /metrics`. Only client ports serve it, so this client must dial with their TLS.
    pub async fn metrics(&self, url: &Url, within: Duration) -> Result<FullResponse, ClientError> {
        self.get(url, "/metrics", within).await
    }

    /// `GET /version`: the member's server, cluster and storage versions.
    pub async fn version(&self, url: &Url, within: Duration) -> Result<Versions, ClientError> {
        let response = self.get(url, "/version", within).await?;
        json(&response.body)
    }

    /// `POST /members/promote/ID` to the leader, with the client's `token`.
    pub async fn promote(
        &self,
        url: &Url,
        id: MemberId,
        token: Option<&str>,
        within: Duration,
    ) -> Result<Vec<Member>, PromoteError> {
        let path = format!("/members/promote/{}", id.get());
        let mut call = Call::new(Method::POST, path, None, Bytes::new());
        if let Some(token) = token {
            call = call.header(header::AUTHORIZATION, token);
        }
        let response = self.ask_promotion(url, call, within).await?;
        require_member(response.status, &response.headers)?;
        json(&response.body).map_err(PromoteError::Other)
    }

    /// `GET /members/promotable/ID`: whether the leader would promote a learner. etcd does not have
    /// this path.
    pub async fn check_promotion(
        &self,
        url: &Url,
        id: MemberId,
        within: Duration,
    ) -> Result<(), PromoteError> {
        let path = format!("/members/promotable/{}", id.get());
        let until = Instant::now() + within;
        let response = self.ask_promotion(url, Call::get(path), within).await?;
        // Consent is an empty response, which does not show who has sent it.
        let versions = self.version(url, until - Instant::now()).await;
        if response.body.is_empty() && versions.is_ok_and(|it| it.quorate != 0) {
            return Ok(());
        }
        Err(CallError::NoMember(response.status).into())
    }

    /// Sends a request about a promotion, and returns the response if its status is 200.
    async fn ask_promotion(
        &self,
        url: &Url,
        call: Call,
        within: Duration,
    ) -> Result<FullResponse, PromoteError> {
        let response = self.0.request_once(url, call, limits::RESPONSE_BYTES_MAX, within).await?;
        let text = response.text();
        match response.status {
            404 if text == PromoteError::NotFound.to_string() => Err(PromoteError::NotFound),
            412 if text.contains("in sync with leader") => Err(PromoteError::NotReady),
            412 if text.contains("only promote a learner") => Err(PromoteError::NotLearner),
            _ => require_success(response).map_err(PromoteError::Other),
        }
    }

    /// `GET /members/hashkv`: the member's hash at `revision`, or at its newest revision for 0.
    pub async fn hashkv(
        &self,
        url: &Url,
        cluster: ClusterId,
        revision: Revision,
        within: Duration,
    ) -> Result<HashKv, HashError> {
        // Omit a zero field, as Go's JSON encoder does.
        let body = match revision.get() {
            0 => "{}".to_owned(),
            revision => format!("{{\"revision\":{revision}}}"),
        };
        let kind = Some("application/json");
        let call = Call::new(Method::GET, "/members/hashkv", kind, body.into())
            .header(CLUSTER_ID, &cluster.to_string());
        let response = self.0.request(url, call, limits::RESPONSE_BYTES_MAX, within).await;
        let response = response.map_err(ClientError::from)?;
        let text = response.text();
        match response.status {
            400 if text.contains("required revision has been compacted") => {
                Err(HashError::Compacted)
            }
            400 if text.contains("required revision is a future revision") => {
                Err(HashError::Future)
            }
            400 if text.contains(&HashError::NoKeys.to_string()) => Err(HashError::NoKeys),
            412 if text.contains("cluster ID mismatch") => Err(HashError::ClusterMismatch),
            _ => Ok(read_hash(&require_success(response)?.body)?),
        }
    }

    /// `POST /leases` to the leader: renews a lease and returns its TTL in seconds.
    pub async fn lease_renew(
        &self,
        url: &Url,
        id: LeaseId,
        within: Duration,
    ) -> Result<i64, LeaseError> {
        let request = LeaseKeepAliveRequest { id: id.get() }.encode_to_vec();
        let body = self.lease(url, RENEWAL_PATH, request, within).await?;
        read_renewal(body, id)
    }

    /// `POST /leases/internal` to the leader: the remaining TTL of a lease, and its keys.
    pub async fn lease_ttl(
        &self,
        url: &Url,
        id: LeaseId,
        keys: bool,
        within: Duration,
    ) -> Result<LeaseTimeToLiveResponse, LeaseError> {
        let request = LeaseTimeToLiveRequest { id: id.get(), keys };
        let request = LeaseInternalRequest { lease_time_to_live_request: Some(request) };
        let body = self.lease(url, "/leases/internal", request.encode_to_vec(), within).await?;
        read_time_to_live(body, id)
    }

    async fn lease(
        &self,
        url: &Url,
        path: &str,
        request: Vec<u8>,
        within: Duration,
    ) -> Result<Bytes, LeaseError> {
        let call = Call::post(path, "application/protobuf", request.into());
        let response = self.0.request(url, call, limits::LEASE_RESPONSE_BYTES_MAX, within).await;
        let response = response.map_err(|error| LeaseError::Other(error.into()))?;
        match response.status {
            404 if response.text() == LeaseError::NotFound.to_string() => Err(LeaseError::NotFound),
            _ => Ok(require_success(response).map_err(LeaseError::Other)?.body),
        }
    }

    /// `GET /downgrade/enabled`: whether the cluster is being downgraded. The other member responds
    /// after a linearizable read.
    pub async fn downgrade_enabled(
        &self,
        url: &Url,
        within: Duration,
    ) -> Result<bool, ClientError> {
        let response = self.get(url, "/downgrade/enabled", within).await?;
        match response.text().as_str() {
            "true" => Ok(true),
            "false" => Ok(false),
            text => Err(ClientError::Malformed(format!("expected true or false, got {text:?}"))),
        }
    }
}

/// Go omits the fields that are zero, which the revision in the header never is.
#[derive(Deserialize)]
struct HashResponse {
    header: HashHeader,
    #[serde(default)]
    hash: u32,
    #[serde(default)]
    compact_revision: i64,
    #[serde(default)]
    hash_revision: i64,
}

#[derive(Deserialize)]
struct HashHeader {
    revision: i64,
}

fn require_success(response: FullResponse) -> Result<FullResponse, ClientError> {
    match response.status {
        200 => Ok(response),
        status => Err(ClientError::Refused { status, text: response.text() }),
    }
}

/// Parses the response to `hashkv`.
pub(crate) fn read_hash(body: &[u8]) -> Result<HashKv, ClientError> {
    let response: HashResponse = json(body)?;
    Ok(HashKv {
        revision: Revision(response.header.revision),
        hash: response.hash,
        compact_revision: Revision(response.compact_revision),
        hash_revision: Revision(response.hash_revision),
    })
}

/// Parses the response to the renewal of a lease: its TTL in seconds.
pub(crate) fn read_renewal(body: Bytes, id: LeaseId) -> Result<i64, LeaseError> {
    codec::check_renewal(&body).map_err(unreadable)?;
    let response = LeaseKeepAliveResponse::decode(body).map_err(unreadable)?;
    if response.id == id.get() { Ok(response.ttl) } else { Err(unreadable("renew id mismatch")) }
}

/// Parses the response about the remaining TTL of a lease.
pub(crate) fn read_time_to_live(
    body: Bytes,
    id: LeaseId,
) -> Result<LeaseTimeToLiveResponse, LeaseError> {
    codec::check_lease(&body).map_err(unreadable)?;
    let response = LeaseInternalResponse::decode(body).map_err(unreadable)?;
    let response = response.lease_time_to_live_response.filter(|response| response.id == id.get());
    response.ok_or_else(|| unreadable("TTL id mismatch"))
}

/// Parses a JSON response.
pub(crate) fn json<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(|error| ClientError::Malformed(error.to_string()))
}

fn unreadable(why: impl fmt::Display) -> LeaseError {
    LeaseError::Other(ClientError::Malformed(why.to_string()))
}
