//! Tests what a member that uploads finds out about the other timelines at its location.

use super::*;
use crate::history::Relation::{self, Descendant, Earlier, Lost, Parallel};

impl Site {
    fn surveyor(&self, member: &Member) -> Surveyor {
        let (bucket, clock) = (self.destination.bucket.clone(), self.time.clone());
        let archive = Archive { bucket, identities: Vec::new(), excluded: Vec::new(), clock };
        Surveyor::new(member.backup.clone(), member.source.clone(), archive)
    }
}

/// The relations of the findings that need action, after a turn of the surveyor.
fn warnings(member: &Member, surveyor: &mut Surveyor) -> Vec<Relation> {
    surveyor.turn();
    let findings = member.backup.history().unwrap().findings();
    findings.iter().filter(|it| !it.is_advice).map(|it| it.relation).collect()
}

#[test]
fn an_older_directory_reports_lost_writes_until_their_timeline_is_moved() {
    // The first inode is that of a reverted disk, and the second that of a copy.
    for inode in [1, 2] {
        let site = Site::new();
        let mut original = site.member(1, 1, &[]);
        original.run(["a", "b", "lost"]);
        // New writes have hidden the loss in the revisions.
        let mut older = site.copy(&original, inode, &["a", "b", "c", "d"]);
        older.run(["e", "f"]);
        let mut surveyor = site.surveyor(&older);
        assert_eq!(warnings(&older, &mut surveyor), [Lost]);
        let objects = site.archive.bucket.list(&original.timeline().to_string()).unwrap();
        let names: Vec<_> = objects.into_iter().map(|object| object.name).collect();
        site.archive.bucket.delete(&names).unwrap();
        site.wait(30);
        assert_eq!(warnings(&older, &mut surveyor), []);
    }
}

#[test]
fn a_complete_copy_is_reported_only_once_both_clusters_write() {
    let site = Site::new();
    let mut original = site.member(1, 1, &[]);
    original.run(["a", "b"]);
    let mut first = site.surveyor(&original);
    assert_eq!(warnings(&original, &mut first), []);
    let mut copy = site.copy(&original, 2, &["a", "b"]);
    copy.run(["c", "d"]);
    let mut second = site.surveyor(&copy);
    assert_eq!(warnings(&copy, &mut second), []);
    site.wait(10);
    original.run(["other"]);
    assert_eq!(warnings(&copy, &mut second), [Parallel]);
    assert_eq!(warnings(&original, &mut first), [], "no survey is due");
    site.wait(300);
    assert_eq!(warnings(&original, &mut first), [Descendant]);
}

#[test]
fn an_empty_cluster_reports_the_earlier_one_before_its_first_base() {
    let site = Site::new();
    site.member(1, 1, &[]).run(["a", "b", "c"]);
    let mut empty = site.member(2, 2, &["first"]);
    let mut surveyor = site.surveyor(&empty);
    surveyor.turn();
    assert_eq!(empty.backup.history(), None, "it does not upload yet");
    site.wait(1);
    empty.workers.0.turn();
    assert_eq!(warnings(&empty, &mut surveyor), [Earlier]);
}
