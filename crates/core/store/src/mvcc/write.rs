//! The write path: executes puts, deletes and transactions, and records their changes.
//!
//! *Invariants.*
//! 1. The changes of one entry share a main revision and have ascending sub revisions. An entry
//!    without changes uses no revision.
//! 2. A row is added to the memtable before the view that shows it is published.
//!
//! *Contract.* `server/storage/mvcc/kvstore_txn.go` and `server/etcdserver/txn` of etcd v3.7.

use base::mutant;
use base::{LeaseId, Revision};
use bytes::Bytes;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    TxnRequest, TxnResponse, response_op::Response,
};
use proto::mvccpb::KeyValue;

use super::deferred::Deferring;
use super::index::{self, End};
use super::key_index::Found;
use super::revision::RevKey;
use super::row::{self, Parts};
use super::sized_rev::Payload;
use super::txn::{self, Path, TxnError, header, response};
use super::view::{Change, View};
use crate::backend::{Memtable, Row};
use crate::error::{ApplyError, Damage, ReadError};
use crate::lease::Lessor;
use crate::operation::Counts;

/// The memory for the keys that a deletion collects at a time, and for the changes that are handed
/// to the watch hub.
const KEYS_BYTES_MAX: usize = 128 << 10;

/// A write transaction in progress: the view that it started from, and its changes so far.
pub(crate) struct Writer<'a> {
    before: &'a View,
    lessor: &'a Lessor,
    table: &'a Memtable,
    /// The first changes, and their size. The others are only in the memtable.
    changes: Vec<Change>,
    changes_bytes: usize,
    /// The number of all changes.
    changed: i64,
    has_caller: bool,
    /// Set if long lists of rows are left out of the response.
    pub(crate) deferring: Option<Deferring>,
    /// The operation counts of the current pass. `counts` has those of the finished passes.
    pass: Counts,
    counts: Counts,
}

impl<'a> Writer<'a> {
    /// Starts a transaction on top of `before` that writes its rows to `table`.
    pub(crate) fn new(before: &'a View, lessor: &'a Lessor, table: &'a Memtable) -> Self {
        let (pass, counts) = (Counts::default(), Counts::default());
        Self {
            before,
            lessor,
            table,
            changes: Vec::new(),
            changes_bytes: 0,
            changed: 0,
            has_caller: true,
            deferring: None,
            pass,
            counts,
        }
    }

    /// The first changes in order, and whether there are more. Empty without a new revision.
    pub(crate) fn into_changes(self) -> (Vec<Change>, bool) {
        let has_more = self.changed > self.changes.len() as i64;
        (self.changes, has_more)
    }

    /// The operations performed so far, even if the request was then rejected.
    pub(crate) fn counts(&self) -> Counts {
        let mut counts = self.counts;
        counts.add(self.pass);
        counts
    }

    /// The store's revision, including this transaction's changes so far.
    pub(crate) fn revision(&self) -> Revision {
        if self.changes.is_empty() { self.before.revision() } else { self.next_revision() }
    }

    fn next_revision(&self) -> Revision {
        self.before.revision().next()
    }

    fn next_key(&self) -> RevKey {
        RevKey::new(self.next_revision(), self.changed)
    }

    /// A view that includes this transaction's changes so far.
    fn view(&self) -> View {
        self.before.within(self.revision())
    }

    fn found(&self, key: &[u8]) -> Option<Found> {
        self.before.core.index.read().get(key, self.revision())
    }

    fn row(&self, at: RevKey) -> Result<Bytes, ReadError> {
        self.before.existing_row(at)
    }

    /// Executes a put that is not part of a transaction.
    pub(crate) fn put(&mut self, request: &PutRequest) -> Result<PutResponse, TxnError> {
        let checked = txn::check_put(self.before, self.lessor, request);
        self.pass.ranges += txn::ranges_of_check(request, &checked);
        checked?;
        self.put_checked(request)
    }

    fn put_checked(&mut self, request: &PutRequest) -> Result<PutResponse, TxnError> {
        let wants_row = txn::wants_previous(request);
        // `write` searches the index anyway, so look up the key here only if its row is needed.
        let found = if wants_row { self.found(&request.key) } else { None };
        let previous = match found {
            Some(found) => Some((self.row(found.modified)?, found.modified)),
            None => None,
        };
        let parts = match &previous {
            Some((row, at)) => {
                Some(Parts::read(row).ok_or(Damage::RowMalformed(*at)).map_err(ReadError::from)?)
            }
            None => None,
        };
        let (mut value, mut lease) = (request.value.as_ref(), LeaseId(request.lease));
        if request.ignore_value {
            value = parts.as_ref().ok_or(ApplyError::KeyNotFound)?.value;
        }
        if request.ignore_lease {
            lease = parts.as_ref().ok_or(ApplyError::KeyNotFound)?.lease;
        }
        self.write(&request.key, value, lease);
        self.pass.puts += 1;
        self.pass.put_bytes += (request.key.len() + value.len()) as u64;
        let prev_kv = match &previous {
            Some((row, at)) if request.prev_kv => Some(decode(row, *at)?),
            _ => None,
        };
        Ok(PutResponse { header: Some(header(self.next_revision())), prev_kv })
    }

    fn write(&mut self, key: &[u8], value: &[u8], lease: LeaseId) {
        let at = self.next_key();
        let payload = Payload::of(Some(Parts { value, lease, ..Parts::default() }.row_bytes()));
        let found = {
            let mut index = self.before.core.index.write();
            let found = index.put(key, at, payload);
            // A keys-only read skips the row of an unmarked key, and would omit the lease.
            if lease != LeaseId::default() {
                index.mark_leased(key);
            }
            found
        };
        let (create, version) =
            found.map_or((at.main, 1), |found| (found.create, found.version + 1));
        let parts = Parts { key, create, modified: at.main, version, value, lease };
        let bytes = parts.to_row();
        self.change(at, false, bytes, found);
        if lease != LeaseId::default() {
            self.lessor.attach(lease, key);
        } else if found.is_some_and(|found| found.is_leased) {
            // Otherwise revoking the old lease would delete a key that no longer belongs to it.
            self.lessor.detach(key);
        }
    }

    fn change(&mut self, at: RevKey, tombstone: bool, row: Bytes, found: Option<Found>) {
        let key = row::key_of(&row).unwrap_or_default();
        self.table.push(&key, Row { at, tombstone, bytes: row.clone() });
        let previous = found.map(|found| found.modified);
        self.changed += 1;
        if self.changes_bytes < KEYS_BYTES_MAX {
            self.changes_bytes += size_of::<Change>() + key.len();
            self.changes.push(Change { at, tombstone, key, row, previous });
        }
    }

    /// Deletes the existing keys of a range in key order.
    pub(crate) fn delete_range(
        &mut self,
        request: &DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, TxnError> {
        self.pass.deletes += 1;
        self.pass.ranges += u64::from(request.prev_kv);
        // `defers_previous` comes first, because it must count every deletion. Otherwise the
        // deferred rows of later operations would go to the wrong part of the response.
        let returns_rows = !self.defers_previous(request)? && request.prev_kv;
        let (before, changed_before, mut prev_kvs) = (self.before, self.changed, Vec::new());
        let mut reader = returns_rows.then(|| before.tables.reader());
        let (end, mut last) = (End::of(&request.range_end), None::<Box<[u8]>>);
        loop {
            let (mut keys, mut bytes) = (Vec::<(Box<[u8]>, RevKey)>::new(), 0);
            let from = last.as_deref().unwrap_or(&request.key);
            // Only collect the keys here. Deleting them would deadlock, because `visit` holds the
            // index's lock.
            index::visit(&before.core.index, from, end, self.revision(), |key, found| {
                keys.push((key.into(), found.modified));
                bytes += size_of::<(Box<[u8]>, RevKey)>() + key.len();
                bytes < KEYS_BYTES_MAX
            })
            .map_err(ReadError::from)?;
            for (key, at) in keys {
                if let Some(reader) = &mut reader {
                    let row = reader.row(at).map_err(ReadError::from)?;
                    let row = row.ok_or(Damage::RowMissing(at)).map_err(ReadError::from)?;
                    prev_kvs.push(decode(&row, at)?);
                }
                self.delete(&key);
                last = Some(key);
            }
            if bytes < KEYS_BYTES_MAX {
                break;
            }
        }
        let header = Some(header(self.revision()));
        Ok(DeleteRangeResponse { header, deleted: self.changed - changed_before, prev_kvs })
    }

    /// Counts a deletion, and returns whether its previous values are left out of the response.
    fn defers_previous(&mut self, request: &DeleteRangeRequest) -> Result<bool, ReadError> {
        let view = self.view();
        let Some(deferring) = &mut self.deferring else { return Ok(false) };
        let rows = request.prev_kv.then(|| RangeRequest {
            key: request.key.clone(),
            range_end: request.range_end.clone(),
            ..RangeRequest::default()
        });
        Ok(deferring.operation(&view, rows.as_ref())?.is_some())
    }

    /// Executes a range request inside a transaction.
    fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse, ReadError> {
        if !self.has_caller {
            return Ok(RangeResponse::default());
        }
        let view = self.view();
        if let Some(deferring) = &mut self.deferring
            && let Some(rows) = deferring.operation(&view, Some(request))?
        {
            let (header, summary) = (Some(header(view.revision())), rows.summary);
            let (more, count) = (summary.more, summary.count);
            return Ok(RangeResponse { header, kvs: Vec::new(), more, count });
        }
        txn::range_response(&view, request)
    }

    /// Deletes a key that is attached to a lease, if it exists.
    pub(crate) fn delete_attached(&mut self, key: &[u8]) {
        self.pass.deletes += 1;
        self.delete(key);
    }

    /// Deletes one key, if it exists.
    fn delete(&mut self, key: &[u8]) {
        let at = self.next_key();
        let Some(found) = self.before.core.index.write().delete(key, at) else { return };
        self.change(at, true, row::tombstone(key), Some(found));
        mutant!(DeleteKeepsLease, return);
        // Otherwise revoking the lease would delete a later key of the same name.
        if found.is_leased {
            self.lessor.detach(key);
        }
    }

    /// Executes a transaction atomically. If no client waits for the response, its ranges return
    /// nothing but are still validated, so that all members reject the same transactions.
    pub(crate) fn txn(
        &mut self,
        request: &TxnRequest,
        has_caller: bool,
    ) -> Result<TxnResponse, TxnError> {
        self.has_caller = has_caller;
        // Decide and check everything before the first change. There is no rollback, so a later
        // rejection would leave half a transaction in the index and the memtable.
        let path = Path::decide(self.before, request)?;
        let mut checks = Counts { ranges: path.compares(), ..Counts::default() };
        let checked = path.check(self.before, self.lessor, request, &mut checks.ranges);
        self.counts.add(checks);
        checked?;
        let mut response = self.run(&path, request)?;
        response.header = Some(header(self.revision()));
        Ok(response)
    }

    fn run(&mut self, path: &Path, request: &TxnRequest) -> Result<TxnResponse, TxnError> {
        let ops = path.ops(request);
        let mut nested = path.nested();
        let mut responses = Vec::with_capacity(ops.len());
        for op in ops {
            responses.push(match &op.request {
                Some(Request::RequestRange(range)) => {
                    self.pass.ranges += 1;
                    response(Response::ResponseRange(self.range(range)?))
                }
                Some(Request::RequestPut(put)) => {
                    self.pass.ranges += u64::from(txn::wants_previous(put));
                    response(Response::ResponsePut(self.put_checked(put)?))
                }
                Some(Request::RequestDeleteRange(delete)) => {
                    response(Response::ResponseDeleteRange(self.delete_range(delete)?))
                }
                Some(Request::RequestTxn(request)) => {
                    let path = nested.next().expect("the path covers every nested transaction");
                    response(Response::ResponseTxn(self.run_nested(path, request)?))
                }
                None => Default::default(),
            });
        }
        Ok(TxnResponse { header: None, succeeded: path.succeeded, responses })
    }

    /// Runs a nested transaction along the path chosen before the outer one changed anything.
    fn run_nested(&mut self, path: &Path, request: &TxnRequest) -> Result<TxnResponse, TxnError> {
        let header = Some(header(Revision(0)));
        mutant!(NestedCompareLate, {
            let path = Path::decide(&self.view(), request)?;
            return Ok(TxnResponse { header, ..self.run(&path, request)? });
        });
        Ok(TxnResponse { header, ..self.run(path, request)? })
    }
}

fn decode(row: &Bytes, at: RevKey) -> Result<KeyValue, ReadError> {
    proto::decode(row.clone()).map_err(|_| Damage::RowMalformed(at).into())
}
