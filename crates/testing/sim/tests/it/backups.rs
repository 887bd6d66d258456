//! Runs a few seeds with `--backup`.

use sim::coverage::Mark;
use sim::run::Mode;

#[test]
fn backups_restore_the_true_state_and_the_same_seed_is_the_same_run() {
    let runs = fuzz_decoders::on_all_cores([1, 1, 2], |seed| {
        let report = Mode::Backup.run(seed, false);
        (report.failure, report.digest, report.coverage)
    });
    for (failure, _, coverage) in &runs {
        assert_eq!(*failure, None);
        assert!(coverage.count(Mark::Restored) > 0);
    }
    assert_eq!(runs[0], runs[1]);
}
