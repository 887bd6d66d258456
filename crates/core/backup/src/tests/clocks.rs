//! Tests with wrong clocks. The store and the reader share the member's clock, as with a directory
//! on the same machine. The simulator has separate clocks.

use super::*;

/// The true time at which a test begins, in seconds.
const START: u64 = 1_000_000;

fn site() -> Site {
    let site = Site { base_interval: Duration::MAX, ..Site::new() };
    site.wait(START);
    site
}

impl Site {
    fn set_error(&self, seconds: i64) {
        self.time.1.store(1000 * seconds, Ordering::Relaxed);
    }

    /// Checks a time in a history with one write each second. Returns whether it can be restored.
    fn is_exact(&self, member: &Member, second: u64) -> bool {
        let (first, last) =
            self.revisions(member.timeline(), (START + second) * 1000 + 500).unwrap();
        assert!(
            (first..=last).contains(&(second.cast_signed() + 2)),
            "{second}: {first} to {last}"
        );
        first == last
    }
}

#[test]
fn a_clock_that_was_wrong_for_a_while_spoils_no_later_time() {
    for error in [3, -3, 7200, -7200] {
        let site = site();
        let mut member = site.member(1, 1, &[]);
        for error in [0, error, 0] {
            site.set_error(error);
            member.run_confirmed(0..6);
        }
        let exact: Vec<bool> = (1..18).map(|second| site.is_exact(&member, second)).collect();
        assert!(!exact[7] && exact[11..] == [true; 6], "{error}: {exact:?}");
    }
}

#[test]
fn times_from_before_the_correction_of_a_clock_do_not_hide_later_writes() {
    for is_restarted in [false, true] {
        let site = site();
        let mut first = site.member(1, 1, &[]);
        first.run_confirmed(["a", "b"]);
        site.set_error(60);
        let mut member = site.copy(&first, 1, &["a", "b"]);
        member.run_confirmed(["c", "d"]);
        site.set_error(0);
        if is_restarted {
            member = site.copy_as(3, &first, 1, &["a", "b", "c", "d"]);
        }
        member.run_confirmed(0..4);
        site.wait(1000);
        assert!((2..7).all(|second| !site.is_exact(&member, second)));
    }
}

#[test]
fn a_wrong_uploader_is_noticed_and_a_wrong_follower_is_outvoted() {
    for (own, other) in [(-4, 0), (4, 0), (0, 7200)] {
        let site = site();
        site.set_error(own);
        let mut member = site.member(1, 1, &[]);
        let report = |error| Report { time_ms: Some((START + error) * 1000), ..Report::default() };
        member.backup.set_reports(vec![report(0), report(other)]);
        member.run_confirmed(0..12);
        assert_eq!(site.is_exact(&member, 6), own == 0);
    }
}

#[test]
fn a_wrong_clock_neither_hastens_nor_stops_retention() {
    for error in [100_000, -100_000] {
        let site = Site { base_interval: 10 * SECOND, ..site() };
        let mut member = site.member(1, 1, &[]);
        for second in 0..80 {
            site.set_error(if (25..30).contains(&second) { error } else { 0 });
            member.run([second]);
            let oldest = site.archive.timeline(member.timeline()).unwrap().bases[0].parts.at.index;
            let age = second + 1 - oldest.get();
            assert!((second.min(20)..45).contains(&age), "{error}: {age} at {second}");
        }
        assert_eq!(site.archive.timeline(member.timeline()).unwrap().setbacks, []);
    }
}

#[test]
fn the_lag_does_not_depend_on_the_wall_clock() {
    let site = site();
    let member = site.member(1, 1, &["a"]);
    site.wait(7);
    for error in [7200, -7200] {
        site.set_error(error);
        assert_eq!(member.backup.status().lag, 7 * SECOND);
    }
}

#[test]
fn a_verification_and_a_base_from_the_future_do_not_hide_damage() {
    let site = site();
    let mut member = site.member(1, 1, &["a"]);
    site.set_error(7200);
    member.work();
    let id = member.timeline();
    site.verify(id).unwrap();
    member.work();
    site.set_error(0);
    let base = site.archive.timeline(id).unwrap().bases.remove(0).object.name;
    site.archive.bucket.put(&base, Bytes::new()).unwrap();
    for is_intact in [false, true] {
        assert_eq!(site.verify(id).is_ok(), is_intact);
        (0..5).for_each(|_| member.work());
        let status = member.backup.status();
        assert_eq!(status.verified_ms > status.verification_failed_ms, is_intact);
        assert_eq!(site.archive.timeline(id).unwrap().bases.len(), 2);
    }
}
