//! Reads in key order that stop after a bounded amount of work, and estimates of that work.
//!
//! *Invariants.* All chunks of a read are read at one revision: ask for it, or use the same view.
//!
//! *Absent.* Order, filters and `count_only` in chunks. Long responses use `selection`.

use bytes::Bytes;
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::range_request::SortTarget;

use super::count;
use super::index::{self, VISIT_MAX};
use super::key_index::Found;
use super::range::{Order, Plan, has_filters, make_or_strip, stored};
use super::view::View;
use crate::backend::Reader;
use crate::error::ReadError;

/// About the length of a key of Kubernetes.
const KEY_BYTES_USUAL: usize = 64;

/// Reading this many bytes of a row costs about as much as selecting one key.
const BYTES_PER_KEY_COST: usize = 256;

/// What an estimate assumes for a row whose length the index does not know.
const UNKNOWN_ROW_BYTES: usize = 16 * 1024;

/// Where a chunked read goes on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resume {
    /// The first key that may be next.
    key: Box<[u8]>,
    /// Rows answered so far.
    rows: i64,
    /// The first of them, if there is a limit.
    first: Box<[u8]>,
}

/// One chunk of a long read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeChunk {
    /// Rows given to the sink.
    pub rows: usize,
    /// Their bytes.
    pub bytes: usize,
    /// Where to go on; `None` at the end.
    pub resume: Option<Resume>,
    /// At the end: the limit cut rows off.
    pub more: bool,
    /// Then it was a page.
    page: Option<Page>,
}

/// The keys of a read that its limit cut off.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Page {
    first: Box<[u8]>,
    rows: i64,
    /// The first key behind them.
    next: Box<[u8]>,
}

/// What one visit of the index brought: keys, one behind the other, and what is known of each.
#[derive(Default)]
struct Visited {
    keys: Vec<u8>,
    /// With the place where its key ends.
    found: Vec<(usize, Found)>,
}

impl Visited {
    /// With room for so many keys of a usual length.
    fn with_capacity(keys: usize) -> Self {
        Self { keys: Vec::with_capacity(keys * KEY_BYTES_USUAL), found: Vec::with_capacity(keys) }
    }

    fn push(&mut self, key: &[u8], found: Found) {
        self.keys.extend_from_slice(key);
        self.found.push((self.keys.len(), found));
    }

    fn iter(&self) -> impl Iterator<Item = (&[u8], &Found)> {
        let mut start = 0;
        self.found.iter().map(move |(end, found)| {
            let key = &self.keys[start..*end];
            start = *end;
            (key, found)
        })
    }
}

/// Reads rows as a plan has them.
struct Rows<'a> {
    reader: Reader<'a>,
    from_index: bool,
    made: Vec<u8>,
}

impl Rows<'_> {
    /// The bytes of a row, if they are known without it.
    fn known_bytes(&self, key: &[u8], found: &Found) -> Option<usize> {
        match (self.from_index, found.is_leased) {
            (false, _) => found.row_bytes(key),
            (true, false) => Some(found.known_bytes(key)),
            (true, true) => None,
        }
    }

    fn read<T>(
        &mut self,
        key: &[u8],
        found: &Found,
        show: impl FnOnce(&[u8]) -> T,
    ) -> Result<T, ReadError> {
        let stored: Bytes;
        let row = if self.from_index {
            self.made.clear();
            make_or_strip(&mut self.reader, key, found, &mut self.made)?;
            &self.made[..]
        } else {
            stored = self::stored(&mut self.reader, found.modified)?;
            &stored
        };
        debug_assert!(
            self.known_bytes(key, found).is_none_or(|known| known == row.len()),
            "the index knows the length of {}",
            key.escape_ascii()
        );
        Ok(show(row))
    }
}

impl View {
    fn rows(&self, plan: &Plan<'_>) -> Rows<'_> {
        Rows { reader: self.tables.reader(), from_index: plan.from_index, made: Vec::new() }
    }

    /// Whether a read has more than so many rows; none of them is read.
    pub fn has_more_rows(&self, request: &RangeRequest, rows: usize) -> Result<bool, ReadError> {
        let plan = Plan::new(request, self.read_at(request.revision)?);
        if plan.limit.is_some_and(|limit| limit <= rows) {
            return Ok(false);
        }
        Ok(count::skip(&self.core.index, &request.key, plan.end, plan.at, rows + 1)?.keys > rows)
    }

    /// Estimates the work of selecting the rows of a read, in keys that are visited. Rows that have
    /// to be read count by their size. The estimate stops at about `max`, and reads no row.
    pub fn selection_cost(&self, request: &RangeRequest, max: usize) -> Result<usize, ReadError> {
        let plan = Plan::new(request, self.read_at(request.revision)?);
        if request.count_only || request.range_end.is_empty() {
            return Ok(1);
        }
        let stops_at_limit = plan.order == Order::ByKey && !has_filters(request);
        let keys_max = plan.limit.filter(|_| stops_at_limit).map_or(max, |limit| limit.min(max));
        let keys = count::skip(&self.core.index, &request.key, plan.end, plan.at, keys_max)?.keys;
        let by_value = request.sort_target == SortTarget::Value as i32;
        let may_read_rows = by_value || plan.from_index || plan.at < self.revision();
        if keys >= max || !may_read_rows {
            return Ok(keys);
        }
        let (mut cost, mut left) = (keys, keys);
        index::visit(&self.core.index, &request.key, plan.end, plan.at, |key, found| {
            let bytes = found.row_bytes(key);
            if by_value || if plan.from_index { found.is_leased } else { bytes.is_none() } {
                cost += bytes.unwrap_or(UNKNOWN_ROW_BYTES) / BYTES_PER_KEY_COST;
            }
            left = left.saturating_sub(1);
            left > 0 && cost < max
        })?;
        Ok(cost)
    }

    /// The bytes of the row that a read of a single key has, if the index knows them.
    pub fn single_row_bytes(&self, request: &RangeRequest) -> Option<usize> {
        if !request.range_end.is_empty() {
            return None;
        }
        let plan = Plan::new(request, self.read_at(request.revision).ok()?);
        let mut bytes = Some(0);
        let visited = self.visit_piece(&plan, &request.key, |key, found| {
            bytes = found.row_bytes(key);
            true
        });
        visited.ok().and(bytes)
    }

    /// Answers the next piece of a read: at most `max_rows` rows, and none begun after `max_bytes`.
    pub fn range_chunk(
        &self,
        request: &RangeRequest,
        resume: Option<&Resume>,
        max_rows: usize,
        max_bytes: usize,
        sink: &mut dyn FnMut(&[u8]),
    ) -> Result<RangeChunk, ReadError> {
        let plan = Plan::new(request, self.read_at(request.revision)?);
        let answered = resume.map_or(0, |resume| resume.rows);
        let left = plan.limit.map(|limit| limit.saturating_sub(answered as usize));
        let wanted = max_rows.max(1).min(left.unwrap_or(usize::MAX));
        let mut chunk = RangeChunk::default();
        let mut rows = self.rows(&plan);
        let mut from: Option<Box<[u8]>> = resume.map(|resume| resume.key.clone());
        let mut first = resume.map_or_else(Box::default, |resume| resume.first.clone());
        loop {
            let start = from.as_deref().unwrap_or(&request.key);
            // One key more than is wanted tells whether there are more.
            let room = wanted.saturating_sub(chunk.rows).saturating_add(1).min(VISIT_MAX);
            let mut visited = Visited::with_capacity(room);
            let (mut bytes, mut next) = (chunk.bytes, None);
            index::visit(&self.core.index, start, plan.end, plan.at, |key, found| {
                if visited.found.len() == room || (bytes >= max_bytes && bytes > chunk.bytes) {
                    next = Some(Box::from(key));
                    return false;
                }
                bytes += rows.known_bytes(key, &found).unwrap_or(0);
                visited.push(key, found);
                true
            })?;
            if !plan.from_index {
                rows.reader.expect(visited.found.iter().map(|(_, found)| found.modified));
            }
            for (key, found) in visited.iter() {
                if plan.limit.is_some() && answered == 0 && chunk.rows == 0 {
                    first = key.into();
                }
                let is_full = chunk.rows >= wanted || (chunk.rows > 0 && chunk.bytes >= max_bytes);
                if is_full {
                    return Ok(chunk.stop(first, key.into(), answered, left));
                }
                chunk.rows += 1;
                chunk.bytes += rows.read(key, found, |row| {
                    sink(row);
                    row.len()
                })?;
            }
            match next {
                Some(key) => from = Some(key),
                None => return Ok(chunk),
            }
        }
    }

    /// How many keys the interval of a read holds whose last chunk was cut off by the limit.
    pub fn count_page(&self, request: &RangeRequest, chunk: &RangeChunk) -> Result<i64, ReadError> {
        let plan = Plan::new(request, self.read_at(request.revision)?);
        match &chunk.page {
            Some(Page { first, rows, next }) => self.count_behind(&plan, first, *rows, next),
            None => self.count(&request.key, &request.range_end, plan.at),
        }
    }
}

impl RangeChunk {
    /// The chunk is full and `key` is the next: either the limit is reached, or it goes on there.
    fn stop(
        mut self,
        first: Box<[u8]>,
        key: Box<[u8]>,
        answered: i64,
        left: Option<usize>,
    ) -> Self {
        let rows = answered + self.rows as i64;
        if left.is_some_and(|left| self.rows >= left) {
            self.more = true;
            self.page = Some(Page { first, rows, next: key });
        } else {
            self.resume = Some(Resume { key, rows, first });
        }
        self
    }
}
