//! The identity of this member, and the HTTP headers by which members identify each other.
//!
//! *Contract.* `checkClusterCompatibilityFromHeader` in
//! `server/etcdserver/api/rafthttp/http.go` of etcd v3.7.

use base::go::parse_uint;
use base::{ClusterId, MemberId};
use http::{HeaderMap, HeaderName, HeaderValue};
use net::Url;

use crate::call::Call;
use crate::event::Event;
use crate::version::{Version, are_compatible};

pub(crate) const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
pub(crate) const SERVER_FROM: HeaderName = HeaderName::from_static("x-server-from");
pub(crate) const SERVER_VERSION: HeaderName = HeaderName::from_static("x-server-version");
pub(crate) const MIN_CLUSTER_VERSION: HeaderName = HeaderName::from_static("x-min-cluster-version");
pub(crate) const PEER_URLS: HeaderName = HeaderName::from_static("x-peerurls");
pub(crate) const RAFT_TO: HeaderName = HeaderName::from_static("x-raft-to");
/// The Quorate-only header that describes the history of a member's data.
pub const ORIGIN: HeaderName = HeaderName::from_static("x-quorate-origin");

pub(crate) const INCOMPATIBLE_VERSION: &str = "incompatible version";
pub(crate) const CLUSTER_MISMATCH: &str = "cluster ID mismatch";
pub(crate) const ORIGIN_MISMATCH: &str = "the members began with different data";

/// The identity and versions that this member announces.
#[derive(Debug, Clone)]
pub(crate) struct Local {
    pub(crate) id: MemberId,
    pub(crate) cluster: ClusterId,
    pub(crate) version: Version,
    pub(crate) min_cluster_version: Version,
    /// The peer URLs of this member, separated by commas.
    pub(crate) urls: String,
}

impl Local {
    pub(crate) fn new(
        id: MemberId,
        cluster: ClusterId,
        versions: (Version, Version),
        urls: &[Url],
    ) -> Self {
        let urls = urls.iter().map(Url::to_string).collect::<Vec<_>>().join(",");
        let (version, min_cluster_version) = versions;
        Self { id, cluster, version, min_cluster_version, urls }
    }

    /// Adds the headers that identify this member.
    pub(crate) fn add_identity(&self, call: Call) -> Call {
        let call = call
            .header(SERVER_FROM, &self.id.to_string())
            .header(SERVER_VERSION, &self.version.to_string())
            .header(MIN_CLUSTER_VERSION, &self.min_cluster_version.to_string())
            .header(CLUSTER_ID, &self.cluster.to_string());
        if self.urls.is_empty() { call } else { call.header(PEER_URLS, &self.urls) }
    }

    /// Checks that the sender of `headers` has a compatible version and the same cluster ID. On
    /// failure, returns etcd's error text and an event to log.
    pub(crate) fn check(&self, headers: &HeaderMap) -> Result<(), Box<(&'static str, Event)>> {
        let version = Version::of_header(text(headers, &SERVER_VERSION));
        let oldest = Version::of_header(text(headers, &MIN_CLUSTER_VERSION));
        let shown = |name: &HeaderName| text(headers, name).unwrap_or_default();
        let describe = |what| {
            Event::warn(what)
                .text("local-member-id", self.id)
                .text("local-member-cluster-id", self.cluster)
                .text("local-member-server-version", self.version)
                .text("local-member-server-minimum-cluster-version", self.min_cluster_version)
                .text("remote-peer-server-name", shown(&SERVER_FROM))
                .text("remote-peer-server-version", shown(&SERVER_VERSION))
                .text("remote-peer-server-minimum-cluster-version", shown(&MIN_CLUSTER_VERSION))
        };
        let local = (self.version, self.min_cluster_version);
        // etcd drops the connection on a malformed version. Here the sender is told the reason.
        let is_compatible = version.zip(oldest).is_some_and(|remote| are_compatible(local, remote));
        if !is_compatible {
            let event = describe("failed version compatibility check")
                .text("error", self.incompatibility(version, shown(&SERVER_FROM)))
                .text("remedy", VERSION_REMEDY);
            return Err(Box::new((INCOMPATIBLE_VERSION, event)));
        }
        let cluster = shown(&CLUSTER_ID);
        if cluster != self.cluster.to_string() {
            let event = describe("request cluster ID mismatch")
                .text("remote-peer-cluster-id", cluster)
                .text("remote-peer-urls", shown(&PEER_URLS))
                .text("remedy", CLUSTER_REMEDY);
            return Err(Box::new((CLUSTER_MISMATCH, event)));
        }
        Ok(())
    }

    fn incompatibility(&self, version: Option<Version>, name: &str) -> String {
        let Some(remote) = version else {
            return format!("remote version is not in dotted-tri format: remote[{name}]");
        };
        let low = if remote.is_older_than(self.min_cluster_version) { "remote" } else { "local" };
        format!("{low} version is too low: remote[{name}]={remote}, local={}", self.version)
    }
}

/// The advice in log lines about [`CLUSTER_MISMATCH`].
pub(crate) const CLUSTER_REMEDY: &str = "the two members belong to different clusters: compare \
    their --initial-cluster and --initial-cluster-token, and keep both data directories";

/// The advice in log lines about [`INCOMPATIBLE_VERSION`].
pub(crate) const VERSION_REMEDY: &str = "upgrade the older member, one minor version at a time";

/// A header's value, if it is text.
pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// A header value from text that this crate generated, and that is therefore valid.
pub(crate) fn value(text: &str) -> HeaderValue {
    HeaderValue::from_str(text).unwrap_or(HeaderValue::from_static(""))
}

/// The member that sent these headers.
pub(crate) fn sender(headers: &HeaderMap) -> Option<MemberId> {
    parse_uint(text(headers, &SERVER_FROM)?, 16).ok().map(MemberId)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn local() -> Local {
        let versions = (Version::ETCD, Version::MIN_CLUSTER);
        let urls = [Url::parse("http://127.0.0.1:1").expect("valid")];
        Local::new(MemberId(0xa1), ClusterId(0xc1), versions, &urls)
    }

    fn check(headers: &[(&HeaderName, &str)]) -> Result<(), &'static str> {
        let headers = headers
            .iter()
            .map(|(name, text)| ((*name).clone(), value(text)))
            .collect::<HeaderMap>();
        local().check(&headers).map_err(|refusal| refusal.0)
    }

    #[test]
    fn headers_decide_compatibility() {
        let cluster = (&CLUSTER_ID, "c1");
        let versions = [(&SERVER_VERSION, "3.7.1"), (&MIN_CLUSTER_VERSION, "3.0.0")];
        assert_eq!(check(&[versions[0], versions[1], cluster]), Ok(()));
        let newer = [(&SERVER_VERSION, "3.9.0"), (&MIN_CLUSTER_VERSION, "3.8.0"), cluster];
        assert_eq!(check(&newer), Err(INCOMPATIBLE_VERSION));
        // A request without version headers counts as coming from etcd 2.0.
        assert_eq!(check(&[cluster]), Err(INCOMPATIBLE_VERSION));
        assert_eq!(check(&[(&SERVER_VERSION, "nonsense"), cluster]), Err(INCOMPATIBLE_VERSION));
        // The version is checked before the cluster ID.
        assert_eq!(check(&[(&CLUSTER_ID, "c2")]), Err(INCOMPATIBLE_VERSION));
        let other = (&CLUSTER_ID, "0c1");
        assert_eq!(check(&[versions[0], versions[1], other]), Err(CLUSTER_MISMATCH));
        assert_eq!(check(&versions), Err(CLUSTER_MISMATCH));
    }

    #[test]
    fn our_own_headers_pass() {
        let call = local().add_identity(Call::get("/"));
        assert_eq!(local().check(&call.headers).map_err(|refusal| refusal.0), Ok(()));
        assert_eq!(text(&call.headers, &PEER_URLS), Some("http://127.0.0.1:1"));
        assert_eq!(text(&call.headers, &SERVER_FROM), Some("a1"));
    }

    #[test]
    fn the_sender_is_a_hexadecimal_id() {
        let from = |id| sender(&HeaderMap::from_iter([(SERVER_FROM, value(id))]));
        assert_eq!(from("dfe2fcca6869183"), Some(MemberId(0xdfe_2fcc_a686_9183)));
        assert_eq!(from("00FF"), Some(MemberId(255)));
        for id in ["", "+1", "11111111111111111"] {
            assert_eq!(from(id), None, "{id:?}");
        }
        assert_eq!(sender(&HeaderMap::new()), None);
    }
}
