//! Serves `/v2/members` and `/v2/machines`.
//!
//! *Contract.* `server/etcdserver/api/v2http/client.go` of etcd v3.4.23.

use base::MemberId;
use grpc::Body;
use grpc::method::Method as Rpc;
use grpc::plain::response as plain;
use http::{Method, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use net::Url;
use node::requests::Rejected;
use node::requests::plan::Subject;
use serde::Deserialize;
use store::Member;

use super::access::Permission;
use super::auth::{Refusal, failure, refusal_of};
use super::response::to_json;
use super::{Call, Demand, MEMBERS, refuse_method};
use crate::protocols::cluster_header::with_cluster_id;
use crate::requests::api::Api;
use crate::requests::cluster::members;
use crate::requests::pipeline::{Operation, Permit};

/// The maximum body size of a request about a member.
const BODY_BYTES_MAX: usize = 1 << 20;

/// Serves `/v2/machines`, which lists the client URLs of all members.
pub(super) fn machines(api: &Api) -> Response<Body> {
    let members = api.store.members();
    let mut urls: Vec<_> = members.into_iter().flat_map(|member| member.client_urls).collect();
    urls.sort();
    plain::with_type(plain::PLAIN, urls.join(", "))
}

/// Serves a request under `/v2/members`.
pub(super) async fn serve(call: &mut Call<'_>) -> Response<Body> {
    if let Some(refusal) = refuse_method(call, "GET,POST,DELETE,PUT") {
        return refusal;
    }
    let path = String::from_utf8_lossy(&call.path[MEMBERS.len()..]).into_owned();
    let name = path.trim_start_matches('/');
    let permit = match call.admit(&demand(call.request.method(), name)).await {
        Ok(permit) => permit,
        Err(reason) => return failure(refusal_of(&reason)),
    };
    // PUT and DELETE require a member ID in the path.
    let needs_id = matches!(*call.request.method(), Method::PUT | Method::DELETE);
    if needs_id && name.is_empty() {
        let response = plain::error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
        return with_cluster_id(call.pipeline.cluster_id(), response);
    }
    let response = match respond(call, &permit, name).await {
        Ok((StatusCode::NO_CONTENT, _)) => {
            let mut response = Response::new(Body::Empty);
            *response.status_mut() = StatusCode::NO_CONTENT;
            response
        }
        Ok((code, body)) => plain::json(code, body),
        Err(refusal) => failure(refusal),
    };
    with_cluster_id(call.pipeline.cluster_id(), response)
}

fn demand(method: &Method, name: &str) -> Demand<'static> {
    let method = match *method {
        Method::POST => Rpc::MemberAdd,
        Method::DELETE => Rpc::MemberRemove,
        Method::PUT => Rpc::MemberUpdate,
        _ => return Demand::open(Rpc::MemberList),
    };
    let subject = Subject::member(u64::from_str_radix(name, 16).unwrap_or_default());
    Demand { permission: Permission::Root, subject, ..Demand::open(method) }
}

type Outcome = Result<(StatusCode, String), Refusal>;

async fn respond(call: &mut Call<'_>, permit: &Permit, name: &str) -> Outcome {
    let (demand, denied) = (demand(call.request.method(), name), |reason| refusal_of(&reason));
    if call.is_read() {
        return permit.view(&demand, |api| show_members(api, name)).await.map_err(denied)?;
    }
    if call.request.method() == Method::POST {
        let added = members::add(permit, &urls(call).await?, false).await;
        let (member, _) = added.map_err(|error| refusal(error, MemberId::NONE, false))?;
        if let Some(record) = call.operation.as_mut().and_then(Operation::record) {
            record.about_member = member.id.get();
        }
        return Ok((StatusCode::CREATED, show(&member) + "\n"));
    }
    let unknown = |_| (StatusCode::NOT_FOUND, format!("No such member: {name}"));
    let id = u64::from_str_radix(name, 16).map(MemberId).map_err(unknown)?;
    let changed = match *call.request.method() {
        Method::DELETE => members::remove(permit, id).await,
        _ => members::update(permit, id, urls(call).await?).await,
    };
    if let Err(error) = changed {
        let is_removed = permit.view(&demand, |api| api.store.is_removed(id)).await;
        return Err(refusal(error, id, is_removed.map_err(denied)?));
    }
    Ok((StatusCode::NO_CONTENT, String::new()))
}

fn show_members(api: &Api, name: &str) -> Outcome {
    match name {
        "" => {
            let members: Vec<_> = api.store.members().iter().map(show).collect();
            Ok((StatusCode::OK, format!("{{\"members\":[{}]}}\n", members.join(","))))
        }
        "leader" => match api.store.member(api.member.status().leader) {
            Some(leader) => Ok((StatusCode::OK, show(&leader) + "\n")),
            None => Err((StatusCode::SERVICE_UNAVAILABLE, "During election".to_owned())),
        },
        _ => Err((StatusCode::NOT_FOUND, "Not found".to_owned())),
    }
}

/// Converts the error of a membership change to an HTTP status and message.
fn refusal(error: Rejected, id: MemberId, is_removed: bool) -> Refusal {
    match error {
        Rejected::PeerUrlExists => (StatusCode::CONFLICT, "membership: peerURL exists".to_owned()),
        Rejected::MemberExists => (StatusCode::CONFLICT, "membership: ID exists".to_owned()),
        Rejected::MemberNotFound if is_removed => {
            (StatusCode::GONE, format!("Member permanently removed: {id}"))
        }
        Rejected::MemberNotFound => (StatusCode::NOT_FOUND, format!("No such member: {id}")),
        error => {
            logging::warn("a membership change through the v2 API failed")
                .text("error", &error)
                .emit();
            (StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error".to_owned())
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Addresses {
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
}

/// Reads and validates the peer URLs in the body of a request.
async fn urls(call: &mut Call<'_>) -> Result<Vec<String>, Refusal> {
    let kind = call.request.headers().get(header::CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let kind = kind
        .split_once(';')
        .map_or_else(|| kind.to_owned(), |(kind, _)| kind.trim().to_ascii_lowercase());
    if kind != "application/json" {
        let text = format!("Bad Content-Type {kind}, accept application/json");
        return Err((StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    let wrong = |text: String| (StatusCode::BAD_REQUEST, text);
    let body = Limited::new(call.request.body_mut(), BODY_BYTES_MAX).collect().await;
    let body = body.map_err(|error| wrong(error.to_string()))?.to_bytes();
    let asked: Addresses =
        serde_json::from_slice(&body).map_err(|error| wrong(error.to_string()))?;
    let urls = asked.peer_urls.unwrap_or_default();
    if urls.is_empty() {
        return Err(wrong("no valid URLs given".to_owned()));
    }
    let parsed = urls.iter().map(|url| Url::parse(url.trim()).map(|url| url.to_string()));
    parsed.collect::<Result<_, _>>().map_err(|error| wrong(error.to_string()))
}

fn show(member: &Member) -> String {
    let (id, name) = (member.id, to_json(&member.name));
    let (peers, clients) = (to_json(&member.peer_urls), to_json(&member.client_urls));
    format!(r#"{{"id":"{id}","name":{name},"peerURLs":{peers},"clientURLs":{clients}}}"#)
}
