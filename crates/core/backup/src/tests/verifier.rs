//! Tests of what a member's verification counts as damage.

use std::io::Read;

use super::*;

/// A store that does not deliver the objects whose names contain `part`.
struct Unreadable {
    objects: Arc<dyn Bucket>,
    part: String,
    cause: Cause,
}

impl Bucket for Unreadable {
    fn list(&self, directory: &str) -> Result<Vec<Object>, BucketError> {
        self.objects.list(directory)
    }

    fn put(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        self.objects.put(name, content)
    }

    fn put_stream(&self, name: &str, size: u64, content: &mut dyn Read) -> Result<(), BucketError> {
        self.objects.put_stream(name, size, content)
    }

    fn get(&self, name: &str) -> Result<Box<dyn Read + '_>, BucketError> {
        if name.contains(&self.part) {
            return Err(BucketError { cause: self.cause, message: "unreadable".to_owned() });
        }
        self.objects.get(name)
    }

    fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        self.objects.delete(names)
    }
}

fn backed_up() -> (Site, Member, Timeline) {
    let site = Site { base_interval: Duration::MAX, may_fail: true, ..Site::new() };
    let mut member = site.member(1, 1, &[]);
    member.run(0..3);
    (0..3).for_each(|_| member.work());
    let timeline = site.archive.timeline(member.timeline()).unwrap();
    (site, member, timeline)
}

/// Damage must be recorded, and repaired by one base. Any other failure must lead to no base.
fn assert_failure(site: &Site, mut member: Member, bucket: Arc<dyn Bucket>, is_damage: bool) {
    let (identities, clock) = (site.archive.identities.clone(), site.time.clone());
    let archive = Archive { bucket, identities, excluded: Vec::new(), clock };
    let mut verifier = Verifier::new(member.backup.clone(), member.source.clone(), archive);
    verifier.turn();
    let (id, status) = (member.timeline(), member.backup.status());
    assert_eq!(status.failing, [Activity::Verify]);
    assert_eq!(status.verification_failed_ms > status.verified_ms, is_damage);
    assert_eq!(
        site.archive.last_verification(id).is_ok_and(|it| it.is_some_and(|it| !it.is_intact)),
        is_damage
    );
    for _ in 0..5 {
        member.work();
        verifier.turn();
    }
    let status = member.backup.status();
    assert_eq!(status.verified_ms > status.verification_failed_ms, is_damage);
    assert_eq!(site.archive.timeline(id).unwrap().bases.len(), 1 + usize::from(is_damage));
}

#[test]
fn an_unreadable_object_is_damage_unless_credentials_or_an_outage_explain_it() {
    let base: fn(&Timeline) -> &str = |it| &it.bases[0].object.name;
    let cases = [
        (base, Cause::Refused, true),
        (|_| "/log/", Cause::Refused, true),
        (|_| "", Cause::Refused, false),
        (base, Cause::Unavailable, false),
    ];
    for (part, cause, is_damage) in cases {
        let (site, member, timeline) = backed_up();
        let (objects, part) = (site.archive.bucket.clone(), part(&timeline).to_owned());
        assert_failure(&site, member, Arc::new(Unreadable { objects, part, cause }), is_damage);
    }
}

#[test]
fn a_log_that_ends_before_a_hash_is_damage() {
    let (site, member, mut timeline) = backed_up();
    site.archive.bucket.delete(&[timeline.segments.pop().unwrap().object.name]).unwrap();
    assert_failure(&site, member, site.archive.bucket.clone(), true);
}
