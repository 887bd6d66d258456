//! Changes the destination, in transactions of bounded size.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use proto::Rejected;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use proto::mvccpb;
use rpc::events::is_deletion;
use tonic::Code;

use super::{Mirror, REQUEST_TIME_MAX};
use crate::client::{Client, RequestError, bounded};

pub(super) fn put(key: Bytes, value: Bytes) -> pb::RequestOp {
    let request = Request::RequestPut(pb::PutRequest { key, value, ..Default::default() });
    pb::RequestOp { request: Some(request) }
}

pub(super) fn delete(key: Bytes) -> pb::RequestOp {
    let delete = pb::DeleteRangeRequest { key, ..Default::default() };
    pb::RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
}

/// Replays events. A transaction of the source stays one transaction, as far as the limits allow.
pub(super) async fn replay(
    mirror: &Mirror,
    destination: &Client,
    events: Vec<mvccpb::Event>,
) -> Result<(), RequestError> {
    let revision = |event: &mvccpb::Event| event.kv.as_ref().map(|pair| pair.mod_revision);
    for events in events.chunk_by(|one, next| revision(one) == revision(next)) {
        // A revision can delete and put one key, which the destination rejects as a duplicate. The
        // last change of each key gives the same state.
        let (mut changed, mut operations) = (BTreeSet::new(), Vec::new());
        for event in events.iter().rev() {
            let Some(pair) = event.kv.as_ref().filter(|it| changed.insert(&it.key)) else {
                continue;
            };
            let (key, value) = (mirror.map.apply(&pair.key), pair.value.clone());
            operations.push(if is_deletion(event) { delete(key) } else { put(key, value) });
        }
        operations.reverse();
        for part in operations.chunks(mirror.operations_max) {
            commit(mirror, destination, part.to_vec()).await?;
        }
    }
    Ok(())
}

/// Commits operations in one transaction, or in as few as the destination's own limits allow,
/// and counts them.
pub(super) async fn commit(
    mirror: &Mirror,
    destination: &Client,
    operations: Vec<pb::RequestOp>,
) -> Result<(), RequestError> {
    let count = operations.len();
    let mut groups = VecDeque::from([operations]);
    while let Some(mut group) = groups.pop_front() {
        if group.is_empty() {
            continue;
        }
        let request = pb::TxnRequest { success: group.clone(), ..Default::default() };
        match bounded(REQUEST_TIME_MAX, destination.send(&rpc::kv::TXN, &request)).await {
            Ok(_) => {}
            Err(error) if is_too_large(&error) && group.len() > 1 => {
                let second = group.split_off(group.len() / 2);
                groups.push_front(second);
                groups.push_front(group);
            }
            Err(error) => return Err(error),
        }
    }
    mirror.count(count);
    Ok(())
}

fn is_too_large(error: &RequestError) -> bool {
    match error {
        RequestError::Deadline => false,
        RequestError::Status(status) if status.code() == Code::ResourceExhausted => {
            // The client's limit on sent messages, or the server's gRPC limit on received ones.
            !status.message().starts_with("etcdserver: ")
        }
        RequestError::Status(status) => matches!(
            Rejected::of(status.message()),
            Some(Rejected::TooManyOps | Rejected::RequestTooLarge)
        ),
    }
}
