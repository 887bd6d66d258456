//! Encodes responses to writes that return many rows: ranges inside a write transaction, and the
//! previous values of deleted keys.
//!
//! *Invariants.* A write never waits for memory here and is never rejected, because it has already
//! been applied.

use std::iter::Peekable;
use std::sync::Arc;

use grpc::wire::Encoding;
use grpc::{EncodedResponse, Status, encoded};
use node::requests::plan::Entry;
use prost::Message;
use proto::etcdserverpb::response_op::Response as Op;
use proto::etcdserverpb::{DeleteRangeResponse, ResponseOp, TxnResponse};
use store::{DeferredRows, Response, Selection};

use super::layout::{self, Layout, Part};
use super::{reserve_at_once, transfer};
use crate::protocols::services::range::short_bytes_max;
use crate::requests::api::Api;
use crate::requests::pipeline::{Permit, answer};

/// Field numbers: `TxnResponse.responses`, the cases of `ResponseOp`, and
/// `DeleteRangeResponse.prev_kvs`.
const RESPONSES: u32 = 3;
const RESPONSE_DELETE_RANGE: u32 = 3;
const RESPONSE_TXN: u32 = 4;
const PREV_KVS: u32 = 3;

/// A response from which the store may have omitted rows, to be read while they are sent.
pub(in crate::protocols::services) trait WithRows: Message {
    /// Encodes the response without its rows and nested responses, for the logs.
    fn outline(&self) -> Vec<u8>;

    /// Encodes the response as parts, and inserts the omitted rows from `missing`.
    fn parts(self, missing: &mut Missing) -> Vec<Part>;
}

/// The selections of omitted rows that have not been inserted into the response yet.
pub(in crate::protocols::services) struct Missing {
    selections: Peekable<std::vec::IntoIter<(usize, Arc<Selection>)>>,
    /// The index of the next range or delete operation.
    operation: usize,
}

impl Missing {
    /// Returns the rows of the next range or delete operation, if they were omitted.
    fn next_operation(&mut self) -> Option<Arc<Selection>> {
        self.operation += 1;
        let found = self.selections.next_if(|(operation, _)| operation + 1 == self.operation);
        found.map(|(_, selection)| selection)
    }
}

/// Proposes a write, and encodes its response.
pub(in crate::protocols::services) fn write<E: Entry<Response: WithRows>>(
    permit: &Permit,
    request: Box<E>,
    encoding: Encoding,
) -> impl Future<Output = Result<EncodedResponse, Status>> {
    permit.execute(request, move |api, response| encode::<E>(api, response, encoding))
}

fn encode<E>(
    api: &Arc<Api>,
    response: Response,
    encoding: Encoding,
) -> Result<EncodedResponse, Status>
where
    E: Entry<Response: WithRows>,
{
    let (response, deferred) = match response {
        Response::Deferred(deferred) => (deferred.0, Some(deferred.1)),
        response => (response, None),
    };
    let response = answer::<E>(api, response)?;
    let (selections, source) = match deferred {
        Some(DeferredRows { selections, source }) => (selections, source),
        // Under a memory limit, a long response counts against the budget even if no rows were
        // omitted.
        None if api.memory.is_limited() && response.encoded_len() > short_bytes_max(api) => {
            (Vec::new(), api.store.view().row_source(std::iter::empty()))
        }
        None => return Ok(EncodedResponse::of(&response)),
    };
    let outline = response.outline().into();
    let mut missing = Missing { selections: selections.into_iter().peekable(), operation: 0 };
    let layout = Layout::framed(outline, response.parts(&mut missing), source);
    let reserved = reserve_at_once(api, layout.memory_bytes() + layout.fixed_bytes());
    Ok(transfer::start(api, layout, reserved, encoding))
}

impl WithRows for DeleteRangeResponse {
    fn outline(&self) -> Vec<u8> {
        Self { header: self.header, deleted: self.deleted, prev_kvs: Vec::new() }.encode_to_vec()
    }

    fn parts(self, missing: &mut Missing) -> Vec<Part> {
        let rows = missing.next_operation().map(|rows| Part::Rows(PREV_KVS, rows));
        [literal(&self)].into_iter().chain(rows).collect()
    }
}

impl WithRows for TxnResponse {
    fn outline(&self) -> Vec<u8> {
        Self { header: self.header, succeeded: self.succeeded, responses: Vec::new() }
            .encode_to_vec()
    }

    fn parts(mut self, missing: &mut Missing) -> Vec<Part> {
        let responses = std::mem::take(&mut self.responses);
        let mut parts = vec![literal(&self)];
        for op in responses {
            let content = match op.response {
                Some(Op::ResponseRange(range)) => match missing.next_operation() {
                    Some(rows) => {
                        parts.extend(layout::enclose(
                            &encoded::IN_TXN,
                            range.header.as_ref(),
                            rows,
                        ));
                        continue;
                    }
                    None => vec![literal(&ResponseOp { response: Some(Op::ResponseRange(range)) })],
                },
                Some(Op::ResponseDeleteRange(delete)) => {
                    field(RESPONSE_DELETE_RANGE, delete.parts(missing))
                }
                Some(Op::ResponseTxn(nested)) => field(RESPONSE_TXN, nested.parts(missing)),
                response => vec![literal(&ResponseOp { response })],
            };
            parts.extend(field(RESPONSES, content));
        }
        parts
    }
}

fn literal(message: &impl Message) -> Part {
    Part::Literal(message.encode_to_vec().into())
}

/// Wraps the parts of a message as a length-delimited field of another message.
fn field(number: u32, mut parts: Vec<Part>) -> Vec<Part> {
    let mut head = Vec::new();
    encoded::put_row_frame(&mut head, number, parts.iter().map(Part::len).sum());
    parts.insert(0, Part::Literal(head.into()));
    parts
}
