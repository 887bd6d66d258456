//! Lessor tests: golden scripts, and cases that need exact times or many leases.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use super::*;

/// Runs a script of commands with a clock that only `sleep` (seconds) moves.
struct Runner {
    lessor: Lessor,
    now: Moment,
}

impl goldenscript::Runner for Runner {
    type Command = goldenscript::Command;

    fn run(
        &mut self,
        command: &goldenscript::Command,
        _: &goldenscript::Context,
    ) -> Result<String, Box<dyn std::error::Error>> {
        let mut args = command.consume_args();
        let mut out = String::new();
        let lessor = &self.lessor;
        if command.name == "sleep" {
            let seconds: f64 = args.next_pos().ok_or("seconds?")?.parse()?;
            self.now = self.now + Duration::from_secs_f64(seconds);
            return Ok(out);
        }
        let id = args.next_pos().map(|arg| arg.parse::<i64>()).transpose()?.unwrap_or(0);
        let value = args.next_pos().map(str::to_owned);
        let lease = LeaseId(id);
        let number = || value.as_deref().unwrap_or("0").parse::<i64>();
        match command.name.as_str() {
            "restore" => {
                let row = leasepb::Lease { id, ttl: number()?, remaining_ttl: 0 };
                lessor.restore(vec![row], self.now);
            }
            "grant" => writeln!(out, "{:?}", lessor.grant(lease, number()?, self.now))?,
            "attach" => lessor.attach(lease, value.unwrap_or_default().as_bytes()),
            "detach" => lessor.detach(value.unwrap_or_default().as_bytes()),
            "keys" => writeln!(out, "{:?}", lessor.keys(lease))?,
            "remove" => writeln!(out, "{}", lessor.remove(lease))?,
            "renew" => writeln!(out, "{:?}", lessor.renew(lease, self.now))?,
            "apply" => writeln!(out, "{:?}", lessor.apply_checkpoint(lease, number()?))?,
            "checkpoints" => lessor.set_checkpoints(match id {
                0 => Checkpoints::Off,
                _ => Checkpoints::On,
            }),
            "due" => writeln!(out, "{:?}", lessor.due_checkpoints(self.now, 9))?,
            "clear" => lessor.leases().into_iter().for_each(|id| assert!(lessor.remove(id))),
            "ttl" => writeln!(out, "{:?}", lessor.time_to_live(lease, self.now))?,
            "leases" => writeln!(out, "{:?}", lessor.leases())?,
            "promote" => lessor.promote(self.now, Duration::from_secs(1)),
            "demote" => lessor.demote(),
            "expired" => writeln!(out, "{:?}", lessor.expired(self.now, 2).leases)?,
            name => return Err(format!("unknown command {name}").into()),
        }
        args.reject_next()?;
        Ok(out)
    }
}

#[test]
fn a_renewal_does_not_shorten_the_grace_period_of_a_new_leader() {
    let lessor = Lessor::default();
    let at = |millis| Moment::default() + Duration::from_millis(millis);
    lessor.grant(LeaseId(1), 10, at(0)).unwrap();
    lessor.promote(at(0), Duration::from_secs(2));
    assert_eq!(lessor.renew(LeaseId(1), at(100)), Ok(10));
    assert!(!lessor.has_expired(LeaseId(1), at(11_999)));
    assert_eq!(lessor.expired(at(12_000), 10).leases, [LeaseId(1)]);
    assert_eq!(lessor.renew(LeaseId(1), at(12_000)), Err(RenewError::Expiring));
}

#[test]
fn leases_that_would_expire_together_are_spread() {
    let lessor = Lessor::default();
    let now = Moment::default();
    let row = |id| leasepb::Lease { id, ttl: 10, remaining_ttl: 0 };
    lessor.restore((1..=30_000).map(row).collect(), now);
    lessor.promote(now, Duration::ZERO);
    let left = |id| lessor.time_to_live(LeaseId(id), now).unwrap().remaining;
    let mut at = BTreeMap::<i64, usize>::new();
    for id in 1..=30_000 {
        *at.entry(left(id)).or_default() += 1;
    }
    // 7,500 leases keep their expiry, and about as many expire in each following second.
    assert_eq!(at, BTreeMap::from([(10, 7500), (11, 7499), (12, 7500), (13, 7500), (14, 1)]));
}

#[test]
fn renewals_move_a_lease_in_the_queue_once_for_many() {
    let lessor = Lessor::default();
    let begun = Moment::default();
    lessor.promote(begun, Duration::ZERO);
    lessor.grant(LeaseId(1), 10, begun).unwrap();
    let mut now = begun;
    for _ in 0..100 {
        now = now + Duration::from_secs(3);
        assert_eq!(lessor.renew(LeaseId(1), now), Ok(10));
        assert_eq!(lessor.expired(now, 10), Expired::default());
    }
    let late = now + Duration::from_millis(9_999);
    assert_eq!(lessor.expired(late, 10), Expired::default());
    assert_eq!(lessor.expired(now + Duration::from_secs(10), 10).leases, [LeaseId(1)]);
}

#[test]
fn a_leased_key_is_counted_and_takes_less_than_half_as_much_as_its_slot_in_the_index() {
    const KEYS: usize = 10_000;
    let (lessor, id) = (Lessor::default(), LeaseId(i64::MAX));
    lessor.grant(id, 10, Moment::default()).unwrap();
    for number in 0..KEYS {
        let key = format!("/registry/events/kube-system/web-frontend-7d9f8b6c5d.{number:06}");
        lessor.attach(id, key.as_bytes());
    }
    assert!((10..28).contains(&(lessor.bytes() / KEYS)), "{} bytes", lessor.bytes());
    assert!(lessor.remove(id));
    assert_eq!(lessor.bytes(), 0);
}

#[test]
fn loaded_keys_keep_only_leases_that_exist() {
    let (lessor, mut attached) = (Lessor::default(), Attached::default());
    let pairs = [("a", -1), ("a\0", 1), ("ab", -2), ("b", 2), ("b\0", -1)];
    pairs.iter().for_each(|(key, id)| attached.set(key.as_bytes(), LeaseId(*id)));
    let row = |id| leasepb::Lease { id, ttl: 10, remaining_ttl: 0 };
    lessor.restore(vec![row(-1), row(2)], Moment::default());
    lessor.restore_keys(attached);
    let leases = pairs.map(|(key, _)| lessor.lease_of(key.as_bytes()).map(LeaseId::get));
    assert_eq!(leases, [Some(-1), None, None, Some(2), Some(-1)]);
    assert_eq!(lessor.keys(LeaseId(-1)).unwrap(), ["a", "b\0"]);
}

test_each_file::test_each_path! { in "./crates/core/store/testscripts/lease" as scripts => run_script }

fn run_script(path: &Path) {
    let mut runner = Runner { lessor: Lessor::default(), now: Moment::default() };
    goldenscript::run(&mut runner, path).unwrap();
}
