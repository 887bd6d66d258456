//! Serves the read-only requests with which members query each other's state.
//!
//! *Contract.* `server/etcdserver/api/etcdhttp/peer.go` and `version.go`, and
//! `DowngradeEnabledHandler` of `server/etcdserver/server.go` of etcd v3.7.

use base::etcd::VERSION;
use base::{LogIndex, MemberId};
use grpc::Body;
use grpc::plain::response::{self, JSON};
use http::{HeaderValue, Method, Response, StatusCode};
use node::requests::Rejected;
use node::start::Testimony;
use node::{HealthReport, Priority};
use peer::client::{
    APPLIED, BACKUP_STATUS_PATH, DIGESTS_PATH, KNOWS_V2, MARKED, ORIGIN, STATE_PATH, TESTIMONY,
    show_round_trips,
};
use prost::Message as _;

use crate::features::corruption::digests;
use crate::protocols::cluster_header::with_cluster_id;
use crate::requests::api::Api;
use crate::requests::cluster::members;
use crate::requests::overview;

pub(super) const PROTOBUF: HeaderValue = HeaderValue::from_static("application/protobuf");
const PLAIN: HeaderValue = HeaderValue::from_static("text/plain");

/// A Quorate-only path that reports whether the leader would promote a learner.
const PROMOTABLE: &str = "/members/promotable/";

/// Serves a peer's query. Returns `None` if the path is not one of these queries.
pub(super) async fn probe(api: &Api, method: &Method, path: &str) -> Option<Response<Body>> {
    let cluster = api.member.cluster_id();
    Some(match path {
        "/members" | "/version" | "/downgrade/enabled" if method != Method::GET => {
            response::method_not_allowed("GET")
        }
        "/members" => with_cluster_id(cluster, members_with_headers(api)),
        "/version" => version(api),
        "/downgrade/enabled" => with_cluster_id(cluster, downgrade_enabled(api).await),
        BACKUP_STATUS_PATH if method == Method::GET => {
            response::with_type(JSON, api.backup.as_ref()?.report())
        }
        STATE_PATH if method == Method::GET => {
            response::with_type(PROTOBUF, overview::own::for_peer(api).await.encode_to_vec())
        }
        _ if method == Method::GET && path.starts_with(DIGESTS_PATH) => {
            let at = LogIndex(path.strip_prefix(DIGESTS_PATH)?.parse().ok()?);
            with_cluster_id(cluster, response::with_type(JSON, digests::answer(api, at).await?))
        }
        _ if method == Method::GET => {
            let id = MemberId(path.strip_prefix(PROMOTABLE)?.parse().ok()?);
            match members::check_promotion(api, id).await {
                Ok(()) => Response::new(Body::Empty),
                Err(error) => refused_promotion(&error),
            }
        }
        _ => return None,
    })
}

/// The JSON with the versions of the server, the cluster and the data directory.
pub(super) fn version_text(api: &Api) -> String {
    let cluster = api.store.cluster_version().unwrap_or_else(|| "not_decided".to_owned());
    let storage = api.store.storage_version().unwrap_or_else(|| "unknown".to_owned());
    format!(
        "{{\"etcdserver\":\"{VERSION}\",\"etcdcluster\":\"{cluster}\",\"storage\":\"{storage}\"}}"
    )
}

/// The JSON list of members that peers exchange.
pub(super) fn member_list(members: &[store::Member]) -> Response<Body> {
    let members: Vec<_> = members.iter().map(store::Member::to_json).collect();
    response::with_type(JSON, format!("[{}]\n", members.join(",")))
}

/// The members, with the headers that only Quorate sets.
fn members_with_headers(api: &Api) -> Response<Body> {
    // Read the index first, so that the list is at least as new.
    let applied = format!("{}/{}", api.member.id(), api.member.status().applied);
    let mut response = member_list(&api.store.members());
    if let Ok(value) = HeaderValue::try_from(applied) {
        response.headers_mut().insert(APPLIED, value);
    }
    let json = api.member.origin().and_then(|record| serde_json::to_string(&record).ok());
    if let Some(Ok(value)) = json.map(HeaderValue::try_from) {
        response.headers_mut().insert(ORIGIN, value);
    }
    let testimony = Testimony { history: api.member.history(), token: Some(api.options.token) };
    if let Ok(Ok(value)) = serde_json::to_string(&testimony).map(HeaderValue::try_from) {
        response.headers_mut().insert(TESTIMONY, value);
    }
    response
}

/// Serves `/version` to peers, with extra keys that etcd ignores. Quorate members recognize each
/// other by `quorate`, and the leader uses the other keys to decide who should lead.
fn version(api: &Api) -> Response<Body> {
    let text = version_text(api);
    let text = text.strip_suffix('}').unwrap_or(&text);
    let capability = if api.store.is_native() { MARKED } else { KNOWS_V2 };
    let HealthReport { priority, can_lead, round_trips, .. } = api.member.health();
    let round_trips = show_round_trips(&round_trips);
    let mut text = format!("{text},\"quorate\":{capability},\"roundTrips\":{round_trips}");
    if priority != Priority::default() {
        text += &format!(",\"leaderPriority\":\"{priority}\"");
    }
    if !can_lead {
        text += ",\"cannotLead\":true";
    }
    text.push('}');
    response::with_type(JSON, text)
}

async fn downgrade_enabled(api: &Api) -> Response<Body> {
    match api.bounded_read_index().await {
        Ok(()) => response::with_type(PLAIN, api.store.downgrade().enabled.to_string()),
        Err(error) => {
            let text = format!("failed linearized read: {error}");
            response::error(StatusCode::INTERNAL_SERVER_ERROR, &text)
        }
    }
}

/// The response for a rejected promotion. The calling member tells the causes apart by their texts.
pub(super) fn refused_promotion(error: &Rejected) -> Response<Body> {
    let text = members::peer_error_text(error);
    match error {
        Rejected::MemberNotFound => response::error(StatusCode::NOT_FOUND, &text),
        Rejected::MemberNotLearner | Rejected::LearnerNotReady => {
            response::error(StatusCode::PRECONDITION_FAILED, &text)
        }
        _ => {
            let text = r#"{"message":"Internal Server Error"}"#;
            response::json(StatusCode::INTERNAL_SERVER_ERROR, text)
        }
    }
}
