//! The HPACK table: the static fields of the protocol, followed by the most recently added fields.
//!
//! *Invariants.* A field is validated once, when it is decoded. Its clones share the same bytes.

use std::collections::VecDeque;

use bytes::Bytes;
use http::header::{self, HeaderName, HeaderValue};

use super::{ENTRY_BYTES, TABLE_BYTES};

/// A header field of a request or a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Field {
    /// The `:authority` pseudo-header.
    Authority(Bytes),
    /// The `:method` pseudo-header.
    Method(Bytes),
    /// The `:path` pseudo-header.
    Path(Bytes),
    /// The `:protocol` pseudo-header of an extended CONNECT request.
    Protocol(Bytes),
    /// The `:scheme` pseudo-header.
    Scheme(Bytes),
    /// The `:status` pseudo-header.
    Status(Bytes),
    /// A regular header.
    Header(HeaderName, HeaderValue),
    /// A field with an invalid value. A later field may still refer to its name.
    InvalidValue(HeaderName),
    /// A field with an invalid name.
    Malformed,
}

impl Field {
    /// Validates and classifies a field with this name and value.
    pub(super) fn of(name: &[u8], value: Bytes) -> Self {
        match name {
            b":authority" => Self::Authority(value),
            b":method" => Self::Method(value),
            b":path" => Self::Path(value),
            b":protocol" => Self::Protocol(value),
            b":scheme" => Self::Scheme(value),
            b":status" => Self::Status(value),
            _ if name.iter().any(u8::is_ascii_uppercase) => Self::Malformed,
            _ => match HeaderName::from_bytes(name) {
                Ok(name) => Self::header(name, value),
                Err(_) => Self::Malformed,
            },
        }
    }

    fn header(name: HeaderName, value: Bytes) -> Self {
        match HeaderValue::from_maybe_shared(value) {
            Ok(value) => Self::Header(name, value),
            Err(_) => Self::InvalidValue(name),
        }
    }

    /// Creates a field with the same name and a different value.
    pub(super) fn with_value(&self, value: Bytes) -> Self {
        match self {
            Self::Authority(_) => Self::Authority(value),
            Self::Method(_) => Self::Method(value),
            Self::Path(_) => Self::Path(value),
            Self::Protocol(_) => Self::Protocol(value),
            Self::Scheme(_) => Self::Scheme(value),
            Self::Status(_) => Self::Status(value),
            Self::Header(name, _) | Self::InvalidValue(name) => Self::header(name.clone(), value),
            Self::Malformed => Self::Malformed,
        }
    }
}

/// A field in the dynamic table, with the lengths that determine its HPACK size.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) field: Field,
    /// The length of the name. It is stored separately, because a malformed field does not keep its
    /// name.
    pub(super) name: usize,
    pub(super) value: usize,
}

impl Entry {
    pub(super) fn size(&self) -> usize {
        self.name + self.value + ENTRY_BYTES
    }
}

const fn text(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

const fn of(name: HeaderName, value: &'static str) -> Field {
    Field::Header(name, HeaderValue::from_static(value))
}

/// The static table of RFC 7541, appendix A. The first entry has index 1.
static STATIC: [Field; 61] = [
    Field::Authority(text("")),
    Field::Method(text("GET")),
    Field::Method(text("POST")),
    Field::Path(text("/")),
    Field::Path(text("/index.html")),
    Field::Scheme(text("http")),
    Field::Scheme(text("https")),
    Field::Status(text("200")),
    Field::Status(text("204")),
    Field::Status(text("206")),
    Field::Status(text("304")),
    Field::Status(text("400")),
    Field::Status(text("404")),
    Field::Status(text("500")),
    of(header::ACCEPT_CHARSET, ""),
    of(header::ACCEPT_ENCODING, "gzip, deflate"),
    of(header::ACCEPT_LANGUAGE, ""),
    of(header::ACCEPT_RANGES, ""),
    of(header::ACCEPT, ""),
    of(header::ACCESS_CONTROL_ALLOW_ORIGIN, ""),
    of(header::AGE, ""),
    of(header::ALLOW, ""),
    of(header::AUTHORIZATION, ""),
    of(header::CACHE_CONTROL, ""),
    of(header::CONTENT_DISPOSITION, ""),
    of(header::CONTENT_ENCODING, ""),
    of(header::CONTENT_LANGUAGE, ""),
    of(header::CONTENT_LENGTH, ""),
    of(header::CONTENT_LOCATION, ""),
    of(header::CONTENT_RANGE, ""),
    of(header::CONTENT_TYPE, ""),
    of(header::COOKIE, ""),
    of(header::DATE, ""),
    of(header::ETAG, ""),
    of(header::EXPECT, ""),
    of(header::EXPIRES, ""),
    of(header::FROM, ""),
    of(header::HOST, ""),
    of(header::IF_MATCH, ""),
    of(header::IF_MODIFIED_SINCE, ""),
    of(header::IF_NONE_MATCH, ""),
    of(header::IF_RANGE, ""),
    of(header::IF_UNMODIFIED_SINCE, ""),
    of(header::LAST_MODIFIED, ""),
    of(header::LINK, ""),
    of(header::LOCATION, ""),
    of(header::MAX_FORWARDS, ""),
    of(header::PROXY_AUTHENTICATE, ""),
    of(header::PROXY_AUTHORIZATION, ""),
    of(header::RANGE, ""),
    of(header::REFERER, ""),
    of(header::REFRESH, ""),
    of(header::RETRY_AFTER, ""),
    of(header::SERVER, ""),
    of(header::SET_COOKIE, ""),
    of(header::STRICT_TRANSPORT_SECURITY, ""),
    of(header::TRANSFER_ENCODING, ""),
    of(header::USER_AGENT, ""),
    of(header::VARY, ""),
    of(header::VIA, ""),
    of(header::WWW_AUTHENTICATE, ""),
];

fn lengths(field: &Field) -> (usize, usize) {
    match field {
        Field::Authority(value) => (10, value.len()),
        Field::Method(value) | Field::Scheme(value) | Field::Status(value) => (7, value.len()),
        Field::Protocol(value) => (9, value.len()),
        Field::Path(value) => (5, value.len()),
        Field::Header(name, value) => (name.as_str().len(), value.len()),
        Field::InvalidValue(_) | Field::Malformed => (0, 0),
    }
}

/// The dynamic table of one direction of a connection.
#[derive(Debug)]
pub(super) struct Table {
    entries: VecDeque<Entry>,
    size: usize,
    size_max: usize,
    /// The number of changes to the table since the connection started.
    version: u64,
}

impl Table {
    pub(super) fn new() -> Self {
        Self { entries: VecDeque::new(), size: 0, size_max: TABLE_BYTES, version: 0 }
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the field at this index, with the lengths of its name and its value.
    pub(super) fn get(&self, number: usize) -> Option<(&Field, usize, usize)> {
        let number = number.checked_sub(1)?;
        if let Some(field) = STATIC.get(number) {
            let (name, value) = lengths(field);
            return Some((field, name, value));
        }
        let entry = self.entries.get(number - STATIC.len())?;
        Some((&entry.field, entry.name, entry.value))
    }

    /// Inserts a field as the newest entry. A field that is larger than the whole table empties the
    /// table.
    pub(super) fn insert(&mut self, entry: Entry) {
        self.version += 1;
        self.size += entry.size();
        self.entries.push_front(entry);
        self.evict();
    }

    pub(super) fn resize(&mut self, size_max: usize) {
        self.version += 1;
        self.size_max = size_max;
        self.evict();
    }

    fn evict(&mut self) {
        while self.size > self.size_max {
            let Some(oldest) = self.entries.pop_back() else { break };
            self.size -= oldest.size();
        }
    }
}
