//! Reports finished calls: writes the audit line, logs slow calls, and emits spans for traced
//! calls.

use bytes::{Buf, Bytes};
use grpc::method::Method;
use grpc::wire::PREFIX;
use grpc::{EncodedResponse, Status};
use prost::encoding::decode_varint;
use telemetry::trace::slow;
use telemetry::trace::span::{Ended, SampledCall};
use telemetry::trace::timing::Timing;

use super::call::Call;
use crate::access::audit::Outcome;
use crate::features::top::access::Finished;

/// Protobuf field numbers in response messages.
const HEADER: u64 = 1;
const REVISION: u64 = 3;
const KVS: u64 = 2;
/// The field number of both `DeleteRangeResponse.deleted` and `TxnResponse.succeeded`.
const OUTCOME: u64 = 2;
const COUNT: u64 = 4;

/// The numbers that the logs need from an encoded response.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct ResponseCounts {
    /// The size of the header's fields other than the revision, in bytes.
    pub(super) identity: usize,
    /// The number of key-value pairs.
    pub(super) rows: i64,
    outcome: i64,
    count: i64,
    /// The revision in the response header.
    revision: i64,
}

impl ResponseCounts {
    /// Extracts the counts from an encoded response without decoding its rows.
    pub(super) fn of(response: &EncodedResponse) -> Option<Self> {
        let mut counts = Self::default();
        match response {
            EncodedResponse::Single(bytes) => {
                counts.read(bytes.get(PREFIX..)?)?;
            }
            EncodedResponse::Pieces(pieces) => {
                // A nested response of a transaction may continue in the following pieces.
                let mut skipped = PREFIX;
                for piece in pieces {
                    skipped = match piece.get(skipped..) {
                        Some(rest) => counts.read(rest)?,
                        None => skipped - piece.len(),
                    };
                }
            }
            EncodedResponse::Long { outline, rows, .. } => {
                counts.read(outline)?;
                counts.rows = i64::try_from(*rows).ok()?;
            }
        }
        Some(counts)
    }

    /// Whether the comparisons of a transaction succeeded.
    pub(super) fn succeeded(&self) -> bool {
        self.outcome != 0
    }

    /// Reads the fields in one piece. Returns how many bytes of the last field are in later pieces.
    fn read(&mut self, mut rest: &[u8]) -> Option<usize> {
        while rest.has_remaining() {
            let tag = decode_varint(&mut rest).ok()?;
            let value = decode_varint(&mut rest).ok()?;
            match (tag >> 3, tag & 7) {
                (field, 2) => {
                    let length = usize::try_from(value).ok()?;
                    self.rows += i64::from(field == KVS);
                    let Some((body, after)) = rest.split_at_checked(length) else {
                        return Some(length - rest.len());
                    };
                    rest = after;
                    if field == HEADER {
                        self.read_header(body)?;
                    }
                }
                (field, 0) => {
                    let value = i64::try_from(value).unwrap_or(i64::MAX);
                    match field {
                        COUNT => self.count = value,
                        OUTCOME => self.outcome = value,
                        _ => {}
                    }
                }
                _ => return None,
            }
        }
        Some(0)
    }

    fn read_header(&mut self, mut header: &[u8]) -> Option<()> {
        while header.has_remaining() {
            let before = header.len();
            let tag = decode_varint(&mut header).ok()?;
            let value = decode_varint(&mut header).ok()?;
            if tag >> 3 == REVISION {
                self.revision = i64::try_from(value).unwrap_or_default();
            } else {
                self.identity += before - header.len();
            }
        }
        Some(())
    }
}

/// Records the result of a unary request in the audit log.
pub(super) fn audit_unary(call: &mut Call, result: &Result<EncodedResponse, Status>) {
    let mut outcome = Outcome::of(result);
    if let Some(counts) = result.as_ref().ok().and_then(ResponseCounts::of) {
        outcome.revision = counts.revision;
        outcome.succeeded = (call.method() == Method::Txn).then_some(counts.succeeded());
    }
    call.operation.end(&outcome);
}

/// Reports a finished unary call to `top`, and logs it if it was slow. The message is absent if
/// the client disconnected or the deadline passed, and the response also if the call failed.
pub(super) fn report_unary(
    call: &Call,
    message: Option<&Bytes>,
    response: Option<&EncodedResponse>,
    timing: Timing,
) {
    let (method, took) = (call.method(), call.began.elapsed());
    // Calls that wait for other clients are not listed among the slowest requests.
    if call.pipeline().is_observed() && !matches!(method, Method::Lock | Method::Campaign) {
        let response_bytes = response.map_or(0, EncodedResponse::message_bytes);
        call.operation.record_duration(&Finished { method, message, took, response_bytes });
    }
    if call.pipeline().options().live.thresholds.is_slow(took) {
        let counts = response.and_then(ResponseCounts::of);
        let count = counts.map_or(-1, |counts| match method {
            Method::DeleteRange => counts.outcome,
            _ => counts.count,
        });
        call.pipeline().log_slow(&slow::Request {
            method,
            remote: call.peer(),
            message,
            result: response.map(|response| (count, response.message_bytes())),
            succeeded: counts.is_some_and(|counts| counts.succeeded()),
            took,
            timing,
        });
    }
}

/// Finishes the trace of a call, if it is traced. `message` is the request, if there is only one.
pub(super) fn finish_trace(
    sampled: Option<Box<SampledCall>>,
    message: &Bytes,
    timing: Timing,
    ended: Result<(), &Status>,
) {
    let Some(sampled) = sampled else { return };
    let (code, reason) = match ended {
        Ok(()) => (0, ""),
        Err(status) => (status.number(), &*status.message),
    };
    sampled.finish(&Ended { message, timing, code, reason });
}

#[cfg(test)]
mod tests {
    use grpc::encoded::TxnRows;
    use proto::etcdserverpb::{DeleteRangeResponse, RangeResponse, ResponseHeader, TxnResponse};
    use proto::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn an_answer_is_counted_by_its_fields() {
        let header = Some(ResponseHeader {
            cluster_id: u64::MAX >> 1,
            revision: 300,
            ..ResponseHeader::default()
        });
        let row = KeyValue { key: "k".into(), ..KeyValue::default() };
        let range = RangeResponse { header, kvs: vec![row; 3], more: true, count: 900 };
        let counts = ResponseCounts::of(&EncodedResponse::of(&range)).expect("fields");
        assert_eq!(
            counts,
            ResponseCounts { identity: 10, rows: 3, outcome: 0, count: 900, revision: 300 }
        );
        let deleted = DeleteRangeResponse { header, deleted: 7, ..Default::default() };
        assert_eq!(ResponseCounts::of(&EncodedResponse::of(&deleted)).expect("fields").outcome, 7);
        let txn = TxnResponse { header, succeeded: true, responses: vec![] };
        assert_eq!(ResponseCounts::of(&EncodedResponse::of(&txn)).expect("fields").outcome, 1);
        let mut rows = TxnRows::default();
        (0..3).for_each(|_| rows.push(&[0; 300_000]));
        rows.end_range(&ResponseHeader::default(), false, 3);
        let header = ResponseHeader { member_id: 9, revision: 300, ..Default::default() };
        let (long, _) = rows.finish(&header, true);
        let counts = ResponseCounts::of(&long).expect("fields");
        assert_eq!((counts.identity, counts.outcome, counts.revision), (2, 1, 300));
    }
}
