//! Range reads: sorting, limits, filters and counts.
//!
//! ```text
//!  index ──(revisions of one hold of the lock)──► rows ──► sink         key order: streamed
//!  index ──(revisions, the best so far)──► sort, cut ──► rows ──► sink  any other order: `sort`
//!  either of them ──(revisions and lengths of rows)──► `selection`      long responses
//! ```
//!
//! *Invariants.*
//! 1. A stored row reaches the sink as its stored bytes, so the sink makes the only copy.
//! 2. The index has every field that filters and sorts use, except values. So rows that are not
//!    returned are not read.
//! 3. After an error, the rows already given to the sink must be discarded.
//! 4. A keys-only read omits only the values. It reads the rows only of keys that have had a lease.
//!
//! *Contract.* `server/etcdserver/txn/range.go` and `rangeKeys` in
//! `server/storage/mvcc/kvstore_txn.go` of etcd v3.7. As there, a sort target without a sort order
//! applies the limit before sorting. etcd's sort is unstable beyond twelve elements; here ties stay
//! in key order. Keys-only reads include leases, as in etcd up to v3.6.

use base::Revision;
use bytes::Bytes;
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};

use super::chunk::Totals;
use super::count;
use super::index::{self, End};
use super::key_index::Found;
use super::revision::RevKey;
use super::row::Parts;
use super::view::View;
use crate::backend::Reader;
use crate::error::{Damage, ReadError};

/// The fields of a range response other than its rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RangeSummary {
    /// The number of keys in the range, ignoring the limit and the filters.
    pub count: i64,
    /// Whether the limit cut off further rows.
    pub more: bool,
}

/// A row to return: either its stored bytes, or bytes encoded for this response.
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

/// A callback that receives each row of a response with the row's revision.
pub(super) type Sink<'a> = dyn FnMut(RevKey, Answer<'_>) -> Result<(), ReadError> + 'a;

/// A range request, analyzed into how it will be executed.
#[derive(Clone, Copy)]
pub(super) struct Plan<'a> {
    pub(super) request: &'a RangeRequest,
    pub(super) end: End<'a>,
    pub(super) at: Revision,
    /// Whether rows are built from the index where possible, which a keys-only read allows.
    pub(super) from_index: bool,
    /// Whether to skip reading a stored row if the index knows its length.
    pub(super) skips_rows: bool,
    /// The maximum number of rows, if the request has a limit.
    pub(super) limit: Option<usize>,
    pub(super) order: Order,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// Ascending key order, which is the order of the index.
    ByKey,
    Sorted {
        target: i32,
        descend: bool,
        /// Whether only the first `limit + 1` keys are sorted.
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
            order,
        }
    }

    /// Whether the filters certainly reject all keys of a group or chunk. The create and mod
    /// revisions of its keys lie between its oldest and its newest revision.
    pub(super) fn excludes(&self, totals: Totals) -> bool {
        let request = self.request;
        let is_above = |max: i64| max != 0 && totals.oldest().0 > max;
        totals.newest().0 < request.min_mod_revision.max(request.min_create_revision)
            || is_above(request.max_mod_revision)
            || is_above(request.max_create_revision)
    }

    /// Whether the response is the stored row of one key, if that exists.
    fn is_plain_get(&self) -> bool {
        self.end == End::Single
            && !(self.from_index || self.skips_rows || has_filters(self.request))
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

/// Encodes a row without value and lease, using only the index.
fn make(key: &[u8], found: &Found, out: &mut Vec<u8>) {
    found.known_parts(key).write(out);
}

pub(super) fn stored(reader: &mut Reader<'_>, at: RevKey) -> Result<Bytes, ReadError> {
    reader.row(at)?.ok_or_else(|| Damage::RowMissing(at).into())
}

/// Encodes a row without its value. Reads the stored row only if the key may have a lease.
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

/// A row that was found while the index lock was held, to be delivered after it is released.
enum Row {
    Stored(RevKey),
    /// A stored row that is returned without its value.
    Stripped(RevKey),
    /// A row encoded from the index, with its end offset in `Piece::made`.
    Made(RevKey, usize),
    /// A stored row of known length that is not read.
    Unread(RevKey, usize),
}

/// The rows found while the index lock was held once.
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

    /// Reads the collected rows, passes them to `sink`, and empties the piece.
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
    /// Executes a range request and passes the encoded rows to `sink` in order. Each row is
    /// borrowed from storage, so the sink makes the only copy.
    ///
    /// # Errors
    /// After an error, discard the rows given to `sink`. [`ReadError::Compacted`] is also returned
    /// if a compaction beyond this view's revision started meanwhile. A read of the newest revision
    /// can then be retried on a newer view.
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
            Order::ByKey if plan.is_plain_get() => self.plain_get(plan, sink),
            Order::ByKey => self.in_key_order(plan, sink),
            Order::Sorted { target, descend, limit_first } => {
                self.sorted(plan, target, descend, limit_first, sink)
            }
        }
    }

    /// Counts the keys in a range that exist at revision `at`.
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

    /// Counts a page's `rows` keys from `first` plus all keys from `next` onwards. At an old
    /// revision, reuses the count that the previous page cached.
    pub(super) fn count_page_and_rest(
        &self,
        plan: &Plan<'_>,
        first: &[u8],
        rows: i64,
        next: &[u8],
    ) -> Result<i64, ReadError> {
        // Do not cache the newest revision: it is cheap to count, and a transaction may change it.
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

    fn plain_get(&self, plan: &Plan<'_>, sink: &mut Sink<'_>) -> Result<RangeSummary, ReadError> {
        let mut put = None;
        self.visit_piece(plan, &plan.request.key, |_, found| {
            put = Some(found.modified);
            false
        })?;
        let Some(at) = put else { return Ok(RangeSummary::default()) };
        sink(at, Answer::Stored(self.existing_row(at)?))?;
        Ok(RangeSummary { count: 1, more: false })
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
            // Read the rows only after the index's lock is released, or a slow disk would block the
            // writer.
            piece.flush(&mut reader, sink)?;
            if let Some(rest) = rest {
                // The page is full, so the remaining keys only need to be counted.
                let count = self.count_page_and_rest(plan, &first, count, &rest)?;
                return Ok(RangeSummary { count, more: true });
            }
            match next {
                Some(key) => from = Some(key),
                None => break,
            }
        }
        let more = plan.limit.is_some_and(|limit| passed > limit);
        if is_filtered {
            // The visit may have stopped early or skipped keys, so count the range separately.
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
        let excludes = |totals| plan.excludes(totals);
        Ok(index::visit_once(&self.core.index, from, plan.end, plan.at, excludes, show)?)
    }
}
