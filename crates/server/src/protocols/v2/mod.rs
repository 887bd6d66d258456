//! The v2 API, for `--enable-v2`: keys, members, statistics and users over plain HTTP.
//!
//! ```text
//!  /v2/… ─► clean path ─┬─ /keys ──► form ─► Request ─► pipeline ─┬─► log ─► store::v2
//!                       │                                         └─► a node, a watcher
//!                       ├─ /auth ──► users and roles: keys of the same tree
//!                       └─ /members, /machines, /stats
//! ```
//!
//! *Invariants.* No key or auth request is served, and no v2 request enters the log, until every
//! member is known to support the v2 API ([`crate::features::native`]).
//!
//! *Absent.* The semantics of requests are in `store::v2`.
//!
//! *Contract.* `server/etcdserver/api/v2http` of etcd v3.4.23: paths, headers, codes, bodies.

mod access;
mod auth;
mod call;
mod discovery;
mod form;
mod keys;
mod listing;
mod members;
mod response;
mod stats;
mod watch;

use grpc::method::Method as Rpc;
use grpc::plain::response as plain;
use grpc::{Body, Source};
use http::{Response, StatusCode};
use hyper::Request;
use store::v2::clean_path;

use crate::access::auth::CallOrigin;
use crate::requests::api::Api;
use crate::requests::pipeline::Pipeline;
use call::{Call, Demand};

pub(crate) use access::warn_if_open;

const KEYS: &str = "/v2/keys";
const MEMBERS: &str = "/v2/members";
const AUTH: &str = "/v2/auth";

/// Whether a path is served with `--enable-v2`.
pub(crate) fn serves(path: &[u8]) -> bool {
    is_own_path(path) || path == discovery::NEW.as_bytes()
}

/// Whether a path is `/v2` or below it.
pub(crate) fn is_own_path(path: &[u8]) -> bool {
    is_in(String::from_utf8_lossy(path).trim_start_matches('/'), "v2")
}

/// The response for a `/v2` path when `--enable-v2` is not set.
pub(crate) fn not_enabled() -> Response<Body> {
    let text = "404 page not found: the v2 API is served only with --enable-v2";
    plain::error(StatusCode::NOT_FOUND, text)
}

/// Serves a v2 request. `path` is already decoded.
pub(crate) async fn serve(
    pipeline: &Pipeline,
    origin: CallOrigin,
    path: Vec<u8>,
    request: Request<Source>,
) -> Response<Body> {
    // As in Go's multiplexer, an unclean path is redirected to its canonical form.
    let clean = clean_path(&path);
    if clean != path {
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        let location = base::url::encode_path(&clean) + &query;
        return plain::redirect(StatusCode::MOVED_PERMANENTLY, request.method(), &location);
    }
    let caller = access::v3_caller(origin, request.headers());
    // Keys may contain any bytes, so the lossy text is used only to select the handler.
    let route = String::from_utf8_lossy(&path).into_owned();
    let (mut call, path) = (Call::new(pipeline, caller, path, request), route.as_str());
    let response = match path {
        "/v2/machines" => describe(&mut call, "GET,HEAD", Rpc::MemberList, members::machines).await,
        "/v2/stats/self" => describe(&mut call, "GET", Rpc::Status, stats::own).await,
        "/v2/stats/leader" => describe(&mut call, "GET", Rpc::Status, stats::leader).await,
        "/v2/stats/store" => describe(&mut call, "GET", Rpc::Status, stats::store).await,
        discovery::NEW => discovery::create(&mut call).await,
        _ if is_in(path, KEYS) => keys::serve(&mut call).await,
        _ if is_in(path, MEMBERS) => members::serve(&mut call).await,
        _ if is_in(path, AUTH) => auth::serve(&mut call).await,
        _ => plain::not_found(),
    };
    call.end(&response);
    response
}

/// Serves a read-only endpoint that needs no permission, such as the statistics.
async fn describe(
    call: &mut Call<'_>,
    allowed: &'static str,
    method: Rpc,
    show: fn(&Api) -> Response<Body>,
) -> Response<Body> {
    if let Some(refusal) = refuse_method(call, allowed) {
        return refusal;
    }
    let demand = Demand::open(method);
    let shown = async { call.admit(&demand).await?.view(&demand, show).await };
    shown.await.unwrap_or_else(|reason| auth::failure(auth::refusal_of(&reason)))
}

/// Whether `path` equals `above` or lies below it.
fn is_in(path: &str, above: &str) -> bool {
    path.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns a 405 response unless the request's method is in the comma-separated list `allowed`.
fn refuse_method(call: &Call<'_>, allowed: &'static str) -> Option<Response<Body>> {
    let is_allowed = allowed.split(',').any(|method| method == call.request.method().as_str());
    (!is_allowed).then(|| plain::method_not_allowed(allowed))
}
