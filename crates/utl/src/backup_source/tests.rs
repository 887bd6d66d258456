//! Tests the choice of a timeline.

use backup::{Base, Listed, Object, Position, Segment, TimelineId};
use base::{LogIndex, Revision};

use super::choice::{by_prefix, only};
use super::*;

/// A timeline with a base and a segment, in which log indexes, revisions and times are equal.
fn timeline(id: u64, first: u32, last: u32) -> Timeline {
    let object = || Object { name: String::new(), size: 1, modified_ms: 0 };
    let at = |index: u32| Position { index: LogIndex(index.into()), digest: 0 };
    let (revision, time_ms) = (Revision(first.into()), first.into());
    let base = Base { at: at(first), revision, time_ms, is_encrypted: false };
    let (from, to, revision, time_ms) = (at(first), at(last), Revision(last.into()), last.into());
    let segment = Segment { from, to, revision, time_ms, writer: 1, is_encrypted: false };
    Timeline {
        id: TimelineId(id << 56),
        bases: vec![Listed { parts: base, object: object() }],
        segments: vec![Listed { parts: segment, object: object() }],
        hashes: Vec::new(),
        setbacks: Vec::new(),
        has_descriptor: true,
    }
}

fn short(chosen: Result<&Timeline, String>) -> Result<u64, String> {
    chosen.map(|timeline| timeline.id.0 >> 56)
}

#[test]
fn a_timeline_is_chosen_only_if_it_is_alone() {
    let all = [timeline(0xa1, 10, 50), timeline(0xa2, 40, 90)];
    assert_eq!(short(only(&all[1..])), Ok(0xa2));
    let expected = "2 timelines could be meant; choose one with --timeline: \
                    a200000000000000 (last change 1970-01-01T00:00:00.090Z, revision 90), \
                    a100000000000000 (last change 1970-01-01T00:00:00.050Z, revision 50)";
    assert_eq!(short(only(&all)), Err(expected.to_owned()));
}

#[test]
fn a_prefix_must_be_unique() {
    let all = [timeline(0xa1, 10, 50), timeline(0xa2, 40, 90), timeline(0x0b, 1, 2)];
    assert_eq!(short(by_prefix(&all, "a2")), Ok(0xa2));
    assert_eq!(short(by_prefix(&all, "0")), Ok(0x0b));
    let error = by_prefix(&all, "a").unwrap_err();
    assert!(error.starts_with("several") && !error.contains("0b00"), "{error}");
    assert!(by_prefix(&all, "b").unwrap_err().contains("0b00000000000000"));
}
