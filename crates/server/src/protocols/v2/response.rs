//! Formats the responses of `/v2/keys` in etcd's JSON format.
//!
//! *Contract.* `writeKeyEvent` of `server/etcdserver/api/v2http/client.go`, and
//! `server/etcdserver/api/v2error` of etcd v3.4.23.

use std::fmt::Write as _;
use std::time::Duration;

use base::ClusterId;
use base::go::json_string;
use bytes::Bytes;
use grpc::Body;
use grpc::plain::response as plain;
use grpc::plain::response::JSON;
use http::{HeaderName, HeaderValue, Response, StatusCode};
use node::requests::Rejected;
use store::v2::{Code, Event, Refused, Shown};

use crate::protocols::cluster_header::with_cluster_id;
use crate::requests::api::Api;

const ETCD_INDEX: HeaderName = HeaderName::from_static("x-etcd-index");
const RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
const RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");

/// The directory in the v2 tree that holds the clients' keys.
pub(super) const USERS_KEYS: &[u8] = b"/1";

/// The reason why a key request failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The store executed the request and returned a v2 error.
    Refused(Refused),
    /// The request was rejected before the store executed it.
    Rejected(Rejected),
}

impl From<Refused> for Failure {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}

impl From<Rejected> for Failure {
    fn from(rejected: Rejected) -> Self {
        Self::Rejected(rejected)
    }
}

impl Failure {
    /// The failure for a request with invalid parameters.
    pub(super) fn wrong(code: Code, cause: impl Into<Bytes>) -> Self {
        Self::Refused(Refused { code, cause: cause.into(), index: 0 })
    }

    /// Builds the error response for the client.
    pub(super) fn into_response(self, cluster: ClusterId) -> Response<Body> {
        let is_limited = matches!(self, Self::Rejected(Rejected::TooManyRequests));
        let refused = match self {
            Self::Refused(refused) => refused,
            Self::Rejected(rejected) => {
                let is_denied = rejected == Rejected::V2PermissionDenied;
                let code = if is_denied { Code::Unauthorized } else { Code::RaftInternal };
                Refused { code, cause: rejected.to_string().into(), index: 0 }
            }
        };
        let Refused { code, cause, index } = refused;
        let mut body = format!("{{\"errorCode\":{},\"message\":", code as u32);
        json_string(&mut body, code.text());
        let cause = trim(&cause);
        if !cause.is_empty() {
            body.push_str(",\"cause\":");
            json_string(&mut body, cause);
        }
        let _ = writeln!(body, ",\"index\":{index}}}");
        let status = if is_limited { StatusCode::TOO_MANY_REQUESTS } else { status(code) };
        let mut response = plain::json(status, body);
        response.headers_mut().insert(ETCD_INDEX, HeaderValue::from(index));
        with_cluster_id(cluster, response)
    }
}

fn status(code: Code) -> StatusCode {
    match code {
        Code::KeyNotFound => StatusCode::NOT_FOUND,
        Code::TestFailed | Code::NodeExists => StatusCode::PRECONDITION_FAILED,
        Code::NotFile | Code::DirNotEmpty => StatusCode::FORBIDDEN,
        Code::Unauthorized => StatusCode::UNAUTHORIZED,
        Code::RaftInternal => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::BAD_REQUEST,
    }
}

/// Strips the internal `/1` prefix from a key, which gives the name that clients use.
pub(super) fn trim(key: &[u8]) -> &[u8] {
    key.strip_prefix(USERS_KEYS).unwrap_or(key)
}

/// Builds a response with the headers for the v2 index, the raft index and the raft term.
pub(super) fn indexed(api: &Api, body: Body, index: u64) -> Response<Body> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(http::header::CONTENT_TYPE, JSON);
    headers.insert(ETCD_INDEX, HeaderValue::from(index));
    headers.insert(RAFT_INDEX, HeaderValue::from(api.member.status().committed.get()));
    headers.insert(RAFT_TERM, HeaderValue::from(api.header().raft_term));
    with_cluster_id(api.member.cluster_id(), response)
}

/// Builds the response for a successful write.
pub(super) fn changed(api: &Api, event: &Event, is_short: bool) -> Response<Body> {
    // A deleted node is shown even with `noValueOnSuccess`.
    let text = match is_short && !event.action().removes() {
        true => format!("{{\"action\":\"{}\"}}\n", event.action().name()),
        false => show_event(event),
    };
    let mut response = indexed(api, Body::Plain(text.into()), event.index());
    if event.creates() {
        *response.status_mut() = StatusCode::CREATED;
    }
    response
}

/// Formats an event as one line of JSON.
pub(super) fn show_event(event: &Event) -> String {
    let mut line = format!("{{\"action\":\"{}\",\"node\":", event.action().name());
    show(&mut line, event.node());
    if let Some(before) = &event.before {
        line.push_str(",\"prevNode\":");
        show(&mut line, before);
    }
    line.push_str("}\n");
    line
}

fn show(out: &mut String, node: &Shown) {
    let mut fields = Fields::begin(out);
    fields.node(&node.key, node.value.as_deref(), node.is_dir, node.expiration, node.ttl);
    fields.end(node.modified, node.created);
}

/// Writes the JSON fields of a node, and omits empty fields.
pub(super) struct Fields<'a> {
    out: &'a mut String,
}

impl<'a> Fields<'a> {
    pub(super) fn begin(out: &'a mut String) -> Self {
        out.push('{');
        Self { out }
    }

    /// Continues a directory node after the list of its children has been written.
    pub(super) fn resume(out: &'a mut String) -> Self {
        Self { out }
    }

    fn name(&mut self, name: &str) {
        if !self.out.ends_with('{') {
            self.out.push(',');
        }
        let _ = write!(self.out, "\"{name}\":");
    }

    /// Writes the fields that come before a directory's children.
    pub(super) fn node(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        is_dir: bool,
        expiration: Option<i64>,
        ttl: i64,
    ) {
        let key = trim(key);
        if !key.is_empty() {
            self.name("key");
            json_string(self.out, key);
        }
        if let Some(value) = value {
            self.name("value");
            json_string(self.out, value);
        }
        if is_dir {
            self.name("dir");
            self.out.push_str("true");
        }
        if let Some(expiration) = expiration {
            self.name("expiration");
            show_time(self.out, expiration);
        }
        if ttl != 0 {
            self.name("ttl");
            let _ = write!(self.out, "{ttl}");
        }
    }

    /// Opens the list of a directory's children.
    pub(super) fn nodes(&mut self) {
        self.name("nodes");
        self.out.push('[');
    }

    /// Writes the index fields and closes the node.
    pub(super) fn end(mut self, modified: u64, created: u64) {
        for (name, index) in [("modifiedIndex", modified), ("createdIndex", created)] {
            if index != 0 {
                self.name(name);
                let _ = write!(self.out, "{index}");
            }
        }
        self.out.push('}');
    }
}

/// Formats a value as JSON. Like Go, it escapes the characters that are special in HTML.
pub(super) fn to_json(value: &impl serde::Serialize) -> String {
    let json = serde_json::to_string(value).unwrap_or_default();
    // In JSON, these characters occur only inside strings.
    let escape = |json: String, c: char| json.replace(c, &format!("\\u{:04x}", u32::from(c)));
    ['<', '>', '&', '\u{2028}', '\u{2029}'].into_iter().fold(json, escape)
}

/// Writes a time in Go's RFC 3339 format, without trailing zeros in the fraction.
fn show_time(out: &mut String, nanos: i64) {
    let since_epoch = Duration::from_nanos(u64::try_from(nanos).unwrap_or(0));
    let _ = write!(out, "\"{}\"", base::time::from_unix(since_epoch));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_escaped_like_go() {
        let ascii: String = ('\0'..='\u{80}').collect();
        let (text, mut expected) = (ascii + "\u{2028}\u{2029}", String::new());
        json_string(&mut expected, &text);
        assert_eq!(to_json(&text), expected);
    }

    #[test]
    fn times_have_no_trailing_zeros() {
        for (nanos, text) in [
            (951_868_799_000_000_000, "\"2000-02-29T23:59:59Z\""),
            (951_868_799_120_000_000, "\"2000-02-29T23:59:59.12Z\""),
            (951_868_799_000_000_001, "\"2000-02-29T23:59:59.000000001Z\""),
        ] {
            let mut out = String::new();
            show_time(&mut out, nanos);
            assert_eq!(out, text);
        }
    }
}
