//! Tests of a member that continues the timeline of a member with the same log, but other data.

use proto::etcdserverpb::CompactionRequest;

use super::*;

fn compaction(revision: i64) -> InternalRaftRequest {
    let compaction = Some(CompactionRequest { revision, physical: false });
    InternalRaftRequest { compaction, ..Default::default() }
}

#[test]
fn a_member_with_other_keys_or_revisions_leaves_the_timeline() {
    // Only the last entry is compared with the log, so the first stands for a restored state.
    for first in [Some("a"), Some("other"), None] {
        let site = Site { base_interval: Duration::MAX, ..Site::new() };
        let mut uploader = site.member(1, 1, &["a"]);
        uploader.run(["b"]);
        let mut next = site.copy(&uploader, 1, first.as_slice());
        if first.is_none() {
            next.apply(compaction(9));
        }
        next.put("b");
        (0..3).for_each(|_| next.work());
        next.run(["c"]);
        assert_eq!(next.timeline() == uploader.timeline(), first == Some("a"), "{first:?}");
        assert_eq!(site.archive.timeline(next.timeline()).unwrap().bases.len(), 1);
        assert_eq!(site.verify(next.timeline()).unwrap().revision, next.store.handle().revision());
    }
}

#[test]
fn a_member_that_cannot_compare_its_keys_uploads_one_base() {
    let site = Site { base_interval: Duration::MAX, ..Site::new() };
    let mut uploader = site.member(1, 1, &["a"]);
    uploader.run(["b"]);
    let mut next = site.copy(&uploader, 1, &["other", "b"]);
    next.apply(compaction(2));
    next.run(["c", "d", "e"]);
    assert_eq!(site.archive.timeline(uploader.timeline()).unwrap().bases.len(), 2);
    assert_eq!(site.verify(uploader.timeline()).unwrap().revision, Revision(6));
}
