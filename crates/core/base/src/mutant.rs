//! Deliberate bugs (mutants) that tests enable one at a time, to prove that the simulator detects
//! them.
//!
//! *Invariants.* Without the `mutants` feature, which no shipped binary has, [`is_on`] is a
//! constant `false`, so the compiler removes the bugs from the product.
//!
//! *Absent.* The tests that must detect each mutant are in `sim::mutants` and `search::worlds`.

/// Plants a deliberate bug as a statement of its own, which a reader of the product can skip.
///
/// ```text
/// mutant!(VoteTwice, return true);                 runs the expression
/// mutant!(RepairAsksOnce if has_asked, return);    runs it on a condition, which may be a `let`
/// mutant!(RestartLeases, let is_needed = false);   replaces the value of a variable
/// ```
///
/// A bug that skips a step in the middle of a function, or changes a part of a condition, calls
/// [`is_on`](crate::mutant::is_on) instead.
#[macro_export]
macro_rules! mutant {
    ($mutant:ident, let $name:ident = $value:expr) => {
        let is_on = $crate::mutant::is_on($crate::mutant::Mutant::$mutant);
        let $name = if is_on { $value } else { $name };
    };
    ($mutant:ident if let $pattern:pat = $value:expr, $bug:expr) => {
        $crate::mutant!($mutant, if let $pattern = $value { $bug });
    };
    ($mutant:ident $(if $condition:expr)?, $bug:expr) => {
        if $crate::mutant::is_on($crate::mutant::Mutant::$mutant) $(&& $condition)? {
            $bug;
        }
    };
}

macro_rules! mutants {
    ($($(#[doc = $doc:literal])* $mutant:ident => $name:literal,)+) => {
        /// A deliberate bug.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mutant {
            $($(#[doc = $doc])* $mutant,)+
        }

        impl Mutant {
            /// All mutants, in the order of their declaration.
            pub const ALL: &'static [Self] = &[$(Self::$mutant),+];

            /// The mutants that the exhaustive searches must detect, and the simulator need not.
            /// They come just before [`Self::OF_THREADS`].
            pub const OF_SEARCHES: &'static [Self] =
                Self::BEFORE_THREADS.split_at(FIRST_OF_SEARCHES as usize).1;

            const BEFORE_THREADS: &'static [Self] = Self::ALL.split_at(FIRST_OF_THREADS as usize).0;

            /// The mutants that only show as races between threads, which the single-threaded
            /// simulator cannot detect. They are the last entries of [`Self::ALL`].
            pub const OF_THREADS: &'static [Self] = Self::ALL.split_at(FIRST_OF_THREADS as usize).1;

            /// Returns the name of the mutant in commands and reports.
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
    /// A member votes for every candidate in the same term.
    VoteTwice => "vote-twice",
    /// A member votes for a candidate whose log is behind its own.
    VoteForOlderLog => "vote-for-older-log",
    /// A candidate wins an election with one vote less than a majority.
    ElectWithoutQuorum => "elect-without-quorum",
    /// An entry is committed when it is on one member less than a majority.
    CommitWithoutQuorum => "commit-without-quorum",
    /// A member sends its vote before the vote is synced to disk.
    VoteBeforeSync => "vote-before-sync",
    /// Log entries are written without a sync when neither the term nor the vote has changed.
    EntriesWithoutSync => "entries-without-sync",
    /// A follower acknowledges appended entries before they are on disk.
    AnswerBeforeDisk => "answer-before-disk",
    /// A follower appends entries although its preceding entry does not match the leader's.
    AppendWithoutMatch => "append-without-match",
    /// A heartbeat carries a commit index beyond the follower's last matching entry.
    HeartbeatCommitsAll => "heartbeat-commits-all",
    /// Votes from a previous election are counted in the next election.
    CountOldVotes => "count-old-votes",
    /// A follower forwards a proposal to the leader twice.
    ForwardTwice => "forward-twice",
    /// A member repeats its proposals as soon as the leader changes, while they can still commit.
    RepeatUndecided => "repeat-undecided",
    /// A member repeats a proposal although an installed snapshot may contain it.
    RepeatAfterSnapshot => "repeat-after-snapshot",
    /// A member accepts or passes on a proposal that is bound to an earlier term.
    BoundToAnyTerm => "bound-to-any-term",
    /// A member starts an election because it alone believes that the leader is gone.
    ElectOnSuspicion => "elect-on-suspicion",
    /// A removed member still counts towards the quorum.
    RemovedKeepsVote => "removed-keeps-vote",
    /// A membership change takes effect although a snapshot without that change has replaced it.
    ChangeAfterSnapshot => "change-after-snapshot",
    /// A membership change is applied before a commit index that covers it is synced.
    ApplyChangeBeforeSync => "apply-change-before-sync",
    /// Vote requests and responses do not carry the commit index.
    VoteWithoutCommit => "vote-without-commit",
    /// A membership change is answered as soon as one member has applied it.
    AnswerChangeAtOnce => "answer-change-at-once",
    /// A restart trusts the logged commit index, although the log has two changes beyond it.
    TrustTornCommit => "trust-torn-commit",
    // Reads.
    /// A leader serves a read without confirming that it is still the leader.
    SkipReadRound => "skip-read-round",
    /// A leader serves a read before it has committed an entry of its own term.
    ReadBeforeFirstCommit => "read-before-first-commit",
    /// A read is served before the applied index has reached the read index.
    ReadBeforeApplied => "read-before-applied",
    /// A read joins a batch whose read index has already been requested.
    ReadJoinsAsked => "read-joins-asked",
    /// The last remaining member serves a read before it has applied the writes that the removed
    /// member acknowledged.
    AloneBeforeApplied => "alone-before-applied",
    // Requests and applying.
    /// Request IDs count up from the start time, and all clocks show the same time at a start.
    SameFirstRequestId => "same-first-request-id",
    /// A proposal that waited too long is rejected, but is still proposed.
    RefuseAndPropose => "refuse-and-propose",
    /// After a restart, the last entry that the database contains is applied a second time.
    ApplyTwice => "apply-twice",
    /// A database commit stores the consistent index of the previous commit.
    IndexLagsBehind => "index-lags-behind",
    /// The comparisons of a nested transaction are evaluated when it executes, instead of before
    /// the outer transaction writes.
    NestedCompareLate => "nested-compare-late",
    /// A read at an old revision sees later writes.
    OldReadSeesNewer => "old-read-sees-newer",
    /// The keys of a revoked lease are deleted in a different order on each member.
    RevokeInAnyOrder => "revoke-in-any-order",
    /// A stopping member that could commit alone as the leader waits to be elected instead of
    /// stopping first.
    StopAwaitsElection => "stop-awaits-election",
    // Leases.
    /// A new leader treats every lease as expired.
    PromoteWithoutTime => "promote-without-time",
    /// Renewing a lease does not extend its expiry time.
    RenewWithoutTime => "renew-without-time",
    /// A leader ignores the revocations in its log that it has not applied yet.
    RenewBeforeSync => "renew-before-sync",
    /// A leader answers lease requests without asking a quorum.
    RenewWithoutQuorum => "renew-without-quorum",
    /// A leader proposes an expiry although the lease's ID may be in use again by then.
    ExpireReusedId => "expire-reused-id",
    /// Granting a lease replaces an existing lease with the same ID.
    GrantOverLease => "grant-over-lease",
    /// Leases are revoked a second before they expire.
    ExpireEarly => "expire-early",
    /// A lease renewal is acknowledged while the lease's old checkpoint is still in effect.
    RenewalKeepsCheckpoint => "renewal-keeps-checkpoint",
    /// A leader writes no lease checkpoints, so the next leader resets every lease to its full TTL.
    RestartLeases => "restart-leases",
    /// A deleted key stays attached to its lease.
    DeleteKeepsLease => "delete-keeps-lease",
    /// A revoked lease remains in the database.
    RevokeLeavesRow => "revoke-leaves-row",
    /// After a restart, no key is attached to its lease.
    StartForgetsKeysOfLeases => "start-forgets-keys-of-leases",
    // Compactions.
    /// Compaction also removes a key's newest row below the compaction revision.
    CompactionRemovesNewest => "compaction-removes-newest",
    /// The compaction revision is not stored in the database until the compacted rows are removed.
    ForgetCompaction => "forget-compaction",
    // Watches.
    /// Events that do not fit into a watch stream's queue are dropped.
    WatchDropsWhenFull => "watch-drops-when-full",
    /// A watcher that has caught up with history misses the next revision.
    WatchSubscribesLate => "watch-subscribes-late",
    /// A watcher that requests a compacted revision silently starts at the compaction revision.
    WatchSkipsCompacted => "watch-skips-compacted",
    /// A compaction drops the events that are queued for a watcher.
    WatchDropsAtCompaction => "watch-drops-at-compaction",
    /// A watcher gets a progress notification for changes that it has not received.
    WatchProgressEarly => "watch-progress-early",
    /// An early progress notification overtakes the events in its stream's queue.
    WatchProgressSkipsQueue => "watch-progress-skips-queue",
    /// The `prev_kv` of a watch event holds the new value instead of the previous one.
    WatchPreviousIsNew => "watch-previous-is-new",
    /// A watcher receives events from before its start revision.
    WatchBeforeStart => "watch-before-start",
    // Snapshots.
    /// Existing leases survive the installation of a snapshot that does not contain them.
    InstallKeepsLeases => "install-keeps-leases",
    /// Watchers are not canceled when an installed snapshot skips revisions that they need.
    InstallForgetsWatchers => "install-forgets-watchers",
    /// The membership in a snapshot omits the learners.
    SnapshotWithoutLearners => "snapshot-without-learners",
    // Members with different settings.
    /// A member checks a new learner against its own limit instead of the proposer's.
    OwnLearnerLimit => "own-learner-limit",
    /// A member raises the TTL of every new lease to its own minimum.
    OwnMinimumTtl => "own-minimum-ttl",
    // Backlogs.
    /// A leader gives way to a voter with shorter round trips, although it causes the delay itself.
    YieldToLatency => "yield-to-latency",
    /// A former leader keeps sending its snapshots.
    DeposedKeepsSending => "deposed-keeps-sending",
    /// A leader drops the entries that are written while a member receives its snapshot.
    SnapshotLoop => "snapshot-loop",
    /// A compaction yields to writes, however far behind it is.
    StarveCompaction => "starve-compaction",
    /// A follower acknowledges appends, however many entries wait to be applied.
    AcknowledgeUnapplied => "acknowledge-unapplied",
    /// A leader retains its WAL up to the bound, although no member needs it.
    RetainWalForever => "retain-wal-forever",
    // Users and roles.
    /// The permissions for the failure branch of a transaction are not checked.
    SkipBranchOfRights => "skip-branch-of-rights",
    /// A user who authenticated at an older auth revision is still accepted.
    HonourOldRevision => "honour-old-revision",
    /// A change to users or roles does not increment the auth revision.
    LeaveRevisionOfRights => "leave-revision-of-rights",
    /// A login without a secret makes a token, which is only the entry's index.
    TokenWithoutSecret => "token-without-secret",
    /// A JWT stays valid after its user has got a new password.
    TokenOutlivesPassword => "token-outlives-password",
    /// A member overlooks a new password that arrives in a snapshot.
    SnapshotKeepsTokens => "snapshot-keeps-tokens",
    /// After a restart, a member assumes that no password has ever changed.
    RestartRevivesTokens => "restart-revives-tokens",
    /// A member takes tokens from a table of another auth revision.
    MergeOldTable => "merge-old-table",
    /// A table lists tokens whose user has got a new password.
    TableListsRevoked => "table-lists-revoked",
    /// A member keeps its simple tokens although a snapshot may hide `auth disable`.
    SnapshotHidesDisable => "snapshot-hides-disable",
    /// Merging a table counts as a use of its tokens.
    TableForgetsIdleTime => "table-forgets-idle-time",
    /// A token's TTL begins when a member applies its login, however late.
    LateLoginIsFresh => "late-login-is-fresh",
    /// After a restart, a member does not know that root has turned authentication off.
    RestartForgetsDisable => "restart-forgets-disable",
    /// A new password ends the renewals of the user's leases.
    PasswordEndsRenewals => "password-ends-renewals",
    /// A running call passes to a new user of the same name.
    CallPassesToNewUser => "call-passes-to-new-user",
    /// A lagging member proposes a user's administrative change without catching up.
    ProposeForRevokedToken => "propose-for-revoked-token",
    /// A member that has not applied `auth enable` proposes administrative changes for anyone.
    ProposeBeforeAuthEnable => "propose-before-auth-enable",
    /// The keys of a lease that the leader lists are returned without a check.
    ListUncheckedKeys => "list-unchecked-keys",
    /// A read is not checked again although users or roles have changed since its admission.
    RespondWithoutRecheck => "respond-without-recheck",
    /// The unsent events of a cancelled watcher are sent without a check.
    CancelledWatcherUnchecked => "cancelled-watcher-unchecked",
    // Disk and wire.
    /// The log worker reports a sync that it has not performed.
    ReportBeforeSync => "report-before-sync",
    /// The raft hard state is written without its vote.
    ForgetVote => "forget-vote",
    /// A WAL record is accepted without verifying its checksum.
    SkipChecksum => "skip-checksum",
    /// A corrupt WAL record is truncated as if it were a torn write.
    CutOffDamage => "cut-off-damage",
    /// The WAL segment that contains the snapshot is released along with the older segments.
    ReleaseTooMuch => "release-too-much",
    /// The database's meta page is written before the pages that it refers to are synced.
    MetaBeforePages => "meta-before-pages",
    /// After a failed sync, a restart trusts WAL data that is only in the OS page cache.
    TrustCacheOfLog => "trust-cache-of-log",
    /// The append stream sends the last log index in place of the commit index.
    StreamSendsLastAsCommit => "stream-sends-last-as-commit",
    // Automatic joining.
    /// An empty member takes a founder's ID although its nonce is not among the founders.
    JoinKeepsOldId => "join-keeps-old-id",
    /// An empty member founds a cluster although some listed members are unreachable.
    FoundWithoutAll => "found-without-all",
    /// An empty member founds a cluster after a single survey.
    FoundAfterOneRound => "found-after-one-round",
    /// An empty member takes the ID of the member with its peer URLs, instead of replacing it.
    JoinAdoptsEntry => "join-adopts-entry",
    /// An empty member can still take a founder's ID after it has requested that ID's removal.
    FoundAfterRemove => "found-after-remove",
    /// Every founding with the same flags gives the same cluster ID.
    FoundWithSameId => "found-with-same-id",
    /// An empty member founds a cluster before the others have seen the same founders.
    FoundBeforeAgreement => "found-before-agreement",
    /// An empty member joins a cluster that has another token.
    JoinAnyToken => "join-any-token",
    // Continuous backup.
    /// The times of entries come from the member's wall clock alone.
    TrustWallClock => "trust-wall-clock",
    /// A restore to a time takes the oldest of several possible states.
    RestoreOldestCandidate => "restore-oldest-candidate",
    /// A restore to a revision starts from a base that was taken after that write.
    RevisionFromLaterBase => "revision-from-later-base",
    /// An object with a time in the future keeps all later objects from expiring.
    RetentionAwaitsFuture => "retention-awaits-future",
    /// Retention ignores the store's clock.
    RetentionTrustsOneClock => "retention-trusts-one-clock",
    // Restores.
    /// Members that began with different data accept each other.
    OriginIgnored => "origin-ignored",
    // The checks of invariants.
    /// A member keeps the matched indexes of the others when its role changes, and counts them
    /// when it leads again.
    KeepOldMatches => "keep-old-matches",
    /// A received snapshot is installed before the log has synced its record.
    InstallBeforeLogged => "install-before-logged",
    /// The key index leaves deletes out of the timeline that counts keys at old revisions.
    TimelineMissesDeletes => "timeline-misses-deletes",
    /// A key that is detached from its lease stays in the lease's list of keys.
    DetachLeavesKey => "detach-leaves-key",
    /// The search for the watchers of a key ignores that a range below a tree node can end later.
    RangeHidesLonger => "range-hides-longer",
    /// A page stays in the cache when it becomes free for other content.
    FreePageStaysCached => "free-page-stays-cached",
    // Exhaustive searches.
    /// A leader commits an entry of an earlier term as soon as a quorum has stored it.
    CommitEarlierTerm => "commit-earlier-term",
    /// A follower acknowledges its entire log, also beyond the end of the leader's append.
    AcknowledgeEntireLog => "acknowledge-entire-log",
    /// A leader answers any member's read without heartbeats, even if the two are no quorum.
    ReadWithAnyMember => "read-with-any-member",
    /// A follower keeps its membership when it installs a snapshot.
    SnapshotKeepsMembers => "snapshot-keeps-members",
    /// A snapshot replaces a log that continues it, although the later entries are acknowledged.
    SnapshotReplacesMatchingLog => "snapshot-replaces-matching-log",
    /// A follower trusts a read index that its leader gave before the first commit of its term.
    TrustEarlyReadIndex => "trust-early-read-index",
    /// The confirmations of an earlier term's reads count for the reads of a later term.
    KeepReadConfirmations => "keep-read-confirmations",
    /// Raft is not told that a snapshot which has to wait is not being sent.
    ForgetDeferredSnapshot => "forget-deferred-snapshot",
    /// A repair accepts a database that lacks entries which the member has already applied.
    RepairWithOlderCopy => "repair-with-older-copy",
    /// A repair installs a database whose last entries are not in the member's log.
    RepairAheadOfLog => "repair-ahead-of-log",
    /// A repair does not tell raft about the membership changes that it skips.
    RepairKeepsMembers => "repair-keeps-members",
    /// A damaged member asks for a database only once.
    RepairAsksOnce => "repair-asks-once",
    /// An unused database is deleted at once, although a needed one may have the same file name.
    DiscardWantedCopy => "discard-wanted-copy",
    /// Members with different stamps of one founder accept each other.
    StampsIgnored => "stamps-ignored",
    /// A founder that has lost its data votes before it has caught up.
    SuccessorVotes => "successor-votes",
    /// An empty member founds a cluster beside a listed member that has the same token.
    FoundBesideCluster => "found-beside-cluster",
    /// A removed member founds its cluster again.
    RemovalForgotten => "removal-forgotten",
    /// A restored cluster admits an empty founder whose ID has started in it.
    EmptyFounderAdmitted => "empty-founder-admitted",
    /// A founder waits for the data of members that have all lost it.
    WitnessNeverLeaves => "witness-never-leaves",
    /// A member serves although the leader of its cluster knows it from another directory.
    SupersededServes => "superseded-serves",
    // Threads.
    /// A watcher subscribes although the watch hub has published one revision that the watcher has
    /// not seen.
    SubscribeMissesOne => "subscribe-misses-one",
    /// A watch queue and its revision are read in two steps, so more events can be published in
    /// between.
    SettleInTwoSteps => "settle-in-two-steps",
    /// A watch stream drains its queue before it registers its waker, so it can miss a wake-up.
    DrainInTwoSteps => "drain-in-two-steps",
    /// Committed rows are dropped from memory before readers can see them in the database.
    CommitInTwoSteps => "commit-in-two-steps",
    /// Reads are rejected as compacted before a view that includes the compaction is published.
    MarkBeforeView => "mark-before-view",
    /// A range keeps counting keys in the index while a compaction removes keys from that index.
    VisitLooksOnce => "visit-looks-once",
}

const FIRST_OF_INVARIANTS: Mutant = Mutant::KeepOldMatches;
const FIRST_OF_SEARCHES: Mutant = Mutant::CommitEarlierTerm;
const FIRST_OF_THREADS: Mutant = Mutant::SubscribeMissesOne;

/// Returns whether the mutant is enabled. In a build without the `mutants` feature, it never is.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub const fn is_on(_: Mutant) -> bool {
    false
}

/// Whether the checks of invariants are to run. They are not while any mutant but their own is
/// enabled, because that mutant tests a checker that would otherwise never get to see it.
pub fn allows_invariants() -> bool {
    #[cfg(feature = "mutants")]
    let enabled = switched::ON.get();
    #[cfg(not(feature = "mutants"))]
    let enabled = None::<Mutant>;
    enabled.is_none_or(|mutant| (FIRST_OF_INVARIANTS..FIRST_OF_SEARCHES).contains(&mutant))
}

#[cfg(feature = "mutants")]
pub use switched::{is_on, with};

#[cfg(feature = "mutants")]
mod switched {
    use std::cell::Cell;

    use super::Mutant;

    thread_local! {
        pub(super) static ON: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Restores the previously enabled mutant when dropped, even after a panic.
    struct Restore(Option<Mutant>);

    impl Drop for Restore {
        fn drop(&mut self) {
            ON.set(self.0);
        }
    }

    /// Returns whether the mutant is enabled in this thread.
    pub fn is_on(mutant: Mutant) -> bool {
        ON.get() == Some(mutant)
    }

    /// Calls `run` with exactly this mutant enabled in the current thread.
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
    fn mutant_names_are_unique() {
        let names: BTreeSet<_> = Mutant::ALL.iter().map(|mutant| mutant.name()).collect();
        assert_eq!(names.len(), Mutant::ALL.len());
        for (at, mutant) in Mutant::ALL.iter().enumerate() {
            assert_eq!(*mutant as usize, at);
            // The name must be the variant's name in kebab case.
            let joined: String = mutant.name().split('-').collect();
            assert_eq!(joined, format!("{mutant:?}").to_lowercase());
        }
    }

    #[test]
    fn no_mutant_is_enabled_by_default() {
        assert!(Mutant::ALL.iter().all(|mutant| !is_on(*mutant)));
    }

    #[cfg(feature = "mutants")]
    #[test]
    fn a_mutant_is_enabled_only_within_its_scope() {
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
