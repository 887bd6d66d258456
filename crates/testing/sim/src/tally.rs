//! Sums the results of many runs, and checks their minimum coverage.

use std::fmt::Write as _;
use std::time::Duration;

use crate::coverage::{Coverage, Mark};
use crate::run::{Mode, Report};

/// The minimum number of runs for checking coverage rates.
const RUNS_MIN: u64 = 200;

/// The minimum count of each mark per thousand runs, about half of the usual rate.
const PER_THOUSAND_MIN: &[(Mark, u64)] = &[
    (Mark::Killed, 250),
    (Mark::PowerLost, 500),
    (Mark::CrashWhileStarting, 1),
    (Mark::CrashWhileReceiving, 4),
    (Mark::StoppedGracefully, 200),
    (Mark::StoppedByDisk, 100),
    (Mark::Paused, 400),
    (Mark::DiskStalled, 300),
    (Mark::HandedOver, 20),
    (Mark::DiskFull, 150),
    (Mark::SyncFailed, 100),
    (Mark::WriteFailed, 100),
    (Mark::Damaged, 20),
    (Mark::DamageRefused, 15),
    (Mark::ClockJumped, 200),
    (Mark::SlowApply, 400),
    (Mark::MessageLost, 50_000),
    (Mark::MessageRepeated, 25_000),
    (Mark::MessageReordered, 50_000),
    (Mark::ConnectionBroken, 10_000),
    (Mark::CutBothWays, 200),
    (Mark::CutOneWay, 300),
    (Mark::CutPartly, 200),
    (Mark::LeaderChanged, 1_500),
    (Mark::TransferAsked, 800),
    (Mark::SnapshotSent, 600),
    (Mark::SnapshotInstalled, 500),
    (Mark::Changed, 700),
    (Mark::Removed, 150),
    (Mark::ShrunkToOne, 20),
    (Mark::QuorumAfterChange, 100),
    (Mark::CompactedUnderWatch, 10_000),
    (Mark::WatchCompacted, 3_000),
    (Mark::WatchResumed, 5_000),
    (Mark::WatchProgress, 50_000),
    (Mark::LeaseExpired, 5_000),
    (Mark::LeaseRenewed, 4_000),
    (Mark::ReadAlone, 2_000),
    (Mark::ReadAtReplica, 200),
    (Mark::WriteAtReplica, 500),
    (Mark::MajorityAlone, 100),
    (Mark::PartitionBridged, 100),
    (Mark::Split, 120),
    (Mark::ElectedInSplit, 2),
    (Mark::Returned, 20),
    (Mark::ReturnedAfterLog, 8),
    (Mark::AppendCutShort, 7_000),
    (Mark::LearnerRemoved, 60),
    (Mark::RowsDeferred, 100),
    (Mark::RowsSentAfterCompaction, 10),
    (Mark::RangesOmitted, 20_000),
    (Mark::CompactedAtZero, 200),
    (Mark::CompactionHashCompared, 100_000),
    (Mark::EmptyHashCompared, 1_000),
    (Mark::StartedEmpty, 120),
    (Mark::CompactedByPeriod, 150),
    (Mark::CompactedByRevision, 200),
    (Mark::CompactedWhenFull, 120),
    (Mark::AppliedBeyondQuota, 120),
    (Mark::DeniedByAlarm, 5_000),
    (Mark::AlarmCleared, 60),
    (Mark::WatchCancelled, 10_000),
    (Mark::LockHeld, 1_000),
    (Mark::LockAwaited, 800),
    (Mark::LockRewritten, 60),
    (Mark::LockAbandoned, 120),
    (Mark::LockAbandonedInVain, 400),
    (Mark::FencedWrite, 1_500),
    (Mark::FencedOut, 30),
    (Mark::AllLocked, 50),
];

/// The minimum number of acknowledged calls in the median run.
const ACKNOWLEDGED_MEDIAN_MIN: u64 = 500;

/// As [`PER_THOUSAND_MIN`], for runs with `--auto-join`. Three quarters of them keep their quorum,
/// and must end at full strength.
const JOINING_PER_THOUSAND_MIN: &[(Mark, u64)] = &[
    (Mark::Killed, 250),
    (Mark::PowerLost, 1_500),
    (Mark::LeaderChanged, 2_000),
    (Mark::SnapshotInstalled, 500),
    (Mark::Founded, 1_500),
    (Mark::Joined, 1_000),
    (Mark::FormerSelfRemoved, 1_000),
    (Mark::Promoted, 600),
    (Mark::ChangedLate, 35),
    (Mark::DiskLost, 2_000),
    (Mark::DiskLostWhileFounding, 500),
    (Mark::DiskLostWhileAnotherJoins, 1_000),
    (Mark::DiskLostByLearner, 350),
    (Mark::DiskLostBeyondQuorum, 600),
    (Mark::CrashWhileJoining, 1_000),
    (Mark::CrashWhileStoring, 700),
    (Mark::JoinMessageLost, 800),
    (Mark::JoinMessageLate, 1_500),
    (Mark::RequestsBlocked, 1_000),
    (Mark::OldVolumeStarted, 200),
    (Mark::OtherClusterAnswered, 1_000),
    (Mark::FullStrength, 700),
    (Mark::EndedWithoutQuorum, 100),
];

/// As [`ACKNOWLEDGED_MEDIAN_MIN`], for runs with `--auto-join`.
const JOINING_ACKNOWLEDGED_MEDIAN_MIN: u64 = 80;

/// As [`PER_THOUSAND_MIN`], for runs with `--backup`.
const BACKUP_PER_THOUSAND_MIN: &[(Mark, u64)] = &[
    (Mark::BackupBase, 2_500),
    (Mark::BackupResumed, 3_000),
    (Mark::BackupGap, 50),
    (Mark::BackupMerged, 3_000),
    (Mark::BackupPruned, 3_000),
    (Mark::BackupOverlap, 120),
    (Mark::BackupBesideAnother, 100),
    (Mark::StoreRequestLate, 1_000),
    (Mark::Restored, 7_000),
    (Mark::RestoredDespiteJumps, 1_000),
    (Mark::RestoreListedCandidates, 2_000),
    (Mark::RestoredPastArchive, 300),
    (Mark::BackupExpired, 100),
    (Mark::RestoreNamedDamage, 500),
];

/// As [`ACKNOWLEDGED_MEDIAN_MIN`], for runs with `--backup`.
const BACKUP_ACKNOWLEDGED_MEDIAN_MIN: u64 = 100;

/// As [`PER_THOUSAND_MIN`], for runs with `--backlog`.
const BACKLOG_PER_THOUSAND_MIN: &[(Mark, u64)] = &[
    (Mark::SnapshotInstalled, 500),
    (Mark::Changed, 150),
    (Mark::Compacted, 10_000),
    (Mark::LeaseExpired, 40_000),
];

/// As [`PER_THOUSAND_MIN`], for runs with `--restore`.
const RESTORE_PER_THOUSAND_MIN: &[(Mark, u64)] = &[
    (Mark::Founded, 2_000),
    (Mark::CrashWhileJoining, 1_000),
    (Mark::CrashWhileStoring, 700),
    (Mark::RequestsBlocked, 1_000),
    (Mark::FullStrength, 900),
];

/// As [`ACKNOWLEDGED_MEDIAN_MIN`], for runs with `--restore`.
const RESTORE_ACKNOWLEDGED_MEDIAN_MIN: u64 = 4;

/// The sum of many runs.
#[derive(Debug, Default)]
pub struct Tally {
    mode: Mode,
    coverage: Coverage,
    acknowledged: Vec<u64>,
    simulated: Duration,
    failures: u64,
}

impl Tally {
    /// Creates an empty sum of runs of one kind.
    pub fn new(mode: Mode) -> Self {
        Self { mode, ..Self::default() }
    }

    /// The marks that are reported, their required rates, and the required median of calls.
    fn requirements(&self) -> (&'static [Mark], &'static [(Mark, u64)], u64) {
        match self.mode {
            Mode::Ordinary => (Mark::ORDINARY, PER_THOUSAND_MIN, ACKNOWLEDGED_MEDIAN_MIN),
            Mode::Backlog => (Mark::ORDINARY, BACKLOG_PER_THOUSAND_MIN, ACKNOWLEDGED_MEDIAN_MIN),
            Mode::AutoJoin => {
                (Mark::JOINING, JOINING_PER_THOUSAND_MIN, JOINING_ACKNOWLEDGED_MEDIAN_MIN)
            }
            Mode::Restore => {
                (Mark::JOINING, RESTORE_PER_THOUSAND_MIN, RESTORE_ACKNOWLEDGED_MEDIAN_MIN)
            }
            Mode::Backup => (Mark::BACKUP, BACKUP_PER_THOUSAND_MIN, BACKUP_ACKNOWLEDGED_MEDIAN_MIN),
        }
    }

    /// Counts a run.
    pub fn add(&mut self, report: &Report) {
        self.coverage.merge(&report.coverage);
        self.acknowledged.push(report.acknowledged);
        self.simulated += report.simulated;
        self.failures += u64::from(report.failure.is_some());
    }

    fn runs(&self) -> u64 {
        self.acknowledged.len() as u64
    }

    fn median(&self) -> u64 {
        let mut sorted = self.acknowledged.clone();
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied().unwrap_or(0)
    }

    /// Formats the coverage as a Markdown table of evidence lines.
    pub fn table(&self) -> String {
        let mut table = String::from(
            "evidence: | event | total | per 1000 runs | required per 1000 runs |\n\
             evidence: |---|---|---|---|\n",
        );
        let (marks, rates, _) = self.requirements();
        for mark in marks {
            let count = self.coverage.count(*mark);
            let rate = count * 1000 / self.runs().max(1);
            let least = rates.iter().find(|(of, _)| of == mark);
            let least = least.map_or(String::new(), |(_, least)| least.to_string());
            let text = mark.text();
            // Writing to a string cannot fail.
            let _ = writeln!(table, "evidence: | {text} | {count} | {rate} | {least} |");
        }
        table
    }

    /// Summarizes the runs in one evidence line.
    pub fn sentence(&self, took: Duration, jobs: usize) -> String {
        let (hours, wall) = (self.simulated.as_secs_f64() / 3600.0, took.as_secs_f64());
        let runs = self.runs();
        let each = wall * jobs as f64 / runs.max(1) as f64;
        format!(
            "evidence: {runs} runs, {} failed; {} calls acknowledged in the median run; {hours:.1} \
             hours simulated in {wall:.0} s, {:.0} times real time; {each:.3} s per run on one core",
            self.failures,
            self.median(),
            hours / (wall / 3600.0).max(f64::EPSILON),
        )
    }

    /// The marks that were covered too rarely.
    pub fn missing(&self) -> Vec<String> {
        let runs = self.runs();
        if runs < RUNS_MIN {
            return Vec::new();
        }
        let (_, rates, median_min) = self.requirements();
        let mut missing: Vec<String> = rates
            .iter()
            .filter(|(mark, least)| {
                // Allow two standard deviations, because the counts of rare marks vary by chance.
                let expected = least * runs / 1000;
                self.coverage.count(*mark) + 2 * expected.isqrt() < expected
            })
            .map(|(mark, least)| {
                let count = self.coverage.count(*mark);
                format!("{}: {count} in {runs} runs; {least} per 1000 are required", mark.text())
            })
            .collect();
        let median = self.median();
        if median < median_min {
            missing.push(format!("{median} calls acknowledged in the median run"));
        }
        missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(acknowledged: u64, coverage: Coverage) -> Report {
        Report {
            seed: 1,
            failure: None,
            coverage,
            acknowledged,
            simulated: Duration::from_secs(1),
            events: 1,
            digest: 1,
            trace: Vec::new(),
        }
    }

    #[test]
    fn too_little_of_anything_is_reported() {
        let mut all = Coverage::default();
        for (mark, least) in PER_THOUSAND_MIN {
            (0..*least).for_each(|_| all.add(*mark));
        }
        let mut tally = Tally::default();
        tally.add(&report(600, all));
        (0..999).for_each(|_| tally.add(&report(600, Coverage::default())));
        assert_eq!(tally.missing(), Vec::<String>::new());
        // With twenty times as many runs, even the rarest mark is expected at least twenty times.
        (0..19_000).for_each(|_| tally.add(&report(600, Coverage::default())));
        assert_eq!(tally.missing().len(), PER_THOUSAND_MIN.len());
        (0..20_003).for_each(|_| tally.add(&report(1, Coverage::default())));
        assert!(tally.missing().last().is_some_and(|last| last.starts_with("1 calls")));
    }
}
