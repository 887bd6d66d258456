//! Seeded simulations of whole raft groups. The network loses, duplicates, delays and reorders
//! messages; members crash and lose unwritten data; and there are configuration changes, transfers,
//! compactions and snapshots. The safety properties from the Raft paper are checked after every
//! event. At the end all faults are healed, and the group must make progress.

mod checks;
mod group;
mod machine;

use group::Group;

/// The number of simulated groups. The seed alone reproduces a run.
const SEEDS: u64 = fuzz_decoders::quick_or(100, 250);

#[test]
fn groups_agree_and_recover() {
    let mut sums = group::Counts::default();
    for counts in fuzz_decoders::on_all_cores(0..SEEDS, |seed| Group::new(seed).run()) {
        sums.add(&counts);
    }
    println!("{SEEDS} groups: {sums:?}");
    // Check that each kind of fault and change occurred often enough.
    for (what, count, at_least) in [
        ("elections", sums.elections, 3 * SEEDS),
        ("committed entries", sums.committed, 40 * SEEDS),
        ("reads", sums.reads, 5 * SEEDS),
        ("crashes", sums.crashes, SEEDS),
        ("lost writes", sums.lost_writes, SEEDS / 4),
        ("installed snapshots", sums.installs, SEEDS / 4),
        ("changes of the configuration", sums.changes, SEEDS),
        ("joint configurations", sums.joints, SEEDS / 4),
        ("transfers", sums.transfers, SEEDS / 4),
        ("refused appends", sums.refusals, SEEDS),
    ] {
        assert!(count >= at_least, "only {count} {what} in {SEEDS} groups");
    }
}

#[test]
fn a_seed_reproduces_the_run() {
    for seed in [3, 77] {
        assert_eq!(Group::new(seed).run(), Group::new(seed).run());
    }
}

/// Reruns a single failing seed: `RAFT_SEED=n cargo test -p raft one_group`.
#[test]
fn one_group() {
    let seed = std::env::var("RAFT_SEED").map_or(0, |seed| seed.parse().unwrap());
    let counts = Group::new(seed).run();
    assert!(counts.committed > 0, "{counts:?}");
}
