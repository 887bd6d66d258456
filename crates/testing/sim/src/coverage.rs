//! Counts the faults and situations that a run has exercised. A run without faults proves little.

use std::collections::BTreeMap;
use std::fmt;

macro_rules! marks {
    ($($(#[doc = $doc:literal])* $name:ident => $text:literal,)+) => {
        /// An event that counts for coverage.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mark {
            $($(#[doc = $doc])* $name,)+
        }

        impl Mark {
            /// All marks.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];

            /// The marks that runs of every kind can have. They come first.
            pub const ORDINARY: &'static [Self] = Self::ALL.split_at(Self::Founded as usize).0;

            /// The marks that runs with `--auto-join` can have.
            pub const JOINING: &'static [Self] = Self::ALL.split_at(Self::BackupBase as usize).0;

            /// The marks that only runs with `--backup` can have. They come last.
            pub const BACKUP: &'static [Self] = Self::ALL.split_at(Self::BackupBase as usize).1;

            /// The mark's label in reports.
            pub const fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                }
            }
        }
    };
}

marks! {
    /// A member has started.
    Started => "members started",
    /// A process was killed between two operations of its disk.
    Killed => "processes killed",
    /// A member lost power.
    PowerLost => "power losses",
    /// All members lost power at once.
    Blackout => "power losses of the whole cluster",
    /// A member crashed while opening its files.
    CrashWhileStarting => "crashes while starting",
    /// A member crashed while receiving a snapshot.
    CrashWhileReceiving => "crashes while receiving a snapshot",
    /// A member stopped as requested.
    StoppedGracefully => "graceful stops",
    /// A member exited because its disk failed.
    StoppedByDisk => "exits after a disk failure",
    /// A process was suspended.
    Paused => "processes suspended",
    /// A disk stalled.
    DiskStalled => "disks stalled",
    /// A leader transferred leadership because its disk stalled.
    HandedOver => "leadership transfers after a disk stall",
    /// A leader gave leadership to a better placed member.
    Relocated => "leadership transfers to better placed members",
    /// A disk was full.
    DiskFull => "disks full",
    /// A sync failed.
    SyncFailed => "syncs failed",
    /// A write failed.
    WriteFailed => "writes failed",
    /// A log on disk was damaged.
    Damaged => "logs damaged",
    /// A database was damaged while its member ran.
    DatabaseDamaged => "databases damaged",
    /// A member refused to start on a damaged log.
    DamageRefused => "damaged logs refused",
    /// A clock jumped.
    ClockJumped => "clocks jumped",
    /// A member applied entries slowly for a while.
    SlowApply => "periods of slow applying",
    /// A message was lost.
    MessageLost => "messages lost",
    /// A message was delivered twice.
    MessageRepeated => "messages repeated",
    /// A message was overtaken by later messages.
    MessageReordered => "messages reordered",
    /// A connection broke.
    ConnectionBroken => "connections broken",
    /// A member was cut off.
    CutBothWays => "members cut off",
    /// A member was cut off in one direction.
    CutOneWay => "members cut off one way",
    /// Some links of a member were cut.
    CutPartly => "members cut off in part",
    /// A member found that another one refuses connections.
    ConnectionRefused => "connections refused",
    /// A leader was isolated during a leadership transfer.
    LeaderIsolatedDuringTransfer => "leaders cut off during a transfer",
    /// All cut links were restored.
    Mended => "network repairs",
    /// A leader was elected.
    LeaderChanged => "leader changes",
    /// A leadership transfer was requested.
    TransferAsked => "transfers of leadership",
    /// A snapshot was sent.
    SnapshotSent => "snapshots sent",
    /// A snapshot was installed.
    SnapshotInstalled => "snapshots installed",
    /// A membership change was requested.
    ChangeAsked => "membership changes requested",
    /// A membership change was rejected by the strict reconfiguration check.
    ChangeForbidden => "membership changes rejected as unsafe",
    /// A membership change was rejected when it was applied.
    ChangeRefused => "membership changes rejected when applied",
    /// A membership change took effect.
    Changed => "membership changes",
    /// A member was removed and exited.
    Removed => "members removed",
    /// A removed member exited although too few voters had confirmed its removal.
    RemovedUnconfirmed => "removed members that gave up waiting",
    /// An acknowledged removal left a single voter.
    ShrunkToOne => "removals that left one voter",
    /// All members crashed after an acknowledged change, and a quorum then served alone.
    QuorumAfterChange => "quorums that served after a change and a crash",
    /// A compaction succeeded.
    Compacted => "compactions",
    /// A watcher was canceled by a compaction.
    WatchCompacted => "watchers canceled by a compaction",
    /// A compaction succeeded while a watch stream was open.
    CompactedUnderWatch => "compactions with an open watch",
    /// A watcher resumed where its previous stream ended.
    WatchResumed => "watches resumed",
    /// A watcher received a progress notification.
    WatchProgress => "watch progress notifications",
    /// A lease expired.
    LeaseExpired => "leases expired",
    /// A lease was renewed.
    LeaseRenewed => "leases renewed",
    /// A linearizable read was answered.
    ReadAnswered => "linearizable reads",
    /// A linearizable read needed no quorum round, because the cluster has one member.
    ReadAlone => "reads in a single-member cluster",
    /// A replica admitted a linearizable read.
    ReadAtReplica => "linearizable reads at replicas",
    /// A replica admitted a write.
    WriteAtReplica => "writes at replicas",
    /// A request was rejected by auth when it was applied.
    DeniedByAuth => "requests rejected by auth",
    /// A serializable read was answered.
    ReadSerializable => "serializable reads",
    /// A call was acknowledged.
    Acknowledged => "calls acknowledged",
    /// The outcome of a call is unknown.
    Unknown => "calls with an unknown outcome",
    /// A call was refused.
    Refused => "calls refused",
    /// A majority made progress without the others.
    MajorityAlone => "majorities that progressed without the minority",
    /// All voters served although some links between them were broken.
    PartitionBridged => "partial partitions in which all voters served",
    /// The members were split into two groups with at least two voters each.
    Split => "splits with two or more voters on each side",
    /// During a split, the side without the leader elected another one.
    ElectedInSplit => "leaders replaced during a split",
    /// A member came back after 22 s or more.
    Returned => "returns after a long absence",
    /// By then, the leader had compacted the entries that the member lacked.
    ReturnedAfterLog => "returns after the log was compacted",
    /// An append ended before its sender's commit index.
    AppendCutShort => "appends that ended before the leader's last entry",
    /// The removal of a learner was acknowledged.
    LearnerRemoved => "learners removed",
    /// The rows of a response were read after its entry was applied.
    RowsDeferred => "responses with deferred rows",
    /// Those rows were read from a view that a compaction had passed.
    RowsSentAfterCompaction => "deferred rows sent after a compaction",
    /// A member left out the ranges of another member's transaction.
    RangesOmitted => "transactions applied without their ranges",
    /// A compaction at revision 0 succeeded.
    CompactedAtZero => "compactions at revision 0",
    /// The cached hash of a compaction was compared with another member's.
    CompactionHashCompared => "hashes of compactions compared",
    /// The hash of a revision without keys was compared with another member's.
    EmptyHashCompared => "hashes of an emptied store compared",
    /// A member started on a store whose keys had all been deleted.
    StartedEmpty => "starts on an emptied store",
    /// A leader compacted what was older than the retention.
    CompactedByPeriod => "automatic compactions by period",
    /// A leader compacted all but the newest revisions.
    CompactedByRevision => "automatic compactions by revision",
    /// A member compacted its nearly full database.
    CompactedWhenFull => "compactions of a nearly full database",
    /// A member applied a write that exceeded its quota.
    AppliedBeyondQuota => "writes applied beyond a quota",
    /// A write was rejected by an alarm when it was applied.
    DeniedByAlarm => "writes rejected by an alarm",
    /// A member cleared its `NOSPACE` alarm.
    AlarmCleared => "alarms cleared by their member",
    /// A client's cancellation was confirmed, while its stream had other watchers.
    WatchCancelled => "watchers cancelled beside others",
    /// A client got a lock.
    LockHeld => "locks acquired",
    /// The last key ahead of a waiter was deleted.
    LockAwaited => "waits for a lock that ended",
    /// A call got the lock after another call had written its key.
    LockRewritten => "locks acquired after a rewrite",
    /// A call that gave up deleted its key.
    LockAbandoned => "lock keys abandoned",
    /// That deletion found the key rewritten or gone.
    LockAbandonedInVain => "lock keys spared by a late abandonment",
    /// A holder's fenced write succeeded.
    FencedWrite => "fenced writes",
    /// The fenced write of a former holder failed.
    FencedOut => "fenced writes of former holders refused",
    /// Every waiter got its lock after the faults.
    AllLocked => "runs in which every waiter got its lock",
    /// An empty machine decided to take a founder's ID.
    Founded => "members that founded a cluster",
    /// An empty machine became a learner.
    Joined => "members that joined as learners",
    /// An empty machine removed the member with its peer URL.
    FormerSelfRemoved => "former members removed by their successors",
    /// A learner was promoted at its own request.
    Promoted => "learners promoted at their own request",
    /// A removal or an add took effect after its sender had given up or crashed.
    ChangedLate => "changes applied after their sender gave up",
    /// A disk was lost for good.
    DiskLost => "disks lost for good",
    /// A disk was lost before the first election.
    DiskLostWhileFounding => "disks lost before the first election",
    /// A disk was lost while another machine was joining.
    DiskLostWhileAnotherJoins => "disks lost while another member joined",
    /// A learner lost its disk.
    DiskLostByLearner => "disks lost by learners",
    /// A disk was lost that the quorum may have needed.
    DiskLostBeyondQuorum => "disks lost that the quorum may have needed",
    /// A machine crashed before its member started.
    CrashWhileJoining => "crashes of empty members",
    /// A machine crashed while it stored its record or created its WAL.
    CrashWhileStoring => "crashes while preparing a directory",
    /// A question, a request or a response of a joining machine was lost.
    JoinMessageLost => "messages of joining members lost",
    /// A question, a request or a response of a joining machine was late.
    JoinMessageLate => "messages of joining members delayed",
    /// Some machines could not open connections to others.
    RequestsBlocked => "periods of blocked requests",
    /// Such a machine reached too few others to be refused.
    OldVolumeStarted => "volumes of an earlier founding started",
    /// A member of a cluster with another token answered a question.
    OtherClusterAnswered => "answers from another cluster",
    /// A run ended with a voter on every machine.
    FullStrength => "runs that ended at full strength",
    /// A run that had lost too many disks did not return to full strength.
    EndedWithoutQuorum => "runs that ended short after too many losses",
    /// A base was uploaded.
    BackupBase => "bases uploaded",
    /// A process continued a timeline.
    BackupResumed => "uploads continued",
    /// The WAL no longer had the entries that the backup needed.
    BackupGap => "gaps in the uploaded log",
    /// Small segments were uploaded as one.
    BackupMerged => "merged segments",
    /// Objects that were no longer needed were deleted.
    BackupPruned => "deletions of old objects",
    /// A timeline had the same entries from two writers.
    BackupOverlap => "timelines with overlapping writers",
    /// A timeline was left, because members began two at once or its writers were removed.
    BackupAbandoned => "timelines abandoned",
    /// The store had the backup of another cluster with the same IDs.
    BackupBesideAnother => "stores shared with another cluster",
    /// A request to the object store failed.
    StoreRequestFailed => "requests to the store failed",
    /// A failed request to the object store took effect later.
    StoreRequestLate => "requests to the store that took effect late",
    /// The store refused to replace or delete a young object.
    StoreObjectLocked => "requests refused by a retention policy",
    /// A restored state was equal to the true one.
    Restored => "restores compared with the true state",
    /// A member's wall clock was set.
    WallClockJumped => "jumps of wall clocks",
    /// A restore to a time gave the state at that true time, although clocks had jumped.
    RestoredDespiteJumps => "times restored although clocks jumped",
    /// A restore to a time was refused with the candidates.
    RestoreListedCandidates => "times refused with the candidates",
    /// A restore used an older base in place of an archived one.
    RestoredPastArchive => "restores past an archived base",
    /// Retention deleted all objects from the time of the faults.
    BackupExpired => "backups that expired after the faults",
    /// A restore failed with the name of the damaged object.
    RestoreNamedDamage => "restores that named a damaged object",
}

/// How often each mark occurred.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage(BTreeMap<Mark, u64>);

impl Coverage {
    /// Counts one occurrence of `mark`.
    pub fn add(&mut self, mark: Mark) {
        *self.0.entry(mark).or_default() += 1;
    }

    /// Counts one occurrence of `mark` if the condition holds.
    pub fn add_if(&mut self, condition: bool, mark: Mark) {
        if condition {
            self.add(mark);
        }
    }

    /// The number of occurrences of `mark`.
    pub fn count(&self, mark: Mark) -> u64 {
        self.0.get(&mark).copied().unwrap_or(0)
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Self) {
        for (mark, count) in &other.0 {
            *self.0.entry(*mark).or_default() += count;
        }
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for mark in Mark::ALL {
            writeln!(f, "{:>12} {}", self.count(*mark), mark.text())?;
        }
        Ok(())
    }
}
