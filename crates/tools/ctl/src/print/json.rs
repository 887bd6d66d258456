//! The JSON format: one line, as Go's `encoding/json` writes the client's structs.
//!
//! *Invariants.* Zero fields are omitted where the Go struct has `omitempty`. 64-bit integers and
//! enums are JSON numbers, and bytes are base64.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use prost::encoding::decode_varint;
use proto::etcdserverpb as pb;
use proto::json::{self as schema, Kind};

use super::{Health, Output};

pub(super) fn render(output: &Output, hex: bool) -> Vec<u8> {
    let mut out = match output {
        Output::Del(response) => message(&schema::ETCDSERVERPB_DELETERANGERESPONSE, response),
        Output::Get(response) => message(&schema::ETCDSERVERPB_RANGERESPONSE, response),
        Output::Put(response) => message(&schema::ETCDSERVERPB_PUTRESPONSE, response),
        Output::Txn(response) => message(&schema::ETCDSERVERPB_TXNRESPONSE, response),
        Output::Watch(response) => watch(response),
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
        let comma = if self.0.len() > 1 { "," } else { "" };
        let _ = write!(self.0, "{comma}\"{name}\":{value}");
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

    /// Adds the fields of a message that prost has encoded, which has omitted the zero fields.
    fn fields(mut self, descriptor: &schema::Message, mut encoded: &[u8]) -> Object {
        let mut found = vec![Vec::new(); descriptor.fields.len()];
        while let Ok(tag) = decode_varint(&mut encoded) {
            let at = descriptor.fields.iter().position(|field| u64::from(field.number) == tag >> 3);
            let at = at.expect("a struct and its descriptor are generated from the same file");
            found[at].push(next_value(descriptor.fields[at].kind, &mut encoded));
        }
        for (field, mut values) in descriptor.fields.iter().zip(found) {
            let is_list = field.is_repeated && !values.is_empty();
            let value = if is_list { Some(array(values.into_iter())) } else { values.pop() };
            self = self.some(field.name, value);
        }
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

/// Consumes and formats the value of a field. No printed message has a packed list of numbers.
fn next_value(kind: Kind, rest: &mut &[u8]) -> String {
    // This is either the value or the length of the value.
    let number = decode_varint(rest).expect("prost has encoded the field");
    let mut body = || rest.split_off(..number as usize).expect("prost has encoded the field");
    match kind {
        Kind::Bool => (number != 0).to_string(),
        Kind::Int64 | Kind::Enum(_) => number.cast_signed().to_string(),
        Kind::Uint32 | Kind::Uint64 => number.to_string(),
        Kind::String => string(body()),
        Kind::Bytes => bytes(body()),
        // Go holds the member of a oneof in a struct of its own.
        Kind::Message(inner) if inner.name == schema::ETCDSERVERPB_RESPONSEOP.name => {
            Object::new().raw("Response", &Object::new().fields(inner, body()).end()).end()
        }
        Kind::Message(inner) => Object::new().fields(inner, body()).end(),
    }
}

fn watch(response: &pb::WatchResponse) -> String {
    let events = response.events.iter().map(|event| message(&schema::MVCCPB_EVENT, event));
    Object::new()
        .raw("Header", &header_fields(response.header.as_ref()).end())
        .raw("Events", &array_or_null(events))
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
