//! Sends the responses whose rows the store has left out, while later entries are applied.
//!
//! *Contract.* `server::protocols::services::long_read::written`, which sends the rows in pieces.

use std::time::Duration;

use base::{MemberId, RequestId};
use node::{Finder, Input};
use prost::Message as _;
use proto::etcdserverpb::TxnResponse;
use proto::etcdserverpb::response_op::Response as OpResponse;
use proto::mvccpb::KeyValue;
use store::{Cursor, DeferredRows, ReadError, Response};

use super::{Event, Waiter, Waits};
use crate::coverage::Mark;
use crate::history::Outcome;
use crate::world::{Failure, World, within};

/// The longest time until a client is ready for the rows.
const SEND_DELAY_MAX: Duration = Duration::from_millis(500);

/// A response without some of its rows, and those rows.
pub(super) type Deferred = Box<(Response, DeferredRows)>;

/// Reads the missing rows into the response.
fn complete(deferred: &Deferred) -> Result<Response, ReadError> {
    let (mut response, DeferredRows { selections, source }) = (deferred.0.clone(), &deferred.1);
    let mut lists = Vec::new();
    match &mut response {
        Response::DeleteRange(delete) => lists.push(&mut delete.prev_kvs),
        Response::Txn(txn) => collect_lists(txn, &mut lists),
        _ => {}
    }
    for (operation, selection) in selections {
        source.read(selection, Cursor::default(), &mut |row, _| {
            lists[*operation].push(KeyValue::decode(row).expect("a selected row is a KeyValue"));
            true
        })?;
    }
    Ok(response)
}

/// Appends the list of rows of each range and deletion that the store has executed, and so counted.
fn collect_lists<'a>(txn: &'a mut TxnResponse, lists: &mut Vec<&'a mut Vec<KeyValue>>) {
    for op in &mut txn.responses {
        match &mut op.response {
            // A member without the caller skips the ranges.
            Some(OpResponse::ResponseRange(range)) if range.header.is_none() => {}
            Some(OpResponse::ResponseRange(range)) => lists.push(&mut range.kvs),
            Some(OpResponse::ResponseDeleteRange(delete)) => lists.push(&mut delete.prev_kvs),
            Some(OpResponse::ResponseTxn(nested)) => collect_lists(nested, lists),
            Some(OpResponse::ResponsePut(_)) | None => {}
        }
    }
}

impl World {
    /// Shows a deferred response to the observer now, and schedules its sending to the caller.
    pub(crate) fn deferred(
        &mut self,
        id: MemberId,
        request: RequestId,
        deferred: Deferred,
    ) -> Result<(), Failure> {
        match complete(&deferred) {
            Ok(response) => self.observe(request, &Ok(response))?,
            Err(error) => self.unreadable(id, error.to_string())?,
        }
        if let Some(waiter) = self.clients.waiting.get_mut(&(id, Waits::Request(request)))
            && let Waiter::Call(operation) = *waiter
        {
            *waiter = Waiter::Deferred(operation, deferred);
            let at = self.now() + within(&mut self.rng, SEND_DELAY_MAX);
            self.plan_client(at, Event::SendRows(id, request));
        }
        Ok(())
    }

    /// Answers with the rows, unless the member has exited.
    pub(super) fn send_rows(&mut self, id: MemberId, request: RequestId) -> Result<(), Failure> {
        let waiter = self.clients.waiting.remove(&(id, Waits::Request(request)));
        let Some(Waiter::Deferred(operation, mut deferred)) = waiter else { return Ok(()) };
        let view = self.member(id).map(|member| member.shared().view());
        let is_pinned = view.is_some_and(|view| !deferred.1.source.follow(&view));
        self.coverage.add_if(is_pinned, Mark::RowsSentAfterCompaction);
        let began = self.history.operations[operation].invoked;
        match complete(&deferred) {
            Ok(response) => {
                self.coverage.add(Mark::RowsDeferred);
                self.answer(operation, Outcome::Answered(response));
                Ok(())
            }
            // Pinned rows are still read from the corrupt file that a snapshot has replaced.
            Err(ReadError::Damaged(damage)) if is_pinned && self.was_repaired_since(id, began) => {
                let by = Finder::Reader(damage.generation());
                self.input(id, Input::Damaged { by, what: damage.to_string() })
            }
            Err(error) => self.unreadable(id, error.to_string()),
        }
    }
}
