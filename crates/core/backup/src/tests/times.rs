//! Tests of restores to a time at which the backup does not know the state.

use super::*;

impl Site {
    /// The lowest and the highest revision that are possible at a time.
    pub(super) fn revisions(
        &self,
        id: TimelineId,
        time_ms: u64,
    ) -> Result<(i64, i64), RestoreError> {
        let scratch = Scratch { disk: &SimDisk::new(0), path: Path::new("/db") };
        let (timeline, target) = (self.archive.timeline(id)?, Target::Time(time_ms));
        match self.archive.restore(&timeline, target, scratch, &mut |_| ControlFlow::Continue(())) {
            Err(RestoreError::Ambiguous(it)) => Ok((it.first.0.get(), it.last.0.get())),
            result => result.map(|it| (it.revision.get(), it.revision.get())),
        }
    }
}

impl Member {
    fn confirm(&self) {
        self.backup.was_current(self.time.now(), self.source.committed().unwrap());
    }

    /// Writes and uploads each value, as a member that is in touch with its leader.
    pub(super) fn run_confirmed(&mut self, values: impl IntoIterator<Item = impl ToString>) {
        for value in values {
            self.confirm();
            self.run([value]);
        }
    }
}

fn site() -> Site {
    Site { base_interval: Duration::MAX, ..Site::new() }
}

#[test]
fn writes_that_get_their_time_after_a_restart_are_in_doubt() {
    let site = site();
    let mut member = site.member(1, 1, &[]);
    member.run_confirmed(["a", "b"]);
    site.wait(10);
    let mut restarted = site.copy(&member, 1, &["a", "b", "not uploaded", "neither"]);
    restarted.work();
    restarted.run_confirmed(["c"]);
    let at = |time_ms| site.revisions(member.timeline(), time_ms).unwrap();
    assert_eq!([at(5000), at(12_500), at(13_000)], [(3, 5), (5, 5), (6, 6)]);
}

#[test]
fn only_the_time_in_which_a_member_was_cut_off_is_in_doubt() {
    let site = site();
    let mut member = site.member(1, 1, &[]);
    member.run_confirmed(["a", "b"]);
    site.wait(3);
    member.confirm();
    site.wait(5);
    // The member catches up in several segments, and a confirmation overtakes the last batch.
    member.run(["c"]);
    member.backup.was_current(site.time.now(), LogIndex(4));
    member.run(["d"]);
    member.run(["e"]);
    site.wait(5);
    member.run_confirmed(["f"]);
    let at = |time_ms| site.revisions(member.timeline(), time_ms).unwrap();
    assert_eq!([at(4999), at(5000), at(10_500), at(15_000)], [(3, 3), (3, 5), (4, 5), (6, 6)]);
}

#[test]
fn a_base_does_not_show_that_nothing_was_written_until_it_was_taken() {
    let site = site();
    let mut member = site.member(1, 1, &[]);
    member.run_confirmed(["a", "b", "c", "d"]);
    let (id, bucket) = (member.timeline(), &site.archive.bucket);
    let timeline = site.archive.timeline(id).unwrap();
    // A member that lags behind takes a base of the first entry much later.
    let Listed { parts, object } = &timeline.bases[0];
    let late = Base { time_ms: 9000, ..*parts }.name(id);
    bucket.put_stream(&late, object.size, &mut bucket.get(&object.name).unwrap()).unwrap();
    assert_eq!(site.revisions(id, 1500), Ok((3, 3)));
    let next = timeline.segments[0].object.name.clone();
    bucket.put(&next, Bytes::new()).unwrap();
    assert!(site.value(id, Target::Time(1500)).unwrap_err().to_string().contains(&next));
    bucket.delete(&[next]).unwrap();
    assert_eq!(site.revisions(id, 1500), Ok((2, 4)));
}

#[test]
fn a_time_in_a_damaged_segment_that_begins_before_the_first_base_names_the_damage() {
    let site = site();
    let mut member = site.member(1, 1, &["a"]);
    member.workers.0.turn();
    member.put("in the base");
    member.workers.1.turn();
    site.wait(5);
    member.run_confirmed(["b"]);
    let id = member.timeline();
    let name = site.archive.timeline(id).unwrap().segments.remove(0).object.name;
    site.archive.bucket.put(&name, Bytes::new()).unwrap();
    let error = site.value(id, Target::Time(2000)).unwrap_err().to_string();
    assert!(error.contains(&name) && error.contains("from 3 to 4"), "{error}");
}

#[test]
fn a_lease_that_was_granted_at_an_unknown_time_leaves_no_doubt_about_the_keys() {
    let site = site();
    let mut member = site.member(1, 1, &[]);
    member.run_confirmed(["a", "b"]);
    site.wait(10);
    let grant = proto::etcdserverpb::LeaseGrantRequest { id: 1, ttl: 60 };
    member.apply(InternalRaftRequest { lease_grant: Some(grant), ..Default::default() });
    member.run_confirmed(["c"]);
    site.wait(10);
    member.run(["d"]);
    let value = |target| site.value(member.timeline(), target);
    assert_eq!(value(Target::KeysAt(5000)).unwrap(), "b");
    for target in [Target::Time(5000), Target::KeysAt(15_000)] {
        assert!(matches!(value(target), Err(RestoreError::Ambiguous(_))));
    }
}
