//! Mutation testing of the simulator: checks that the ordinary runs and checkers find deliberate
//! bugs (mutants).
//!
//! *Invariants.* 1. A mutated run has the same seed, plan and checkers as the normal run; only the
//! bug differs. The checks of invariants run only for their own mutants, so that they do not hide a
//! weak checker. 2. The result does not depend on the number of parallel jobs.
//!
//! *Absent.* The bugs themselves. [`base::mutant`] lists them, and each is in the code that it
//! breaks. A panic counts as a finding; [`std::panic::set_hook`] can suppress its output.

use std::ops::Range;

use base::mutant::{self, Mutant};

use crate::run::{Mode, Report};
use crate::world::Failure;
use crate::{runner, scenarios};

/// The first seed that is tried for every mutant.
pub const FIRST_SEED: u64 = 1;

/// The number of runs within which each mutant must be found.
pub const EXPECTED: &[(Mutant, u64)] = &[
    (Mutant::VoteTwice, 20),
    (Mutant::VoteForOlderLog, 50),
    (Mutant::ElectWithoutQuorum, 20),
    (Mutant::CommitWithoutQuorum, 50),
    (Mutant::VoteBeforeSync, 200),
    (Mutant::EntriesWithoutSync, 20),
    (Mutant::AnswerBeforeDisk, 50),
    (Mutant::AppendWithoutMatch, 600),
    (Mutant::HeartbeatCommitsAll, 20),
    (Mutant::CountOldVotes, 20),
    (Mutant::ForwardTwice, 20),
    (Mutant::RepeatUndecided, 50),
    (Mutant::RepeatAfterSnapshot, 20),
    (Mutant::BoundToAnyTerm, 20),
    (Mutant::ElectOnSuspicion, 20),
    (Mutant::RemovedKeepsVote, 200),
    (Mutant::ChangeAfterSnapshot, 20),
    (Mutant::ApplyChangeBeforeSync, 50),
    (Mutant::VoteWithoutCommit, 20),
    (Mutant::AnswerChangeAtOnce, 50),
    (Mutant::TrustTornCommit, 20),
    (Mutant::SkipReadRound, 300),
    (Mutant::ReadBeforeFirstCommit, 250),
    (Mutant::ReadBeforeApplied, 20),
    (Mutant::ReadJoinsAsked, 100),
    (Mutant::AloneBeforeApplied, 20),
    (Mutant::SameFirstRequestId, 20),
    (Mutant::RefuseAndPropose, 200),
    (Mutant::ApplyTwice, 20),
    (Mutant::IndexLagsBehind, 20),
    (Mutant::NestedCompareLate, 200),
    (Mutant::OldReadSeesNewer, 20),
    (Mutant::RevokeInAnyOrder, 20),
    (Mutant::StopAwaitsElection, 20),
    (Mutant::PromoteWithoutTime, 20),
    (Mutant::RenewWithoutTime, 20),
    (Mutant::RenewBeforeSync, 20),
    (Mutant::RenewWithoutQuorum, 20),
    (Mutant::ExpireReusedId, 20),
    (Mutant::GrantOverLease, 20),
    (Mutant::ExpireEarly, 20),
    (Mutant::RenewalKeepsCheckpoint, 20),
    (Mutant::RestartLeases, 20),
    (Mutant::DeleteKeepsLease, 20),
    (Mutant::RevokeLeavesRow, 20),
    (Mutant::StartForgetsKeysOfLeases, 20),
    (Mutant::CompactionRemovesNewest, 20),
    (Mutant::ForgetCompaction, 100),
    (Mutant::WatchDropsWhenFull, 50),
    (Mutant::WatchSubscribesLate, 20),
    (Mutant::WatchSkipsCompacted, 20),
    (Mutant::WatchDropsAtCompaction, 20),
    (Mutant::WatchProgressEarly, 20),
    (Mutant::WatchProgressSkipsQueue, 20),
    (Mutant::WatchPreviousIsNew, 20),
    (Mutant::WatchBeforeStart, 20),
    (Mutant::InstallKeepsLeases, 50),
    (Mutant::InstallForgetsWatchers, 50),
    (Mutant::SnapshotWithoutLearners, 20),
    (Mutant::OwnLearnerLimit, 20),
    (Mutant::OwnMinimumTtl, 20),
    (Mutant::YieldToLatency, 20),
    (Mutant::DeposedKeepsSending, 20),
    (Mutant::SnapshotLoop, 20),
    (Mutant::StarveCompaction, 20),
    (Mutant::AcknowledgeUnapplied, 20),
    (Mutant::RetainWalForever, 20),
    (Mutant::SkipBranchOfRights, 50),
    (Mutant::HonourOldRevision, 50),
    (Mutant::LeaveRevisionOfRights, 50),
    (Mutant::TokenWithoutSecret, 20),
    (Mutant::TokenOutlivesPassword, 20),
    (Mutant::SnapshotKeepsTokens, 20),
    (Mutant::RestartRevivesTokens, 20),
    (Mutant::MergeOldTable, 20),
    (Mutant::TableListsRevoked, 20),
    (Mutant::SnapshotHidesDisable, 20),
    (Mutant::TableForgetsIdleTime, 20),
    (Mutant::LateLoginIsFresh, 20),
    (Mutant::RestartForgetsDisable, 20),
    (Mutant::PasswordEndsRenewals, 20),
    (Mutant::CallPassesToNewUser, 20),
    (Mutant::ProposeForRevokedToken, 20),
    (Mutant::ProposeBeforeAuthEnable, 20),
    (Mutant::ListUncheckedKeys, 20),
    (Mutant::RespondWithoutRecheck, 20),
    (Mutant::CancelledWatcherUnchecked, 20),
    (Mutant::ReportBeforeSync, 20),
    (Mutant::ForgetVote, 20),
    (Mutant::SkipChecksum, 200),
    (Mutant::CutOffDamage, 20),
    (Mutant::ReleaseTooMuch, 400),
    (Mutant::MetaBeforePages, 1_500),
    (Mutant::TrustCacheOfLog, 1_500),
    (Mutant::StreamSendsLastAsCommit, 20),
    (Mutant::JoinKeepsOldId, 20),
    (Mutant::FoundWithoutAll, 100),
    (Mutant::FoundAfterOneRound, 20),
    (Mutant::JoinAdoptsEntry, 20),
    (Mutant::FoundAfterRemove, 20),
    (Mutant::FoundWithSameId, 50),
    (Mutant::FoundBeforeAgreement, 20),
    (Mutant::JoinAnyToken, 100),
    (Mutant::TrustWallClock, 200),
    (Mutant::RestoreOldestCandidate, 50),
    (Mutant::RevisionFromLaterBase, 50),
    (Mutant::RetentionAwaitsFuture, 100),
    (Mutant::RetentionTrustsOneClock, 400),
    (Mutant::OriginIgnored, 50),
    (Mutant::KeepOldMatches, 20),
    (Mutant::InstallBeforeLogged, 20),
    (Mutant::TimelineMissesDeletes, 20),
    (Mutant::DetachLeavesKey, 20),
    (Mutant::RangeHidesLonger, 20),
    (Mutant::FreePageStaysCached, 20),
];

/// The mutants that count as found only if this check of invariants reports them.
const OF_INVARIANTS: &[(Mutant, &str)] = &[
    (Mutant::KeepOldMatches, "invariants of raft"),
    (Mutant::InstallBeforeLogged, "invariants of the node"),
    (Mutant::TimelineMissesDeletes, "invariants of the key index"),
    (Mutant::DetachLeavesKey, "invariants of the lease table"),
    (Mutant::RangeHidesLonger, "invariants of the watch hub"),
    (Mutant::FreePageStaysCached, "invariants of the pager"),
];

/// The mutants that random runs find too rarely, each with the scenario that finds it.
const SCENARIOS: &[(Mutant, &str)] = &[
    (Mutant::RepeatAfterSnapshot, "a write that arrives in a snapshot is not repeated"),
    (Mutant::BoundToAnyTerm, "a write that reaches a former leader late is applied once"),
    (Mutant::ElectOnSuspicion, "a minority that cannot connect to the leader does not depose it"),
    (
        Mutant::RenewBeforeSync,
        "a leader with a stalled disk renews every lease that is not revoked",
    ),
    (Mutant::RenewWithoutQuorum, "a deposed leader answers no lease request"),
    (Mutant::ExpireReusedId, "an expiry does not hit the next lease with the same ID"),
    (Mutant::ChangeAfterSnapshot, "a snapshot's members count, not older changes"),
    (
        Mutant::VoteWithoutCommit,
        "the member with the newest log learns of a removal from a candidate",
    ),
    (Mutant::TrustTornCommit, "a torn catch-up does not let a minority elect a leader"),
    (Mutant::AloneBeforeApplied, "a member left alone has what the removed one answered"),
    (Mutant::StopAwaitsElection, "a member alone ends at once when it is told to"),
    (Mutant::RenewalKeepsCheckpoint, "a lease outlives a long loss of the quorum"),
    (Mutant::RestartLeases, "with checkpoints, leases keep their time when the leader changes"),
    (Mutant::YieldToLatency, "a snapshot that fills the uplink does not depose its sender"),
    (Mutant::DeposedKeepsSending, "a deposed leader ends its snapshot transfer"),
    (Mutant::FoundAfterOneRound, "a slow survey does not count a new disk as a founder"),
    (Mutant::FoundAfterRemove, "a founder that has removed its own ID does not take it later"),
    (Mutant::FoundBeforeAgreement, "a disk that is lost during the founding splits no cluster"),
    (Mutant::CutOffDamage, "a damaged log is refused, not cut off"),
    (Mutant::TokenOutlivesPassword, "a token ends with its password"),
    (Mutant::SnapshotKeepsTokens, "a token ends with its password"),
    (Mutant::RestartRevivesTokens, "a token ends with its password"),
    (Mutant::PasswordEndsRenewals, "a token ends with its password"),
    (Mutant::MergeOldTable, "no table revives a revoked token"),
    (Mutant::TableListsRevoked, "no table revives a revoked token"),
    (Mutant::SnapshotHidesDisable, "no table revives a revoked token"),
    (Mutant::TableForgetsIdleTime, "an idle token never returns"),
    (Mutant::LateLoginIsFresh, "an idle token never returns"),
    (Mutant::ProposeForRevokedToken, "a lagging member does nothing for a revoked caller"),
    (Mutant::ProposeBeforeAuthEnable, "a lagging member does nothing for a revoked caller"),
    (Mutant::RespondWithoutRecheck, "a lagging member does nothing for a revoked caller"),
    (Mutant::TokenWithoutSecret, "a login without a secret makes no token"),
    (Mutant::ListUncheckedKeys, "the leader's keys of a lease are checked"),
    (Mutant::RestartForgetsDisable, "a restart does not undo auth disable"),
    (Mutant::CallPassesToNewUser, "a stalled watcher gets no event from after its permission"),
    (
        Mutant::CancelledWatcherUnchecked,
        "a stalled watcher gets no event from after its permission",
    ),
];

/// The mutants that random runs with `--auto-join` find.
const OF_AUTO_JOIN: &[Mutant] = &[
    Mutant::JoinKeepsOldId,
    Mutant::FoundWithoutAll,
    Mutant::JoinAdoptsEntry,
    Mutant::FoundWithSameId,
    Mutant::JoinAnyToken,
];

/// The mutants that random runs with `--backlog` find.
const OF_BACKLOG: &[Mutant] = &[
    Mutant::SnapshotLoop,
    Mutant::StarveCompaction,
    Mutant::AcknowledgeUnapplied,
    Mutant::RetainWalForever,
];

/// The mutants that random runs with `--backup` find.
const OF_BACKUP: &[Mutant] = &[
    Mutant::TrustWallClock,
    Mutant::RestoreOldestCandidate,
    Mutant::RevisionFromLaterBase,
    Mutant::RetentionAwaitsFuture,
    Mutant::RetentionTrustsOneClock,
];

/// The result of searching for one mutant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hunted {
    /// The deliberate bug.
    pub mutant: Mutant,
    /// The number of runs within which the bug must be found.
    pub seeds_max: u64,
    /// The seed that found the bug and its failure; `None` if the bug was not found.
    pub found: Option<(u64, Failure)>,
}

/// Runs seeds with a bug until one fails.
pub fn hunt(mutant: Mutant, seeds: Range<u64>) -> Option<(u64, Failure)> {
    let mode = if OF_AUTO_JOIN.contains(&mutant) {
        Mode::AutoJoin
    } else if OF_BACKLOG.contains(&mutant) {
        Mode::Backlog
    } else if OF_BACKUP.contains(&mutant) {
        Mode::Backup
    } else if mutant == Mutant::OriginIgnored {
        Mode::Restore
    } else {
        Mode::Ordinary
    };
    let scenario = scenario_of(mutant);
    let run = |seed| scenario.map_or_else(|| mode.run(seed, false), |scenario| scenario(seed));
    let find = |seed| Some((seed, run(seed).failure.filter(|it| counts_for(mutant, it))?));
    mutant::with(mutant, || seeds.into_iter().find_map(find))
}

/// Whether `failure` comes from the check that `mutant` tests. Most mutants test any check.
fn counts_for(mutant: Mutant, failure: &Failure) -> bool {
    let Some((_, check)) = OF_INVARIANTS.iter().find(|(own, _)| *own == mutant) else {
        return true;
    };
    matches!(failure, Failure::Safety(violation) if violation.checker == *check)
}

/// The scenario that is used to find a mutant, or `None` if random runs are used.
fn scenario_of(mutant: Mutant) -> Option<fn(u64) -> Report> {
    let (_, name) = SCENARIOS.iter().find(|(hunted, _)| *hunted == mutant)?;
    let scenario = scenarios::all().find(|scenario| scenario.name == *name);
    Some(scenario.unwrap_or_else(|| panic!("there is no scenario {name:?}")).run)
}

/// Searches for the chosen mutants of [`EXPECTED`], `jobs` at a time. The results are in the order
/// of that list.
pub fn hunt_all(is_chosen: impl Fn(Mutant, u64) -> bool, jobs: usize) -> Vec<Hunted> {
    let chosen = EXPECTED.iter().copied().filter(|(mutant, runs)| is_chosen(*mutant, *runs));
    let chosen = Vec::from_iter(chosen);
    runner::each(&chosen, jobs, |(mutant, needed)| {
        let found = hunt(mutant, FIRST_SEED..FIRST_SEED + needed);
        Hunted { mutant, seeds_max: needed, found }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutant_is_hunted_once() {
        let hunted: Vec<Mutant> = EXPECTED.iter().map(|(mutant, _)| *mutant).collect();
        assert_eq!([&hunted, Mutant::OF_SEARCHES, Mutant::OF_THREADS].concat(), Mutant::ALL);
        assert!(hunted.len() >= 20);
        assert!(EXPECTED.iter().all(|(_, seeds)| (1..=2_000).contains(seeds)));
    }

    #[test]
    fn the_checks_of_invariants_run_only_for_their_own_mutants() {
        for &one in Mutant::ALL {
            let is_own = OF_INVARIANTS.iter().any(|(own, _)| *own == one);
            assert_eq!(mutant::with(one, mutant::allows_invariants), is_own, "{one:?}");
        }
        assert!(mutant::allows_invariants());
    }

    #[test]
    fn a_run_fails_with_a_mutant_and_not_without_it() {
        assert_eq!(Mode::Ordinary.run(FIRST_SEED, false).failure, None);
        let seeds = FIRST_SEED..FIRST_SEED + 3;
        let drawn = [
            Mutant::ForgetVote,
            Mutant::ForwardTwice,
            Mutant::RevokeLeavesRow,
            Mutant::WatchProgressSkipsQueue,
        ];
        let hunted =
            [Mutant::AloneBeforeApplied, Mutant::RenewalKeepsCheckpoint, Mutant::RestartLeases];
        for mutant in drawn.into_iter().chain(hunted) {
            let found = hunt(mutant, seeds.clone());
            assert!(matches!(found, Some((_, Failure::Safety(_)))), "{mutant:?}: {found:?}");
            assert_eq!(hunt(mutant, seeds.clone()), found, "the same hunt, the same end");
        }
    }

    #[test]
    fn the_checker_finds_each_return_of_a_token() {
        let revoked =
            [Mutant::MergeOldTable, Mutant::TableListsRevoked, Mutant::SnapshotHidesDisable];
        let idle = [Mutant::TableForgetsIdleTime, Mutant::LateLoginIsFresh];
        for mutant in revoked.into_iter().chain(idle) {
            let found = hunt(mutant, FIRST_SEED..FIRST_SEED + 1);
            let is_found =
                matches!(&found, Some((_, Failure::Safety(it))) if it.checker == "access");
            assert!(is_found, "{mutant:?}: {found:?}");
        }
    }

    #[test]
    fn scenarios_pass_without_the_bugs_that_they_find() {
        for (mutant, name) in SCENARIOS {
            let run = scenario_of(*mutant).unwrap();
            assert_eq!(run(FIRST_SEED).failure, None, "{name}");
        }
    }
}
