//! Requests between members beside raft.
//!
//! *Contract.* `server/etcdserver/api/etcdhttp/peer.go` and `version.go`, and
//! `DowngradeEnabledHandler` of `server/etcdserver/server.go` of etcd v3.7.

use std::sync::Arc;

use grpc::plain::response::{self, JSON};
use grpc::{Body, Source};
use http::{HeaderName, HeaderValue, Method, Response, StatusCode};
use hyper::Request;
use peer::Transport;
use peer::client::{KNOWS_V2, MARKED, show_round_trips};

use super::version_text;
use crate::api::Api;
use crate::auth::Origin;

pub(super) const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
const PLAIN: HeaderValue = HeaderValue::from_static("text/plain");

/// Serves one request on the peer port that is not raft's.
pub(crate) async fn serve(
    api: &Arc<Api>,
    origin: Origin,
    request: Request<Source>,
) -> Response<Body> {
    let get_only = request.method() != Method::GET;
    match request.uri().path() {
        "/members" | "/version" | "/downgrade/enabled" if get_only => {
            response::method_not_allowed("GET")
        }
        "/members" => signed(api, members(api)),
        "/version" => version(api),
        "/downgrade/enabled" => signed(api, downgrade_enabled(api).await),
        _ => super::forwarded::serve(api, origin, request).await,
    }
}

/// Adds the cluster's id.
pub(super) fn signed(api: &Api, mut response: Response<Body>) -> Response<Body> {
    // An id is printable.
    if let Ok(id) = HeaderValue::from_str(&api.member.cluster_id().to_string()) {
        response.headers_mut().insert(CLUSTER_ID, id);
    }
    response
}

fn members(api: &Api) -> Response<Body> {
    let members: Vec<_> = api.store.members().iter().map(store::Member::to_json).collect();
    response::with_type(JSON, format!("[{}]\n", members.join(",")))
}

/// etcd ignores the keys `quorate`, by which Quorate's members recognize each other, and
/// `roundTrips`, by which a leader learns that another member is better placed.
fn version(api: &Api) -> Response<Body> {
    let text = version_text(api);
    let text = text.strip_suffix('}').unwrap_or(&text);
    let capability = if api.store.is_native() { MARKED } else { KNOWS_V2 };
    let round_trips = api.member.transport().map(Transport::round_trips).unwrap_or_default();
    let round_trips = show_round_trips(&round_trips);
    let text = format!("{text},\"quorate\":{capability},\"roundTrips\":{round_trips}}}");
    response::with_type(JSON, text)
}

async fn downgrade_enabled(api: &Api) -> Response<Body> {
    match api.read_index().await {
        Ok(()) => response::with_type(PLAIN, api.store.downgrade().enabled.to_string()),
        Err(error) => {
            let text = format!("failed linearized read: {error}");
            response::error(StatusCode::INTERNAL_SERVER_ERROR, &text)
        }
    }
}
