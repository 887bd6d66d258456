//! Requests that other members forward to the leader, and hashes: the rest of the peer port.
//!
//! *Contract.* `server/lease/leasehttp/http.go`, `server/etcdserver/corrupt.go`,
//! `server/etcdserver/api/etcdhttp/peer.go` of etcd v3.7: every code and text.

use std::sync::Arc;

use base::{LeaseId, MemberId, Revision};
use bytes::Bytes;
use grpc::plain::response::{self, JSON};
use grpc::{Body, Source};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use node::requests::{Rejected, lease};
use proto::etcdserverpb::{LeaseKeepAliveRequest, ResponseHeader};
use proto::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use telemetry::log;

use super::peer::{CLUSTER_ID, signed};
use crate::api::Api;
use crate::auth::{Caller, Origin};
use crate::cluster::leases::{self, Renewed};
use crate::cluster::members::{self, Admin};
use crate::cluster::wait_applied;

const PROTOBUF: HeaderValue = HeaderValue::from_static("application/protobuf");

/// Bytes of the body of another member's request.
const BODY_BYTES_MAX: usize = 64 * 1024;

const PROMOTE: &str = "/members/promote/";
/// Quorate only: whether the leader would promote a learner. It changes nothing.
const PROMOTABLE: &str = "/members/promotable/";

type PlainResponse = Response<Body>;

/// Serves one request of another member that [`super::peer`] does not.
pub(super) async fn serve(
    api: &Arc<Api>,
    origin: Origin,
    request: Request<Source>,
) -> PlainResponse {
    let (head, body) = request.into_parts();
    match head.uri.path() {
        "/leases" | "/leases/internal" if head.method != Method::POST => {
            response::error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed")
        }
        path @ ("/leases" | "/leases/internal") => match read(body).await {
            Err(refusal) => refusal,
            Ok(body) if path == "/leases" => renew(api, body).await,
            Ok(body) => time_to_live(api, body).await,
        },
        "/members/hashkv" if head.method != Method::GET => response::method_not_allowed("GET"),
        "/members/hashkv" => match head.headers.get(CLUSTER_ID) {
            Some(id) if *id != *api.member.cluster_id().to_string() && !id.is_empty() => {
                response::error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch")
            }
            _ => match read(body).await {
                Err(_) => response::error(StatusCode::BAD_REQUEST, "error reading body"),
                Ok(body) => hash_kv(api, &body).await,
            },
        },
        path if path.starts_with(PROMOTABLE) && head.method == Method::GET => {
            check_promotion(api, path).await
        }
        path if !path.starts_with(PROMOTE) => response::not_found(),
        _ if head.method != Method::POST => response::method_not_allowed("POST"),
        path => signed(api, promote(api, &Caller::new(origin, &head.headers), path).await),
    }
}

async fn read(body: Source) -> Result<Bytes, PlainResponse> {
    match Limited::new(body, BODY_BYTES_MAX).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<http_body_util::LengthLimitError>() => {
            Err(response::error(StatusCode::PAYLOAD_TOO_LARGE, "request body too large"))
        }
        Err(_) => Err(response::error(StatusCode::BAD_REQUEST, "error reading body")),
    }
}

fn unreadable() -> PlainResponse {
    response::error(StatusCode::BAD_REQUEST, "error unmarshalling request")
}

/// Waits for what is committed to be applied, or returns the response that it takes too long.
async fn catch_up(api: &Api) -> Result<(), PlainResponse> {
    let text = "waiting for node to catch up its applied index has timed out";
    wait_applied(api).await.map_err(|_| response::error(StatusCode::REQUEST_TIMEOUT, text))
}

fn protobuf(message: &impl prost::Message) -> PlainResponse {
    let mut response = Response::new(Body::Plain(message.encode_to_vec().into()));
    response.headers_mut().insert(header::CONTENT_TYPE, PROTOBUF);
    response
}

fn no_lease() -> PlainResponse {
    response::error(StatusCode::NOT_FOUND, "lease not found")
}

async fn renew(api: &Api, body: Bytes) -> PlainResponse {
    let Ok(body) = proto::decode::<LeaseKeepAliveRequest>(body) else {
        return unreadable();
    };
    let id = LeaseId(body.id);
    leases::extend_while_waiting(api, id);
    if let Err(late) = catch_up(api).await {
        return late;
    }
    match leases::renew_here(api, id).await {
        Ok(Renewed::Seconds(0)) => no_lease(),
        Ok(Renewed::Seconds(seconds)) => protobuf(&lease::renewed(id, seconds)),
        Ok(Renewed::NotPrimary) => {
            response::error(StatusCode::BAD_REQUEST, &Rejected::NotPrimaryLessor.to_string())
        }
        Err(error) => response::error(StatusCode::BAD_REQUEST, &error.to_string()),
    }
}

async fn time_to_live(api: &Api, body: Bytes) -> PlainResponse {
    let Ok(body) = proto::decode::<LeaseInternalRequest>(body) else { return unreadable() };
    let body = body.lease_time_to_live_request.unwrap_or_default();
    if let Err(late) = catch_up(api).await {
        return late;
    }
    match leases::time_to_live_here(api, &body).await {
        Ok(remaining) if remaining.ttl == lease::NO_LEASE_TTL && remaining.granted_ttl == 0 => {
            no_lease()
        }
        Ok(mut remaining) => {
            remaining.header = Some(ResponseHeader::default());
            protobuf(&LeaseInternalResponse { lease_time_to_live_response: Some(remaining) })
        }
        Err(_) => response::error(
            StatusCode::INTERNAL_SERVER_ERROR,
            &Rejected::NotPrimaryLessor.to_string(),
        ),
    }
}

/// Reads `{"revision": N}` as Go does: what is absent or `null` is 0, other fields do not count.
pub(super) fn read_revision(body: &[u8]) -> Option<Revision> {
    let body: serde_json::Value = serde_json::from_slice(body).ok()?;
    let fields = match body {
        serde_json::Value::Null => return Some(Revision(0)),
        serde_json::Value::Object(fields) => fields,
        _ => return None,
    };
    let named = fields.iter().find(|(name, _)| name.eq_ignore_ascii_case("revision"));
    match named.map(|(_, value)| value) {
        None | Some(serde_json::Value::Null) => Some(Revision(0)),
        Some(value) => value.as_i64().map(Revision),
    }
}

async fn hash_kv(api: &Arc<Api>, body: &[u8]) -> PlainResponse {
    let Some(at) = read_revision(body) else { return unreadable() };
    let (hash, revision) = match crate::corruption::hash(&api.core, at).await {
        Ok(hashed) => hashed,
        Err(refused) => {
            log::warn("failed to get hashKV")
                .field("requested-revision", &at.get())
                .text("error", &refused)
                .emit();
            let text = refused.to_string();
            let text = text.strip_prefix("etcdserver: ").unwrap_or(&text);
            return response::error(StatusCode::BAD_REQUEST, text);
        }
    };
    // Go leaves out what is zero.
    let mut json = format!(r#"{{"header":{{"revision":{revision}}}"#);
    for (name, number) in [
        ("hash", i64::from(hash.hash)),
        ("compact_revision", hash.compact_revision.get()),
        ("hash_revision", hash.hash_revision.get()),
    ] {
        if number != 0 {
            json.push_str(&format!(r#","{name}":{number}"#));
        }
    }
    json.push('}');
    signed(api, response::with_type(JSON, json))
}

async fn check_promotion(api: &Api, path: &str) -> PlainResponse {
    let Some(Ok(id)) = path.strip_prefix(PROMOTABLE).map(str::parse) else {
        return response::not_found();
    };
    match members::check_promotion(api, MemberId(id)).await {
        Ok(()) => Response::new(Body::Empty),
        Err(error) => refused_promotion(&error),
    }
}

async fn promote(api: &Api, caller: &Caller, path: &str) -> PlainResponse {
    let id = path.strip_prefix(PROMOTE).unwrap_or_default();
    // Go reads digits alone.
    let number = id.parse::<u64>().ok().filter(|_| !id.starts_with('+'));
    let Some(id) = number.map(MemberId) else {
        let text = format!("member {id} not found in cluster");
        return response::error(StatusCode::NOT_FOUND, &text);
    };
    let promoted = async { members::promote(&Admin::authorize(api, caller).await?, id).await };
    let members = match promoted.await {
        Ok(members) => members,
        Err(error) => {
            log::warn("failed to promote a member")
                .text("member-id", &id)
                .text("error", &error)
                .emit();
            return refused_promotion(&error);
        }
    };
    let members: Vec<_> = members.iter().map(store::Member::to_json).collect();
    response::with_type(JSON, format!("[{}]\n", members.join(",")))
}

/// The other member distinguishes these refusals by their texts.
fn refused_promotion(error: &Rejected) -> PlainResponse {
    let text = members::peer_error_text(error);
    match error {
        Rejected::MemberNotFound => response::error(StatusCode::NOT_FOUND, &text),
        Rejected::MemberNotLearner | Rejected::LearnerNotReady => {
            response::error(StatusCode::PRECONDITION_FAILED, &text)
        }
        _ => {
            let text = r#"{"message":"Internal Server Error"}"#.to_owned();
            let mut response = response::with_type(JSON, text);
            *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            response
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_are_read_as_go_reads_them() {
        for (text, read) in [
            ("{}", Some(0)),
            ("null", Some(0)),
            (r#"{"revision":7}"#, Some(7)),
            (r#"{"Revision":-7,"other":[]}"#, Some(-7)),
            (r#"{"revision":null}"#, Some(0)),
            (r#"{"revision":"7"}"#, None),
            (r#"{"revision":1.5}"#, None),
            ("[]", None),
            ("7", None),
            ("", None),
        ] {
            assert_eq!(read_revision(text.as_bytes()).map(Revision::get), read, "{text}");
        }
    }
}
