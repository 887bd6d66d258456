//! Builds and validates the head of a request from its header fields.
//!
//! *Invariants.* A head has at most [`FIELDS_MAX`] headers, plus one value for each name that
//! [`is_interpreted`]. The authority and the scheme may be any text, because grpc-go checks
//! neither.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Method, header};

use crate::Dialect;
use crate::hpack::Field;

/// The number of request headers that are stored regardless of their name. Go's servers accept any
/// number, but a `HeaderMap` can panic on insertion once it has about 6,500 names. This bound
/// leaves room for the headers that the gateway and the proxies add to their copies.
pub const FIELDS_MAX: usize = 1_024;

/// Replaces a `:method` that is missing or is not a valid token. Handlers reject it like any other
/// unsupported method.
const INVALID_METHOD: &[u8] = b"INVALID";

/// The pseudo-headers and the headers of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// The value of `:method`.
    pub method: Method,
    /// The value of `:scheme`, which is not validated. Empty for CONNECT.
    pub scheme: String,
    /// The value of `:authority`, which need not be a valid host.
    pub authority: String,
    /// The value of `:path`, including the query. Empty for CONNECT.
    pub path: String,
    /// The regular headers.
    pub headers: HeaderMap,
}

/// Headers that only have a meaning in HTTP/1.
const CONNECTION_HEADERS: [HeaderName; 5] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// The reason why a header list is not a valid request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// A field is invalid, or a pseudo-header is repeated or misplaced. Go rejects such a list
    /// before it looks at the stream id, so the id remains unused.
    InvalidField,
    /// The fields are valid, but do not form a request.
    InvalidRequest,
    /// The request has a header that is specific to HTTP/1.
    ConnectionHeader,
    /// The list exceeds the size limit.
    TooLong,
}

/// Collects the fields of a header list.
#[derive(Debug, Default)]
pub(crate) struct Fields {
    method: Option<Bytes>,
    scheme: Option<Bytes>,
    authority: Option<Bytes>,
    path: Option<Bytes>,
    protocol: Option<Bytes>,
    headers: HeaderMap,
    size: usize,
    has_invalid_field: bool,
    has_connection_header: bool,
}

impl Fields {
    pub(crate) fn new() -> Self {
        Self { headers: HeaderMap::with_capacity(8), ..Self::default() }
    }

    /// Adds a field whose HPACK size is `size`. Once the list exceeds `size_max`, fields are no
    /// longer stored.
    pub(crate) fn add(&mut self, field: &Field, size: usize, size_max: usize) {
        self.size = self.size.saturating_add(size);
        if self.size > size_max {
            return;
        }
        let (pseudo, value) = match field {
            Field::Method(value) => (&mut self.method, value),
            Field::Scheme(value) => (&mut self.scheme, value),
            Field::Authority(value) => (&mut self.authority, value),
            Field::Path(value) => (&mut self.path, value),
            Field::Protocol(value) => (&mut self.protocol, value),
            Field::Status(_) | Field::InvalidValue(_) | Field::Malformed => {
                return self.has_invalid_field = true;
            }
            Field::Header(name, value) => {
                self.has_connection_header |= CONNECTION_HEADERS.contains(name)
                    || *name == header::TE && value != "trailers" && !value.is_empty();
                if self.headers.len() < FIELDS_MAX
                    || is_interpreted(name) && !self.headers.contains_key(name)
                {
                    self.headers.append(name.clone(), value.clone());
                }
                return;
            }
        };
        // Each pseudo-header appears once, and before all other fields.
        self.has_invalid_field |= !self.headers.is_empty() || pseudo.is_some();
        *pseudo = Some(value.clone());
    }

    pub(crate) fn into_head(self, dialect: Dialect, size_max: usize) -> Result<Head, Refusal> {
        if self.has_invalid_field {
            return Err(Refusal::InvalidField);
        }
        if self.size > size_max {
            return Err(Refusal::TooLong);
        }
        match dialect {
            Dialect::NetHttp => self.check_for_net_http()?,
            Dialect::GrpcGo { .. } => {
                if self.has_connection_header && self.headers.contains_key(header::CONNECTION) {
                    return Err(Refusal::InvalidRequest);
                }
            }
        }
        let method = Method::from_bytes(self.method.as_deref().unwrap_or_default())
            .or_else(|_| Method::from_bytes(INVALID_METHOD))
            .map_err(|_| Refusal::InvalidRequest)?;
        let text = |value: Option<Bytes>| {
            String::from_utf8_lossy(value.as_deref().unwrap_or_default()).into_owned()
        };
        Ok(Head {
            method,
            scheme: text(self.scheme),
            authority: text(self.authority),
            path: text(self.path),
            headers: self.headers,
        })
    }

    fn check_for_net_http(&self) -> Result<(), Refusal> {
        let is_set = |value: &Option<Bytes>| value.as_ref().is_some_and(|value| !value.is_empty());
        let is_connect = self.method.as_deref() == Some(b"CONNECT");
        let is_complete = is_set(&self.method) && is_set(&self.path) && self.scheme.is_some();
        if !is_connect && !is_complete || is_set(&self.protocol) {
            return Err(Refusal::InvalidRequest);
        }
        if self.has_connection_header {
            return Err(Refusal::ConnectionHeader);
        }
        Ok(())
    }

    /// Whether these fields are valid trailers.
    pub(crate) fn are_trailers(&self) -> bool {
        let pseudo = [&self.method, &self.scheme, &self.authority, &self.path, &self.protocol];
        !self.has_invalid_field && pseudo.iter().all(|value| value.is_none())
    }

    pub(crate) fn has_invalid_field(&self) -> bool {
        self.has_invalid_field
    }
}

/// Whether the `content-type` of a request or a response is one of gRPC's.
pub fn has_grpc_type(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Whether a header can change how a request is served. Such a header is stored even after
/// [`FIELDS_MAX`] others, so that the request has the same result as on etcd.
fn is_interpreted(name: &HeaderName) -> bool {
    // The JSON gateway passes a header with this prefix on as metadata.
    let name = name.as_str().strip_prefix("grpc-metadata-").unwrap_or(name.as_str());
    matches!(
        name,
        "accept"
            | "authorization"
            | "client-api-version"
            | "connection"
            | "content-length"
            | "content-type"
            | "expect"
            | "grpc-encoding"
            | "grpc-timeout"
            | "hasleader"
            | "host"
            | "origin"
            | "te"
            | "token"
            | "traceparent"
            | "tracestate"
            | "user-agent"
            | "x-forwarded-for"
            | "x-forwarded-host"
            | "x-http-method-override"
    )
}
