//! Tests the choice of a timeline.

use backup::{Base, Descriptor, Listed, Object, Parent, Position, Segment, TimelineId};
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
    assert_eq!(short(only(&all[1..], "timeline")), Ok(0xa2));
    let expected = "2 timelines could be meant; choose one with --timeline: \
                    a200000000000000 (last change 1970-01-01T00:00:00.090Z, revision 90), \
                    a100000000000000 (last change 1970-01-01T00:00:00.050Z, revision 50)";
    assert_eq!(short(only(&all, "timeline")), Err(expected.to_owned()));
}

#[test]
fn a_timeline_is_current_if_it_has_replaced_all_others() {
    let chosen = |began, revision, is_child: bool| {
        let mut all = [timeline(0xa1, 10, 50), timeline(0xa2, began, 90)];
        all[1].bases[0].parts.revision = Revision(revision);
        let parent = Parent { timeline: all[0].id, revision: None, reason: "rescued".to_owned() };
        let parent = is_child.then_some(parent);
        let descriptor = Descriptor { format: 1, cluster: String::new(), parent };
        let timelines = vec![all[0].summary(None), all[1].summary(Some(&descriptor))];
        current(&all, &history::Archive { timelines, ..Default::default() }).map(|it| it.id.0 >> 56)
    };
    assert_eq!([chosen(60, 40, true), chosen(60, 51, false)], [Some(0xa2); 2]);
    assert_eq!(chosen(40, 51, true), None, "the original has gone on beside a trial");
    assert_eq!(chosen(60, 1, false), None, "an unrelated cluster");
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
