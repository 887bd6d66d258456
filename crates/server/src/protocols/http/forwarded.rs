//! Serves the peer requests that pass through the pipeline: lease requests and promotions that
//! followers forward to the leader, and hash requests.
//!
//! *Contract.* `server/lease/leasehttp/http.go`, `server/etcdserver/corrupt.go`,
//! `server/etcdserver/api/etcdhttp/peer.go` of etcd v3.7: every code and text.

use std::sync::Arc;

use base::{LeaseId, MemberId, Revision};
use bytes::Bytes;
use grpc::method::Method as Rpc;
use grpc::plain::response::{self, JSON};
use grpc::{Body, Source, Status};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use node::requests::lease;
use node::requests::plan::{self, RateClass, Subject, Way};
use proto::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseTimeToLiveRequest, MemberPromoteRequest, ResponseHeader,
};
use proto::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use store::auth::need::Judge;
use store::{ApplyError, Shared};

use super::peer::{PROTOBUF, member_list, refused_promotion};
use crate::access::audit::{self, Name, Outcome};
use crate::access::auth::{CallOrigin, Caller};
use crate::protocols::cluster_header::{CLUSTER_ID, with_cluster_id};
use crate::requests::api::Api;
use crate::requests::cluster::{leases, members};
use crate::requests::pipeline::{Operation, Pipeline};

/// The maximum body size of a request from another member.
const BODY_BYTES_MAX: usize = 64 * 1024;

const PROMOTE: &str = "/members/promote/";

type PlainResponse = Response<Body>;

/// A request that another member has already authorized. The field is the ID of the lease that the
/// request concerns, or 0.
struct OfMember(i64);

impl plan::Request for OfMember {
    fn way(&self) -> Way {
        Way::Here
    }

    fn needs(&self, _: &mut Judge<'_>) -> Result<(), ApplyError> {
        Ok(())
    }

    fn ignores_credentials(&self) -> bool {
        true
    }

    fn subject(&self) -> Subject<'_> {
        Subject::lease(self.0)
    }

    fn rate_class(&self, _: &Shared) -> RateClass {
        RateClass::Exempt
    }
}

/// The caller of a request on the peer port.
struct Call<'a> {
    pipeline: &'a Pipeline,
    caller: Caller,
}

impl Call<'_> {
    fn operation(self, method: Rpc) -> Operation {
        let name = Name { source: audit::Source::Peer, method };
        Operation::new(self.pipeline.clone(), self.caller, name)
    }

    /// Passes a peer's request through the pipeline, and responds with `respond` if it is admitted.
    async fn run<F: Future<Output = PlainResponse>>(
        self,
        method: Rpc,
        lease: i64,
        respond: impl FnOnce(Arc<Api>) -> F,
    ) -> PlainResponse {
        let mut operation = self.operation(method);
        let served = async {
            let permit = operation.admit(&OfMember(lease), &Bytes::new()).await?;
            let respond = |api| async move { Ok::<_, Status>(respond(Arc::clone(api)).await) };
            permit.act(&OfMember(lease), respond).await
        };
        let (response, refusal) = match served.await {
            Ok(response) => (response, None),
            Err(status) => {
                (response::error(StatusCode::SERVICE_UNAVAILABLE, &status.message), Some(status))
            }
        };
        operation.end(&Outcome::of_http(response.status(), refusal.as_ref()));
        response
    }
}

/// Serves a peer request other than the read-only probes in `super::peer`.
pub(super) async fn serve(
    pipeline: &Pipeline,
    origin: CallOrigin,
    path: &str,
    request: Request<Source>,
) -> PlainResponse {
    let (head, body) = request.into_parts();
    let call = Call { pipeline, caller: Caller::new(origin, &head.headers) };
    match path {
        "/leases" | "/leases/internal" if head.method != Method::POST => {
            response::error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed")
        }
        "/leases" => match read(body).await.map(proto::decode::<LeaseKeepAliveRequest>) {
            Err(refusal) => *refusal,
            Ok(Err(_)) => unreadable(),
            Ok(Ok(LeaseKeepAliveRequest { id })) => {
                call.run(Rpc::LeaseKeepAlive, id, |api| renew(api, LeaseId(id))).await
            }
        },
        "/leases/internal" => match read(body).await.map(proto::decode::<LeaseInternalRequest>) {
            Err(refusal) => *refusal,
            Ok(Err(_)) => unreadable(),
            Ok(Ok(body)) => {
                let asked = body.lease_time_to_live_request.unwrap_or_default();
                call.run(Rpc::LeaseTimeToLive, asked.id, |api| time_to_live(api, asked)).await
            }
        },
        "/members/hashkv" if head.method != Method::GET => response::method_not_allowed("GET"),
        "/members/hashkv" => match head.headers.get(CLUSTER_ID) {
            Some(id) if *id != *pipeline.cluster_id().to_string() && !id.is_empty() => {
                response::error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch")
            }
            _ => match read(body).await.map(|body| read_revision(&body)) {
                Err(_) => response::error(StatusCode::BAD_REQUEST, "error reading body"),
                Ok(None) => unreadable(),
                Ok(Some(at)) => call.run(Rpc::HashKv, 0, |api| hash_kv(api, at)).await,
            },
        },
        path if !path.starts_with(PROMOTE) => response::not_found(),
        _ if head.method != Method::POST => response::method_not_allowed("POST"),
        path => with_cluster_id(pipeline.cluster_id(), promote(call, path).await),
    }
}

pub(super) async fn read(body: Source) -> Result<Bytes, Box<PlainResponse>> {
    let (status, text) = match Limited::new(body, BODY_BYTES_MAX).collect().await {
        Ok(body) => return Ok(body.to_bytes()),
        Err(error) if error.is::<http_body_util::LengthLimitError>() => {
            (StatusCode::PAYLOAD_TOO_LARGE, "request body too large")
        }
        Err(_) => (StatusCode::BAD_REQUEST, "error reading body"),
    };
    Err(Box::new(response::error(status, text)))
}

fn unreadable() -> PlainResponse {
    response::error(StatusCode::BAD_REQUEST, "error unmarshalling request")
}

fn protobuf(message: &impl prost::Message) -> PlainResponse {
    response::with_type(PROTOBUF, message.encode_to_vec())
}

fn no_lease() -> PlainResponse {
    response::error(StatusCode::NOT_FOUND, "lease not found")
}

async fn renew(api: Arc<Api>, id: LeaseId) -> PlainResponse {
    match leases::renew_here(&api, id).await {
        Ok(Some(seconds)) => protobuf(&lease::renewed(id, seconds)),
        Ok(None) => no_lease(),
        Err(error) => response::error(StatusCode::BAD_REQUEST, &error.to_string()),
    }
}

async fn time_to_live(api: Arc<Api>, body: LeaseTimeToLiveRequest) -> PlainResponse {
    match leases::time_to_live_here(&api, LeaseId(body.id), body.keys).await {
        Ok(Some(mut remaining)) => {
            remaining.header = Some(ResponseHeader::default());
            protobuf(&LeaseInternalResponse { lease_time_to_live_response: Some(remaining) })
        }
        Ok(None) => no_lease(),
        Err(error) => response::error(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

/// Parses `{"revision": N}` as Go does: a missing or `null` value is 0, and other fields are
/// ignored.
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

async fn hash_kv(api: Arc<Api>, at: Revision) -> PlainResponse {
    let (hash, revision) = match crate::features::corruption::hash(&api.core, at).await {
        Ok(hashed) => hashed,
        Err(refused) => {
            logging::warn("failed to get hashKV")
                .field("requested-revision", &at.get())
                .text("error", &refused)
                .emit();
            let text = refused.to_string();
            let text = text.strip_prefix("etcdserver: ").unwrap_or(&text);
            return response::error(StatusCode::BAD_REQUEST, text);
        }
    };
    if at > Revision(0) && !hash.is_unambiguous() {
        // The checks of etcd would take another value for corruption.
        return response::error(
            StatusCode::BAD_REQUEST,
            &peer::client::HashError::NoKeys.to_string(),
        );
    }
    // Go's JSON encoder omits fields that are zero.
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
    with_cluster_id(api.member.cluster_id(), response::with_type(JSON, json))
}

async fn promote(call: Call<'_>, path: &str) -> PlainResponse {
    let id = path.strip_prefix(PROMOTE).unwrap_or_default();
    // Go's parser accepts only digits, whereas Rust's also accepts a leading `+`.
    let number = id.parse::<u64>().ok().filter(|_| !id.starts_with('+'));
    let Some(id) = number.map(MemberId) else {
        let text = format!("member {id} not found in cluster");
        return response::error(StatusCode::NOT_FOUND, &text);
    };
    let (mut operation, request) =
        (call.operation(Rpc::MemberPromote), MemberPromoteRequest { id: id.get() });
    let promoted = match operation.admit(&request, &Bytes::new()).await {
        Ok(permit) => members::promote(permit, id).await,
        Err(reason) => Err(reason),
    };
    operation.end_with(&promoted);
    match promoted {
        Ok(members) => member_list(&members),
        Err(error) => {
            logging::warn("failed to promote a member")
                .text("member-id", &id)
                .text("error", &error)
                .emit();
            refused_promotion(&error)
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
