//! Deliberate bugs, one at a time, to prove that the simulator notices them.
//!
//! *Invariants.* Without the feature `mutants`, which nothing that is delivered has, no mutant is
//! on and the compiler knows it: the switches are gone from the product.
//!
//! *Absent.* The tests that must find each of them: they are in `sim::mutants`.

macro_rules! mutants {
    ($($(#[doc = $doc:literal])* $mutant:ident => $name:literal,)+) => {
        /// A deliberate bug.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mutant {
            $($(#[doc = $doc])* $mutant,)+
        }

        impl Mutant {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$mutant),+];

            /// Those that show only where two threads meet, which the simulator has not: the last
            /// ones of all.
            pub const OF_THREADS: &'static [Self] = Self::ALL.split_at(FIRST_OF_THREADS as usize).1;

            /// How it is named in commands and reports.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$mutant => $name,)+
                }
            }
        }
    };
}

mutants! {
    // Consensus.
    /// A member votes for all candidates of a term.
    VoteTwice => "vote-twice",
    /// A member votes for a candidate whose log is behind its own.
    VoteForOlderLog => "vote-for-older-log",
    /// A candidate wins with one vote less than a majority.
    ElectWithoutQuorum => "elect-without-quorum",
    /// An entry counts as committed when one member less than a majority has it.
    CommitWithoutQuorum => "commit-without-quorum",
    /// A vote leaves before it is synced.
    VoteBeforeSync => "vote-before-sync",
    /// Entries are written and not synced when neither term nor vote has changed.
    EntriesWithoutSync => "entries-without-sync",
    /// An append is acknowledged to the leader before it is on disk.
    AnswerBeforeDisk => "answer-before-disk",
    /// A follower takes entries although the one before them is not the leader's.
    AppendWithoutMatch => "append-without-match",
    /// A leader's heartbeat has a commit index beyond what is known to match.
    HeartbeatCommitsAll => "heartbeat-commits-all",
    /// Votes of an election before count for the next one.
    CountOldVotes => "count-old-votes",
    /// A follower hands a proposal to the leader twice.
    ForwardTwice => "forward-twice",
    /// A member that was removed still counts for majorities.
    RemovedKeepsVote => "removed-keeps-vote",
    /// A change of the members counts although a snapshot without it has replaced it.
    ChangeAfterSnapshot => "change-after-snapshot",
    // Reads.
    /// A leader serves a read without confirming that it still leads.
    SkipReadRound => "skip-read-round",
    /// A leader serves a read before an entry of its term is committed.
    ReadBeforeFirstCommit => "read-before-first-commit",
    /// A read is served before the state has reached its index.
    ReadBeforeApplied => "read-before-applied",
    /// A read joins a batch whose read index was requested already.
    ReadJoinsAsked => "read-joins-asked",
    /// A member that is left alone reads before it has applied what the removed one acknowledged.
    AloneBeforeApplied => "alone-before-applied",
    // Requests and applying.
    /// A proposal that waited too long is refused, and proposed all the same.
    RefuseAndPropose => "refuse-and-propose",
    /// The last entry of the database is applied once more after a start.
    ApplyTwice => "apply-twice",
    /// The index that a commit of the database stores is that of the commit before.
    IndexLagsBehind => "index-lags-behind",
    /// The condition of a nested transaction is evaluated when its turn comes.
    NestedCompareLate => "nested-compare-late",
    /// A read of an old revision shows what was written since.
    OldReadSeesNewer => "old-read-sees-newer",
    /// The keys of a lease are deleted in an order that depends on the member.
    RevokeInAnyOrder => "revoke-in-any-order",
    /// A member that could commit alone, if it led, waits for that although it is to stop first.
    StopAwaitsElection => "stop-awaits-election",
    // Leases.
    /// A new leader takes every lease for expired.
    PromoteWithoutTime => "promote-without-time",
    /// A renewal does not move the expiry.
    RenewWithoutTime => "renew-without-time",
    /// A grant replaces a lease of the same id.
    GrantOverLease => "grant-over-lease",
    /// Leases are revoked a second before they expire.
    ExpireEarly => "expire-early",
    /// A renewal is answered although its lease has a checkpoint.
    RenewalKeepsCheckpoint => "renewal-keeps-checkpoint",
    /// A leader writes no checkpoints, so the next one restarts every lease.
    RestartLeases => "restart-leases",
    /// A key that is deleted stays attached to its lease.
    DeleteKeepsLease => "delete-keeps-lease",
    /// The database still has a lease that was revoked.
    RevokeLeavesRow => "revoke-leaves-row",
    /// After a start no key belongs to a lease.
    StartForgetsKeysOfLeases => "start-forgets-keys-of-leases",
    // Compactions.
    /// The removal takes the newest row below the compaction with it.
    CompactionRemovesNewest => "compaction-removes-newest",
    /// The database does not store a compaction until its rows are removed.
    ForgetCompaction => "forget-compaction",
    // Watches.
    /// What does not fit into a stream's queue is dropped.
    WatchDropsWhenFull => "watch-drops-when-full",
    /// A watcher that has caught up misses the next revision.
    WatchSubscribesLate => "watch-subscribes-late",
    /// A watcher that wants what was compacted begins at the compaction.
    WatchSkipsCompacted => "watch-skips-compacted",
    /// A compaction drops the events that wait for a watcher.
    WatchDropsAtCompaction => "watch-drops-at-compaction",
    /// A watcher gets a progress notification for changes that it has not received.
    WatchProgressEarly => "watch-progress-early",
    /// The previous row of an event is the row after it.
    WatchPreviousIsNew => "watch-previous-is-new",
    /// A watcher gets changes before its first revision.
    WatchBeforeStart => "watch-before-start",
    // Snapshots.
    /// Leases from before a snapshot was installed stay.
    InstallKeepsLeases => "install-keeps-leases",
    /// Watchers are not cancelled for what an installed snapshot skips.
    InstallForgetsWatchers => "install-forgets-watchers",
    /// A snapshot lacks the learners.
    SnapshotWithoutLearners => "snapshot-without-learners",
    // Users and roles.
    /// The permissions that the failure branch needs are not checked.
    SkipBranchOfRights => "skip-branch-of-rights",
    /// A user that was authenticated by an old revision of users and roles is still accepted.
    HonourOldRevision => "honour-old-revision",
    /// A change of users or roles leaves their revision as it was.
    LeaveRevisionOfRights => "leave-revision-of-rights",
    // Disk and wire.
    /// The log reports a sync that it has not made.
    ReportBeforeSync => "report-before-sync",
    /// A hard state is written without its vote.
    ForgetVote => "forget-vote",
    /// A record of the log is taken for valid without a check of its checksum.
    SkipChecksum => "skip-checksum",
    /// What is damaged in the log is cut off as if its write had been torn.
    CutOffDamage => "cut-off-damage",
    /// The segment in which a snapshot stands is released with those before it.
    ReleaseTooMuch => "release-too-much",
    /// The database's meta page is written before the pages that it names are synced.
    MetaBeforePages => "meta-before-pages",
    /// A start takes the log that a failed sync left in memory for written.
    TrustCacheOfLog => "trust-cache-of-log",
    /// The stream of appends carries the last index in place of the commit index.
    StreamSendsLastAsCommit => "stream-sends-last-as-commit",
    // Threads.
    /// A watcher subscribes although the hub has published one revision that it has not seen.
    SubscribeMissesOne => "subscribe-misses-one",
    /// Between what waits in a queue and the revision that it belongs to, more is published.
    SettleInTwoSteps => "settle-in-two-steps",
    /// A stream takes out what waits, and registers its waker only then.
    DrainInTwoSteps => "drain-in-two-steps",
    /// Rows that were committed leave memory before readers see them in the database.
    CommitInTwoSteps => "commit-in-two-steps",
    /// Reads are refused for a compaction before there is a view that knows of it.
    MarkBeforeView => "mark-before-view",
    /// A range is counted on from an index out of which a compaction takes keys.
    VisitLooksOnce => "visit-looks-once",
    /// A lease is renewed that was handed out to be revoked.
    RenewWhileRevoked => "renew-while-revoked",
    /// A waiter for the end of a lease is registered after it has ended.
    WaitInTwoSteps => "wait-in-two-steps",
    /// The waiters for the end of a lease are looked up before it ends.
    RemoveInTwoSteps => "remove-in-two-steps",
    /// Waiters are notified of a new leader before this one has stepped down.
    DemoteInTwoSteps => "demote-in-two-steps",
}

const FIRST_OF_THREADS: Mutant = Mutant::SubscribeMissesOne;

/// Whether a mutant is on in this thread.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub const fn is_on(_: Mutant) -> bool {
    false
}

#[cfg(feature = "mutants")]
pub use switched::{is_on, with};

#[cfg(feature = "mutants")]
mod switched {
    use std::cell::Cell;

    use super::Mutant;

    thread_local! {
        static ON: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Puts back what was on before, also when what ran has panicked.
    struct Restore(Option<Mutant>);

    impl Drop for Restore {
        fn drop(&mut self) {
            ON.set(self.0);
        }
    }

    /// Whether a mutant is on in this thread.
    pub fn is_on(mutant: Mutant) -> bool {
        ON.get() == Some(mutant)
    }

    /// Runs something with a mutant on, and no other, in this thread.
    pub fn with<T>(mutant: Mutant, run: impl FnOnce() -> T) -> T {
        let _restore = Restore(ON.replace(Some(mutant)));
        run()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_mutant_has_a_name_of_its_own() {
        let names: BTreeSet<_> = Mutant::ALL.iter().map(|mutant| mutant.name()).collect();
        assert_eq!(names.len(), Mutant::ALL.len());
        for (at, mutant) in Mutant::ALL.iter().enumerate() {
            assert_eq!(*mutant as usize, at);
            // The name is the variant's, in small letters with a dash before each word.
            let joined: String = mutant.name().split('-').collect();
            assert_eq!(joined, format!("{mutant:?}").to_lowercase());
        }
    }

    #[test]
    fn nothing_is_on_by_itself() {
        assert!(Mutant::ALL.iter().all(|mutant| !is_on(*mutant)));
    }

    #[cfg(feature = "mutants")]
    #[test]
    fn one_is_on_for_as_long_as_it_is_asked_for() {
        let seen = with(Mutant::VoteTwice, || {
            let inner = with(Mutant::ApplyTwice, || is_on(Mutant::VoteTwice));
            (inner, is_on(Mutant::VoteTwice), is_on(Mutant::ApplyTwice))
        });
        assert_eq!(seen, (false, true, false));
        let panicked = std::panic::catch_unwind(|| with(Mutant::VoteTwice, || panic!("over")));
        assert!(panicked.is_err());
        assert!(!is_on(Mutant::VoteTwice));
    }
}
