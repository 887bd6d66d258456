//! The simple format: short lines for people and shell scripts.

use base::go;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::response_op::Response;
use proto::mvccpb::KeyValue;

use super::table::{hash_rows, member_rows, status_rows};
use super::{Health, Output, PIECE_BYTES, Spill, Text, alarm_type, event_type};

pub(super) fn render(output: &Output, hex: bool, value_only: bool, spill: Spill<'_>) -> Text {
    let mut simple = Simple { hex, value_only, text: Text::default(), spill };
    simple.output(output);
    simple.text
}

fn cluster(header: Option<&pb::ResponseHeader>) -> u64 {
    header.map_or(0, |header| header.cluster_id)
}

struct Simple<'a> {
    hex: bool,
    value_only: bool,
    text: Text,
    spill: Spill<'a>,
}

impl Simple<'_> {
    fn line(&mut self, line: &str) {
        self.text.out.extend_from_slice(line.as_bytes());
        self.text.out.push(b'\n');
    }

    fn output(&mut self, output: &Output) {
        match output {
            Output::Del(response) => self.del(response),
            Output::Get(response) => self.get(response),
            Output::Put(response) => self.put(response),
            Output::Txn(response) => self.txn(response),
            Output::Watch(response) => self.watch(response),
            Output::Grant(pb::LeaseGrantResponse { id, ttl, .. }) => {
                self.line(&format!("lease {id:016x} granted with TTL({ttl}s)"));
            }
            Output::Revoke { id, .. } => self.line(&format!("lease {id:016x} revoked")),
            Output::KeepAlive(pb::LeaseKeepAliveResponse { id, ttl, .. }) => {
                self.line(&format!("lease {id:016x} keepalived with TTL({ttl})"));
            }
            Output::TimeToLive { response, keys } => self.time_to_live(response, *keys),
            Output::Leases(response) => {
                self.line(&format!("found {} leases", response.leases.len()));
                for lease in &response.leases {
                    self.line(&format!("{:016x}", lease.id));
                }
            }
            Output::Members(response) => self.rows(member_rows(response)),
            Output::MemberAdded { response, name, urls } => self.added(response, name, urls),
            Output::MemberChanged { id, how, response } => {
                let cluster = cluster(response.header.as_ref());
                self.line(&format!("Member {id:16x} {how} cluster {cluster:16x}"));
            }
            Output::LeaderMoved { from, to } => {
                self.line(&format!("Leadership transferred from {from:x} to {to:x}"));
            }
            Output::Downgrade { step, response } => {
                let version = &response.version;
                self.line(&format!("Downgrade {step} success, cluster version {version}"));
            }
            Output::Alarms(response) => {
                for alarm in &response.alarms {
                    self.alarm(alarm);
                }
            }
            Output::Auth(output) => self.text.out = output.simple(),
            Output::Health(list) => self.health(list),
            Output::Status(list) => self.rows(status_rows(list)),
            Output::HashKv(list) => self.rows(hash_rows(list)),
        }
    }

    fn rows(&mut self, rows: Vec<Vec<String>>) {
        for row in rows {
            self.line(&row.join(", "));
        }
    }

    /// Prints the added member, and the environment variables to start it with.
    fn added(&mut self, response: &pb::MemberAddResponse, name: &str, urls: &str) {
        let member = response.member.clone().unwrap_or_default();
        let how = if member.is_learner { "added as learner to" } else { "added to" };
        let cluster = cluster(response.header.as_ref());
        self.line(&format!("Member {:16x} {how} cluster {cluster:16x}", member.id));
        let all = response.members.iter().flat_map(|other| {
            let name = if other.id == member.id { name } else { &other.name };
            other.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
        });
        let all = all.collect::<Vec<_>>().join(",");
        self.line("");
        for (variable, value) in [
            ("ETCD_NAME", name),
            ("ETCD_INITIAL_CLUSTER", all.as_str()),
            ("ETCD_INITIAL_ADVERTISE_PEER_URLS", urls),
            ("ETCD_INITIAL_CLUSTER_STATE", "existing"),
        ] {
            self.line(&format!("{variable}={}", go::quote(value.as_bytes())));
        }
    }

    fn pair(&mut self, pair: &KeyValue) {
        if !self.value_only {
            self.bytes(&pair.key);
        }
        self.bytes(&pair.value);
        if self.text.out.len() >= PIECE_BYTES {
            (self.spill)(self.text.out.drain(..).as_slice());
        }
    }

    fn bytes(&mut self, bytes: &[u8]) {
        if self.hex {
            let digit = |value: u8| b"0123456789abcdef"[usize::from(value & 0xf)];
            let escape = |byte: &u8| [b'\\', b'x', digit(byte >> 4), digit(*byte)];
            self.text.out.extend(bytes.iter().flat_map(escape));
        } else {
            self.text.out.extend_from_slice(bytes);
        }
        self.text.out.push(b'\n');
    }

    fn del(&mut self, response: &pb::DeleteRangeResponse) {
        self.line(&response.deleted.to_string());
        for pair in &response.prev_kvs {
            self.pair(pair);
        }
    }

    fn get(&mut self, response: &pb::RangeResponse) {
        for pair in &response.kvs {
            self.pair(pair);
        }
    }

    fn put(&mut self, response: &pb::PutResponse) {
        self.line("OK");
        if let Some(pair) = &response.prev_kv {
            self.pair(pair);
        }
    }

    fn txn(&mut self, response: &pb::TxnResponse) {
        self.line(if response.succeeded { "SUCCESS" } else { "FAILURE" });
        for operation in &response.responses {
            self.line("");
            match &operation.response {
                Some(Response::ResponseRange(response)) => self.get(response),
                Some(Response::ResponsePut(response)) => self.put(response),
                Some(Response::ResponseDeleteRange(response)) => self.del(response),
                // etcdctl cannot request a nested transaction.
                Some(Response::ResponseTxn(_)) | None => self.line("unexpected response"),
            }
        }
    }

    fn watch(&mut self, response: &pb::WatchResponse) {
        for event in &response.events {
            self.line(event_type(event));
            if let Some(pair) = &event.prev_kv {
                self.pair(pair);
            }
            self.pair(event.kv.as_ref().unwrap_or(&KeyValue::default()));
        }
    }

    fn time_to_live(&mut self, response: &pb::LeaseTimeToLiveResponse, keys: bool) {
        let pb::LeaseTimeToLiveResponse { id, ttl, granted_ttl, .. } = response;
        if *granted_ttl == 0 && *ttl == -1 {
            self.line(&format!("lease {id:016x} already expired"));
            return;
        }
        let line = format!("lease {id:016x} granted with TTL({granted_ttl}s), remaining({ttl}s)");
        self.text.out.extend_from_slice(line.as_bytes());
        if keys {
            self.text.out.extend_from_slice(b", attached keys([");
            self.text.out.extend_from_slice(&response.keys.join(&b' '));
            self.text.out.extend_from_slice(b"])");
        }
        self.line("");
    }

    /// Prints an alarm in Go's protobuf text format, which omits zero fields.
    fn alarm(&mut self, alarm: &pb::AlarmMember) {
        let mut fields = Vec::new();
        if alarm.member_id != 0 {
            fields.push(format!("memberID:{}", alarm.member_id));
        }
        if alarm.alarm != 0 {
            fields.push(format!("alarm:{}", alarm_type(alarm.alarm)));
        }
        self.line(&fields.join(" "));
    }

    fn health(&mut self, list: &[Health]) {
        for health in list {
            let endpoint = &health.endpoint;
            if health.error.is_empty() {
                self.line(&format!(
                    "{endpoint} is healthy: successfully committed proposal: took = {}",
                    health.took()
                ));
            } else {
                let error = &health.error;
                let line = format!("{endpoint} is unhealthy: failed to commit proposal: {error}\n");
                self.text.err.extend_from_slice(line.as_bytes());
            }
        }
    }
}
