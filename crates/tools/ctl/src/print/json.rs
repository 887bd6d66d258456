//! The JSON format: one line, as Go's `encoding/json` writes the client's structs.
//!
//! *Invariants.* Zero fields are omitted where the Go struct has `omitempty`. 64-bit integers and
//! enums are JSON numbers, and bytes are base64.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use proto::etcdserverpb as pb;
use proto::json::{self as schema, Kind};

use super::{Health, Output, PIECE_BYTES, Spill};

pub(super) fn render(output: &Output, hex: bool, spill: Spill<'_>) -> Vec<u8> {
    let mut out = match output {
        Output::Del(response) => message(&schema::ETCDSERVERPB_DELETERANGERESPONSE, response),
        Output::Get(response) => range(response, spill),
        Output::Put(response) => message(&schema::ETCDSERVERPB_PUTRESPONSE, response),
        Output::Txn(response) => message(&schema::ETCDSERVERPB_TXNRESPONSE, response),
        Output::Watch(response) => watch(response, spill),
        Output::Grant(response) => header_fields(response.header.as_ref())
            .plain("ID", response.id)
            .plain("TTL", response.ttl)
            .text("Error", &response.error)
            .end(),
        Output::Revoke { response, .. } => {
            message(&schema::ETCDSERVERPB_LEASEREVOKERESPONSE, response)
        }
        Output::KeepAlive(response) => header_fields(response.header.as_ref())
            .plain("ID", response.id)
            .plain("TTL", response.ttl)
            .end(),
        Output::TimeToLive { response, .. } => header_fields(response.header.as_ref())
            .plain("id", response.id)
            .plain("ttl", response.ttl)
            .plain("granted-ttl", response.granted_ttl)
            .raw("keys", &array_or_null(response.keys.iter().map(|key| bytes(key))))
            .end(),
        Output::Leases(response) => header_fields(response.header.as_ref())
            .raw(
                "leases",
                &array(response.leases.iter().map(|l| Object::new().plain("id", l.id).end())),
            )
            .end(),
        Output::Members(response) => members(response.header, None, &response.members, hex),
        Output::MemberAdded { response, .. } => {
            members(response.header, response.member.as_ref(), &response.members, hex)
        }
        Output::MemberChanged { response, .. } => {
            members(response.header, None, &response.members, hex)
        }
        Output::LeaderMoved { .. } => Object::new().end(),
        Output::Downgrade { response, .. } => {
            message(&schema::ETCDSERVERPB_DOWNGRADERESPONSE, response)
        }
        Output::Alarms(response) => message(&schema::ETCDSERVERPB_ALARMRESPONSE, response),
        Output::Auth(output) => Object::new().fields(output.descriptor(), &output.protobuf()).end(),
        Output::Health(list) => array_or_null(list.iter().map(health)),
        Output::Status(list) => array_or_null(list.iter().map(|(endpoint, response)| {
            let status = message(&schema::ETCDSERVERPB_STATUSRESPONSE, response);
            Object::new().text("Endpoint", endpoint).raw("Status", &status).end()
        })),
        Output::HashKv(list) => array_or_null(list.iter().map(|(endpoint, response)| {
            let hash = message(&schema::ETCDSERVERPB_HASHKVRESPONSE, response);
            Object::new().text("Endpoint", endpoint).raw("HashKV", &hash).end()
        })),
    };
    out.push('\n');
    out.into_bytes()
}

/// A JSON object under construction.
struct Object(String);

impl Object {
    fn new() -> Object {
        Object(String::from("{"))
    }

    fn raw(mut self, name: &str, value: &str) -> Object {
        write_name(&mut self.0, name);
        self.0.push_str(value);
        self
    }

    fn text(self, name: &str, value: &str) -> Object {
        self.raw(name, &string(value.as_bytes()))
    }

    /// Adds a number or a boolean.
    fn plain(self, name: &str, value: impl ToString) -> Object {
        self.raw(name, &value.to_string())
    }

    // The following methods omit a field whose value is zero or empty, like Go's `omitempty`.

    fn nonempty(self, name: &str, value: &str) -> Object {
        if value.is_empty() { self } else { self.text(name, value) }
    }

    fn some(self, name: &str, value: Option<String>) -> Object {
        match value {
            Some(value) => self.raw(name, &value),
            None => self,
        }
    }

    fn fields(mut self, descriptor: &schema::Message, encoded: &[u8]) -> Object {
        write_fields(&mut self.0, descriptor, encoded);
        self
    }

    fn end(mut self) -> String {
        self.0.push('}');
        self.0
    }
}

fn array(values: impl Iterator<Item = String>) -> String {
    format!("[{}]", values.collect::<Vec<_>>().join(","))
}

/// Formats an array, or `null` if it is empty, as Go prints a nil slice.
fn array_or_null(values: impl ExactSizeIterator<Item = String>) -> String {
    if values.len() == 0 { "null".to_owned() } else { array(values) }
}

fn bytes(value: &[u8]) -> String {
    format!("\"{}\"", STANDARD.encode(value))
}

fn string(value: &[u8]) -> String {
    let mut out = String::new();
    base::go::json_string(&mut out, value);
    out
}

/// An object that starts with the fields of `header`, without nesting them.
fn header_fields(header: Option<&pb::ResponseHeader>) -> Object {
    let header = header.copied().unwrap_or_default();
    Object::new().fields(&schema::ETCDSERVERPB_RESPONSEHEADER, &header.encode_to_vec())
}

/// Formats a message as Go formats the struct that is generated for it.
fn message(descriptor: &schema::Message, value: &impl Message) -> String {
    Object::new().fields(descriptor, &value.encode_to_vec()).end()
}

fn write_name(out: &mut String, name: &str) {
    out.extend([if out.ends_with('{') { "\"" } else { ",\"" }, name, "\":"]);
}

/// Writes the fields of a message that prost has encoded, which has omitted the zero fields. No
/// printed message has a packed list of numbers.
fn write_fields(out: &mut String, descriptor: &schema::Message, mut encoded: &[u8]) {
    let mut found = Vec::with_capacity(descriptor.fields.len());
    while let Ok((tag, wire_type)) = decode_key(&mut encoded) {
        let at = descriptor.fields.iter().position(|field| field.number == tag);
        let at = at.expect("a struct and its descriptor are generated from the same file");
        // This is either the value or the length of the value.
        let number = decode_varint(&mut encoded).expect("prost has encoded the field");
        let length = if wire_type == WireType::LengthDelimited { number as usize } else { 0 };
        found.push((at, number, encoded.split_off(..length).expect("prost has encoded the field")));
    }
    // Go writes the fields in the order of their declaration, and prost in that of their numbers.
    found.sort_by_key(|(at, ..)| *at);
    for values in found.chunk_by(|left, right| left.0 == right.0) {
        let field = &descriptor.fields[values[0].0];
        write_name(out, field.name);
        for (at, (_, number, body)) in values.iter().enumerate() {
            out.extend(field.is_repeated.then_some(if at == 0 { '[' } else { ',' }));
            write_value(out, field.kind, *number, body);
        }
        out.extend(field.is_repeated.then_some(']'));
    }
}

fn write_value(out: &mut String, kind: Kind, number: u64, body: &[u8]) {
    match kind {
        Kind::Bool => out.push_str(if number == 0 { "false" } else { "true" }),
        Kind::Int64 | Kind::Enum(_) => _ = write!(out, "{}", number.cast_signed()),
        Kind::Uint32 | Kind::Uint64 => _ = write!(out, "{number}"),
        Kind::String => base::go::json_string(out, body),
        Kind::Bytes => {
            out.push('"');
            STANDARD.encode_string(body, out);
            out.push('"');
        }
        Kind::Message(inner) => {
            // Go holds the member of a oneof in a struct of its own.
            let is_wrapped = inner.name == schema::ETCDSERVERPB_RESPONSEOP.name;
            out.push_str(if is_wrapped { "{\"Response\":{" } else { "{" });
            write_fields(out, inner, body);
            out.push_str(if is_wrapped { "}}" } else { "}" });
        }
    }
}

/// Formats the response to `get`, and returns the part that it has not spilled.
fn range(response: &pb::RangeResponse, spill: Spill<'_>) -> String {
    let pb::RangeResponse { header, ref kvs, more, count } = *response;
    let descriptor = &schema::ETCDSERVERPB_RANGERESPONSE;
    let head = pb::RangeResponse { header, ..pb::RangeResponse::default() };
    let Object(mut out) = Object::new().fields(descriptor, &head.encode_to_vec());
    if !kvs.is_empty() {
        write_name(&mut out, "kvs");
        write_list(&mut out, &schema::MVCCPB_KEYVALUE, kvs, spill);
    }
    let tail = pb::RangeResponse { more, count, ..pb::RangeResponse::default() };
    Object(out).fields(descriptor, &tail.encode_to_vec()).end()
}

/// Writes an array of messages, or `null` if it is empty.
fn write_list(
    out: &mut String,
    descriptor: &'static schema::Message,
    list: &[impl Message],
    spill: Spill<'_>,
) {
    for (at, item) in list.iter().enumerate() {
        if out.len() >= PIECE_BYTES {
            spill(out.drain(..).as_str().as_bytes());
        }
        out.push(if at == 0 { '[' } else { ',' });
        write_value(out, Kind::Message(descriptor), 0, &item.encode_to_vec());
    }
    out.push_str(if list.is_empty() { "null" } else { "]" });
}

fn watch(response: &pb::WatchResponse, spill: Spill<'_>) -> String {
    let header = header_fields(response.header.as_ref()).end();
    let Object(mut out) = Object::new().raw("Header", &header).raw("Events", "");
    write_list(&mut out, &schema::MVCCPB_EVENT, &response.events, spill);
    Object(out)
        .plain("CompactRevision", response.compact_revision)
        .plain("Canceled", response.canceled)
        .plain("Created", response.created)
        .text("CancelReason", &response.cancel_reason)
        .end()
}

fn members(
    header: Option<pb::ResponseHeader>,
    added: Option<&pb::Member>,
    members: &[pb::Member],
    hex: bool,
) -> String {
    if !hex {
        // The other responses with members differ from this one only in having no added member.
        let all = pb::MemberAddResponse { header, member: added.cloned(), members: members.into() };
        return message(&schema::ETCDSERVERPB_MEMBERADDRESPONSE, &all);
    }
    let member = |member: &pb::Member| {
        let rest = pb::Member { id: 0, ..member.clone() }.encode_to_vec();
        let object = Object::new().text("ID", &format!("{:x}", member.id));
        object.fields(&schema::ETCDSERVERPB_MEMBER, &rest).end()
    };
    let header = header.unwrap_or_default();
    let rest = pb::ResponseHeader { cluster_id: 0, member_id: 0, ..header }.encode_to_vec();
    let header = Object::new()
        .text("cluster_id", &format!("{:x}", header.cluster_id))
        .text("member_id", &format!("{:x}", header.member_id))
        .fields(&schema::ETCDSERVERPB_RESPONSEHEADER, &rest);
    let object = Object::new().raw("header", &header.end()).some("member", added.map(member));
    object.raw("members", &array(members.iter().map(member))).end()
}

fn health(health: &Health) -> String {
    Object::new()
        .text("endpoint", &health.endpoint)
        .plain("health", health.error.is_empty())
        .text("took", &health.took())
        .nonempty("error", &health.error)
        .end()
}
