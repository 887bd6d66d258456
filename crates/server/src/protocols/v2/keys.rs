//! Serves `/v2/keys`.
//!
//! *Contract.* `parseKeyRequest` of `server/etcdserver/api/v2http/client.go` of etcd v3.4.23. The
//! order of the checks determines which error a client gets.

use std::sync::Arc;

use bytes::Bytes;
use grpc::Body;
use grpc::method::Method as Rpc;
use http::{Method, Response};
use node::requests::Rejected;
use node::requests::plan::Request as _;
use prost::Message as _;
use proto::etcdserverpb::{AlarmType, InternalRaftRequest, PutRequest, Request as Change};
use store::ApplyError;
use store::v2::{Code, Event, Watched, clean};

use super::access::Permission;
use super::form::{Form, FormError, TOO_LARGE};
use super::response::{Failure, USERS_KEYS, changed, trim};
use super::{Call, Demand, KEYS, listing, refuse_method, watch};
use crate::access::rejections;
use crate::requests::api::Api;
use crate::requests::pipeline::{Operation, check_plan};

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// The most bytes that a log entry adds to a change for its header and framing.
const ENTRY_OVERHEAD_BYTES: usize = 24;

/// A parsed request about a key.
struct KeyRequest {
    change: Change,
    is_quorum: bool,
    is_wait: bool,
    watched: Watched,
    /// Whether the response omits the node (`noValueOnSuccess`).
    is_short: bool,
}

/// Serves a request under `/v2/keys`.
pub(super) async fn serve(call: &mut Call<'_>) -> Response<Body> {
    if let Some(refusal) = refuse_method(call, "HEAD,GET,PUT,POST,DELETE") {
        return refusal;
    }
    respond(call).await.unwrap_or_else(|failure| failure.into_response(call.pipeline.cluster_id()))
}

async fn respond(call: &mut Call<'_>) -> Result<Response<Body>, Failure> {
    let form = Form::read(&mut call.request).await;
    let wrong = |(code, cause): FormError| Failure::wrong(code, cause);
    let name = Bytes::copy_from_slice(call.path.get(KEYS.len()..).unwrap_or_default());
    if form.as_ref().is_err_and(|(_, cause)| cause == TOO_LARGE) {
        call.origin().log(rejections::FORM_TOO_LARGE, "", |fields| fields.key(Some(&name)));
    }
    let path = clean(&[USERS_KEYS, b"/", &name].concat());
    let parsed = read(&form.map_err(wrong)?, call.request.method(), &path, call.pipeline.unix_ns());
    let parsed = parsed.map_err(wrong)?;
    let demand = demand(&parsed, call.request.method(), &name, trim(&path));
    let permit = call.admit(&demand).await?;
    if !call.is_read() {
        let write = permit.act(&demand, |api| async move {
            api.store.preview_v2_index();
            let event = change(api, parsed.change).await?;
            Ok(changed(api, &event, parsed.is_short))
        });
        return write.await.inspect_err(|failure| {
            if let Failure::Rejected(reason) = failure {
                call.log_rejection(reason, &demand);
            }
        });
    }
    let meter = call.operation.as_ref().and_then(Operation::meter).cloned();
    let read = permit.read(&demand, |api| async {
        api.store.preview_v2_index();
        if parsed.is_quorum {
            api.bounded_read_index().await?;
        } else if parsed.is_wait {
            return watch::respond(api, permit.clone(), &path, parsed.watched);
        }
        let found = api.store.v2().get(&path)?;
        Ok(listing::respond(api, &path, &found, parsed.watched.is_recursive, meter))
    });
    read.await
}

fn demand<'a>(
    parsed: &KeyRequest,
    method: &Method,
    key: &Bytes,
    clean_key: &'a [u8],
) -> Demand<'a> {
    let (clean_key, appends) = (Some(clean_key), method == Method::POST);
    let method = match *method {
        Method::PUT | Method::POST => Rpc::Put,
        Method::DELETE => Rpc::DeleteRange,
        _ if parsed.is_wait && !parsed.is_quorum => Rpc::Watch,
        _ => Rpc::Range,
    };
    let is_write = matches!(method, Rpc::Put | Rpc::DeleteRange);
    let permission =
        Permission::Key { key: key.clone(), is_write, is_recursive: parsed.watched.is_recursive };
    let message = parsed.change.val.clone().filter(|_| method == Rpc::Put).map(|value| {
        PutRequest { key: key.clone(), value, ..PutRequest::default() }.encode_to_vec().into()
    });
    Demand {
        permission,
        clean_key,
        appends,
        message: message.unwrap_or_default(),
        ..Demand::open(method)
    }
}

/// Proposes a change, and waits for its result.
pub(super) async fn change(api: &Api, change: Change) -> Result<Arc<Event>, Failure> {
    let _reserved = api.native.reserve_space(api, change.cost())?;
    check_plan(api, &change).await?;
    if !api.store.is_native() {
        check_first_write(api, &change).await?;
    }
    api.native.prepare_write(api).await?;
    let entry = InternalRaftRequest { v2: Some(change), ..InternalRaftRequest::default() };
    match api.propose(entry).await? {
        store::Response::V2(outcome) => outcome?.ok_or(Failure::Rejected(Rejected::Stopped)),
        _ => Err(Failure::Rejected(Rejected::Stopped)),
    }
}

/// Rejects a first write that is certain to fail, so that it does not mark the data directories.
async fn check_first_write(api: &Api, change: &Change) -> Result<(), Failure> {
    api.bounded_read_index().await?;
    if change.encoded_len() + ENTRY_OVERHEAD_BYTES > api.options.max_request_bytes {
        return Err(Rejected::RequestTooLarge.into());
    }
    if api.store.is_raised(AlarmType::Corrupt) {
        return Err(Rejected::from(ApplyError::Corrupt).into());
    }
    if change.cost() > 0 && api.store.is_raised(AlarmType::Nospace) {
        return Err(Rejected::NoSpace.into());
    }
    Ok(api.store.v2().try_out(change)?)
}

/// Parses the parameters of a request.
fn read(form: &Form, method: &Method, path: &Bytes, now: i64) -> Result<KeyRequest, FormError> {
    let prev_index = form.number("prevIndex", Code::IndexNotNumber)?;
    let since = form.number("waitIndex", Code::IndexNotNumber)?;
    let is_recursive = form.is("recursive")?;
    // `sorted` is only validated, because directories are always sorted.
    form.is("sorted")?;
    let is_wait = form.is("wait")?;
    let dir = form.is("dir")?;
    let is_quorum = form.is("quorum")?;
    let is_stream = form.is("stream")?;
    if is_wait && method != Method::GET {
        let cause = "\"wait\" can only be used with GET requests";
        return Err((Code::InvalidField, cause.to_owned()));
    }
    let prev_value = form.first("prevValue");
    if prev_value.is_some_and(<[u8]>::is_empty) {
        return Err((Code::PrevValueRequired, "\"prevValue\" cannot be empty".to_owned()));
    }
    let is_short = form.is("noValueOnSuccess")?;
    let ttl = match form.first("ttl") {
        None | Some([]) => None,
        Some(_) => Some(form.number("ttl", Code::TtlNotNumber)?),
    };
    let prev_exist = form.parse_bool("prevExist")?;
    let refresh = form.parse_bool("refresh")?;
    let value = form.first("value").unwrap_or_default();
    if refresh == Some(true) {
        if !value.is_empty() {
            return Err((Code::RefreshValue, "A value was provided on a refresh".to_owned()));
        }
        if ttl.is_none() {
            return Err((Code::RefreshTtlRequired, "No TTL value set".to_owned()));
        }
    }
    let expiration = ttl.map(|seconds| {
        let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
        now.saturating_add(seconds.saturating_mul(NANOS_PER_SECOND))
    });
    let change = Change {
        method: Some(method.as_str().to_owned()),
        path: Some(path.clone()),
        val: Some(Bytes::copy_from_slice(value)),
        dir: Some(dir),
        prev_value: prev_value.map(Bytes::copy_from_slice),
        prev_index: Some(prev_index),
        prev_exist,
        expiration,
        recursive: Some(is_recursive),
        refresh,
        time: Some(now),
        ..Change::default()
    };
    let watched = Watched { is_recursive, is_stream, since };
    Ok(KeyRequest { change, is_quorum, is_wait, watched, is_short })
}
