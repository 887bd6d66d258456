//! Tests of how the workers react to other writers, to failures of the store and to new keys.

use std::io::Read;
use std::sync::atomic::AtomicBool;

use super::*;

/// A store that can refuse the writes of one member, and counts its listings after a name.
struct Guarded {
    objects: Arc<dyn Bucket>,
    refused: Mutex<Option<&'static str>>,
    has_refused: AtomicBool,
    partial_listings: AtomicU64,
    /// Whether complete listings of a timeline fail.
    refuses_listings: AtomicBool,
    refused_listings: AtomicU64,
    refuses_deletions: AtomicBool,
    /// The time before which the objects were written that can be replaced or deleted, if not all.
    released_ms: Mutex<Option<u64>>,
    /// Whether each upload is sent twice, as if its first response were lost.
    repeats_uploads: AtomicBool,
    /// The number of segments in all listings.
    listed: AtomicU64,
}

impl Guarded {
    fn check_lock(&self, name: &str) -> Result<(), BucketError> {
        let Some(released_ms) = *self.released_ms.lock() else { return Ok(()) };
        let is_locked = |it: &Object| it.name == name && it.modified_ms >= released_ms;
        match self.objects.list("")?.iter().any(is_locked) {
            true => Err(BucketError { cause: Cause::Refused, message: "locked".to_owned() }),
            false => Ok(()),
        }
    }

    fn count(&self, objects: &[Object]) {
        let segments = objects.iter().filter(|it| it.name.contains("/log/")).count();
        self.listed.fetch_add(segments as u64, Ordering::Relaxed);
    }
}

impl Bucket for Guarded {
    fn list(&self, directory: &str) -> Result<Vec<Object>, BucketError> {
        if self.refuses_listings.load(Ordering::Relaxed) && directory != WRITERS {
            self.refused_listings.fetch_add(1, Ordering::Relaxed);
            return Err(BucketError { cause: Cause::Refused, message: "refused".to_owned() });
        }
        self.objects.list(directory).inspect(|objects| self.count(objects))
    }

    fn list_after(&self, directory: &str, name: &str) -> Result<Vec<Object>, BucketError> {
        self.partial_listings.fetch_add(directory.ends_with("/log").into(), Ordering::Relaxed);
        self.objects.list_after(directory, name).inspect(|objects| self.count(objects))
    }

    fn put(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        if self.refused.lock().is_some_and(|part| name.contains(part)) {
            self.has_refused.store(true, Ordering::Relaxed);
            return Err(BucketError { cause: Cause::Refused, message: "refused".to_owned() });
        }
        self.check_lock(name)?;
        self.objects.put(name, content)?;
        if self.repeats_uploads.load(Ordering::Relaxed) { self.check_lock(name) } else { Ok(()) }
    }

    fn put_stream(&self, name: &str, size: u64, content: &mut dyn Read) -> Result<(), BucketError> {
        self.objects.put_stream(name, size, content)?;
        if self.repeats_uploads.load(Ordering::Relaxed) { self.check_lock(name) } else { Ok(()) }
    }

    fn get(&self, name: &str) -> Result<Box<dyn Read + '_>, BucketError> {
        self.objects.get(name)
    }

    fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        if self.refuses_deletions.load(Ordering::Relaxed) {
            return Err(BucketError { cause: Cause::Refused, message: "refused".to_owned() });
        }
        names
            .chunks(1)
            .try_for_each(|name| self.check_lock(&name[0]).and_then(|()| self.objects.delete(name)))
    }
}

impl Site {
    /// Gives the next members a store of which the test controls the writes.
    fn guard(&mut self) -> Arc<Guarded> {
        let (refused, has_refused, partial_listings) = Default::default();
        let (refuses_listings, refused_listings) = Default::default();
        let objects = Arc::clone(&self.archive.bucket);
        let guarded = Arc::new(Guarded {
            objects,
            refused,
            has_refused,
            partial_listings,
            refuses_listings,
            refused_listings,
            refuses_deletions: AtomicBool::default(),
            released_ms: Mutex::default(),
            repeats_uploads: AtomicBool::default(),
            listed: AtomicU64::default(),
        });
        (self.destination.bucket, self.may_fail) = (guarded.clone(), true);
        guarded
    }
}

impl Member {
    fn count(&self, is_wanted: fn(&Event) -> bool) -> usize {
        self.source.events.lock().iter().filter(|event| is_wanted(event)).count()
    }

    fn idle(&mut self, seconds: usize) {
        (0..seconds).for_each(|_| self.work());
    }
}

/// Lets two members of one cluster exchange their reports and work for a minute.
fn work_together(one: &mut Member, other: &mut Member) {
    for _ in 0..30 {
        one.backup.set_reports(vec![other.backup.report(&*other.source)]);
        other.backup.set_reports(vec![one.backup.report(&*one.source)]);
        one.work();
        other.work();
    }
}

#[test]
fn after_a_pause_a_member_does_not_write_into_the_history_of_its_clone() {
    // A clone of a running machine also has the ID of the original's process.
    for seed in [2, 1] {
        let site = Site::new();
        let mut original = site.member(1, 1, &[]);
        original.run(["a", "b"]);
        let shared = original.timeline();
        site.wait(4);
        site.copy_as(seed, &original, 1, &["a", "b"]).run(["clone"]);
        let before = site.archive.timeline(shared);
        original.put("c");
        original.run(["d", "e", "f", "g"]);
        assert_eq!(site.archive.timeline(shared), before);
        assert_eq!(site.value(shared, Target::Latest).unwrap(), "clone");
        assert_eq!(site.value(original.timeline(), Target::Latest).unwrap(), "g");
    }
}

#[test]
fn a_changed_member_does_not_continue_the_timeline_that_it_learns_from_another() {
    for (seal, is_changed) in
        [(seal(1), false), (Some(bolt::Seal::RECEIVED), false), (seal(2), true)]
    {
        let mut site = Site { id: MemberId(2), ..Site::new() };
        let mut follower = site.member(1, 1, &["a"]);
        follower.idle(10);
        let before = follower.timeline();
        site.id = MemberId(1);
        let mut leader = site.copy(&follower, 1, &["a"]);
        leader.database.set_seal(seal);
        work_together(&mut leader, &mut follower);
        assert_eq!(leader.timeline() != before, is_changed);
        assert_eq!(follower.timeline(), leader.timeline());
        assert_eq!(site.archive.timelines().unwrap().len(), 1 + usize::from(is_changed));
    }
}

#[test]
fn the_timeline_of_an_earlier_release_continues_unless_a_new_cluster_is_forced() {
    for is_forced in [false, true] {
        let (site, dir) = (Site::new(), Path::new("/m/member"));
        let mut earlier = site.member(1, 1, &[]);
        earlier.run(["a"]);
        let mut upgraded = site.member(2, 1, &["a"]);
        let unsealed = record::Record { seal: None, ..record::read(&*earlier.disk, dir).unwrap() };
        record::write(&*upgraded.disk, dir, &unsealed).unwrap();
        if is_forced {
            record::leave_unsealed_timeline(&*upgraded.disk, dir).unwrap();
        }
        upgraded.run(["b"]);
        assert_eq!(upgraded.timeline() != earlier.timeline(), is_forced);
        assert!(record::read(&*upgraded.disk, dir).unwrap().seal.is_some());
    }
}

#[test]
fn only_the_first_upload_after_a_pause_needs_a_listing() {
    let mut site = Site::new();
    let (store, mut member) = (site.guard(), site.member(1, 1, &[]));
    member.run(0..20);
    member.idle(20);
    assert_eq!(store.partial_listings.load(Ordering::Relaxed), 0);
    let id = member.timeline();
    member.run(20..40);
    assert_eq!(store.partial_listings.load(Ordering::Relaxed), 1);
    assert_eq!(site.value(id, Target::Latest).unwrap(), "39");
}

#[test]
fn a_hash_of_writes_that_were_rolled_back_is_never_recorded() {
    let site = Site { base_interval: Duration::MAX, ..Site::new() };
    let mut member = site.member(1, 1, &[]);
    member.run(["a", "b"]);
    site.wait(3600);
    // The hourly hash includes a write whose upload never happens.
    member.put("lost");
    member.workers.1.turn();
    assert_eq!(site.value(member.timeline(), Target::Latest).unwrap(), "b");
    let mut rolled_back = site.copy(&member, 1, &["a", "b"]);
    rolled_back.put("c");
    rolled_back.workers.0.turn();
    assert_eq!(rolled_back.timeline(), member.timeline());
    assert_eq!(site.verify(member.timeline()).unwrap().revision, Revision(4));
}

#[test]
fn the_log_that_a_base_has_overtaken_is_still_uploaded() {
    let mut site = Site::new();
    let (store, mut member) = (site.guard(), site.member(1, 1, &[]));
    member.run(0..10);
    site.wait(1);
    member.put("skipped");
    member.put("in the base");
    member.workers.1.turn();
    let id = member.timeline();
    assert_eq!(site.archive.timeline(id).unwrap().bases.last().unwrap().parts.at.index.get(), 12);
    *store.refused.lock() = Some("/log/");
    member.work();
    assert!(store.has_refused.load(Ordering::Relaxed));
    *store.refused.lock() = None;
    let mut restarted = site.copy(&member, 1, &[]);
    (0..10).for_each(|value| restarted.put(&value.to_string()));
    restarted.put("skipped");
    restarted.put("in the base");
    restarted.work();
    assert_eq!(restarted.count(|event| matches!(event, Event::Resumed(_, LogIndex(10)))), 1);
    assert_eq!(site.value(id, Target::Index(LogIndex(11))).unwrap(), "skipped");
}

#[test]
fn a_member_that_is_cut_off_reports_that_time_as_lag() {
    let site = Site::new();
    let mut member = site.member(1, 1, &[]);
    member.run(["a"]);
    member.backup.confirmed();
    member.idle(10);
    assert_eq!(member.backup.status().lag, Duration::ZERO);
    member.idle(20);
    assert_eq!(member.backup.status().lag, 30 * SECOND);
    member.backup.confirmed();
    assert_eq!(member.backup.status().lag, Duration::ZERO);
}

#[test]
fn a_leader_that_can_list_but_not_write_hands_over_until_it_can_write() {
    let mut site = Site { id: MemberId(2), ..Site::new() };
    let mut follower = site.member(2, 2, &["a"]);
    site.id = MemberId(1);
    let (store, mut leader) = (site.guard(), site.member(1, 1, &["a"]));
    work_together(&mut leader, &mut follower);
    *store.refused.lock() = Some("");
    leader.put("b");
    follower.put("b");
    work_together(&mut leader, &mut follower);
    assert_eq!(site.value(leader.timeline(), Target::Latest).unwrap(), "b");
    assert_eq!(leader.count(|event| matches!(event, Event::Recovered(_))), 0);
    assert!(follower.backup.status().is_uploading);
    *store.refused.lock() = None;
    work_together(&mut leader, &mut follower);
    assert!(leader.backup.status().is_uploading && !follower.backup.status().is_uploading);
}

#[test]
fn members_without_the_key_keep_failing_while_no_member_encrypts() {
    let mut site = Site::new();
    let mut encrypting = site.member(1, 1, &[]);
    encrypting.run(["a"]);
    let before = site.archive.timeline(encrypting.timeline());
    (site.destination.recipients, site.may_fail) = (Vec::new(), true);
    let mut leader = site.copy_as(2, &encrypting, 1, &["a", "b"]);
    site.id = MemberId(2);
    let mut follower = site.copy_as(3, &encrypting, 1, &["a", "b"]);
    work_together(&mut leader, &mut follower);
    for member in [leader, follower] {
        assert_eq!(member.count(|event| matches!(event, Event::Failed(..))), 1);
        assert_eq!(member.backup.status().failing, [Activity::Upload]);
    }
    assert_eq!(site.archive.timeline(encrypting.timeline()), before);
}

#[test]
fn members_without_the_key_start_no_child_of_an_encrypted_timeline() {
    let mut site = Site::new();
    let mut encrypting = site.member(1, 1, &[]);
    encrypting.run(["a"]);
    let before = site.archive.timelines();
    (site.destination.recipients, site.may_fail) = (Vec::new(), true);
    let mut copied = site.copy_as(2, &encrypting, 2, &["a", "b"]);
    site.id = MemberId(2);
    let mut forced = site.copy_as(3, &encrypting, 1, &["a", "b"]);
    forced.database.set_seal(seal(2));
    work_together(&mut copied, &mut forced);
    for member in [&copied, &forced] {
        assert_eq!(member.count(|event| matches!(event, Event::Failed(..))), 1);
        assert_eq!(member.backup.status().failing, [Activity::Upload]);
    }
    assert_eq!(site.archive.timelines(), before);
    // Another location is not affected.
    let mut elsewhere = Site::new();
    elsewhere.destination.recipients.clear();
    let mut moved = elsewhere.copy(&encrypting, 2, &["a"]);
    moved.run(["b"]);
    assert_eq!(elsewhere.value(moved.timeline(), Target::Latest).unwrap(), "b");
}

#[test]
fn members_without_the_key_start_no_timeline_beside_an_encrypted_one() {
    for lost in ["nothing", "/keys-", ".age"] {
        let mut site = Site::new();
        site.member(1, 1, &[]).run(["a"]);
        let names = site.archive.bucket.list("").unwrap().into_iter().map(|it| it.name);
        let names: Vec<_> = names.filter(|name| name.contains(lost)).collect();
        site.archive.bucket.delete(&names).unwrap();
        let before = site.archive.timelines();
        (site.destination.recipients, site.may_fail) = (Vec::new(), true);
        let mut unrelated = site.member(2, 2, &[]);
        unrelated.run(["b"]);
        assert_eq!(unrelated.backup.status().failing, [Activity::Upload], "{lost}");
        assert_eq!(site.archive.timelines(), before, "{lost}");
    }
}

#[test]
fn bases_that_vanish_while_the_member_is_stopped_are_reported() {
    for (part, warnings) in [("nothing", 0), ("/base/", 1), ("", 1)] {
        let site = Site::new();
        let mut member = site.member(1, 1, &[]);
        member.run(["a", "b"]);
        let names = site.archive.bucket.list("").unwrap().into_iter().map(|it| it.name);
        let names: Vec<_> = names.filter(|name| name.contains(part)).collect();
        site.archive.bucket.delete(&names).unwrap();
        let mut restarted = site.copy(&member, 1, &["a", "b"]);
        restarted.idle(5);
        assert_eq!(restarted.count(|event| matches!(event, Event::ObjectsLost(_))), warnings);
        assert_eq!(site.value(member.timeline(), Target::Latest).unwrap(), "b");
    }
}

#[test]
fn vanished_objects_are_reported_and_lead_to_a_new_base() {
    let site = Site { base_interval: Duration::MAX, ..Site::new() };
    let mut member = site.member(1, 1, &[]);
    member.run(0..5);
    let id = member.timeline();
    let name = site.archive.timeline(id).unwrap().segments.remove(2).object.name;
    site.archive.bucket.delete(&[name]).unwrap();
    member.idle(30);
    assert_eq!(member.count(|event| matches!(event, Event::ObjectsLost(_))), 1);
    assert_eq!(member.backup.status().gaps, 1);
    assert_eq!(site.value(id, Target::Latest).unwrap(), "4");
}

#[test]
fn only_a_change_of_the_keys_leads_to_a_new_base() {
    let mut site = Site { base_interval: Duration::MAX, ..Site::new() };
    let mut first = site.member(1, 1, &[]);
    first.run(["a"]);
    let (id, new) = (first.timeline(), encryption::Identity::generate());
    let bases = |site: &Site, seed, values: &[&str]| {
        let mut restarted = site.copy_as(seed, &first, 1, values);
        restarted.idle(30);
        restarted.count(|event| matches!(event, Event::BaseUploaded(..)))
    };
    assert_eq!(bases(&site, 2, &["a", "b"]), 0);
    site.destination.recipients.push(new.recipient());
    assert_eq!(bases(&site, 3, &["a", "b", "c"]), 1);
    site.destination.recipients.reverse();
    assert_eq!(bases(&site, 4, &["a", "b", "c", "d"]), 0);
    site.archive.identities = vec![new];
    assert_eq!(site.value(id, Target::Latest).unwrap(), "d");
    assert_eq!(site.archive.bucket.list(&id.notes()).unwrap().len(), 1);
}

#[test]
fn a_hash_that_an_outage_has_lost_is_recorded_as_soon_as_the_store_is_back() {
    let mut site = Site { base_interval: Duration::MAX, ..Site::new() };
    let (store, mut member) = (site.guard(), site.member(1, 1, &[]));
    let mut due = Moment::default();
    // Unlike `Member::work`, this honors the pauses that the worker asks for.
    let mut work = |member: &mut Member| {
        site.wait(1);
        member.workers.0.turn();
        if site.time.now() >= due {
            due = site.time.now() + member.workers.1.turn();
        }
    };
    *store.refused.lock() = Some("/hash/");
    member.put("a");
    work(&mut member);
    store.refuses_listings.store(true, Ordering::Relaxed);
    (0..70).for_each(|_| work(&mut member));
    assert!(store.refused_listings.load(Ordering::Relaxed) < 15, "the worker must back off");
    *store.refused.lock() = Some("");
    member.put("b");
    work(&mut member);
    assert!(matches!(site.verify(member.timeline()), Err(RestoreError::NoHash(_))));

    *store.refused.lock() = None;
    store.refuses_listings.store(false, Ordering::Relaxed);
    (0..3).for_each(|_| work(&mut member));
    assert_eq!(site.verify(member.timeline()).unwrap().revision, Revision(3));
}

#[test]
fn scheduled_verification_reports_a_missing_hash_only_at_the_second_attempt() {
    let mut site = Site::new();
    let (store, mut member) = (site.guard(), site.member(1, 1, &["a"]));
    let (backup, source) = (member.backup.clone(), member.source.clone());
    let archive = Archive {
        bucket: site.archive.bucket.clone(),
        identities: site.archive.identities.clone(),
        ..Site::new().archive
    };
    let mut verifier = Verifier::new(backup, source.clone(), archive);
    let mut attempt = || {
        source.events.lock().clear();
        site.wait(1);
        verifier.turn();
        std::mem::take(&mut *source.events.lock())
    };
    (0..3).for_each(|_| member.work());
    assert!(matches!(attempt()[..], [Event::Verified(_)]));

    *store.refused.lock() = Some("/hash/");
    member.put("b");
    site.wait(20);
    (0..3).for_each(|_| member.work());
    assert!(matches!(site.verify(member.timeline()), Err(RestoreError::NoHash(_))));
    assert!(attempt().is_empty());
    assert!(matches!(attempt()[..], [Event::Failed(Activity::Verify, _)]));
}

#[test]
fn segments_that_cannot_be_deleted_are_not_listed_again() {
    let mut site = Site::new();
    site.destination.recipients.clear();
    let (store, mut member) = (site.guard(), site.member(1, 1, &[]));
    store.refuses_deletions.store(true, Ordering::Relaxed);
    let costs = [(); 2].map(|()| {
        member.run(0..98);
        store.listed.store(0, Ordering::Relaxed);
        for refused in [Some("/log/"), None] {
            *store.refused.lock() = refused;
            member.run(["a"]);
        }
        let status = member.backup.status();
        assert_eq!((status.lag, status.failing), (Duration::ZERO, vec![Activity::Delete]));
        store.listed.load(Ordering::Relaxed)
    });
    assert!(costs[1] < costs[0] + 20, "{costs:?}");
    store.refuses_deletions.store(false, Ordering::Relaxed);
    member.run(0..5);
    assert_eq!(member.backup.status().failing, []);
    assert!(site.archive.timeline(member.timeline()).unwrap().segments.len() < 100);
}

#[test]
fn a_retention_policy_is_a_failure_only_if_it_outlasts_the_history() {
    for (lock_seconds, expected) in [(15, vec![]), (1000, vec![Activity::Delete])] {
        let mut site = Site::new();
        let (store, mut member) = (site.guard(), site.member(1, 1, &[]));
        *store.released_ms.lock() = Some(0);
        member.run(["first"]);
        store.repeats_uploads.store(true, Ordering::Relaxed);
        for second in 0..100 {
            let released_ms = site.time.unix_ms().saturating_sub(lock_seconds * 1000);
            *store.released_ms.lock() = Some(released_ms);
            // Each outage ends a merged segment, whose parts are then too young to delete.
            *store.refused.lock() = (second % 30 == 5).then_some("/log/");
            member.run([second]);
        }
        assert_eq!(member.backup.status().failing, expected);
        let deletions = member.count(|event| matches!(event, Event::Failed(Activity::Delete, _)));
        assert_eq!(deletions, expected.len());
        assert_eq!(member.count(|event| matches!(event, Event::Failed(Activity::Base, _))), 0);
        let timeline = site.archive.timeline(member.timeline()).unwrap();
        assert_eq!(timeline.bases[0].parts.at.index > LogIndex(40), expected.is_empty());
        assert_eq!(site.value(timeline.id, Target::Latest).unwrap(), "99");
    }
}

#[test]
fn an_outage_ends_for_all_members_although_no_object_can_be_replaced() {
    let mut site = Site { base_interval: Duration::MAX, ..Site::new() };
    let (store, mut leader) = (site.guard(), site.member(1, 1, &["a"]));
    site.id = MemberId(2);
    let mut follower = site.member(2, 2, &["a"]);
    *store.released_ms.lock() = Some(0);
    work_together(&mut leader, &mut follower);
    for (refused, expected) in [(Some(""), vec![Activity::Upload]), (None, vec![])] {
        *store.refused.lock() = refused;
        leader.put("b");
        follower.put("b");
        (0..2).for_each(|_| work_together(&mut leader, &mut follower));
        assert_eq!(leader.backup.status().failing, expected);
        assert_eq!(follower.backup.status().failing, expected);
    }
}

#[test]
fn the_object_of_a_writer_expires_only_if_both_clocks_agree() {
    const MONTH_MS: u64 = 31 * 86_400_000;
    for is_store_late in [false, true] {
        let (mut site, store_time) = (Site::new(), Arc::new(Time::default()));
        let bucket = Arc::new(MemoryBucket::new(store_time.clone()));
        site.destination.bucket = bucket.clone();
        site.member(1, 1, &[]).run(["a"]);
        site.wait(MONTH_MS / 1000);
        store_time.0.store(if is_store_late { MONTH_MS } else { 0 }, Ordering::Relaxed);
        let mut later = site.member(2, 2, &[]);
        for (wait, expected) in [(0, 2), (600, 2 - usize::from(is_store_late))] {
            site.wait(wait);
            later.run(0..5);
            assert_eq!(bucket.list(WRITERS).unwrap().len(), expected);
        }
    }
}

#[test]
fn a_restart_far_from_the_base_needs_no_new_base() {
    let mut site = Site { base_interval: Duration::MAX, ..Site::new() };
    site.destination.recipients.clear();
    let mut member = site.member(1, 1, &[]);
    member.run(["a"; 80]);
    let mut restarted = site.copy(&member, 1, &["a"; 82]);
    restarted.work();
    assert_eq!(restarted.backup.status().restorable.unwrap().index, 82);
    assert_eq!(restarted.count(|event| matches!(event, Event::BaseUploaded(..))), 0);
}

#[test]
fn a_failed_base_is_reported_until_any_member_has_uploaded_one() {
    let mut site = Site::new();
    let leaders_store = site.guard();
    let mut leader = site.member(1, 1, &["a"]);
    site.id = MemberId(2);
    let (store, mut follower) = (site.guard(), site.member(2, 2, &["a"]));
    work_together(&mut leader, &mut follower);
    // The note about the keys is the first request of a base.
    (*leaders_store.refused.lock(), *store.refused.lock()) = (Some("/keys-"), Some("/keys-"));
    leader.put("b");
    follower.put("b");
    (0..3).for_each(|_| work_together(&mut leader, &mut follower));
    for member in [&leader, &follower] {
        assert_eq!(member.backup.status().failing, [Activity::Base]);
        assert_eq!(member.count(|event| matches!(event, Event::Failed(..))), 1);
    }
    *store.refused.lock() = None;
    (0..2).for_each(|_| work_together(&mut leader, &mut follower));
    assert_eq!(follower.count(|event| matches!(event, Event::BaseUploaded(..))), 1);
    assert!([leader, follower].iter().all(|member| member.backup.status().failing.is_empty()));
}

#[test]
fn replaced_keys_alone_restore_the_latest_state() {
    let mut site = Site { base_interval: Duration::MAX, ..Site::new() };
    let (mut member, new) = (site.member(1, 1, &[]), encryption::Identity::generate());
    member.run(0..4);
    member.workers.0.set_recipients(vec![new.recipient()]);
    member.run(4..6);
    site.archive.identities = vec![new];
    assert_eq!(site.value(member.timeline(), Target::Latest).unwrap(), "5");
}
