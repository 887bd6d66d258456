//! Range reads in key order with a bounded amount of work, and cost estimates for reads.
//!
//! *Absent.* Sorting, filters and `count_only` in bounded reads. Long responses use `selection`.

use bytes::Bytes;
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::range_request::SortTarget;

use super::count;
use super::index::{self, VISIT_MAX};
use super::key_index::Found;
use super::range::{Order, Plan, RangeSummary, has_filters, make_or_strip, stored};
use super::view::View;
use crate::backend::Reader;
use crate::error::ReadError;

/// The typical length of a Kubernetes key.
const KEY_BYTES_USUAL: usize = 64;

/// Reading this many bytes of a row costs about as much as selecting one key.
const BYTES_PER_KEY_COST: usize = 256;

/// The size that cost estimates assume for a row whose length the index does not know.
const UNKNOWN_ROW_BYTES: usize = 16 * 1024;

/// The result of one visit of the index: the concatenated keys and their index entries.
#[derive(Default)]
struct Visited {
    keys: Vec<u8>,
    /// Each key's end offset in `keys`, and its index entry.
    found: Vec<(usize, Found)>,
}

impl Visited {
    /// Preallocates space for `keys` keys of typical length.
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

/// Produces the rows of a read, either from the database or from the index alone.
struct Rows<'a> {
    reader: Reader<'a>,
    from_index: bool,
    made: Vec<u8>,
}

impl Rows<'_> {
    /// The length of a row, if it is known without reading the row.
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

    /// Whether a range request matches more than `rows` rows. Reads only the index.
    pub fn has_more_rows(&self, request: &RangeRequest, rows: usize) -> Result<bool, ReadError> {
        let plan = Plan::new(request, self.read_at(request.revision)?);
        if plan.limit.is_some_and(|limit| limit <= rows) {
            return Ok(false);
        }
        Ok(count::skip(&self.core.index, &request.key, plan.end, plan.at, rows + 1)?.keys > rows)
    }

    /// Estimates the cost of selecting a request's rows, in units of keys visited. Rows that must
    /// be read count by their size. The estimate stops at about `max` and reads only the index.
    pub fn selection_cost(&self, request: &RangeRequest, max: usize) -> Result<usize, ReadError> {
        let plan = Plan::new(request, self.read_at(request.revision)?);
        if request.count_only || request.range_end.is_empty() {
            return Ok(1);
        }
        let stops_at_limit = plan.order == Order::ByKey && !has_filters(request);
        let keys_max = plan.limit.filter(|_| stops_at_limit).map_or(max, |limit| limit.min(max));
        let keys = count::skip(&self.core.index, &request.key, plan.end, plan.at, keys_max)?.keys;
        let by_value = request.sort_target == SortTarget::Value as i32;
        let may_read_rows = by_value || plan.from_index;
        if keys >= max || !may_read_rows {
            return Ok(keys);
        }
        let (mut cost, mut left) = (keys, keys);
        index::visit(&self.core.index, &request.key, plan.end, plan.at, |key, found| {
            if by_value || found.is_leased {
                cost += found.row_bytes(key).unwrap_or(UNKNOWN_ROW_BYTES) / BYTES_PER_KEY_COST;
            }
            left = left.saturating_sub(1);
            left > 0 && cost < max
        })?;
        Ok(cost)
    }

    /// The length of the row that a single-key request returns, if the index knows it.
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

    /// Executes a read in key order if it returns at most `max_rows` rows and no row starts after
    /// `max_bytes`. Otherwise returns `None`, and the caller must discard the rows given to `sink`.
    pub fn short_range(
        &self,
        request: &RangeRequest,
        max_rows: usize,
        max_bytes: usize,
        sink: &mut dyn FnMut(&[u8]),
    ) -> Result<Option<RangeSummary>, ReadError> {
        let plan = Plan::new(request, self.read_at(request.revision)?);
        let wanted = max_rows.max(1).min(plan.limit.unwrap_or(usize::MAX));
        let (mut sent, mut sent_bytes) = (0, 0);
        let mut rows = self.rows(&plan);
        let mut from: Option<Box<[u8]>> = None;
        loop {
            let start = from.as_deref().unwrap_or(&request.key);
            // Fetch one extra key to learn whether more keys follow.
            let room = wanted.saturating_sub(sent).saturating_add(1).min(VISIT_MAX);
            let mut visited = Visited::with_capacity(room);
            let (mut bytes, mut next) = (sent_bytes, None);
            index::visit(&self.core.index, start, plan.end, plan.at, |key, found| {
                if visited.found.len() == room || (bytes >= max_bytes && bytes > sent_bytes) {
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
                // Count only at the newest revision. An old one may need thousands of key visits.
                if plan.limit == Some(sent) && request.revision <= 0 {
                    let count = sent as i64 + self.count_from(key, plan.end, plan.at)?;
                    return Ok(Some(RangeSummary { count, more: true }));
                }
                if sent >= wanted || (sent > 0 && sent_bytes >= max_bytes) {
                    return Ok(None);
                }
                sent += 1;
                sent_bytes += rows.read(key, found, |row| {
                    sink(row);
                    row.len()
                })?;
            }
            match next {
                Some(key) => from = Some(key),
                None => return Ok(Some(RangeSummary { count: sent as i64, more: false })),
            }
        }
    }
}
