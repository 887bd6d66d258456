//! The JSON format: one line, as Go's `encoding/json` writes the client's structs.
//!
//! *Invariants.* Zero fields are omitted where the Go struct has `omitempty`. 64-bit integers and
//! enums are JSON numbers, and bytes are base64.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::response_op::Response;
use proto::mvccpb;

use super::{Health, Output};

pub(super) fn render(output: &Output, hex: bool) -> Vec<u8> {
    let mut out = match output {
        Output::Del(response) => del(response),
        Output::Get(response) => range(response),
        Output::Put(response) => put(response),
        Output::Txn(response) => txn(response),
        Output::Watch(response) => watch(response),
        Output::Grant(response) => header_fields(response.header.as_ref())
            .plain("ID", response.id)
            .plain("TTL", response.ttl)
            .text("Error", &response.error)
            .end(),
        Output::Revoke { response, .. } => with_header(response.header.as_ref()).end(),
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
            with_header(response.header.as_ref()).nonempty("version", &response.version).end()
        }
        Output::Alarms(response) => with_header(response.header.as_ref())
            .list("alarms", response.alarms.iter().map(alarm))
            .end(),
        Output::Auth(output) => output.json().end(),
        Output::Health(list) => array_or_null(list.iter().map(health)),
        Output::Status(list) => array_or_null(list.iter().map(|(endpoint, response)| {
            Object::new().text("Endpoint", endpoint).raw("Status", &status(response)).end()
        })),
        Output::HashKv(list) => array_or_null(list.iter().map(|(endpoint, response)| {
            Object::new().text("Endpoint", endpoint).raw("HashKV", &hash_kv(response)).end()
        })),
    };
    out.push('\n');
    out.into_bytes()
}

/// A JSON object under construction.
pub(super) struct Object(String);

impl Object {
    pub(super) fn new() -> Object {
        Object(String::from("{"))
    }

    fn raw(mut self, name: &str, value: &str) -> Object {
        let comma = if self.0.len() > 1 { "," } else { "" };
        let _ = write!(self.0, "{comma}\"{name}\":{value}");
        self
    }

    fn text(self, name: &str, value: &str) -> Object {
        self.raw(name, &string(value))
    }

    /// Adds a number or a boolean.
    fn plain(self, name: &str, value: impl ToString) -> Object {
        self.raw(name, &value.to_string())
    }

    // The following methods omit a field whose value is zero or empty, like Go's `omitempty`.

    pub(super) fn nonzero(self, name: &str, value: impl Into<i128>) -> Object {
        let value = value.into();
        if value == 0 { self } else { self.plain(name, value) }
    }

    pub(super) fn when(self, name: &str, value: bool) -> Object {
        if value { self.plain(name, value) } else { self }
    }

    fn nonempty(self, name: &str, value: &str) -> Object {
        if value.is_empty() { self } else { self.text(name, value) }
    }

    pub(super) fn some_bytes(self, name: &str, value: &[u8]) -> Object {
        if value.is_empty() { self } else { self.raw(name, &bytes(value)) }
    }

    fn some(self, name: &str, value: Option<String>) -> Object {
        match value {
            Some(value) => self.raw(name, &value),
            None => self,
        }
    }

    pub(super) fn list(self, name: &str, values: impl ExactSizeIterator<Item = String>) -> Object {
        if values.len() == 0 { self } else { self.raw(name, &array(values)) }
    }

    pub(super) fn end(mut self) -> String {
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

fn string(value: &str) -> String {
    let mut out = String::new();
    base::go::json_string(&mut out, value);
    out
}

pub(super) fn texts(values: &[String]) -> impl ExactSizeIterator<Item = String> {
    values.iter().map(|value| string(value))
}

/// An object that starts with the fields of `header`, without nesting them.
fn header_fields(header: Option<&pb::ResponseHeader>) -> Object {
    let header = header.copied().unwrap_or_default();
    Object::new()
        .nonzero("cluster_id", header.cluster_id)
        .nonzero("member_id", header.member_id)
        .nonzero("revision", header.revision)
        .nonzero("raft_term", header.raft_term)
}

pub(super) fn with_header(from: Option<&pb::ResponseHeader>) -> Object {
    Object::new().some("header", from.map(|_| header_fields(from).end()))
}

fn pair(pair: &mvccpb::KeyValue) -> String {
    Object::new()
        .some_bytes("key", &pair.key)
        .nonzero("create_revision", pair.create_revision)
        .nonzero("mod_revision", pair.mod_revision)
        .nonzero("version", pair.version)
        .some_bytes("value", &pair.value)
        .nonzero("lease", pair.lease)
        .end()
}

fn range(response: &pb::RangeResponse) -> String {
    with_header(response.header.as_ref())
        .list("kvs", response.kvs.iter().map(pair))
        .when("more", response.more)
        .nonzero("count", response.count)
        .end()
}

fn put(response: &pb::PutResponse) -> String {
    with_header(response.header.as_ref()).some("prev_kv", response.prev_kv.as_ref().map(pair)).end()
}

fn del(response: &pb::DeleteRangeResponse) -> String {
    with_header(response.header.as_ref())
        .nonzero("deleted", response.deleted)
        .list("prev_kvs", response.prev_kvs.iter().map(pair))
        .end()
}

fn txn(response: &pb::TxnResponse) -> String {
    let operation = |operation: &pb::ResponseOp| {
        let object = Object::new();
        let inner = match &operation.response {
            Some(Response::ResponseRange(response)) => {
                object.raw("response_range", &range(response))
            }
            Some(Response::ResponsePut(response)) => object.raw("response_put", &put(response)),
            Some(Response::ResponseDeleteRange(response)) => {
                object.raw("response_delete_range", &del(response))
            }
            Some(Response::ResponseTxn(response)) => object.raw("response_txn", &txn(response)),
            None => object,
        };
        Object::new().raw("Response", &inner.end()).end()
    };
    with_header(response.header.as_ref())
        .when("succeeded", response.succeeded)
        .list("responses", response.responses.iter().map(operation))
        .end()
}

fn watch(response: &pb::WatchResponse) -> String {
    let event = |event: &mvccpb::Event| {
        Object::new()
            .nonzero("type", event.r#type)
            .some("kv", event.kv.as_ref().map(pair))
            .some("prev_kv", event.prev_kv.as_ref().map(pair))
            .end()
    };
    Object::new()
        .raw("Header", &header_fields(response.header.as_ref()).end())
        .raw("Events", &array_or_null(response.events.iter().map(event)))
        .plain("CompactRevision", response.compact_revision)
        .plain("Canceled", response.canceled)
        .plain("Created", response.created)
        .text("CancelReason", &response.cancel_reason)
        .end()
}

fn members(
    from: Option<pb::ResponseHeader>,
    added: Option<&pb::Member>,
    members: &[pb::Member],
    hex: bool,
) -> String {
    let member = |member: &pb::Member| {
        let object = Object::new();
        let object = if hex {
            object.text("ID", &format!("{:x}", member.id))
        } else {
            object.nonzero("ID", member.id)
        };
        object
            .nonempty("name", &member.name)
            .list("peerURLs", texts(&member.peer_ur_ls))
            .list("clientURLs", texts(&member.client_ur_ls))
            .when("isLearner", member.is_learner)
            .end()
    };
    let added = added.map(member);
    let members = members.iter().map(member);
    if hex {
        let header = from.unwrap_or_default();
        let header = Object::new()
            .text("cluster_id", &format!("{:x}", header.cluster_id))
            .text("member_id", &format!("{:x}", header.member_id))
            .nonzero("revision", header.revision)
            .nonzero("raft_term", header.raft_term)
            .end();
        let object = Object::new().raw("header", &header).some("member", added);
        object.raw("members", &array(members)).end()
    } else {
        with_header(from.as_ref()).some("member", added).list("members", members).end()
    }
}

fn alarm(alarm: &pb::AlarmMember) -> String {
    Object::new().nonzero("memberID", alarm.member_id).nonzero("alarm", alarm.alarm).end()
}

fn health(health: &Health) -> String {
    Object::new()
        .text("endpoint", &health.endpoint)
        .plain("health", health.error.is_empty())
        .text("took", &health.took())
        .nonempty("error", &health.error)
        .end()
}

fn status(response: &pb::StatusResponse) -> String {
    let downgrade = |info: &pb::DowngradeInfo| {
        Object::new()
            .when("enabled", info.enabled)
            .nonempty("targetVersion", &info.target_version)
            .end()
    };
    with_header(response.header.as_ref())
        .nonempty("version", &response.version)
        .nonzero("dbSize", response.db_size)
        .nonzero("leader", response.leader)
        .nonzero("raftIndex", response.raft_index)
        .nonzero("raftTerm", response.raft_term)
        .nonzero("raftAppliedIndex", response.raft_applied_index)
        .list("errors", texts(&response.errors))
        .nonzero("dbSizeInUse", response.db_size_in_use)
        .when("isLearner", response.is_learner)
        .nonempty("storageVersion", &response.storage_version)
        .nonzero("dbSizeQuota", response.db_size_quota)
        .some("downgradeInfo", response.downgrade_info.as_ref().map(downgrade))
        .end()
}

fn hash_kv(response: &pb::HashKvResponse) -> String {
    with_header(response.header.as_ref())
        .nonzero("hash", response.hash)
        .nonzero("compact_revision", response.compact_revision)
        .nonzero("hash_revision", response.hash_revision)
        .end()
}
