//! Range reads in an order other than ascending key order.
//!
//! *Invariants.*
//! 1. With a limit, a sort holds only slightly more keys than it returns. The last keys are found
//!    through the index totals (`count`), and the newest or oldest keys through `ranked`.
//! 2. Only a sort by value holds rows in memory. A sort's memory use is known before it starts.
//!
//! *Contract.* The same as for `range`.

use std::ops::Range;

use base::{Revision, mapped};
use bytes::Bytes;
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::range_request::SortTarget;

use super::chunk::Totals;
use super::count;
use super::index::End;
use super::key_index::Found;
use super::range::{Answer, Order, Plan, RangeSummary, Sink, make_or_strip, stored};
use super::ranked;
use super::row::Parts;
use super::view::View;
use crate::error::{Damage, ReadError};

/// A sort holds twice the limit plus this many candidates before it drops the worst.
const CANDIDATES_MIN: usize = 1024;
/// Like `CANDIDATES_MIN`, for a sort by value, whose candidates hold their rows.
const ROWS_MIN: usize = 4;
/// The factor by which each pass of a descending read visits more keys than the pass before.
const VISIT_GROWTH: usize = 4;

/// A row that may be part of the sorted result.
struct Candidate {
    found: Found,
    /// The row in a sort by value, the key if the row is made from the index, otherwise empty.
    data: Bytes,
    /// The length of the stored row, if the index knows it.
    row_bytes: Option<u32>,
}

impl Candidate {
    fn new(plan: &Plan<'_>, key: &[u8], found: Found) -> Self {
        let data = if plan.from_index { Bytes::copy_from_slice(key) } else { Bytes::new() };
        let row_bytes = found.row_bytes(key).and_then(|bytes| u32::try_from(bytes).ok());
        Self { found, data, row_bytes }
    }
}

/// The candidates that were collected for a sort.
struct Gathered {
    candidates: Vec<Candidate>,
    /// Whether the limit cuts off further rows.
    more: bool,
}

/// Moves the candidates' rows into [`mapped`] blocks once enough bytes have accumulated.
#[derive(Default)]
struct Packer {
    /// The range of candidates seen so far whose rows are not in a block yet.
    loose: Range<usize>,
    /// The total size of the rows in `loose`.
    bytes: usize,
}

impl Packer {
    /// Processes the candidates that were added since the last call.
    fn pack(&mut self, candidates: &mut [Candidate]) {
        while self.loose.end < candidates.len() {
            self.bytes += candidates[self.loose.end].data.len();
            self.loose.end += 1;
            if self.bytes < mapped::HEAP_BYTES_MAX {
                continue;
            }
            let loose = &mut candidates[self.loose.clone()];
            let rows: Vec<&[u8]> = loose.iter().map(|candidate| &candidate.data[..]).collect();
            let mut block = mapped::concat(&rows);
            for candidate in loose {
                candidate.data = block.split_to(candidate.data.len());
            }
            (self.loose.start, self.bytes) = (self.loose.end, 0);
        }
    }
}

/// How many candidates a sort holds before it drops those that its limit cuts off.
fn candidates_max(limit: Option<usize>, by_value: bool) -> usize {
    let spare = if by_value { ROWS_MIN } else { CANDIDATES_MIN };
    limit.map_or(usize::MAX, |limit| limit.saturating_mul(2).saturating_add(spare))
}

impl View {
    /// Whether a range request has a sort that may need a lot of memory.
    pub fn may_sort_much(request: &RangeRequest) -> bool {
        let plan = Plan::new(request, Revision::NEVER);
        let by_value = request.sort_target == SortTarget::Value as i32;
        let are_few = plan.limit.is_some_and(|limit| limit <= CANDIDATES_MIN);
        plan.order != Order::ByKey && !request.count_only && (by_value || !are_few)
    }

    /// Estimates the memory that a request's sort needs besides the response. 0 means negligible.
    pub fn sort_bytes(&self, request: &RangeRequest) -> Result<usize, ReadError> {
        if !Self::may_sort_much(request) {
            return Ok(0);
        }
        let plan = Plan::new(request, self.read_at(request.revision)?);
        let by_value = request.sort_target == SortTarget::Value as i32;
        let held = candidates_max(plan.limit, by_value);
        let keys_max = match (plan.order, plan.limit) {
            (Order::Sorted { limit_first: true, .. }, Some(limit)) => limit.saturating_add(1),
            // Keys have similar sizes, so a sample is enough, but the largest value may come last.
            _ if by_value => usize::MAX,
            _ => held,
        };
        let (mut keys, mut all, mut largest) = (0, 0, 0);
        let mut reader = self.tables.reader();
        let mut from = Some(Box::from(&request.key[..]));
        while let Some(start) = from {
            let mut piece = Vec::new();
            from = self.visit_piece(&plan, &start, |key, found| {
                if plan.passes(&found) {
                    let key_bytes = if plan.from_index { key.len() } else { 0 };
                    let bytes = if by_value { found.row_bytes(key) } else { Some(key_bytes) };
                    piece.push((bytes, found.modified));
                }
                keys + piece.len() < keys_max
            })?;
            for (bytes, at) in piece {
                let bytes =
                    bytes.map_or_else(|| stored(&mut reader, at).map(|row| row.len()), Ok)?;
                // A stable sort needs scratch space for half of the candidates.
                let bytes = bytes + 3 * size_of::<Candidate>() / 2;
                (keys, all, largest) = (keys + 1, all + bytes, bytes.max(largest));
            }
        }
        let bytes = all.min(held.saturating_mul(largest));
        // After dropping candidates, the kept half is repacked while the old blocks still exist.
        Ok(if by_value && keys >= held { bytes + bytes / 2 } else { bytes })
    }

    /// Collects the candidates for a descending sort by key. It visits ever longer ends of the
    /// range, until enough keys pass the filters.
    fn last_keys(&self, plan: &Plan<'_>, target: i32, limit: usize) -> Result<Gathered, ReadError> {
        let (start, index) = (&plan.request.key, &self.core.index);
        let count = count::count(index, start, plan.end, plan.at)?;
        let mut visited = limit.saturating_add(1);
        loop {
            let surplus = count.saturating_sub(visited);
            let from = count::skip(index, start, plan.end, plan.at, surplus)?.next;
            let gathered = self.gather(plan, from, target, true, false)?;
            if gathered.more || surplus == 0 {
                return Ok(gathered);
            }
            visited = visited.saturating_mul(VISIT_GROWTH);
        }
    }

    /// Collects the candidates for a sort by revision, using `ranked` to skip most keys.
    fn by_revision(
        &self,
        plan: &Plan<'_>,
        target: i32,
        descend: bool,
        limit: usize,
    ) -> Result<Option<Gathered>, ReadError> {
        let by_creation = target == SortTarget::Create as i32;
        if !by_creation && target != SortTarget::Mod as i32 {
            return Ok(None);
        }
        let bound = |totals: Totals| {
            let bound = if descend { totals.newest().0 } else { -totals.oldest().0 };
            (!plan.excludes(totals)).then_some(bound)
        };
        let rank = |found: &Found| {
            let revision = if by_creation { found.create } else { found.modified.main };
            plan.passes(found).then_some(if descend { revision.0 } else { -revision.0 })
        };
        let (index, start) = (&self.core.index, &plan.request.key);
        // Fetch one extra key to learn whether the limit cuts off more.
        let max = limit.saturating_add(1);
        let Some(best) = ranked::highest(index, start, plan.end, plan.at, max, bound, rank)? else {
            return Ok(None);
        };
        let candidate = |(key, found): (Box<[u8]>, _)| Candidate::new(plan, &key, found);
        let candidates: Vec<_> = best.into_iter().map(candidate).collect();
        Ok(Some(Gathered { more: candidates.len() > limit, candidates }))
    }

    /// Collects the candidates for a sort by visiting the keys of the range from `from` onwards.
    fn gather(
        &self,
        plan: &Plan<'_>,
        mut from: Option<Box<[u8]>>,
        target: i32,
        descend: bool,
        limit_first: bool,
    ) -> Result<Gathered, ReadError> {
        let by_value = target == SortTarget::Value as i32;
        let first = plan.limit.filter(|_| limit_first).map(|limit| limit.saturating_add(1));
        let held = candidates_max(plan.limit, by_value);
        let (mut candidates, mut piece) = (Vec::new(), Vec::new());
        let mut reader = self.tables.reader();
        let (mut passed, mut packer) = (0, Packer::default());
        while let Some(start) = from {
            from = self.visit_piece(plan, &start, |key, found| {
                if first.is_some_and(|first| passed >= first) {
                    return false;
                }
                if plan.passes(&found) {
                    piece.push(Candidate::new(plan, key, found));
                    passed += 1;
                }
                true
            })?;
            if by_value {
                reader.expect(piece.iter().map(|candidate| candidate.found.modified));
            }
            for mut candidate in piece.drain(..) {
                if by_value {
                    self.report_progress();
                    // Copy the row, so that it does not keep its entire page alive.
                    let row = stored(&mut reader, candidate.found.modified)?;
                    candidate.data = Bytes::copy_from_slice(&row);
                    value_of(&candidate)?;
                }
                candidates.push(candidate);
                if let Some(best) = plan.limit.filter(|_| candidates.len() >= held) {
                    keep_best(&mut candidates, best, target, descend);
                    // Repack, or the few surviving rows in each block would keep all blocks alive.
                    packer = Packer::default();
                }
                if by_value {
                    packer.pack(&mut candidates);
                }
            }
        }
        Ok(Gathered { candidates, more: plan.limit.is_some_and(|limit| passed > limit) })
    }

    pub(super) fn sorted(
        &self,
        plan: &Plan<'_>,
        target: i32,
        descend: bool,
        limit_first: bool,
        sink: &mut Sink<'_>,
    ) -> Result<RangeSummary, ReadError> {
        let by_value = target == SortTarget::Value as i32;
        let start = &plan.request.key[..];
        let selected = match plan.limit.filter(|_| !limit_first && plan.end != End::Single) {
            Some(limit) if descend && is_by_key(target) => {
                Some(self.last_keys(plan, target, limit)?)
            }
            Some(limit) => self.by_revision(plan, target, descend, limit)?,
            None => None,
        };
        let Gathered { mut candidates, more } = match selected {
            Some(selected) => selected,
            None => self.gather(plan, Some(start.into()), target, descend, limit_first)?,
        };
        let count = self.count_from(start, plan.end, plan.at)?;
        let mut reader = self.tables.reader();
        sort(&mut candidates, target, descend);
        let cut = plan.limit.unwrap_or(usize::MAX);
        let mut made = Vec::new();
        for candidate in candidates.into_iter().take(cut) {
            let at = candidate.found.modified;
            made.clear();
            if plan.from_index {
                make_or_strip(&mut reader, &candidate.data, &candidate.found, &mut made)?;
                sink(at, Answer::Made(&made))?;
            } else if by_value && plan.request.keys_only {
                let parts = value_of(&candidate)?;
                Parts { value: &[], ..parts }.write(&mut made);
                sink(at, Answer::Made(&made))?;
            } else if by_value {
                sink(at, Answer::Stored(candidate.data))?;
            } else if let Some(bytes) = candidate.row_bytes.filter(|_| plan.skips_rows) {
                sink(at, Answer::Unread(bytes as usize))?;
            } else {
                sink(at, Answer::Stored(stored(&mut reader, at)?))?;
            }
        }
        Ok(RangeSummary { count, more })
    }
}

fn value_of(candidate: &Candidate) -> Result<Parts<'_>, ReadError> {
    let damage = Damage::RowMalformed(candidate.found.modified);
    Parts::read(&candidate.data).ok_or_else(|| damage.into())
}

/// Whether the sort target is the key, so that sorting keeps or reverses the index order.
fn is_by_key(target: i32) -> bool {
    use SortTarget::{Create, Mod, Value, Version};
    // Unknown sort targets are rejected before a request is proposed.
    !matches!(SortTarget::try_from(target), Ok(Version | Create | Mod | Value))
}

/// Drops candidates that a limit would cut off.
fn keep_best(candidates: &mut Vec<Candidate>, best: usize, target: i32, descend: bool) {
    if is_by_key(target) && descend {
        candidates.drain(..candidates.len() - best);
    } else {
        sort(candidates, target, descend);
        candidates.truncate(best);
    }
}

/// Sorts candidates by the target. Ties stay in key order, even in a descending sort.
fn sort(candidates: &mut [Candidate], target: i32, descend: bool) {
    let by = |candidates: &mut [Candidate], number: fn(&Candidate) -> i64| {
        if descend {
            candidates.sort_by_key(|candidate| std::cmp::Reverse(number(candidate)));
        } else {
            candidates.sort_by_key(number);
        }
    };
    match SortTarget::try_from(target) {
        Ok(SortTarget::Version) => by(candidates, |candidate| candidate.found.version),
        Ok(SortTarget::Create) => by(candidates, |candidate| candidate.found.create.0),
        Ok(SortTarget::Mod) => by(candidates, |candidate| candidate.found.modified.main.0),
        Ok(SortTarget::Value) => {
            // The first bytes decide most comparisons, without a look at the row.
            let value = |candidate: &Candidate| {
                let value = Parts::read(&candidate.data).unwrap_or_default().value;
                let head: [u8; 8] = std::array::from_fn(|at| value.get(at).copied().unwrap_or(0));
                (u64::from_be_bytes(head), candidate.data.slice_ref(value))
            };
            if descend {
                candidates.sort_by_cached_key(|candidate| std::cmp::Reverse(value(candidate)));
            } else {
                candidates.sort_by_cached_key(value);
            }
        }
        // The candidates are already in key order, and keys are unique.
        Ok(SortTarget::Key) | Err(_) => {
            if descend {
                candidates.reverse();
            }
        }
    }
}
