//! Lists the changes of one key, newest first.
//!
//! *Invariants.* A page never ends within a revision, because the next page is named by a revision.

use base::Revision;
use bytes::Bytes;
use grpc::Status;
use keyspace::{HISTORY_PAGE_ITEMS, PAGE_BYTES_MAX, page_items};
use node::requests::Rejected;
use proto::etcdserverpb::ResponseHeader;
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use proto::quorate::v1::{HistoryRequest, HistoryResponse};
use store::auth::Readable;
use store::{Damage, ReadError, RevKey, View};

use super::Job;

/// The most changes that one step takes from the index, unless one revision has more.
const STEP_CHANGES: usize = 64;

pub(in crate::protocols::services) struct History {
    key: Bytes,
    limit: usize,
    /// The newest revision that the page does not cover yet.
    upto: Revision,
    page_bytes: usize,
    page: HistoryResponse,
}

impl Job for History {
    type Request = HistoryRequest;
    type Response = HistoryResponse;

    /// The request's own revision only bounds the list. It may precede the compaction, which
    /// retains one older version of the key.
    fn revision(_: &HistoryRequest) -> i64 {
        0
    }

    fn start(request: &HistoryRequest, _: &Readable, at: Revision) -> Result<Self, Status> {
        if request.revision > at.get() {
            return Err(Rejected::FutureRevision.into());
        }
        Ok(Self {
            key: request.key.clone(),
            limit: page_items(request.limit, HISTORY_PAGE_ITEMS),
            upto: if request.revision > 0 { Revision(request.revision) } else { at },
            page_bytes: 0,
            page: HistoryResponse::default(),
        })
    }

    fn step(&mut self, view: &View) -> Result<bool, ReadError> {
        self.page.compact_revision = view.compact_revision().get().max(0);
        let changes = self.next_changes(view)?;
        for revision in changes.chunk_by(|(one, _), (other, _)| one.main == other.main) {
            let main = revision[0].0.main;
            if self.page.events.len() >= self.limit || self.page_bytes >= PAGE_BYTES_MAX {
                self.page.next = main.get();
                return Ok(true);
            }
            for (at, is_deletion) in revision {
                self.add(view, *at, *is_deletion)?;
            }
            self.upto = Revision(main.get() - 1);
        }
        Ok(changes.is_empty())
    }

    fn finish(self, header: ResponseHeader) -> Result<HistoryResponse, Status> {
        Ok(HistoryResponse { header: Some(header), ..self.page })
    }
}

impl History {
    /// The next changes, in whole revisions.
    fn next_changes(&self, view: &View) -> Result<Vec<(RevKey, bool)>, ReadError> {
        let mut limit = STEP_CHANGES;
        loop {
            let mut changes = view.key_changes(&self.key, self.upto, limit)?;
            let Some(&(last, _)) = changes.get(limit - 1) else { return Ok(changes) };
            changes.retain(|(at, _)| at.main > last.main);
            if !changes.is_empty() {
                return Ok(changes);
            }
            limit *= 2;
        }
    }

    fn add(&mut self, view: &View, at: RevKey, is_deletion: bool) -> Result<(), ReadError> {
        let (kind, row) = if is_deletion {
            let (key, mod_revision) = (self.key.clone(), at.main.get());
            (EventType::Delete, KeyValue { key, mod_revision, ..KeyValue::default() })
        } else {
            // Copy the row, so that it does not keep a larger buffer of the database alive.
            let row = proto::decode(&view.existing_row(at)?[..]);
            (EventType::Put, row.map_err(|_| Damage::RowMalformed(at))?)
        };
        self.page_bytes += row.key.len() + row.value.len();
        self.page.events.push(Event { r#type: kind.into(), kv: Some(row), prev_kv: None });
        Ok(())
    }
}
