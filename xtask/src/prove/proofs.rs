//! The list of full-size checks, each with its claim and its commands.

/// A check at full size.
pub(super) struct Proof {
    pub(super) name: &'static str,
    /// The claim that holds if the check passes.
    pub(super) claim: &'static str,
    /// The commands, in order. [`super::options`] explains `SEED` and sizes such as `200/4`.
    pub(super) commands: &'static [Line],
}

/// A command with its working directory and environment variables.
pub(super) struct Line {
    pub(super) folder: &'static str,
    pub(super) environment: &'static [(&'static str, &'static str)],
    pub(super) words: &'static [&'static str],
    /// Whether the command is expected to fail.
    pub(super) fails: bool,
    /// Whether the command runs the servers that [`KUBERNETES`] builds.
    pub(super) needs_kubernetes: bool,
    /// Whether the command measures the published binary of the last release as its baseline.
    pub(super) needs_last_release: bool,
}

impl Line {
    const fn with_kubernetes(self) -> Line {
        Line { needs_kubernetes: true, ..self }
    }

    const fn with_last_release(self) -> Line {
        Line { needs_last_release: true, ..self }
    }

    /// The pattern of a Go test command that ends with `-run PATTERN`. Its packages are looked up.
    pub(super) fn go_pattern(&self) -> Option<&'static str> {
        match self.words {
            ["go", "test", .., "-run", pattern] => Some(pattern),
            _ => None,
        }
    }

    /// Whether the command selects Go tests by a build tag.
    pub(super) fn has_tags(&self) -> bool {
        self.words.iter().any(|word| word.starts_with("-tags="))
    }

    /// Whether the command builds the binary of the profile `release`.
    pub(super) fn builds_release(&self) -> bool {
        self.words == BUILD.words
    }

    /// Whether the command builds the binary under test.
    pub(super) fn builds_the_binary(&self) -> bool {
        [BUILD.words, PACKAGE.words, DIST.words].contains(&self.words)
    }
}

const fn line(
    folder: &'static str,
    environment: &'static [(&'static str, &'static str)],
    words: &'static [&'static str],
) -> Line {
    Line {
        folder,
        environment,
        words,
        fails: false,
        needs_kubernetes: false,
        needs_last_release: false,
    }
}

const fn failing(
    folder: &'static str,
    environment: &'static [(&'static str, &'static str)],
    words: &'static [&'static str],
) -> Line {
    Line { fails: true, ..line(folder, environment, words) }
}

const BUILD: Line = line(".", &[], &["cargo", "build", "--release"]);

const CHECKERS: Line = line(".", &[], crate::ci::BUILD_CHECKERS);

/// Makes the files of a release from the libraries of [`BUILD`].
const PACKAGE: Line = line(".", &[], &["cargo", "xtask", "release", "--relink", "--fast"]);

/// Builds the published binary, on which performance is measured.
pub(super) const DIST: Line = line(".", &[], &["cargo", "xtask", "dist"]);

/// Builds kube-apiserver and kube-controller-manager from the newest Go module of Kubernetes.
const KUBERNETES: Line = line("compat", &[], &["go", "run", "./cmd/kubernetes", "build"]);

/// Makes the Go tests follow the size of the run. Each test states its own sizes.
const SCALE: (&str, &str) = ("COMPAT_SCALE", "100/0");

const DIST_BINARY: (&str, &str) = ("QUORATE_BIN", "../../target/dist/quorate");

/// The variables of most measurements.
const MEASURED: &[(&str, &str)] = &[DIST_BINARY, SCALE];

/// The data directories are in memory, to exclude pauses of the disk.
const IN_MEMORY: &[(&str, &str)] = &[("TMPDIR", "/dev/shm"), DIST_BINARY, SCALE];

/// The crash tests, which run a complete member in one process on the simulated disk.
const CRASH_TESTS: &[&str] =
    &["cargo", "test", "--release", "-p", "worker", "--test", "it", "--", "--nocapture", "crash::"];
const CRASH_TEST: &[&str] = &[
    "cargo",
    "test",
    "--release",
    "-p",
    "worker",
    "--test",
    "it",
    "--",
    "--nocapture",
    "nothing_acknowledged_is_lost",
];

/// Runs the simulator with these arguments.
macro_rules! sim {
    ($($words:literal),+) => {
        line(".", &[], &["target/release/sim", $($words),+])
    };
}

/// Runs the named tests of `compat/` with all combinations and a timeout of two hours.
macro_rules! compat {
    ($names:literal, $environment:expr) => {
        line(
            "compat",
            $environment,
            &["go", "test", "-v", "-count=1", "-timeout=2h", "-run", $names],
        )
    };
}

/// Runs the tests that depend most on the file system.
macro_rules! on_file_system {
    ($name:literal) => {
        compat!(
            "^(TestFullDiskLosesNoData|TestDatabaseOutgrowsTheFreeSpace|TestDiskSpaceIsReturned|\
             TestKillUnderLoadLosesNoWrite|TestDefragNearQuotaFillsPages|\
             TestFinishedWALFileTakesOnlyItsSize|\
             TestUtlInterruptedRestoreIsDetected|TestRecoveryWithAConfigurationFile)$",
            &[SCALE, ("COMPAT_FILE_SYSTEM", $name)]
        )
    };
}

/// Like `compat!`, but includes the long tests, and allows four hours.
macro_rules! long {
    ($names:literal, $environment:expr) => {
        line(
            "compat",
            $environment,
            &["go", "test", "-v", "-count=1", "-timeout=4h", "-tags=soak", "-run", $names],
        )
    };
}

/// Runs tests of the files that [`PACKAGE`] has made, as root.
macro_rules! as_root {
    ($($words:literal),+) => {
        line(
            "compat",
            &[("QUORATE_ARTIFACTS", "../../target/release-artifacts")],
            &["go", "test", "-v", "-count=1", "-timeout=1h", "-exec=../../scripts/as-root", $($words),+],
        )
    };
}

pub(super) const PROOFS: &[Proof] = &[
    Proof {
        name: "guarantees",
        claim: "The tests on real processes that docs/internals/checks.md names for a guarantee \
                pass with all combinations of products. Other proofs run the long ones.",
        commands: &[
            BUILD,
            compat!(
                "^(TestAcknowledgedRemovalHoldsOnAnyQuorum|TestRecoverySlips|\
                 TestBackupRestoresClusterAfterLossOfAllDisks|TestConcurrentWatches|\
                 TestBrokenLinkMovesLeadershipToTheThirdMember|TestForcedForksAreReported|\
                 TestDeposedLeaderAnswersNoLeaseRequest|TestLockIsHeldForTheConfirmedTTL|\
                 TestFounderThatLostItsDiskVotesOnlyAfterCatchingUp|TestJWTEndsWithItsPassword|\
                 TestMembersOfDifferentOriginsRefuseEachOther|TestPipelineChecksEveryEntryPoint|\
                 TestRestartMixedClusterAppliesNoWriteTwice|TestSecondFoundingNeverMerges|\
                 TestSettingsChangeMemberByMember|TestTokenWithoutSecretIsRefused)$",
                &[("COMPAT_SEED", "SEED")]
            ),
        ],
    },
    Proof {
        name: "compat",
        claim: "The comparisons that are too slow for CI pass: those with etcd 3.4, 3.5 and 3.8 \
                and their tools. No request grows faster than its job, in the small table of \
                docs/internals/cost.md.",
        commands: &[
            BUILD,
            compat!(
                "^(TestCluster34.*|TestCluster35.*|TestPreflightCluster34|TestCtlAPI2|\
                 TestDataDirDowngradesTo35AndBack|TestDataDirOfEtcd38.*|\
                 TestStartsOnDataDirsOfOlderEtcd)$",
                &[SCALE, ("COMPAT_SEED", "SEED")]
            ),
            compat!("^TestNoRequestGrowsFasterThanItsJob$", &[("COMPAT_FULL", "")]),
        ],
    },
    Proof {
        name: "stress",
        claim: "Forty random fault schedules run once on Quorate and on etcd. The batch passes if \
                no safety check fails on Quorate, every case occurs, and no total is clearly worse \
                than etcd's by the rule in docs/internals/stress.md.",
        commands: &[
            BUILD,
            line(
                "compat",
                &[("COMPAT_STRESS_SEEDS", "SEED"), SCALE, ("COMPAT_STRESS_EPISODES", "4/4")],
                &[
                    "go",
                    "test",
                    "-v",
                    "-count=1",
                    "-timeout=6h",
                    "-parallel=3",
                    "-run",
                    "^TestStress$",
                ],
            ),
        ],
    },
    Proof {
        name: "soak",
        claim: "Three members run under mixed load and faults. No check fails, and memory, file \
                descriptors, threads and file sizes level off.",
        commands: &[
            BUILD,
            line(
                "compat",
                &[("COMPAT_SEED", "SEED"), SCALE],
                &["go", "test", "-v", "-count=1", "-timeout=0", "-tags=soak", "-run", "^TestSoak$"],
            ),
        ],
    },
    Proof {
        name: "continuous-backup",
        claim: "With a real S3 server behind a faulty proxy, a cluster that loses all disks loses \
                at most two seconds of writes, and 200 past moments equal a model. An outage of \
                ten minutes does not affect writes. Also measures the cost per put, the time and \
                memory of a restore, and the requests per day. A backup in Azurite, the emulator \
                of Azure Storage, is read with each kind of credentials. The short tests run on \
                MinIO and on Garage.",
        commands: &[
            BUILD,
            long!("^TestAzuriteHoldsABackup$", &[]),
            compat!("^TestBackup.*$", &[("COMPAT_SEED", "SEED")]),
            compat!("^TestBackup.*$", &[("COMPAT_SEED", "SEED"), ("COMPAT_S3", "garage")]),
            long!("^TestBackupLongOutage$", &[SCALE]),
            long!("^TestBackupOverhead$", &[]),
            long!("^TestBackupRestoreSize$", &[SCALE]),
            long!("^TestBackupRestoreSize$", &[("COMPAT_SCALE", "1000/0")]),
            long!("^TestBackupRequestsPerDay$", &[SCALE]),
        ],
    },
    Proof {
        name: "crashes",
        claim: "A member is killed fifty times under load. No acknowledged write is lost, \
                revisions never decrease, and etcd reads the same data from the directory.",
        commands: &[
            BUILD,
            compat!("^TestKillUnderLoadLosesNoWrite$", &[SCALE, ("COMPAT_SEED", "SEED")]),
        ],
    },
    Proof {
        name: "file-systems",
        claim: "On loop images of XFS and btrfs, a member survives a full disk and kills, returns \
                and defragments its space, and is restored. Needs root.",
        commands: &[BUILD, on_file_system!("xfs"), on_file_system!("btrfs")],
    },
    Proof {
        name: "power-loss",
        claim: "Power is cut between random disk operations. Quorate and etcd both open 200 such \
                directories with every acknowledged write. Quorate also recovers in 500 random \
                histories, and in one history that is cut before each of its operations. With \
                syncs turned off, the same test fails.",
        commands: &[
            BUILD,
            compat!("^TestRecoveryAfterPowerLoss$", &[SCALE, ("COMPAT_SEED", "SEED")]),
            line(
                ".",
                &[("CRASH_SEED", "SEED"), ("CRASH_SEEDS", "500/20"), ("CRASH_EVERY", "1")],
                CRASH_TESTS,
            ),
            failing(
                ".",
                &[("CRASH_SEED", "SEED"), ("CRASH_SEEDS", "500/20"), ("CRASH_SYNC", "off")],
                CRASH_TEST,
            ),
        ],
    },
    Proof {
        name: "random-history",
        claim: "After 20,000 random requests, including compactions, every response, the HashKV \
                and the watch streams equal etcd's. Each product then continues on the other's \
                data directory.",
        commands: &[
            BUILD,
            compat!("^TestRandomHistoryMatchesEtcd$", &[SCALE, ("COMPAT_SEED", "SEED")]),
        ],
    },
    Proof {
        name: "go-client",
        claim: "Measures CPU and memory under etcd's `benchmark` tool, which uses etcd's Go client, \
                in five alternating rounds. CPU and memory are summed over the members. For mixed \
                transactions, the rate and the latencies are those of the writes. Also measures \
                the memory after 200,000 keys were loaded. No figure is clearly worse than in the \
                last release.",
        commands: &[DIST, long!("^TestMeasureGoClient$", MEASURED).with_last_release()],
    },
    Proof {
        name: "write-path",
        claim: "Measures writes with etcd's Go client beside etcd: the busiest serial thread, \
                Kubernetes updates on three members with mutual TLS, large puts, and the latency \
                of writes among large reads at the same offered rate. No load is clearly worse \
                than in the last release.",
        commands: &[DIST, long!("^TestMeasureWritePath$", MEASURED).with_last_release()],
    },
    Proof {
        name: "breadth",
        claim: "Measures the CPU time of the features beside put, get and list, through gRPC, \
                HTTP, the proxies and the tools, beside etcd and at two sizes that are drawn from \
                the seed. No step is clearly worse than in the last release, or takes more than 15 \
                times the CPU at ten times the size.",
        commands: &[
            DIST,
            long!("^TestMeasureBreadth$", &[DIST_BINARY, SCALE, ("COMPAT_SEED", "SEED")])
                .with_last_release(),
        ],
    },
    Proof {
        name: "links",
        claim: "A list of 60 MB takes at most 1.2 times as long as with etcd over a link with a \
                steady delay, with jitter, or with 100 Mbit/s.",
        commands: &[DIST, long!("^TestMeasureListsOverLinks$", MEASURED)],
    },
    Proof {
        name: "replicas",
        claim: "With 2,000 watchers on a replica, the voters use at most 1.3 times the CPU that \
                they use without watchers. A stalled replica leaves the p99 of writes within 1.1 \
                times. Measures the reads of a single voter with and without a replica.",
        commands: &[DIST, long!("^TestMeasureReplicas$", MEASURED)],
    },
    Proof {
        name: "restarts",
        claim: "Sixteen writers and four readers use etcd's Go client with all endpoints of three \
                members, while the leader is stopped or killed. A planned stop of Quorate fails \
                no request, and no write is applied twice. The table compares five rounds of seven \
                stops with etcd, and shows the median of the rounds with their range.",
        commands: &[DIST, long!("^TestMeasureRestartImpact$", MEASURED)],
    },
    Proof {
        name: "scale",
        claim: "Measures the cost of each kind of request as the store grows, compared with etcd, \
                the removal of 100,000 leases that expire within one second, and watchers that \
                catch up. Among a million keys, `ls` takes under 10 ms, and `du` and `find` under \
                a second; none raises the p99 of puts above x1.5.",
        commands: &[
            DIST,
            long!(
                "^(TestMeasureRequestCostByStoreSize|TestMeasureCompactionImpactOnWrites|\
                 TestMassLeaseExpiry)$",
                &[DIST_BINARY, SCALE, ("COMPAT_GROWTH_MEMORY", "/dev/shm"),]
            ),
            compat!("^TestManyWatchersCatchUp$", IN_MEMORY),
            long!("^TestExploreSpeed$", MEASURED),
        ],
    },
    Proof {
        name: "stalled-watchers",
        claim: "5,000 watchers that stop reading, live or in history, leave a member within a memory \
                limit of 512 MiB, and lose no event.",
        commands: &[DIST, compat!("^TestStalledWatchersStayWithinTheMemoryLimit$", MEASURED)],
    },
    Proof {
        name: "kubernetes-reads",
        claim: "No consistent list of a real kube-apiserver misses a preceding write. Measures such \
                lists, the API server's CPU and the deletion of namespaces beside etcd, as medians \
                of five rounds. A deletion includes a fixed wait of 5 s in the controller manager.",
        commands: &[
            DIST,
            KUBERNETES,
            long!("^TestMeasureKubernetesReads$", MEASURED).with_kubernetes(),
        ],
    },
    Proof {
        name: "kine",
        claim: "A real kube-apiserver moves from kine, with SQLite, PostgreSQL and MariaDB, to \
                three members, and its events to a fourth. All objects are equal, and an old \
                watch resumes or is told to list again.",
        commands: &[
            BUILD,
            KUBERNETES,
            long!("^TestKubernetesLeavesKine$", &[SCALE]).with_kubernetes(),
        ],
    },
    Proof {
        name: "plan",
        claim: "An import or an undo of 100,000 keys takes at most three times the CPU of one \
                get and the bare transactions, and twelve times that of 10,000 keys. A real \
                kube-apiserver gets a Secret and a namespace back, and confd follows an \
                import.",
        commands: &[
            DIST,
            long!("^TestMeasurePlan$", MEASURED),
            KUBERNETES,
            long!("^TestKubernetesGetsObjectsBack$", &[DIST_BINARY]).with_kubernetes(),
            long!("^TestConfdFollowsAnImport$", &[DIST_BINARY]),
        ],
    },
    Proof {
        name: "prefix",
        claim: "`ctl snapshot save --prefix` saves 2 GB of values, ten million small keys, or \
                200,000 leases within 256 MiB. The restored keys equal the source's.",
        commands: &[DIST, compat!("^TestSnapshotPrefixMemoryIsBounded$", MEASURED)],
    },
    Proof {
        name: "restore",
        claim: "With --restore-from, three members serve a 2 GB snapshot in at most half the time \
                that etcdutl and etcd need, each within 512 MiB of memory.",
        commands: &[DIST, long!("^TestRestoreTimeAndMemory$", MEASURED)],
    },
    Proof {
        name: "growth",
        claim: "A new member of a 2 GB cluster under writes needs one snapshot, from a leader within \
                512 MiB. Overwrites and deletions leave the size flat, and stay within the memory \
                limit. With 10 GB and a limit of 1 GiB, a member starts, serves all keys, and sends \
                them to a new member.",
        commands: &[
            DIST,
            long!("^(TestGrowthNewMember|TestGrowthOverwrites|TestGrowthDeletion)$", MEASURED),
            compat!(
                "^(TestDeletionsStayWithinTheMemoryLimit|TestDatabaseSizeLevelsOffUnderSteadyWrites|\
                 TestLargeDatabaseRestartsAndReplicates)$",
                MEASURED
            ),
        ],
    },
    Proof {
        name: "chores",
        claim: "On an aged database of 10 million keys, a start, a compaction and a new member stay \
                within their limits on reads and memory. Times are reported beside etcd's.",
        commands: &[DIST, long!("^TestMeasureChores$", MEASURED)],
    },
    Proof {
        name: "large-member",
        claim: "A member with 25 GB serves the Kubernetes load for 20 minutes with compactions and \
                no failed request, and loses nothing when it is killed.",
        commands: &[DIST, long!("^TestLargeMemberUnderLoad$", MEASURED)],
    },
    Proof {
        name: "large-pods",
        claim: "A member with 30 GB of large pods and their history serves an hour of updates, \
                watches, lists and compactions with no failed request, in a file of at most 1.25 \
                times the most that was in use. Measures its latency and memory beside etcd, whose \
                rate is halved until it keeps up, at most twice.",
        commands: &[DIST, long!("^TestMeasureLargePods$", MEASURED)],
    },
    Proof {
        name: "large-pods-cluster",
        claim: "Three members with 8 GB of large pods fail no request while a snapshot is saved and \
                a member is replaced. Their hashes are equal, and the snapshot restores the pods. \
                Measures each step beside etcd.",
        commands: &[DIST, long!("^TestMeasureLargePodsInACluster$", MEASURED)],
    },
    Proof {
        name: "nodes",
        claim: "Measures beside etcd how many Kubernetes nodes three members serve over TLS while \
                the p99 of writes stays below 100 ms, and the CPU time of each thread at that load. \
                Neither that number nor the CPU time for 2,000 nodes is clearly worse than in the \
                last release.",
        commands: &[DIST, long!("^TestMeasureNodes$", MEASURED).with_last_release()],
    },
    Proof {
        name: "neighbours",
        claim: "Writes continue with at most twice their normal p99, and memory stays bounded, \
                while the log output blocks or clients misbehave. Measures beside etcd what a \
                rate-limited user costs the others, and the cost of authentication and of the gRPC \
                proxy. The proxy merges 5,000 identical watches into one.",
        commands: &[
            BUILD,
            long!(
                "^(TestWritesContinueBesideHostileClients|TestRateLimitRejectsOnlyTheNoisyUser|\
                 TestMeasureAuthCost|TestMeasureGrpcProxyCost|TestGrpcProxyManyWatches)$",
                &[SCALE]
            ),
        ],
    },
    Proof {
        name: "cluster",
        claim: "The leader of three members is killed a hundred times under load. Each time a new \
                leader is elected, no acknowledged write is lost, the application's watch misses \
                nothing, and HashKV and history are equal on all members. etcd is measured for \
                comparison.",
        commands: &[
            BUILD,
            compat!(
                "^TestLeaderKillsLoseNoWrite$",
                &[SCALE, ("COMPAT_MIX", "QQQ,EEE,QQE/QQQ"), ("COMPAT_SEED", "SEED")]
            ),
        ],
    },
    Proof {
        name: "mixed",
        claim: "Members of Quorate and of etcd 3.5 to 3.7 form one cluster, whether they start \
                together or join later. After a random workload with leases, transactions, \
                compactions and leadership transfers, HashKV and history are equal on all \
                members. Lagging members receive snapshots in every direction, and each product \
                completes an installation that was interrupted in the other.",
        commands: &[
            BUILD,
            compat!(
                "^TestMixedClusterAgreesOnRandomWorkload$",
                &[
                    SCALE,
                    ("COMPAT_MIX", "QQQ,QQE,QEE,EQQ,6QQ,66Q,6EQ,Q6E,5QQ,55Q/QQE"),
                    ("COMPAT_SEED", "SEED"),
                ]
            ),
            // etcd 3.6 must be a founding member, because it cannot join a cluster of version 3.7.
            compat!(
                "^TestMembersJoinUnderLoad$",
                &[
                    SCALE,
                    ("COMPAT_MIX", "QQQ,QQE,QEE,EQQ,6QQ,66Q,6EQ,5QQ,5Q5/QQE"),
                    ("COMPAT_SEED", "SEED"),
                ]
            ),
            compat!(
                "^TestLaggingMemberCatchesUpBySnapshot$",
                &[("COMPAT_MIX", "QEQ,EQE,6QQ,Q66,6EQ,5QQ/QEQ"), ("COMPAT_SEED", "SEED")]
            ),
            compat!(
                "^TestSnapshotInstallSurvivesKill$",
                &[SCALE, ("COMPAT_MIX", "QEQ,EEQ,QQQ,6QQ/QEQ"), ("COMPAT_SEED", "SEED"),]
            ),
        ],
    },
    Proof {
        name: "migration",
        claim: "Three etcd members are migrated to Quorate and back one at a time, both in place \
                and by adding new members. The application notices only delays: every request \
                eventually succeeds, revisions never decrease, and its watch misses nothing.",
        commands: &[
            BUILD,
            compat!(
                "^TestRollingMigrationUnderLoad$",
                &[SCALE, ("COMPAT_MIX", "EQE,6Q6,6QE,5Q5,5QE/EQE"), ("COMPAT_SEED", "SEED"),]
            ),
            line(".", &[], &["scripts/migrate-live.sh"]),
        ],
    },
    Proof {
        name: "upgrade",
        claim: "Three members of the last Quorate release are upgraded and downgraded one at a \
                time, both in place and by adding new members. The application notices only \
                delays. Both builds can lead a mixed cluster and send each other snapshots, with \
                equal HashKV. A cluster with users, TLS, a backup, a replica and --auto-join is \
                upgraded under load, also after a restore or --force-new-cluster, and can go back \
                before its last member is upgraded. preflight finds the settings that the \
                changelog names on a running member of that release.",
        commands: &[
            BUILD,
            // The tests build that release from git.
            compat!(
                "^TestRollingMigrationUnderLoad$",
                &[("COMPAT_SCALE", "50/0"), ("COMPAT_MIX", "RQR"), ("COMPAT_SEED", "SEED")]
            ),
            compat!(
                "^(TestMixedClusterAgrees.*|TestLaggingMemberCatchesUpBySnapshot)$",
                &[("COMPAT_MIX", "RQQ,RRQ/RQQ"), ("COMPAT_SEED", "SEED")]
            ),
            long!("^TestPreflightFindsSettingsOfLastRelease$", &[]),
            long!("^(TestUpgradeWith.*|TestUpgradeOf.*)$", &[]),
        ],
    },
    Proof {
        name: "membership",
        claim: "Thirty consecutive random membership changes succeed under load, in pure and \
                mixed clusters. Members, including the leader, are added, promoted, moved, killed \
                and removed. Invalid changes are rejected with etcd's error texts.",
        commands: &[
            BUILD,
            compat!(
                "^TestMembershipChanges$",
                &[SCALE, ("COMPAT_MIX", "QQQ,QQE,QEE,6QE,5Q5/QQE"), ("COMPAT_SEED", "SEED"),]
            ),
            compat!("^TestMembershipChangesInARow$", &[("COMPAT_MIX", "QQQ,QQE,EQE/QQQ")]),
            compat!(
                "^(TestMembershipRefusals|TestMisconfiguredMembersRefuseToStart)$",
                &[("COMPAT_MIX", "QQQ,QEE,EQQ/QQQ")]
            ),
        ],
    },
    Proof {
        name: "faults",
        claim: "The network between members is cut, silent, one-way, slow or lossy, and members \
                are killed at random. All responses are linearizable, and a connected majority \
                keeps serving. Invalid frames, broken snapshots, impostors and a peer that stops \
                reading cause neither memory growth nor data loss.",
        commands: &[
            BUILD,
            compat!(
                "^TestLinearizableUnderNetworkFaults$",
                &[SCALE, ("COMPAT_MIX", "QQQ,QQE,QEE,6QQ/QQQ"), ("COMPAT_SEED", "SEED"),]
            ),
            compat!(
                "^TestLinearizableUnderRandomFaultsAndKills$",
                &[SCALE, ("COMPAT_MIX", "QQQ,QQE,QEE,QQQQQ/QQQ"), ("COMPAT_SEED", "SEED"),]
            ),
            compat!("^TestPeer.*$", &[SCALE, ("COMPAT_MIX", "QQQ,QQE,EQE/QQE"),]),
        ],
    },
    Proof {
        name: "rounds",
        claim: "Data directories of etcd 3.5, 3.6 and 3.7 with a million keys, values up to 1.4 \
                MiB, users, leases and alarms are passed between the products, including down to \
                3.5 and back up. Their contents stay equal after each stop or kill, and no \
                acknowledged write is lost. Each product's tools restore the snapshots of all \
                others. An unusable directory is rejected and left unchanged; etcd's behaviour is \
                shown for comparison.",
        commands: &[
            BUILD,
            compat!(
                "^TestDataDirHandoverKeepsAllData$//killed=true",
                &[SCALE, ("COMPAT_SEED", "SEED")]
            ),
            compat!("^TestDataDirHandoverKeepsAllData$//killed=false", &[("COMPAT_SEED", "SEED")]),
            compat!(
                "^TestDataDirHandoverAfterKillLosesNoWrite$",
                &[SCALE, ("COMPAT_SEED", "SEED")]
            ),
            compat!("^TestDataDirDowngradesTo35AndBack$", &[("COMPAT_SEED", "SEED")]),
            compat!(
                "^TestRollingDowngradeAndUpgradeUnderLoad$",
                &[("COMPAT_MIX", "QQE,QEE,QQQ/QQE"), ("COMPAT_SEED", "SEED")]
            ),
            compat!("^TestSnapshotsRestoreAcrossProducts$", &[("COMPAT_SEED", "SEED")]),
            compat!("^TestRefusedDataDir.*$", &[]),
        ],
    },
    Proof {
        name: "simulation",
        claim: "20,000 simulated clusters of one to seven members, each with a random network, \
                disks, clocks, faults and clients, violate no safety property, and make progress \
                once a majority has recovered. The same holds for the scripted scenarios, which \
                reproduce known bugs of etcd and Quorate.",
        commands: &[
            CHECKERS,
            sim!("scenario", "all"),
            sim!("--seeds", "SEED+20000/300", "-j", "2"),
        ],
    },
    Proof {
        name: "auto-join",
        claim: "In 10,000 simulated clusters of one to five members that start with --auto-join \
                and lose disks for good, no acknowledged write is lost, no second cluster forms, \
                and no member ID is used twice. Whenever a quorum of disks survives, the cluster \
                returns to full strength without an operator.",
        commands: &[CHECKERS, sim!("--auto-join", "--seeds", "SEED+10000/200", "-j", "2")],
    },
    Proof {
        name: "backup-sim",
        claim: "In 2,000 simulated clusters with jumping clocks and a backup to a store that \
                fails, the backup catches up, and restores to random moments equal the true \
                state. After damage to an object, a restore is right or reports the damage.",
        commands: &[CHECKERS, sim!("--backup", "--seeds", "SEED+2000/40", "-j", "2")],
    },
    Proof {
        name: "restore-sim",
        claim: "In 2,000 simulated clusters that start with --restore-from, with crashes and \
                partitions at every step, no member founds with other data, and all end with the \
                snapshot's keys and every acknowledged write.",
        commands: &[CHECKERS, sim!("--restore", "--seeds", "SEED+2000/100", "-j", "2")],
    },
    Proof {
        name: "backlog-sim",
        claim: "In 2,000 simulated clusters with slow links, small bounds and writes that never \
                pause, every member catches up, and every backlog stays bounded.",
        commands: &[CHECKERS, sim!("--backlog", "--seeds", "SEED+2000/16", "-j", "2")],
    },
    Proof {
        name: "mutants",
        claim: "The simulator's checkers find every deliberate bug within a bounded number of \
                runs. Each bug is built into the product behind a switch that exists only in the \
                simulator.",
        commands: &[CHECKERS, sim!("mutants", "-j", "2")],
    },
    Proof {
        name: "exhaustive",
        claim: "In each small world, no order of events within the stated bounds breaks a check, \
                and the search of that world finds its deliberate bugs.",
        commands: &[
            CHECKERS,
            line(".", &[], &["target/release/search", "quick"]),
            line(".", &[], &["target/release/search", "mutants"]),
            line(".", &[], &["target/release/search", "full"]),
        ],
    },
    Proof {
        name: "fuzz-sockets",
        claim: "Coverage-guided fuzzing with libFuzzer finds no input for gRPC, the JSON gateway, \
                the v2 API or the peer port that makes a member panic, fail or stop responding.",
        commands: &[line(".", &[("FUZZ_SEED", "SEED")], &["cargo", "xtask", "fuzz", "900/10"])],
    },
    Proof {
        name: "fuzz",
        claim: "Every decoder either rejects or correctly parses almost valid files, peer \
                messages, requests and responses. No decoder panics, hangs or allocates memory \
                just because a length field asks for it, and the result does not depend on how \
                the input is split.",
        commands: &[
            line(
                ".",
                &[("FUZZ_SECONDS", "300/2"), ("FUZZ_SEED", "SEED")],
                &["cargo", "xtask", "test", "fuzz::", "--", "--nocapture", "--test-threads=2"],
            ),
            // Run all other randomized tests with their full number of cases.
            line(".", &[("FUZZ_ALL", "1")], &["cargo", "xtask", "test"]),
        ],
    },
    Proof {
        name: "clients",
        claim: "etcd3gw, python-etcd3, Node's etcd3, jetcd and Rust's etcd-client write, read and \
                watch large values. In a rolling restart, they behave on Quorate as they do on \
                etcd, except that they get no authentication error.",
        commands: &[BUILD, long!("^(TestClientLibraries|TestClientExamplesOfTheManual)$", &[])],
    },
    Proof {
        name: "examples",
        claim: "The examples of the five jobs in Go, Python, Java, Node and the shell survive \
                restarts, killed and frozen members, lost leases, compactions and expired tokens, \
                on Quorate and on etcd. No two holders write, no change is missed silently, no \
                element is lost, and every live service is listed again. A naive program for each \
                job is rejected. Long work is told before its lock ends, failing work stops \
                nothing else, and no program repeats a refusal.",
        commands: &[
            BUILD,
            compat!("^(TestExamplesDoRealWork|TestCtlLockOutlastsLeftovers)$", &[]),
            compat!("^TestExamplesSurviveFaults$", &[SCALE]),
        ],
    },
    Proof {
        name: "kubernetes-storage",
        claim: "Every test of Kubernetes' etcd3 store and watch cache that passes with etcd also \
                passes with Quorate.",
        commands: &[BUILD, line("compat", &[], &["go", "run", "./cmd/kubernetes", "storage"])],
    },
    Proof {
        name: "kubernetes-integration",
        claim: "Kubernetes' integration tests of what the API server stores, lists and watches \
                pass with Quorate, unmodified. Those that fail with etcd too are named.",
        commands: &[BUILD, line("compat", &[], &["go", "run", "./cmd/kubernetes", "integration"])],
    },
    Proof {
        name: "managers",
        claim: "The replayed steps of kubespray, Talos, RKE2, Cluster API and etcd-operator succeed \
                on Quorate and on etcd. envtest itself runs kube-apiserver on Quorate.",
        commands: &[
            BUILD,
            long!("^TestReplayOf.*$", &[]),
            KUBERNETES,
            line(
                "compat/envtest",
                &[("TEST_ASSET_ETCD", "../../target/release/quorate")],
                &["go", "test", "-v", "-count=1"],
            )
            .with_kubernetes(),
        ],
    },
    Proof {
        name: "procedures",
        claim: "An operator's procedures, drawn at random, end as well on Quorate as on etcd, \
                except where a named rule on their steps says otherwise. With --auto-join, they \
                end as well as on the last release. The stored procedures reach their stored ends.",
        commands: &[
            BUILD,
            line(
                "compat",
                &[("COMPAT_SEED", "SEED"), SCALE],
                &[
                    "go",
                    "test",
                    "-v",
                    "-count=1",
                    "-timeout=2h",
                    "-tags=soak",
                    "-parallel=48",
                    "-run",
                    "^(TestChosenProcedures|TestDrawnProcedures)$",
                ],
            ),
        ],
    },
    Proof {
        name: "etcd-suites",
        claim: "The packages common, e2e and robustness of etcd's own test module pass, \
                unmodified, on Quorate's server and tools. Only tests that need gofail or Go's \
                internals are left out. The robustness suite runs three times, because it draws \
                its faults at random.",
        commands: &[
            BUILD,
            line(
                "compat",
                &[SCALE],
                &[
                    "go",
                    "test",
                    "-v",
                    "-count=1",
                    "-timeout=2h",
                    "-parallel=4",
                    "-run",
                    "^TestEtcdSuite.*$",
                ],
            ),
        ],
    },
    Proof {
        name: "raft-scripts",
        claim: "The test scripts of etcd's Raft library give the same output with Quorate's.",
        commands: &[
            // Without Go, the tests would skip the scripts.
            line("compat", &[], &["go", "mod", "download", "go.etcd.io/raft/v3"]),
            line(".", &[], &["cargo", "test", "-p", "raft", "--test", "it", "upstream::"]),
        ],
    },
    Proof {
        name: "v2-users",
        claim: "Programs written for the v2 API work with Quorate: python-etcd, and Patroni, \
                which manages two PostgreSQL servers and fails over when the primary is lost.",
        commands: &[BUILD, line("compat", &[], &["go", "run", "./cmd/v2users"])],
    },
    Proof {
        name: "macos",
        claim: "The Rust code of the binary passes the compiler's checks for macOS on arm64. \
                Nothing is linked or run, and the C code of the TLS library is not compiled.",
        commands: &[
            line(".", &[], &["rustup", "target", "add", "aarch64-apple-darwin"]),
            line(".", &[], &["cargo", "check", "--config=.cargo/macos.toml"]),
        ],
    },
    Proof {
        name: "objects",
        claim: "`ctl history` and the console decode the objects that kube-apiserver stores to \
                what it returns.",
        commands: &[
            BUILD,
            line("web", &[], &["npm", "ci", "--ignore-scripts"]),
            KUBERNETES,
            line("web", &[], &["node", "--import", "tsx", "tests/kubernetes/prove.ts"])
                .with_kubernetes(),
        ],
    },
    Proof {
        name: "firefox",
        claim: "The console's main paths work in Firefox ESR: every page, a login, an edit with a \
                conflict, undo, export, import, and a snapshot.",
        commands: &[
            BUILD,
            line("web", &[], &["npm", "ci", "--ignore-scripts"]),
            line("web", &[], &["npm", "run", "test:firefox"]),
        ],
    },
    Proof {
        name: "doctor",
        claim: "`ctl doctor` names each injected fault first, on Quorate and on etcd, and its \
                remedy clears it. It finds no fault in 100 runs on a busy mixed cluster, nor in 100 \
                behind a load balancer with rolling restarts. It answers within 10 s with a \
                million keys and a silent member.",
        commands: &[
            BUILD,
            line(
                "compat",
                &[],
                &[
                    "go",
                    "test",
                    "-v",
                    "-count=1",
                    "-timeout=1h",
                    "-parallel=8",
                    "-run",
                    "^TestDoctor$",
                ],
            ),
            long!("^TestDoctorRaisesNoFalseAlarm$", &[SCALE]),
            long!("^TestDoctorPassesAfterRollingRestarts$", &[SCALE]),
            long!("^TestDoctorUnderLoad$", &[SCALE]),
        ],
    },
    Proof {
        name: "chart",
        claim: "kube-apiserver accepts the Helm chart, which refuses unsafe changes. Its pods lose \
                no acknowledged write in any start order, with any TLS setting, and in a takeover \
                from etcd.",
        commands: &[
            BUILD,
            PACKAGE,
            KUBERNETES,
            as_root!("-parallel=4", "-tags=chart,full", "./chart").with_kubernetes(),
        ],
    },
    Proof {
        name: "kubelet",
        claim: "Under real kubelets, the release's chart and images lose no acknowledged write, \
                event or lease through upgrades, evictions, a lost volume, scaling and restores, \
                and kubeadm's join, upgrade, reset and swap with etcd. The manual's commands work.",
        commands: &[BUILD, PACKAGE, as_root!("-parallel=6", "-tags=kubelet", "./kubelet")],
    },
];
