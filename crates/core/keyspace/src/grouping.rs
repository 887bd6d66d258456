//! The settings of a `Top` request, and the group that the traffic on a key range belongs to.

use std::time::Duration;

use base::key::End;
use bytes::Bytes;
use proto::quorate::v1::TopRequest;

const DEPTH_DEFAULT: i64 = 2;
const DEPTH_MAX: i64 = 32;

const INTERVAL_MS_DEFAULT: i64 = 1_000;
const INTERVAL_MS_MIN: i64 = 100;
const INTERVAL_MS_MAX: i64 = 60_000;

const ROWS_DEFAULT: i64 = 100;
const ROWS_MAX: i64 = 1_000;

/// A longer name of a group is cut to this length.
const NAME_BYTES_MAX: usize = 512;

/// A `Top` request with its defaults and bounds applied.
#[derive(Debug, Clone)]
pub struct Grouping {
    prefix: Bytes,
    separator: Bytes,
    depth: usize,
    /// The time between two reports.
    pub interval: Duration,
    /// The most rows in each table of a report.
    pub limit: usize,
}

impl Grouping {
    /// A number that is not positive selects its default, and any other is clamped to its bounds.
    pub fn of(request: &TopRequest) -> Self {
        let within = |given: i64, default: i64, min: i64, max: i64| {
            if given > 0 { given.clamp(min, max) } else { default }.unsigned_abs()
        };
        let interval_ms =
            within(request.interval_ms, INTERVAL_MS_DEFAULT, INTERVAL_MS_MIN, INTERVAL_MS_MAX);
        let separator = if request.separator.is_empty() { b"/" } else { &request.separator[..] };
        Self {
            prefix: Bytes::copy_from_slice(&request.prefix),
            separator: Bytes::copy_from_slice(separator),
            depth: within(request.depth, DEPTH_DEFAULT, 1, DEPTH_MAX) as usize,
            interval: Duration::from_millis(interval_ms),
            limit: within(request.limit, ROWS_DEFAULT, 1, ROWS_MAX) as usize,
        }
    }

    /// The name of the group that has all keys of a range. `range_end` is empty for a single key.
    /// Returns `None` unless all keys of the range have the request's prefix.
    pub fn name<'a>(&self, key: &'a [u8], range_end: &[u8]) -> Option<&'a [u8]> {
        let shared = shared_prefix(key, range_end);
        if !shared.starts_with(&self.prefix) {
            return None;
        }
        let name = &shared[..shared.len().min(NAME_BYTES_MAX)];
        let leading = if name.starts_with(&self.separator) { self.separator.len() } else { 0 };
        let mut end = self.prefix.len().max(leading);
        for _ in 0..self.depth {
            let mut windows = name.get(end..).unwrap_or_default().windows(self.separator.len());
            match windows.position(|window| window == self.separator) {
                Some(offset) => end += offset + self.separator.len(),
                None => return Some(name),
            }
        }
        Some(&name[..end])
    }
}

/// The longest prefix that all keys of a range have.
fn shared_prefix<'a>(key: &'a [u8], range_end: &[u8]) -> &'a [u8] {
    match End::of(range_end) {
        End::Single => key,
        End::Unbounded => &[],
        End::Before(_) => {
            let equal = key.iter().zip(range_end).take_while(|(a, b)| a == b).count();
            match (&key[equal..], &range_end[equal..]) {
                // The range ends where a prefix ends. That prefix may have trailing 0xff bytes.
                ([last, rest @ ..], [end]) if last.checked_add(1) == Some(*end) => {
                    &key[..equal + 1 + rest.iter().take_while(|byte| **byte == 0xff).count()]
                }
                _ => &key[..equal],
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grouping(prefix: &'static str, separator: &'static str, depth: i64) -> Grouping {
        let (prefix, separator) = (prefix.into(), separator.into());
        Grouping::of(&TopRequest { prefix, separator, depth, ..TopRequest::default() })
    }

    #[test]
    fn keys_and_ranges_are_grouped_by_levels_below_the_prefix() {
        for (prefix, separator, depth, key, end, name) in [
            ("", "", 0, "/registry/pods/a/b", "", Some("/registry/pods/")),
            ("", "", 1, "registry/pods/a", "", Some("registry/")),
            ("", "", 2, "/a/key", "", Some("/a/key")),
            ("", "::", 1, "::a::b", "", Some("::a::")),
            ("/a/", "", 1, "/a/b/c", "", Some("/a/b/")),
            ("/a/", "", 1, "/b/b/c", "", None),
            ("", "", 3, "/a/b/", "/a/b0", Some("/a/b/")),
            ("", "", 3, "/a/b/c/page\0", "/a/b0", Some("/a/b/")),
            ("", "", 2, "/a/b", "/c", Some("/")),
            ("", "", 2, "/a/b", "\0", Some("")),
            ("/a/", "", 2, "/a/", "/a0", Some("/a/")),
            ("/a/", "", 2, "/a/", "/b", None),
        ] {
            let found = grouping(prefix, separator, depth).name(key.as_bytes(), end.as_bytes());
            assert_eq!(found, name.map(str::as_bytes), "{prefix:?} {key:?} {end:?}");
        }
        assert_eq!(shared_prefix(b"a\xff\xffz", b"b"), b"a\xff\xff");
    }

    #[test]
    fn names_and_numbers_are_bounded() {
        let key = [b'k'; 2 * NAME_BYTES_MAX];
        let prefix = Bytes::copy_from_slice(&key[1..]);
        let most = i64::MAX;
        let request = TopRequest {
            prefix,
            depth: most,
            interval_ms: most,
            limit: most,
            ..Default::default()
        };
        let large = Grouping::of(&request);
        assert_eq!(large.name(&key, &[]), Some(&key[..NAME_BYTES_MAX]));
        assert_eq!((large.depth, large.interval.as_secs(), large.limit), (32, 60, 1_000));
        let request = TopRequest { depth: i64::MIN, interval_ms: 1, limit: -1, ..request };
        let small = Grouping::of(&request);
        assert_eq!((small.depth, small.interval.as_millis(), small.limit), (2, 100, 100));
    }
}
