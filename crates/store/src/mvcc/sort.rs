//! Reads in another order than that of the index.
//!
//! *Invariants.*
//! 1. With a limit, a sort holds few more keys than are answered; the last keys are found by the
//!    totals of the index (`count`), those that changed last by its newest changes (`recent`).
//! 2. Only a sort by values holds rows. What a sort will hold is known before it begins.
//!
//! *Contract.* That of `range`.

use std::ops::Range;

use base::{Revision, mapped};
use bytes::Bytes;
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::range_request::SortTarget;

use super::count::{self, Skipped};
use super::index::End;
use super::key_index::Found;
use super::range::{Answer, Order, Plan, RangeSummary, Sink, has_filters, make_or_strip, stored};
use super::recent;
use super::row::Parts;
use super::view::View;
use crate::error::{Damage, ReadError};

/// Candidates, beside twice the limit, that are held before the worst are dropped.
const CANDIDATES_MIN: usize = 1024;
/// The same for those that hold their rows.
const ROWS_MIN: usize = 4;

/// A row that waits for the sort.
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

/// What a sort begins with.
struct Gathered {
    candidates: Vec<Candidate>,
    /// How many keys the interval holds.
    count: i64,
    /// The limit cuts candidates off.
    more: bool,
}

/// Moves the rows of candidates into [`mapped`] blocks, as soon as they are many bytes.
#[derive(Default)]
struct Packer {
    /// The candidates whose rows are in no block yet, as far as it has seen them.
    loose: Range<usize>,
    /// The bytes of these rows.
    bytes: usize,
}

impl Packer {
    /// Takes in the candidates that were added since the last call.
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
    /// Whether a read has a sort that may take much memory.
    pub fn may_sort_much(request: &RangeRequest) -> bool {
        let plan = Plan::new(request, Revision::NEVER);
        let by_value = request.sort_target == SortTarget::Value as i32;
        let are_few = plan.limit.is_some_and(|limit| limit <= CANDIDATES_MIN);
        plan.order != Order::ByKey && !request.count_only && (by_value || !are_few)
    }

    /// About how much memory a read takes for its sort, beside its response; 0 if that is little.
    pub fn sort_bytes(&self, request: &RangeRequest) -> Result<usize, ReadError> {
        if !Self::may_sort_much(request) {
            return Ok(0);
        }
        let plan = Plan::new(request, self.read_at(request.revision)?);
        let by_value = request.sort_target == SortTarget::Value as i32;
        let held = candidates_max(plan.limit, by_value);
        let keys_max = match (plan.order, plan.limit) {
            (Order::Sorted { limit_first: true, .. }, Some(limit)) => limit.saturating_add(1),
            // Keys are much alike in size; the largest values may come last.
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
                // A stable sort needs room for half as many again.
                let bytes = bytes + 3 * size_of::<Candidate>() / 2;
                (keys, all, largest) = (keys + 1, all + bytes, bytes.max(largest));
            }
        }
        let bytes = all.min(held.saturating_mul(largest));
        // When it drops candidates, the better half is packed again beside all.
        Ok(if by_value && keys >= held { bytes + bytes / 2 } else { bytes })
    }

    /// How many keys a sort need not look at, and where it begins.
    fn start_of_sort(
        &self,
        plan: &Plan<'_>,
        target: i32,
        descend: bool,
    ) -> Result<Skipped, ReadError> {
        let (start, index) = (&plan.request.key, &self.core.index);
        if let Some(limit) = plan.limit
            && is_by_key(target)
            && descend
            && !has_filters(plan.request)
        {
            let surplus = count::count(index, start, plan.end, plan.at)?.saturating_sub(limit);
            if surplus > 0 {
                return Ok(count::skip(index, start, plan.end, plan.at, surplus)?);
            }
        }
        Ok(Skipped { keys: 0, next: Some(start[..].into()) })
    }

    /// The keys that a sort by revisions would put first, found by the newest changes in the index.
    fn latest(&self, plan: &Plan<'_>, target: i32) -> Result<Option<Gathered>, ReadError> {
        let by_creation = target == SortTarget::Create as i32;
        let (Some(limit), true) = (plan.limit, by_creation || target == SortTarget::Mod as i32)
        else {
            return Ok(None);
        };
        let rank = |found: &Found| {
            let revision = if by_creation { found.create } else { found.modified.main };
            plan.passes(found).then_some(revision)
        };
        let (index, start) = (&self.core.index, &plan.request.key);
        // One more tells whether there are more.
        let max = limit.saturating_add(1);
        let Some(latest) = recent::latest(index, start, plan.end, plan.at, max, rank)? else {
            return Ok(None);
        };
        let candidate = |(key, found): (Box<[u8]>, _)| Candidate::new(plan, &key, found);
        let candidates: Vec<_> = latest.into_iter().map(candidate).collect();
        let count = self.count_from(start, plan.end, plan.at)?;
        Ok(Some(Gathered { more: candidates.len() > limit, candidates, count }))
    }

    /// Looks at every key that a sort has to.
    fn gather(
        &self,
        plan: &Plan<'_>,
        target: i32,
        descend: bool,
        limit_first: bool,
    ) -> Result<Gathered, ReadError> {
        let by_value = target == SortTarget::Value as i32;
        let first = plan.limit.filter(|_| limit_first).map(|limit| limit.saturating_add(1));
        let held = candidates_max(plan.limit, by_value);
        let (mut candidates, mut piece) = (Vec::new(), Vec::new());
        let mut reader = self.tables.reader();
        let (mut rest, mut passed) = (None::<Box<[u8]>>, 0);
        let Skipped { keys: skipped, next: mut from } =
            self.start_of_sort(plan, target, descend)?;
        let (mut count, mut packer) = (skipped as i64, Packer::default());
        while let Some(start) = from {
            from = self.visit_piece(plan, &start, |key, found| {
                if first.is_some_and(|first| passed >= first) {
                    rest = Some(key.into());
                    return false;
                }
                count += 1;
                if plan.passes(&found) {
                    piece.push(Candidate::new(plan, key, found));
                    passed += 1;
                }
                true
            })?;
            for mut candidate in piece.drain(..) {
                if by_value {
                    self.report_progress();
                    // Copied, or it would hold its page.
                    let row = stored(&mut reader, candidate.found.modified)?;
                    candidate.data = Bytes::copy_from_slice(&row);
                }
                candidates.push(candidate);
                if let Some(best) = plan.limit.filter(|_| candidates.len() >= held) {
                    keep_best(&mut candidates, best, target, descend)?;
                    // Or the few that are left of each block would hold all blocks.
                    packer = Packer::default();
                }
                if by_value {
                    packer.pack(&mut candidates);
                }
            }
        }
        if let Some(rest) = rest {
            count += self.count_from(&rest, plan.end, plan.at)?;
        } else if plan.since > Revision(0) {
            // Not all keys were seen.
            count = self.count_from(&plan.request.key, plan.end, plan.at)?;
        }
        let more = skipped > 0 || plan.limit.is_some_and(|limit| passed > limit);
        Ok(Gathered { candidates, count, more })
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
        let latest =
            if descend && plan.end != End::Single { self.latest(plan, target)? } else { None };
        let Gathered { mut candidates, count, more } = match latest {
            Some(latest) => latest,
            None => self.gather(plan, target, descend, limit_first)?,
        };
        let mut reader = self.tables.reader();
        sort(&mut candidates, target, descend)?;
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

/// Whether a sort leaves the order of keys, or turns it round.
fn is_by_key(target: i32) -> bool {
    use SortTarget::{Create, Mod, Value, Version};
    // Targets that etcd does not know are refused before they are proposed.
    !matches!(SortTarget::try_from(target), Ok(Version | Create | Mod | Value))
}

/// Drops candidates that a limit would cut off.
fn keep_best(
    candidates: &mut Vec<Candidate>,
    best: usize,
    target: i32,
    descend: bool,
) -> Result<(), ReadError> {
    if is_by_key(target) && descend {
        candidates.drain(..candidates.len() - best);
        return Ok(());
    }
    sort(candidates, target, descend)?;
    candidates.truncate(best);
    Ok(())
}

/// Sorts by the target; equal ones stay in key order, also when descending.
fn sort(candidates: &mut [Candidate], target: i32, descend: bool) -> Result<(), ReadError> {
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
            for candidate in &*candidates {
                value_of(candidate)?;
            }
            let value = |candidate: &Candidate| {
                let parts = Parts::read(&candidate.data).unwrap_or_default();
                candidate.data.slice_ref(parts.value)
            };
            if descend {
                candidates.sort_by_cached_key(|candidate| std::cmp::Reverse(value(candidate)));
            } else {
                candidates.sort_by_cached_key(value);
            }
        }
        // They came in key order; no two are equal.
        Ok(SortTarget::Key) | Err(_) => {
            if descend {
                candidates.reverse();
            }
        }
    }
    Ok(())
}
