//! The fields format: one `"Name" : value` line for each field.

use std::fmt::{Display, Write as _};

use base::go;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::response_op::Response;
use proto::mvccpb::KeyValue;

use super::{Output, PIECE_BYTES, Spill, alarm_type, event_type};

/// Renders `output`, or returns `None` if etcdctl has no fields format for it.
pub(super) fn render(output: &Output, hex: bool, spill: Spill<'_>) -> Option<Vec<u8>> {
    let mut fields = Fields { hex, out: String::new(), spill };
    fields.output(output)?;
    Some(fields.out.into_bytes())
}

pub(super) struct Fields<'a> {
    hex: bool,
    out: String,
    spill: Spill<'a>,
}

impl Fields<'_> {
    pub(super) fn line(&mut self, line: &str) {
        self.out.push_str(line);
        self.out.push('\n');
    }

    pub(super) fn field(&mut self, name: impl Display, value: impl Display) {
        let _ = writeln!(self.out, "\"{name}\" : {value}");
    }

    pub(super) fn quoted(&mut self, name: impl Display, value: &[u8]) {
        self.field(name, go::quote(value));
    }

    /// Prints a member ID or a cluster ID, in hexadecimal with `--hex`.
    fn id(&mut self, name: &str, id: u64) {
        if self.hex { self.field(name, format_args!("{id:x}")) } else { self.field(name, id) }
    }

    fn lease(&mut self, name: impl Display, id: i64) {
        if self.hex { self.field(name, format_args!("{id:016x}")) } else { self.field(name, id) }
    }

    pub(super) fn header(&mut self, header: Option<&pb::ResponseHeader>) {
        let header = header.copied().unwrap_or_default();
        self.id("ClusterID", header.cluster_id);
        self.id("MemberID", header.member_id);
        if header.revision > 0 {
            self.field("Revision", header.revision);
        }
        self.field("RaftTerm", header.raft_term);
    }

    fn pair(&mut self, prefix: &str, pair: &KeyValue) {
        self.quoted(format_args!("{prefix}Key"), &pair.key);
        self.field(format_args!("{prefix}CreateRevision"), pair.create_revision);
        self.field(format_args!("{prefix}ModRevision"), pair.mod_revision);
        self.field(format_args!("{prefix}Version"), pair.version);
        self.quoted(format_args!("{prefix}Value"), &pair.value);
        self.lease(format_args!("{prefix}Lease"), pair.lease);
        if self.out.len() >= PIECE_BYTES {
            (self.spill)(self.out.drain(..).as_str().as_bytes());
        }
    }

    fn output(&mut self, output: &Output) -> Option<()> {
        match output {
            Output::Del(response) => self.del(response),
            Output::Get(response) => self.get(response),
            Output::Put(response) => self.put(response),
            Output::Txn(response) => self.txn(response),
            Output::Watch(response) => {
                self.header(response.header.as_ref());
                for event in &response.events {
                    self.field("Type", event_type(event));
                    if let Some(pair) = &event.prev_kv {
                        self.pair("Prev", pair);
                    }
                    self.pair("", event.kv.as_ref().unwrap_or(&KeyValue::default()));
                }
            }
            Output::Grant(pb::LeaseGrantResponse { header, id, ttl, .. })
            | Output::KeepAlive(pb::LeaseKeepAliveResponse { header, id, ttl }) => {
                self.header(header.as_ref());
                self.lease("ID", *id);
                self.field("TTL", ttl);
            }
            Output::Revoke { response, .. } => self.header(response.header.as_ref()),
            Output::TimeToLive { response, .. } => {
                self.header(response.header.as_ref());
                self.lease("ID", response.id);
                self.field("TTL", response.ttl);
                self.field("GrantedTTL", response.granted_ttl);
                for key in &response.keys {
                    self.quoted("Key", key);
                }
            }
            Output::Leases(response) => {
                self.header(response.header.as_ref());
                for lease in &response.leases {
                    self.lease("ID", lease.id);
                }
            }
            Output::Members(response) => self.members(response),
            Output::Auth(output) => output.fields(self)?,
            Output::MemberAdded { .. }
            | Output::MemberChanged { .. }
            | Output::LeaderMoved { .. }
            | Output::Downgrade { .. } => return None,
            Output::Alarms(response) => {
                self.header(response.header.as_ref());
                for alarm in &response.alarms {
                    self.id("MemberID", alarm.member_id);
                    self.field("AlarmType", alarm_type(alarm.alarm));
                    self.out.push('\n');
                }
            }
            Output::Health(list) => {
                for health in list {
                    self.quoted("Endpoint", health.endpoint.as_bytes());
                    self.field("Health", health.error.is_empty());
                    self.field("Took", health.took());
                    self.field("Error", &health.error);
                    self.out.push('\n');
                }
            }
            Output::Status(list) => {
                for (endpoint, response) in list {
                    self.status(endpoint, response);
                }
            }
            Output::HashKv(list) => {
                for (endpoint, response) in list {
                    self.header(response.header.as_ref());
                    self.quoted("Endpoint", endpoint.as_bytes());
                    self.field("Hash", response.hash);
                    self.field("HashRevision", response.hash_revision);
                    self.out.push('\n');
                }
            }
        }
        Some(())
    }

    fn del(&mut self, response: &pb::DeleteRangeResponse) {
        self.header(response.header.as_ref());
        self.field("Deleted", response.deleted);
        for pair in &response.prev_kvs {
            self.pair("Prev", pair);
        }
    }

    fn get(&mut self, response: &pb::RangeResponse) {
        self.header(response.header.as_ref());
        for pair in &response.kvs {
            self.pair("", pair);
        }
        self.field("More", response.more);
        self.field("Count", response.count);
    }

    fn put(&mut self, response: &pb::PutResponse) {
        self.header(response.header.as_ref());
        if let Some(pair) = &response.prev_kv {
            self.pair("Prev", pair);
        }
    }

    fn txn(&mut self, response: &pb::TxnResponse) {
        self.header(response.header.as_ref());
        self.field("Succeeded", response.succeeded);
        for operation in &response.responses {
            match &operation.response {
                Some(Response::ResponseRange(response)) => self.get(response),
                Some(Response::ResponsePut(response)) => self.put(response),
                Some(Response::ResponseDeleteRange(response)) => self.del(response),
                // etcdctl cannot request a nested transaction.
                Some(Response::ResponseTxn(_)) | None => self.quoted("Unknown", b""),
            }
        }
    }

    fn members(&mut self, response: &pb::MemberListResponse) {
        self.header(response.header.as_ref());
        for member in &response.members {
            self.id("ID", member.id);
            self.quoted("Name", member.name.as_bytes());
            for url in &member.peer_ur_ls {
                self.quoted("PeerURL", url.as_bytes());
            }
            for url in &member.client_ur_ls {
                self.quoted("ClientURL", url.as_bytes());
            }
            self.field("IsLearner", member.is_learner);
            self.out.push('\n');
        }
    }

    fn status(&mut self, endpoint: &str, response: &pb::StatusResponse) {
        self.header(response.header.as_ref());
        self.quoted("Version", response.version.as_bytes());
        self.quoted("StorageVersion", response.storage_version.as_bytes());
        self.field("DBSize", response.db_size);
        self.field("DBSizeInUse", response.db_size_in_use);
        self.field("DBSizeQuota", response.db_size_quota);
        self.field("Leader", response.leader);
        self.field("IsLearner", response.is_learner);
        self.field("RaftIndex", response.raft_index);
        self.field("RaftAppliedIndex", response.raft_applied_index);
        self.field("Errors", format_args!("[{}]", response.errors.join(" ")));
        self.quoted("Endpoint", endpoint.as_bytes());
        let downgrade = response.downgrade_info.clone().unwrap_or_default();
        self.quoted("DowngradeTargetVersion", downgrade.target_version.as_bytes());
        self.field("DowngradeEnabled", downgrade.enabled);
        self.out.push('\n');
    }
}
