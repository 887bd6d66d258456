//! Formats a line of the audit log.
//!
//! *Invariants.* A line is exactly one JSON object, whatever bytes the keys and names contain.
//! Bytes that are not UTF-8 go into a separate base64 field, and characters that some parsers treat
//! as line breaks are escaped.

use std::time::SystemTime;

use base::grpc::Code;
use base::time::Timestamp;
use bytes::Bytes;
use grpc::method::Method;
use proto::json::{Form, Writer, put_base64};
use serde::Serialize;
use store::auth::Right;

use super::policy::Detail;
use super::record::{Access, Outcome, Record, Target};

/// The maximum number of read keys that a line lists; the rest are only counted. Written keys are
/// always listed.
const READS_LISTED_MAX: usize = 128;

/// The largest request that is logged in full. For a larger request, only the length is logged.
const REQUEST_BYTES_MAX: usize = 2 << 20;

/// Most lines fit into this many bytes.
const LINE_BYTES_USUAL: usize = 384;

/// A JSON object that is being written.
struct Object(Vec<u8>);

impl Object {
    fn new() -> Self {
        let mut json = Vec::with_capacity(LINE_BYTES_USUAL);
        json.push(b'{');
        Self(json)
    }

    /// Begins a field. Its name must need no escapes.
    fn name(&mut self, name: &str) {
        if self.0.last() != Some(&b'{') {
            self.0.push(b',');
        }
        self.0.push(b'"');
        self.0.extend_from_slice(name.as_bytes());
        self.0.extend_from_slice(b"\":");
    }

    fn put(&mut self, name: &str, value: &(impl Serialize + ?Sized)) {
        self.name(name);
        // Serializing a string or a number into memory cannot fail.
        drop(serde_json::to_writer(&mut self.0, value));
    }

    fn put_time(&mut self, at: SystemTime) {
        self.put("ts", &format_args!("{:.6}", Timestamp::try_from(at).unwrap_or_default()));
    }

    fn put_some(&mut self, name: &str, text: &str) {
        if !text.is_empty() {
            self.put(name, text);
        }
    }

    /// Writes the bytes as a string if they are UTF-8, and otherwise as base64 in `<name>Base64`.
    fn put_bytes(&mut self, name: &str, bytes: &[u8]) {
        if let Ok(text) = std::str::from_utf8(bytes) {
            return self.put(name, text);
        }
        self.name(&format!("{name}Base64"));
        self.0.push(b'"');
        put_base64(&mut self.0, bytes);
        self.0.push(b'"');
    }

    fn put_access(&mut self, access: &Access) {
        self.0.push(b'{');
        self.put("right", access.right.name());
        match &access.what {
            Target::Lease(lease) => self.put("lease", &format!("{lease:x}")),
            Target::Keys(key, end) => {
                self.put_bytes("key", key);
                if !end.is_empty() {
                    self.put_bytes("rangeEnd", end);
                }
            }
        }
        self.0.push(b'}');
    }

    fn put_accesses(&mut self, accesses: &[Access]) {
        if accesses.is_empty() {
            return;
        }
        self.name("keys");
        self.0.push(b'[');
        let mut reads = 0;
        for access in accesses {
            reads += usize::from(access.right == Right::Read);
            if access.right == Right::Write || reads <= READS_LISTED_MAX {
                if self.0.last() != Some(&b'[') {
                    self.0.push(b',');
                }
                self.put_access(access);
            }
        }
        self.0.push(b']');
        if reads > READS_LISTED_MAX {
            self.put("keysOmitted", &(reads - READS_LISTED_MAX));
        }
    }

    fn put_outcome(&mut self, outcome: &Outcome<'_>) {
        self.put("code", Code::ALL.get(outcome.code).unwrap_or(&Code::Unknown).name());
        if let Some(status) = outcome.http_status {
            self.put("httpStatus", &status);
        }
        self.put_some("error", outcome.reason);
        if let Some(succeeded) = outcome.succeeded {
            self.put("branch", if succeeded { "success" } else { "failure" });
        }
        if outcome.revision != 0 {
            self.put("revision", &outcome.revision);
        }
    }

    fn end(mut self) -> Bytes {
        self.0.extend_from_slice(b"}\n");
        if self.0.is_ascii() { self.0.into() } else { escape_separators(&self.0).into() }
    }
}

/// Escapes the control characters and line separators that JSON allows in a string.
fn escape_separators(json: &[u8]) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in String::from_utf8_lossy(json).chars() {
        match character {
            '\u{80}'..='\u{9f}' | '\u{2028}' | '\u{2029}' => {
                escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
            }
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Formats the line for a finished operation. Without an outcome, formats the line that announces
/// an operation before it runs.
pub(super) fn of(record: &Record, outcome: Option<&Outcome<'_>>, detail: Detail) -> Bytes {
    let mut line = Object::new();
    line.put_time(record.at);
    line.put("level", detail.text());
    line.put("method", &format_args!("{}", record.name));
    if record.id != 0 {
        line.put("id", &record.id);
    }
    line.put_some("user", &record.user);
    line.put_some("claimedUser", &record.claimed_user);
    if let Some(certificate) = &record.certificate {
        line.put("certificate", &**certificate);
    }
    if let Some(address) = &record.address {
        line.put("remoteAddress", &format_args!("{address}"));
    }
    line.put_some("aboutUser", &record.about_user);
    line.put_some("aboutRole", &record.about_role);
    if record.about_member != 0 {
        line.put("aboutMember", &format!("{:x}", record.about_member));
    }
    if record.about_lease != 0 {
        line.put("aboutLease", &format!("{:x}", record.about_lease));
    }
    line.put_accesses(&record.accesses);
    match outcome {
        Some(outcome) => {
            line.put_outcome(outcome);
            line.put("took", &record.began.elapsed().as_secs_f64());
        }
        None => line.put("stage", "RequestReceived"),
    }
    let has_request = record.name.is_v3() || !record.message.is_empty();
    if detail == Detail::Request && has_request && !has_secret(record.name.method) {
        put_request(&mut line, record);
    }
    line.end()
}

/// Whether requests of this method contain a password.
fn has_secret(method: Method) -> bool {
    matches!(method, Method::Authenticate | Method::UserAdd | Method::UserChangePassword)
}

/// Writes the request in the JSON format of the gateway.
fn put_request(line: &mut Object, record: &Record) {
    let (method, message) = (record.name.method.info(), &record.message);
    if message.len() > REQUEST_BYTES_MAX {
        return line.put("requestBytesOmitted", &message.len());
    }
    line.name("request");
    let begun = line.0.len();
    let mut writer = Writer::new(method.request, Form::Plain, &mut line.0);
    let written = writer.push(message, &mut line.0).and_then(|()| writer.end(&mut line.0));
    if written.is_err() {
        line.0.truncate(begun);
        line.0.extend_from_slice(b"null");
    }
}

/// Formats the line that reports how many audit lines were lost.
pub(super) fn missing(now: SystemTime, count: u64) -> Bytes {
    let mut line = Object::new();
    line.put_time(now);
    line.put("lost", &count);
    line.end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_one_json_object_for_any_key_bytes() {
        let key = |key: &[u8], end: &[u8]| Access {
            right: Right::Write,
            what: Target::Keys(key.into(), end.into()),
        };
        let mut line = Object::new();
        line.name("keys");
        line.put_access(&key(b"a\"\n\x1b", b""));
        line.name("more");
        line.put_access(&key(b"\xff", "\u{202e}".as_bytes()));
        line.name("leased");
        line.put_access(&Access { right: Right::Read, what: Target::Lease(-1) });
        let text = line.end();
        assert_eq!(text.iter().filter(|byte| **byte == b'\n').count(), 1);
        let expected = serde_json::json!({
            "keys": {"right": "write", "key": "a\"\n\u{1b}"},
            "more": {"right": "write", "keyBase64": "/w==", "rangeEnd": "\u{202e}"},
            "leased": {"right": "read", "lease": "ffffffffffffffff"},
        });
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&text).unwrap(), expected);
    }

    #[test]
    fn line_separators_of_unicode_are_escaped() {
        let mut line = Object::new();
        line.put("key", "\u{e4}\u{85}\u{2028}\u{2029}");
        assert_eq!(line.end(), "{\"key\":\"\u{e4}\\u0085\\u2028\\u2029\"}\n");
    }

    #[test]
    fn many_reads_do_not_hide_a_write() {
        let access =
            |right, key: &[u8]| Access { right, what: Target::Keys(key.into(), [].into()) };
        let mut accesses = vec![access(Right::Read, b"r"); 300];
        accesses.extend(vec![access(Right::Write, b"w"); 200]);
        let mut line = Object::new();
        line.put_accesses(&accesses);
        let line: serde_json::Value = serde_json::from_slice(&line.end()).unwrap();
        let count = |right: &str| {
            line["keys"].as_array().unwrap().iter().filter(|key| key["right"] == right).count()
        };
        assert_eq!((count("read"), count("write")), (128, 200));
        assert_eq!(line["keysOmitted"], 172);
    }

    #[test]
    fn requests_with_passwords_are_never_logged() {
        let secret: Vec<_> = grpc::method::METHODS
            .iter()
            .filter(|method| {
                method.request.fields.iter().any(|field| field.name.contains("assword"))
            })
            .map(|method| method.path)
            .collect();
        assert!(secret.len() >= 3, "{secret:?}");
        for path in secret {
            assert!(Method::find(path).is_some_and(has_secret), "{path}");
        }
    }
}
