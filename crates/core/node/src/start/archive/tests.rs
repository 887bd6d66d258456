//! Each test is one story of a backup location. Times are in minutes.

use std::ops::RangeInclusive;

use super::Relation::{Ahead, Descendant, Earlier, Lost, Parallel};
use super::*;

const MINUTE: u64 = 60_000;
const BUMPED: i64 = 1_000_000;
const WARNING: bool = false;
const ADVICE: bool = true;

/// A timeline whose cluster has the same ID.
fn timeline(id: u64, revisions: RangeInclusive<i64>, minutes: RangeInclusive<u64>) -> Timeline {
    let (first_revision, last_revision) = revisions.into_inner();
    let (began_ms, changed_ms) = (minutes.start() * MINUTE, minutes.end() * MINUTE);
    let (cluster, parent) = (Some(id), None);
    Timeline { id, cluster, parent, first_revision, last_revision, began_ms, changed_ms }
}

fn child(parent: u64, revision: Option<i64>, cause: Cause, timeline: Timeline) -> Timeline {
    let cluster = if cause.is_restore() { timeline.cluster } else { Some(parent) };
    Timeline { cluster, parent: Some(Branch { timeline: parent, revision, cause }), ..timeline }
}

/// The location at minute 100, as the cluster of timeline `own` sees it.
fn seen_by(own: u64, timelines: &[Timeline]) -> Archive {
    let timelines = timelines.to_vec();
    Archive { timelines, own: Some(own), listed_ms: 100 * MINUTE, ..Archive::default() }
}

fn found(archive: &Archive) -> Vec<(u64, Relation, bool)> {
    archive.findings().iter().map(|it| (it.timeline.id, it.relation, it.is_advice)).collect()
}

#[test]
fn the_own_timeline_counts_only_against_a_known_revision() {
    assert_eq!(Archive::default().reports(), []);
    let archive = seen_by(1, &[timeline(1, 1..=50, 0..=99)]);
    assert_eq!(found(&archive), []);
    assert_eq!(found(&Archive { revision: Some(50), ..archive.clone() }), []);
    assert_eq!(found(&Archive { revision: Some(49), ..archive }), [(1, Ahead, WARNING)]);
}

#[test]
fn a_restore_to_an_earlier_time_is_no_finding_unless_the_old_cluster_goes_on() {
    let restored = child(1, Some(20), Cause::Restored, timeline(2, BUMPED..=BUMPED + 5, 60..=99));
    assert_eq!(found(&seen_by(2, &[timeline(1, 1..=50, 0..=59), restored])), []);
    let both = [timeline(1, 1..=50, 0..=61), restored];
    assert_eq!(found(&seen_by(2, &both)), [(1, Parallel, WARNING)]);
    assert_eq!(found(&seen_by(1, &both)), [(2, Descendant, WARNING)]);
}

#[test]
fn a_rehearsal_that_writes_nothing_or_has_ended_is_advice() {
    for rehearsal in [timeline(2, BUMPED..=BUMPED, 99..=99), timeline(2, 60..=70, 60..=70)] {
        let all = [timeline(1, 1..=50, 0..=99), child(1, Some(20), Cause::Restored, rehearsal)];
        assert_eq!(found(&seen_by(1, &all)), [(2, Descendant, ADVICE)]);
    }
}

#[test]
fn lost_writes_are_reported_until_a_restore() {
    let old = timeline(1, 1..=50, 0..=10);
    let reverted = child(1, None, Cause::Diverged, timeline(2, 55..=60, 20..=30));
    let moved = child(2, None, Cause::Copied, timeline(3, 60..=70, 40..=50));
    assert_eq!(found(&seen_by(2, &[old, reverted])), [(1, Lost, WARNING)]);
    assert_eq!(found(&seen_by(3, &[old, reverted, moved])), [(1, Lost, WARNING)]);
    let from = |id| child(id, Some(50), Cause::Restored, timeline(3, BUMPED..=BUMPED + 1, 40..=50));
    assert_eq!(found(&seen_by(3, &[old, reverted, from(2)])), []);
    assert_eq!(found(&seen_by(3, &[old, reverted, from(1)])), [(2, Earlier, ADVICE)]);
    assert_eq!(found(&seen_by(2, &[reverted])), [], "the timeline was moved away");
}

#[test]
fn a_handover_within_one_cluster_is_no_finding() {
    let old = Timeline { changed_ms: 99 * MINUTE + 1500, ..timeline(1, 1..=50, 0..=0) };
    let new = child(1, None, Cause::Changed, timeline(2, 45..=60, 99..=100));
    assert_eq!(found(&seen_by(2, &[old, new])), []);
    assert_eq!(found(&seen_by(2, &[old, Timeline { parent: None, ..new }])), []);
    let original = Timeline { changed_ms: 100 * MINUTE, ..old };
    assert_eq!(found(&seen_by(2, &[original, new])), [(1, Parallel, WARNING)]);
}

#[test]
fn an_empty_cluster_reports_an_earlier_one_that_had_keys() {
    for cluster in [Some(1), Some(2), None] {
        let empty = Timeline { cluster, ..timeline(2, 1..=900, 20..=99) };
        let beside = |last| found(&seen_by(2, &[timeline(1, 1..=last, 0..=10), empty]));
        assert_eq!((beside(4), beside(1)), (vec![(1, Earlier, WARNING)], vec![]));
    }
    // Its first writes were faster than its first upload.
    let all = [timeline(1, 1..=4, 0..=10), timeline(2, 9..=9, 20..=20)];
    assert_eq!(found(&seen_by(2, &all)), [(1, Earlier, ADVICE)]);
}

#[test]
fn a_restore_from_a_snapshot_gets_advice_only_about_later_writes() {
    let all = [timeline(1, 1..=50, 0..=10), timeline(2, BUMPED..=BUMPED, 20..=20)];
    let from = |source_revision| {
        found(&Archive { is_restored: true, source_revision, ..seen_by(2, &all) })
    };
    assert_eq!(from(Some(40)), [(1, Earlier, ADVICE)]);
    assert_eq!([from(Some(50)), from(None)], [[], []]);
    assert_eq!(found(&seen_by(1, &all)), [(2, Parallel, ADVICE)]);
}

#[test]
fn unrelated_clusters_that_share_a_location_report_each_other() {
    let all = [timeline(1, 1..=50, 0..=99), timeline(2, 1..=5, 90..=98)];
    assert_eq!(found(&seen_by(1, &all)), [(2, Parallel, WARNING)]);
    assert_eq!(found(&seen_by(2, &all)), [(1, Parallel, WARNING)]);
}

#[test]
fn a_cycle_of_parents_ends() {
    let named = |id, parent| child(parent, None, Cause::Copied, timeline(id, 1..=1, 0..=0));
    assert_eq!(found(&seen_by(1, &[named(1, 2), named(2, 1), named(3, 3)])), []);
}

#[test]
fn a_report_describes_both_sides() {
    let reports = seen_by(2, &[timeline(1, 1..=4, 0..=10), timeline(2, 1..=2, 20..=21)]).reports();
    let expected = "in the backup, timeline 0000000000000001 of cluster 1 has earlier data that \
                    this history may lack, up to revision 4 at 1970-01-01T00:10:00.000Z; this \
                    cluster has timeline 0000000000000002 and revision 2";
    assert_eq!(Vec::from_iter(reports.iter().map(|it| &it.finding)), [expected]);
}
