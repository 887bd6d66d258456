//! Prints responses in the formats of `--write-out`.
//!
//! *Invariants.* The output depends only on the response, so every format has golden tests that
//! need no server.
//!
//! *Contract.* `etcdctl/ctlv3/command/printer*.go` of etcd v3.7.

mod auth;
mod fields;
mod json;
mod simple;
mod table;
#[cfg(test)]
mod tests;

use std::time::Duration;

use base::go;
use cli::failure::{self, Failure, Outcome};
use cli::output::{print_raw, report_text, unsupported};
use prost::Message;
use proto::etcdserverpb as pb;
use proto::mvccpb;

pub(crate) use auth::AuthOutput;
pub(crate) use cli::output::{Format, print};

/// Output is printed whenever this much of it is ready and a key has ended.
const PIECE_BYTES: usize = 64 << 10;

/// Takes the output that is ready, so that a large result is not held in memory a second time.
type Spill<'a> = &'a mut dyn FnMut(&[u8]);

/// A response that a command prints.
pub(crate) enum Output {
    Del(pb::DeleteRangeResponse),
    Get(pb::RangeResponse),
    Put(pb::PutResponse),
    Txn(pb::TxnResponse),
    Watch(pb::WatchResponse),
    Grant(pb::LeaseGrantResponse),
    Revoke {
        id: i64,
        response: pb::LeaseRevokeResponse,
    },
    KeepAlive(pb::LeaseKeepAliveResponse),
    TimeToLive {
        response: pb::LeaseTimeToLiveResponse,
        keys: bool,
    },
    Leases(pb::LeaseLeasesResponse),
    Members(pb::MemberListResponse),
    /// A member was added. `name` and `urls` come from the command line.
    MemberAdded {
        response: pb::MemberAddResponse,
        name: String,
        urls: String,
    },
    /// A member was removed, updated or promoted; `how` is the verb for the message. The three
    /// responses have the same fields.
    MemberChanged {
        id: u64,
        how: &'static str,
        response: pb::MemberRemoveResponse,
    },
    /// The leadership moved to another member.
    LeaderMoved {
        from: u64,
        to: u64,
    },
    /// A step of a downgrade succeeded.
    Downgrade {
        step: &'static str,
        response: pb::DowngradeResponse,
    },
    Auth(AuthOutput),
    Alarms(pb::AlarmResponse),
    Health(Vec<Health>),
    Status(Vec<(String, pb::StatusResponse)>),
    HashKv(Vec<(String, pb::HashKvResponse)>),
}

/// The result of `endpoint health` for one endpoint.
#[derive(Clone, Debug)]
pub(crate) struct Health {
    pub(crate) endpoint: String,
    pub(crate) took: Option<Duration>,
    /// The reason why the endpoint is unhealthy; empty if it is healthy.
    pub(crate) error: String,
}

impl Health {
    fn took(&self) -> String {
        self.took.map(go::format_duration).unwrap_or_default()
    }
}

/// Prints responses in the selected output format.
pub(crate) struct Printer {
    pub(crate) format: Format,
    /// Whether keys and values are printed in hexadecimal, as well as the IDs for which etcdctl
    /// does so.
    pub(crate) hex: bool,
    /// Whether the simple format omits keys.
    pub(crate) value_only: bool,
}

/// The rendered output for stdout and stderr.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Text {
    pub(crate) out: Vec<u8>,
    pub(crate) err: Vec<u8>,
}

impl Printer {
    /// Prints the output of a command.
    pub(crate) fn print(&self, output: &Output) -> Outcome {
        // Kubernetes users pipe the values of `kubectl exec -it ... etcdctl get` into decoders.
        let has_values = matches!(
            output,
            Output::Del(_) | Output::Get(_) | Output::Put(_) | Output::Txn(_) | Output::Watch(_)
        );
        let write = if has_values && cli::tool::is_etcd_link() { print_raw } else { print };
        let mut written = Ok(());
        let text = self.render(output, &mut |piece| {
            if written.is_ok() {
                written = write(piece);
            }
        })?;
        report_text(&crate::hint::add(String::from_utf8_lossy(&text.err).into_owned()));
        written.and_then(|()| write(&text.out))
    }

    /// Renders the output of a command, and returns the part that it has not spilled.
    fn render(&self, output: &Output, spill: Spill<'_>) -> Outcome<Text> {
        let out = match self.format {
            Format::Simple => return Ok(simple::render(output, self.hex, self.value_only, spill)),
            Format::Json => json::render(output, self.hex, spill),
            Format::Fields => {
                fields::render(output, self.hex, spill).ok_or_else(|| unsupported("fields"))?
            }
            Format::Table => table::render(output)?,
            Format::Protobuf => protobuf(output)?,
        };
        Ok(Text { out, err: Vec::new() })
    }
}

/// Encodes the response as protobuf. For most lease responses only the header is printed, because
/// the Go client keeps only the header as a message.
fn protobuf(output: &Output) -> Outcome<Vec<u8>> {
    Ok(match output {
        Output::Del(response) => response.encode_to_vec(),
        Output::Get(response) => response.encode_to_vec(),
        Output::Put(response) => response.encode_to_vec(),
        Output::Txn(response) => response.encode_to_vec(),
        Output::Watch(response) => {
            // The Go client does not expose the watch ID, the cancel reason or the fragment flag.
            let mut response = response.clone();
            (response.watch_id, response.fragment) = (0, false);
            response.cancel_reason.clear();
            response.encode_to_vec()
        }
        Output::Members(response) => response.encode_to_vec(),
        Output::MemberAdded { response, .. } => response.encode_to_vec(),
        Output::MemberChanged { response, .. } => response.encode_to_vec(),
        Output::LeaderMoved { .. } => Vec::new(),
        Output::Downgrade { response, .. } => response.encode_to_vec(),
        Output::Alarms(response) => response.encode_to_vec(),
        Output::Auth(output) => output.protobuf(),
        Output::Grant(pb::LeaseGrantResponse { header, .. })
        | Output::KeepAlive(pb::LeaseKeepAliveResponse { header, .. })
        | Output::TimeToLive { response: pb::LeaseTimeToLiveResponse { header, .. }, .. }
        | Output::Leases(pb::LeaseLeasesResponse { header, .. }) => {
            header.unwrap_or_default().encode_to_vec()
        }
        Output::Revoke { .. } => {
            let reason = "marshal unsupported for type *clientv3.LeaseRevokeResponse";
            return Err(Failure::new(failure::BAD_FEATURE, reason));
        }
        Output::Health(_) | Output::Status(_) | Output::HashKv(_) => {
            return Err(unsupported("protobuf"));
        }
    })
}

/// The name of an event's type.
pub(crate) fn event_type(event: &mvccpb::Event) -> &'static str {
    if event.r#type == mvccpb::event::EventType::Delete as i32 { "DELETE" } else { "PUT" }
}

/// The name of an alarm's type.
fn alarm_type(alarm: i32) -> String {
    match pb::AlarmType::try_from(alarm) {
        Ok(alarm) => alarm.as_str_name().to_owned(),
        Err(_) => alarm.to_string(),
    }
}
