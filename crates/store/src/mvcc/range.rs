//! Reads of intervals of keys: order, limits, filters, counts, and chunks.
//!
//! ```text
//!  index ──(revisions of one hold of the lock)──► rows ──► sink         key order: streamed
//!  index ──(revisions, the best so far)──► sort, cut ──► rows ──► sink  any other order: `sort`
//!  either of them ──(revisions and lengths of rows)──► `selection`      long responses
//! ```
//!
//! *Invariants.*
//! 1. A stored row reaches the sink as the bytes it is stored as: it is copied by the sink, once.
//! 2. What a request filters and sorts by, save values, is in the index; rows that are not
//!    answered are not read.
//! 3. On an error, what the sink was given is void.
//! 4. A read of keys alone leaves out the values and nothing else. Only of keys that have, or had,
//!    a lease is the row read for it.
//!
//! *Contract.* `server/etcdserver/txn/range.go` and `rangeKeys` of
//! `server/storage/mvcc/kvstore_txn.go` of etcd v3.7, the limit that is applied before a
//! sort by anything but keys without an order included. Its sort is not stable beyond twelve
//! elements; ours keeps ties in key order. Up to v3.6 keys alone had their leases, as here.

use base::Revision;
use bytes::Bytes;
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};

use super::count;
use super::index::{self, End};
use super::key_index::Found;
use super::revision::RevKey;
use super::row::Parts;
use super::view::View;
use crate::backend::Reader;
use crate::error::{Damage, ReadError};

/// What a read says beside its rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RangeSummary {
    /// How many keys the interval holds, whatever limit and filters say.
    pub count: i64,
    /// The limit cut rows off.
    pub more: bool,
}

/// A row on its way out: as it is stored, or made from the index.
pub(super) enum Answer<'a> {
    Stored(Bytes),
    Made(&'a [u8]),
    /// The length of a stored row that [`Plan::skips_rows`] has left unread.
    Unread(usize),
}

impl AsRef<[u8]> for Answer<'_> {
    fn as_ref(&self) -> &[u8] {
        match self {
            Self::Stored(bytes) => bytes,
            Self::Made(bytes) => bytes,
            Self::Unread(_) => &[],
        }
    }
}

/// Takes each row with its revision.
pub(super) type Sink<'a> = dyn FnMut(RevKey, Answer<'_>) -> Result<(), ReadError> + 'a;

/// A request, understood.
#[derive(Clone, Copy)]
pub(super) struct Plan<'a> {
    pub(super) request: &'a RangeRequest,
    pub(super) end: End<'a>,
    pub(super) at: Revision,
    /// Rows are made from the index, as far as it knows what is in them.
    pub(super) from_index: bool,
    /// Stored rows are not read if the index knows their length.
    pub(super) skips_rows: bool,
    /// The limit, when there is one.
    pub(super) limit: Option<usize>,
    /// Keys that have not changed since are filtered out.
    pub(super) since: Revision,
    pub(super) order: Order,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// As the index has them.
    ByKey,
    Sorted {
        target: i32,
        descend: bool,
        /// Only the first `limit + 1` keys take part.
        limit_first: bool,
    },
}

impl<'a> Plan<'a> {
    pub(super) fn new(request: &'a RangeRequest, at: Revision) -> Self {
        let by_key = request.sort_target == SortTarget::Key as i32;
        let by_value = request.sort_target == SortTarget::Value as i32;
        let unordered = request.sort_order == SortOrder::None as i32;
        let filtered = has_filters(request);
        let order = if by_key && (unordered || request.sort_order == SortOrder::Ascend as i32) {
            Order::ByKey
        } else {
            Order::Sorted {
                target: request.sort_target,
                descend: request.sort_order == SortOrder::Descend as i32,
                limit_first: unordered && !filtered,
            }
        };
        Self {
            request,
            end: End::of(&request.range_end),
            at,
            from_index: request.keys_only && !by_value,
            skips_rows: false,
            limit: usize::try_from(request.limit).ok().filter(|limit| *limit > 0),
            // A key was created no later than it was changed.
            since: Revision(request.min_mod_revision.max(request.min_create_revision)),
            order,
        }
    }

    pub(super) fn passes(&self, found: &Found) -> bool {
        let (request, modified, create) = (self.request, found.modified.main.0, found.create.0);
        let within = |min: i64, max: i64, revision: i64| {
            (min == 0 || revision >= min) && (max == 0 || revision <= max)
        };
        within(request.min_mod_revision, request.max_mod_revision, modified)
            && within(request.min_create_revision, request.max_create_revision, create)
    }
}

pub(super) fn has_filters(request: &RangeRequest) -> bool {
    request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0
}

/// Encodes what the index knows of a key.
fn make(key: &[u8], found: &Found, out: &mut Vec<u8>) {
    found.known_parts(key).write(out);
}

pub(super) fn stored(reader: &mut Reader<'_>, at: RevKey) -> Result<Bytes, ReadError> {
    reader.row(at)?.ok_or_else(|| Damage::RowMissing(at).into())
}

/// Encodes a key without its value, reading its row if there is more to it than the index knows.
pub(super) fn make_or_strip(
    reader: &mut Reader<'_>,
    key: &[u8],
    found: &Found,
    out: &mut Vec<u8>,
) -> Result<(), ReadError> {
    if found.is_leased {
        return strip(reader, found.modified, out);
    }
    make(key, found, out);
    Ok(())
}

/// Encodes a stored row without its value.
pub(super) fn strip(
    reader: &mut Reader<'_>,
    at: RevKey,
    out: &mut Vec<u8>,
) -> Result<(), ReadError> {
    let row = stored(reader, at)?;
    let parts = Parts::read(&row).ok_or(Damage::RowMalformed(at))?;
    Parts { value: &[], ..parts }.write(out);
    Ok(())
}

/// A row that one hold of the index's lock brought.
enum Row {
    Stored(RevKey),
    /// Stored, and to be answered without its value.
    Stripped(RevKey),
    /// Made already, up to this place.
    Made(RevKey, usize),
    /// Stored with this length, and not to be read.
    Unread(RevKey, usize),
}

/// What one hold of the index's lock brought.
#[derive(Default)]
struct Piece {
    rows: Vec<Row>,
    made: Vec<u8>,
}

impl Piece {
    fn add(&mut self, plan: &Plan<'_>, key: &[u8], found: &Found) {
        self.rows.push(match (plan.from_index, found.is_leased) {
            (false, _) => match plan.skips_rows.then(|| found.row_bytes(key)).flatten() {
                Some(bytes) => Row::Unread(found.modified, bytes),
                None => Row::Stored(found.modified),
            },
            (true, true) => Row::Stripped(found.modified),
            (true, false) => {
                make(key, found, &mut self.made);
                Row::Made(found.modified, self.made.len())
            }
        });
    }

    /// Hands the rows over and starts anew.
    fn flush(&mut self, reader: &mut Reader<'_>, sink: &mut Sink<'_>) -> Result<(), ReadError> {
        let (mut start, mut stripped) = (0, Vec::new());
        if self.rows.len() > 1 {
            reader.expect(self.rows.iter().filter_map(|row| match row {
                Row::Stored(at) | Row::Stripped(at) => Some(*at),
                Row::Made(..) | Row::Unread(..) => None,
            }));
        }
        for row in self.rows.drain(..) {
            match row {
                Row::Stored(at) => sink(at, Answer::Stored(stored(reader, at)?))?,
                Row::Stripped(at) => {
                    stripped.clear();
                    strip(reader, at, &mut stripped)?;
                    sink(at, Answer::Made(&stripped))?;
                }
                Row::Unread(at, bytes) => sink(at, Answer::Unread(bytes))?,
                Row::Made(at, end) => {
                    sink(at, Answer::Made(&self.made[start..end]))?;
                    start = end;
                }
            }
        }
        self.made.clear();
        Ok(())
    }
}

impl View {
    /// Answers a read: rows go to `sink`, encoded, in order. Each is borrowed from where it is
    /// stored: the sink's copy is the only one.
    ///
    /// # Errors
    /// What the sink was given is void then. [`ReadError::Compacted`] also when a compaction
    /// above this view's revision began meanwhile: a read of the newest revision may then be
    /// asked of a newer view.
    pub fn range(
        &self,
        request: &RangeRequest,
        sink: &mut dyn FnMut(&[u8]),
    ) -> Result<RangeSummary, ReadError> {
        self.answers(request, &mut |_, answer| {
            sink(answer.as_ref());
            Ok(())
        })
    }

    pub(super) fn answers(
        &self,
        request: &RangeRequest,
        sink: &mut Sink<'_>,
    ) -> Result<RangeSummary, ReadError> {
        self.execute(&Plan::new(request, self.read_at(request.revision)?), sink)
    }

    pub(super) fn execute(
        &self,
        plan: &Plan<'_>,
        sink: &mut Sink<'_>,
    ) -> Result<RangeSummary, ReadError> {
        let request = plan.request;
        if request.count_only {
            let count = self.count(&request.key, &request.range_end, plan.at)?;
            return Ok(RangeSummary { count, more: false });
        }
        match plan.order {
            Order::ByKey => self.in_key_order(plan, sink),
            Order::Sorted { target, descend, limit_first } => {
                self.sorted(plan, target, descend, limit_first, sink)
            }
        }
    }

    /// How many keys of the interval exist at `at`.
    pub fn count(&self, key: &[u8], range_end: &[u8], at: Revision) -> Result<i64, ReadError> {
        self.count_from(key, End::of(range_end), at)
    }

    pub(super) fn count_from(
        &self,
        key: &[u8],
        end: End<'_>,
        at: Revision,
    ) -> Result<i64, ReadError> {
        Ok(count::count(&self.core.index, key, end, at)? as i64)
    }

    /// How many keys a page and what follows it hold: `rows` keys from `first` on, and those from
    /// `next` on. After another page of an old revision, only its rows are subtracted.
    pub(super) fn count_behind(
        &self,
        plan: &Plan<'_>,
        first: &[u8],
        rows: i64,
        next: &[u8],
    ) -> Result<i64, ReadError> {
        // The newest one is counted by totals, and a transaction may yet change its own.
        let pages = (plan.at < self.revision()).then_some(&self.core.pages);
        let end = &plan.request.range_end;
        let count = match pages.and_then(|pages| pages.count_from(plan.at, first, end)) {
            Some(count) => count,
            None => rows + self.count_from(next, plan.end, plan.at)?,
        };
        if let Some(pages) = pages {
            pages.note(plan.at, next, end, count - rows);
        }
        Ok(count)
    }

    fn in_key_order(
        &self,
        plan: &Plan<'_>,
        sink: &mut Sink<'_>,
    ) -> Result<RangeSummary, ReadError> {
        let mut reader = self.tables.reader();
        let mut piece = Piece::default();
        let is_filtered = has_filters(plan.request);
        let (mut count, mut passed) = (0, 0);
        let mut first: Box<[u8]> = Box::default();
        let mut from: Option<Box<[u8]>> = None;
        loop {
            let start = from.as_deref().unwrap_or(&plan.request.key);
            let mut rest: Option<Box<[u8]>> = None;
            let next = self.visit_piece(plan, start, |key, found| {
                let is_full = plan.limit.is_some_and(|limit| passed >= limit);
                if is_full && !is_filtered {
                    rest = Some(key.into());
                    return false;
                }
                count += 1;
                if plan.limit.is_some() && count == 1 {
                    first = key.into();
                }
                if plan.passes(&found) {
                    passed += 1;
                    if is_full {
                        return false;
                    }
                    piece.add(plan, key, &found);
                }
                true
            })?;
            piece.flush(&mut reader, sink)?;
            if let Some(rest) = rest {
                // Of the keys after a full page only the number is asked for.
                let count = self.count_behind(plan, &first, count, &rest)?;
                return Ok(RangeSummary { count, more: true });
            }
            match next {
                Some(key) => from = Some(key),
                None => break,
            }
        }
        let more = plan.limit.is_some_and(|limit| passed > limit);
        if more || plan.since > Revision(0) {
            // Not all keys were seen.
            count = self.count_from(&plan.request.key, plan.end, plan.at)?;
        }
        Ok(RangeSummary { count, more })
    }

    pub(super) fn visit_piece(
        &self,
        plan: &Plan<'_>,
        from: &[u8],
        show: impl FnMut(&[u8], Found) -> bool,
    ) -> Result<Option<Box<[u8]>>, ReadError> {
        if plan.end == End::Single {
            index::visit(&self.core.index, from, plan.end, plan.at, show)?;
            return Ok(None);
        }
        self.report_progress();
        Ok(index::visit_once(&self.core.index, from, plan.end, plan.at, plan.since, show)?)
    }
}
