//! A sorted set of disjoint key ranges.

use base::key::End;
use bytes::Bytes;

/// Whether `range_end` is the special value that means "all keys from the start key onwards".
pub(super) fn is_open(range_end: &[u8]) -> bool {
    End::of(range_end) == End::Unbounded
}

/// Whether a range ends at or before its start, and so holds no key.
pub(super) fn is_inverted(key: &[u8], range_end: &[u8]) -> bool {
    !range_end.is_empty() && !is_open(range_end) && range_end <= key
}

/// Whether `key` is below the range end `end`. An empty `end` is unbounded.
pub(super) fn is_before(key: &[u8], end: &[u8]) -> bool {
    end.is_empty() || key < end
}

/// Half-open key ranges in ascending order, no two of which overlap or touch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Ranges(Vec<(Bytes, Bytes)>);

impl Ranges {
    /// Merges overlapping and adjacent ranges, and drops empty and inverted ranges.
    pub(super) fn merge(mut intervals: Vec<(Bytes, Bytes)>) -> Self {
        intervals.retain(|(first, end)| is_before(first, end));
        intervals.sort_unstable();
        let mut merged: Vec<(Bytes, Bytes)> = Vec::new();
        for (first, end) in intervals {
            match merged.last_mut() {
                Some((_, last)) if last.is_empty() || first <= *last => {
                    if !last.is_empty() && is_before(last, &end) {
                        *last = end;
                    }
                }
                _ => merged.push((first, end)),
            }
        }
        Self(merged)
    }

    /// The range of all keys.
    pub(super) fn all() -> Self {
        Self(vec![(Bytes::new(), Bytes::new())])
    }

    /// The parts of the ranges that lie within `key..end`.
    pub(super) fn within(&self, key: &[u8], end: &[u8]) -> Vec<(Bytes, Bytes)> {
        let skipped = self.0.partition_point(|(_, last)| !is_before(key, last));
        let clipped = self.0[skipped..].iter().map(|(first, last)| {
            let last = if !last.is_empty() && is_before(last, end) { &last[..] } else { end };
            (key.max(first), last)
        });
        let overlapping = clipped.take_while(|(first, last)| is_before(first, last));
        overlapping.map(|(first, last)| (first.to_vec().into(), last.to_vec().into())).collect()
    }

    /// The last range that starts at or before `key`.
    fn before(&self, key: &[u8]) -> Option<&(Bytes, Bytes)> {
        let after = self.0.partition_point(|(first, _)| first[..] <= *key);
        self.0[..after].last()
    }

    /// Whether `key` lies in one of the ranges.
    pub(super) fn holds(&self, key: &[u8]) -> bool {
        self.end_around(key).is_some()
    }

    /// The end of the range that contains `key`.
    pub(super) fn end_around(&self, key: &[u8]) -> Option<&[u8]> {
        let (_, end) = self.before(key)?;
        (!key.is_empty() && is_before(key, end)).then_some(end)
    }

    /// Whether the range `key..end` lies entirely within one of the ranges.
    pub(super) fn covers(&self, key: &[u8], end: &[u8]) -> bool {
        let reaches = |last: &Bytes| last.is_empty() || (!end.is_empty() && end <= &last[..]);
        !key.is_empty()
            && self.before(key).is_some_and(|(_, last)| is_before(key, last) && reaches(last))
    }
}

#[cfg(test)]
mod tests {
    use base::Rng;

    use super::*;

    /// Whether any of the unmerged ranges contains the one-letter key `key`.
    fn has(intervals: &[(Bytes, Bytes)], key: u8) -> bool {
        intervals.iter().any(|(first, end)| first[0] <= key && is_before(&[key], end))
    }

    #[test]
    fn merged_ranges_hold_what_the_intervals_hold() {
        let mut rng = Rng::new(3);
        let letter = |rng: &mut Rng| b'a' + rng.below(12) as u8;
        for _ in 0..5_000 {
            let mut intervals = Vec::new();
            for _ in 0..rng.below(6) {
                let (first, end) = (letter(&mut rng), letter(&mut rng));
                let end = if rng.one_in(8) { vec![] } else { vec![end] };
                intervals.push((Bytes::from(vec![first]), Bytes::from(end)));
            }
            let ranges = Ranges::merge(intervals.clone());
            assert!(ranges.0.is_sorted(), "{ranges:?}");
            let (key, end) = (letter(&mut rng), letter(&mut rng));
            assert_eq!(ranges.holds(&[key]), has(&intervals, key), "{intervals:?} {key}");
            if key < end {
                let all = (key..end).all(|key| has(&intervals, key));
                assert_eq!(ranges.covers(&[key], &[end]), all, "{intervals:?} {key} {end}");
            }
            let within = ranges.within(&[key], &[end]);
            for other in b'a'..b'a' + 13 {
                let expected = (key..end).contains(&other) && has(&intervals, other);
                assert_eq!(has(&within, other), expected, "{intervals:?} {key} {end}");
            }
            let endless = intervals.iter().any(|(_, end)| end.is_empty());
            let all = endless && (key..b'a' + 12).all(|key| has(&intervals, key));
            assert_eq!(ranges.covers(&[key], &[]), all, "{intervals:?} {key}");
        }
    }
}
