//! Finds the key ranges and sizes that `Top` counts in requests, responses and watch events.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grpc::method::Method;
use grpc::wire;
use node::requests::plan::Request;
use node::requests::watch::{self, Event, WatchStream};
use prost::Message as _;
use prost::encoding::decode_varint;
use proto::Shaped;
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::response_op::Response as Answer;
use proto::etcdserverpb::{
    DeleteRangeRequest, InternalRaftRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    TxnResponse,
};
use store::auth::Need;
use store::{Response, Selection};

/// The protobuf tags of `Event.type`, `Event.kv` and `KeyValue.key`.
const TYPE_TAG: u8 = 0x08;
const KV_TAG: u8 = 0x12;
const KEY_TAG: u8 = 0x0a;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    Write,
    Read,
    Watch,
}

/// Traffic on a key or a key range.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Access<'a> {
    pub(super) kind: Kind,
    pub(super) key: &'a [u8],
    pub(super) range_end: &'a [u8],
    /// 1, or 0 for more bytes of an operation that is already counted.
    pub(super) operations: u64,
    pub(super) bytes: usize,
}

impl<'a> Access<'a> {
    pub(super) fn new(kind: Kind, key: &'a [u8], range_end: &'a [u8], bytes: usize) -> Self {
        Self { kind, key, range_end, operations: 1, bytes }
    }

    /// A read that has returned `bytes`.
    pub(crate) fn read(request: &'a RangeRequest, bytes: usize) -> Self {
        Self::new(Kind::Read, &request.key, &request.range_end, bytes)
    }

    /// One response of a range stream. The whole stream counts as one read.
    pub(crate) fn chunk(request: &'a RangeRequest, bytes: usize, is_first: bool) -> Self {
        Self { operations: is_first.into(), ..Self::read(request, bytes) }
    }

    fn put(request: &'a PutRequest) -> Self {
        Self::new(Kind::Write, &request.key, &[], request.key.len() + request.value.len())
    }

    fn delete(request: &'a DeleteRangeRequest) -> Self {
        Self::new(Kind::Write, &request.key, &request.range_end, request.key.len())
    }
}

/// The operations of the branch that a transaction has run.
fn branch(request: &TxnRequest, succeeded: bool) -> &[RequestOp] {
    if succeeded { &request.success } else { &request.failure }
}

/// The reads of a read-only transaction. `sizes` has the bytes of the rows of each range that ran.
pub(crate) fn of_read_txn<'a>(
    request: &'a TxnRequest,
    succeeded: bool,
    sizes: &[usize],
) -> Vec<Access<'a>> {
    let ranges = branch(request, succeeded).iter().filter_map(|op| match &op.request {
        Some(Op::RequestRange(range)) => Some(range),
        _ => None,
    });
    ranges.zip(sizes).map(|(range, bytes)| Access::read(range, *bytes)).collect()
}

/// The accesses of a log entry that has been applied with this response.
pub(crate) fn of_entry<'a>(entry: &'a InternalRaftRequest, response: &Response) -> Vec<Access<'a>> {
    let (response, deferred) = match response {
        Response::Deferred(deferred) => (&deferred.0, &deferred.1.selections[..]),
        response => (response, &[][..]),
    };
    let mut walk = TxnWalk { accesses: Vec::new(), deferred, operation: 0 };
    walk.accesses.extend(entry.put.as_ref().map(Access::put));
    walk.accesses.extend(entry.delete_range.as_ref().map(Access::delete));
    if let (Some(request), Response::Txn(response)) = (&entry.txn, response) {
        walk.visit(request, response);
    }
    walk.accesses
}

/// Collects the accesses of a transaction and of the transactions inside it.
struct TxnWalk<'a, 'b> {
    accesses: Vec<Access<'a>>,
    /// The rows that are missing from the response, by the number of their operation.
    deferred: &'b [(usize, Arc<Selection>)],
    /// The number of the next range or delete operation.
    operation: usize,
}

impl<'a> TxnWalk<'a, '_> {
    fn visit(&mut self, request: &'a TxnRequest, response: &TxnResponse) {
        for (op, answer) in branch(request, response.succeeded).iter().zip(&response.responses) {
            match (&op.request, &answer.response) {
                (Some(Op::RequestPut(put)), _) => self.accesses.push(Access::put(put)),
                (Some(Op::RequestDeleteRange(delete)), _) => {
                    self.accesses.push(Access::delete(delete));
                    self.operation += 1;
                }
                (Some(Op::RequestRange(range)), Some(Answer::ResponseRange(found))) => {
                    let bytes = match self.deferred.binary_search_by_key(&self.operation, |it| it.0)
                    {
                        Ok(index) => self.deferred[index].1.delimited_bytes,
                        Err(_) => found.kvs.iter().map(|row| row_bytes(row.encoded_len())).sum(),
                    };
                    self.accesses.push(Access::read(range, bytes));
                    self.operation += 1;
                }
                (Some(Op::RequestTxn(nested)), Some(Answer::ResponseTxn(answer))) => {
                    self.visit(nested, answer);
                }
                _ => {}
            }
        }
    }
}

/// The size of a row with its length prefix, as [`Selection::delimited_bytes`] counts it.
pub(crate) fn row_bytes(length: usize) -> usize {
    prost::length_delimiter_len(length) + length
}

/// The events of a watch response.
///
/// An event that is not in memory is counted for the range of its watcher, because finding its key
/// would take a database read. If that watcher has ended, the range is the whole key space.
pub(crate) fn of_events<'a>(
    response: &'a watch::Response,
    session: &'a WatchStream,
) -> impl Iterator<Item = Access<'a>> {
    let mut watched: Option<(&[u8], &[u8])> = None;
    let find_watcher = move || match session.watched_by(response.watch) {
        Some(watched) => (&watched.key[..], &watched.range_end[..]),
        None => (&[0][..], &[0][..]),
    };
    response.events.iter().map(move |event| {
        let key = if let Event::Here(encoded) = event { event_key(encoded) } else { None };
        let (key, range_end) = match key {
            Some(key) => (key, &[][..]),
            None => *watched.get_or_insert_with(find_watcher),
        };
        Access::new(Kind::Watch, key, range_end, event.len())
    })
}

/// The key of an encoded `mvccpb.Event`, whose fields are in the order of their numbers.
fn event_key(event: &[u8]) -> Option<&[u8]> {
    let event = if let [TYPE_TAG, _, rest @ ..] = event { rest } else { event };
    first_field(first_field(event, KV_TAG)?, KEY_TAG)
}

/// The content of the first field of a message, if that field has this length-delimited tag.
fn first_field(message: &[u8], tag: u8) -> Option<&[u8]> {
    let mut rest = message.strip_prefix(&[tag])?;
    let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
    rest.get(..length)
}

/// A key and a range end, as in a `RangeRequest`.
pub(super) type KeyRange = (Vec<u8>, Vec<u8>);

/// A unary request that has ended.
pub(crate) struct Finished<'a> {
    pub(crate) method: Method,
    /// The encoded request. `None` if the client has given up.
    pub(crate) message: Option<&'a Bytes>,
    pub(crate) took: Duration,
    pub(crate) response_bytes: usize,
}

impl Finished<'_> {
    /// All key ranges that a request of the KV service names.
    pub(super) fn ranges(&self) -> Vec<KeyRange> {
        let ranges = self.message.and_then(|message| match self.method {
            Method::Range => ranges_of::<RangeRequest>(message),
            Method::Put => ranges_of::<PutRequest>(message),
            Method::DeleteRange => ranges_of::<DeleteRangeRequest>(message),
            Method::Txn if wire::check_depth(message).is_ok() => ranges_of::<TxnRequest>(message),
            _ => None,
        });
        ranges.unwrap_or_default()
    }
}

fn ranges_of<M: Shaped + Request>(message: &Bytes) -> Option<Vec<KeyRange>> {
    let mut ranges = Vec::new();
    let visited = wire::decode::<M>(message).ok()?.accesses(&mut |need| {
        if let Need::Keys(_, key, range_end) = need {
            ranges.push((key.to_vec(), range_end.to_vec()));
        }
        Ok(())
    });
    visited.ok().map(|()| ranges)
}
