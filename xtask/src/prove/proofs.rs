//! The checks at full size: what each shows, and its commands.

/// A check at full size.
pub(super) struct Proof {
    pub(super) name: &'static str,
    /// One sentence: what is shown if it passes.
    pub(super) claim: &'static str,
    /// The commands, in order; `SEED` in a setting becomes the seed, `200/4` a size: the full one,
    /// and the one of a trial.
    pub(super) commands: &'static [Line],
}

/// A command with its folder and the settings of its environment.
pub(super) struct Line {
    pub(super) folder: &'static str,
    pub(super) environment: &'static [(&'static str, &'static str)],
    pub(super) words: &'static [&'static str],
    /// It is to fail.
    pub(super) fails: bool,
}

const fn line(
    folder: &'static str,
    environment: &'static [(&'static str, &'static str)],
    words: &'static [&'static str],
) -> Line {
    Line { folder, environment, words, fails: false }
}

const fn failing(
    folder: &'static str,
    environment: &'static [(&'static str, &'static str)],
    words: &'static [&'static str],
) -> Line {
    Line { folder, environment, words, fails: true }
}

const BUILD: Line = line(".", &[], &["cargo", "build", "--release"]);

/// Figures are those of what is published.
const DIST: Line = line(".", &[], &["cargo", "xtask", "dist"]);

/// The settings of `TestWatchCrowd`; without the first one its directories are on the disk.
const CROWD: &[(&str, &str)] = &[
    ("TMPDIR", "/dev/shm"),
    ("QUORATE_BIN", "../target/dist/quorate"),
    ("COMPAT_BEHIND", "50000/2000"),
    ("COMPAT_STUCK", "1000/50"),
];

/// A complete member on the simulated disk, without other processes.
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

/// The simulator with these words.
macro_rules! sim {
    ($($words:literal),+) => {
        line(".", &[], &["cargo", "run", "--release", "-p", "sim", $($words),+])
    };
}

/// Tests of `compat/` by name, with two hours to run, and in full size: with all combinations.
macro_rules! compat {
    ($names:literal, $environment:expr) => {
        line(
            "compat",
            $environment,
            &["go", "test", "-v", "-count=1", "-timeout=2h", "-run", $names, "."],
        )
    };
}

pub(super) const PROOFS: &[Proof] = &[
    Proof {
        name: "compat",
        claim: "Every comparison with real etcd, with all mixes of products, releases, tools and ways \
                to stop, of which the gate draws some each time.",
        commands: &[BUILD, compat!(".", &[("COMPAT_SEED", "SEED")])],
    },
    Proof {
        name: "stress",
        claim: "In forty drawn schedules of faults, the clients of Quorate fare no worse than those \
                of etcd, are served again within ten seconds, and see linearizable histories.",
        commands: &[
            BUILD,
            line(
                "compat",
                &[
                    ("COMPAT_STRESS_SEEDS", "SEED"),
                    ("COMPAT_STRESS_COUNT", "40/1"),
                    ("COMPAT_STRESS_EPISODES", "3/2"),
                ],
                &[
                    "go",
                    "test",
                    "-v",
                    "-count=1",
                    "-timeout=6h",
                    "-parallel=3",
                    "-run",
                    "^TestStress$",
                    ".",
                ],
            ),
        ],
    },
    Proof {
        name: "soak",
        claim: "Three members run under mixed load and faults: no check fails, and memory, \
                descriptors, threads and file sizes level off.",
        commands: &[
            BUILD,
            line(
                "compat",
                &[("COMPAT_SEED", "SEED"), ("COMPAT_SOAK_MINUTES", "120/2")],
                &[
                    "go",
                    "test",
                    "-v",
                    "-count=1",
                    "-timeout=0",
                    "-tags=soak",
                    "-run=^TestSoak$",
                    ".",
                ],
            ),
        ],
    },
    Proof {
        name: "crashes",
        claim: "Fifty times killed under load, nothing acknowledged is missing, revisions do not \
                go back, and real etcd reads the same from the directory.",
        commands: &[
            BUILD,
            compat!("^TestCrash$", &[("COMPAT_CRASHES", "50/2"), ("COMPAT_SEED", "SEED")]),
        ],
    },
    Proof {
        name: "power-loss",
        claim: "Two hundred directories as a power loss leaves them, taken between any two \
                operations of the disk, open in ours and in real etcd with everything that was \
                acknowledged; so do, in ours, those of five hundred histories, and of one cut off \
                before each of its operations. Without syncs the same test fails.",
        commands: &[
            BUILD,
            compat!("^TestPowerLoss$", &[("COMPAT_IMAGE_COUNT", "200/4"), ("COMPAT_SEED", "SEED")]),
            line(
                ".",
                &[("CRASH_SEED", "SEED"), ("CRASH_SEEDS", "500/20"), ("CRASH_EVERY", "1/50")],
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
        claim: "After twenty thousand random requests, with compactions in between, every answer, \
                the HashKV and the watch streams equal real etcd's, and each goes on with the \
                other's directory.",
        commands: &[
            BUILD,
            compat!("^TestRandomHistory$", &[("COMPAT_OPS", "20000/500"), ("COMPAT_SEED", "SEED")]),
        ],
    },
    Proof {
        name: "performance",
        claim: "Load on one member beside real etcd in one run, three rounds in turn: medians, \
                then the ratios of each round. At last what a million keys take in memory.",
        commands: &[
            DIST,
            line(".", &[], &["cargo", "xtask", "bench", "--rounds", "3/1"]),
            line(".", &[], &["cargo", "xtask", "bench", "memory"]),
        ],
    },
    Proof {
        name: "performance-cluster",
        claim: "Load on three members beside three of real etcd, as above; CPU and memory are \
                those of all together.",
        commands: &[
            DIST,
            line(".", &[], &["cargo", "xtask", "bench", "--members", "3", "--rounds", "3/1"]),
        ],
    },
    Proof {
        name: "performance-sizes",
        claim: "Puts and linearizable gets on clusters of one, three, five and seven members beside \
                as many of real etcd; CPU and memory are those of all together.",
        commands: &[
            DIST,
            line(
                ".",
                &[],
                &[
                    "cargo",
                    "xtask",
                    "bench",
                    "--members",
                    "1,3,5,7/1,5",
                    "--loads",
                    "put,get",
                    "--rounds",
                    "3/1",
                ],
            ),
        ],
    },
    Proof {
        name: "scale",
        claim: "What each kind of request costs as the store grows, beside real etcd; how long a \
                hundred thousand leases take that end in one second.",
        commands: &[
            DIST,
            compat!(
                "^(TestGrowth|TestLeaseStorm)$",
                &[
                    ("QUORATE_BIN", "../target/dist/quorate"),
                    ("COMPAT_GROWTH", "10000,100000,1000000,10000000/1000,3000"),
                    ("COMPAT_GROWTH_MEMORY", "/dev/shm"),
                    ("COMPAT_LEASES", "1000000/2000"),
                ]
            ),
        ],
    },
    Proof {
        name: "watchers",
        claim: "Watchers catch up at least as fast as on etcd, and puts meanwhile are no slower than \
                on etcd: each ratio in the figures should be at most 1. Also the cost of watchers \
                that do not read. The second run has the data directories in memory, so that the \
                disk's own pauses are not among the slowest writes.",
        commands: &[
            DIST,
            compat!("^TestWatchCrowd$", CROWD.split_at(1).1),
            compat!("^TestWatchCrowd$", CROWD),
        ],
    },
    Proof {
        name: "large",
        claim: "A database of 10 GB under a limit of memory of 1 GiB: its start, a complete read in \
                pages, and a new member that gets all of it.",
        commands: &[
            DIST,
            compat!(
                "^TestLarge$",
                &[("QUORATE_BIN", "../target/dist/quorate"), ("COMPAT_LARGE", "10000/8")]
            ),
        ],
    },
    Proof {
        name: "kubernetes",
        claim: "How many renewals of node leases a member carries, alone and in the mix of requests \
                that API servers send, beside real etcd, and what a million nodes would need.",
        commands: &[DIST, line(".", &[], &["cargo", "xtask", "bench", "kubernetes"])],
    },
    Proof {
        name: "churn",
        claim: "Half an hour of writes and deletes on a member that is compacted all the time: its \
                file stays below twice what is in use; how long writes take beside those of one that \
                is not compacted.",
        commands: &[
            DIST,
            compat!(
                "^TestChurn$",
                &[("QUORATE_BIN", "../target/dist/quorate"), ("COMPAT_CHURN", "1800/4")]
            ),
        ],
    },
    Proof {
        name: "performance-snapshot",
        claim: "The latency of writes while a member that lagged behind gets the database, beside \
                that in quiet; of three members, and of three of real etcd. All directories are in \
                memory: on one disk for all, that disk would be measured.",
        commands: &[
            DIST,
            line(".", &[("TMPDIR", "/dev/shm")], &["cargo", "xtask", "bench", "snapshot"]),
        ],
    },
    Proof {
        name: "backup",
        claim: "In quiet a client downloads a database of 1 GiB at 200 MB/s or more, the member \
                takes less than 64 MiB of memory for it, and neither the download nor the writes \
                beside it are slower than on real etcd. Directories and files are in \
                memory: on one disk for all, that disk would be measured.",
        commands: &[
            DIST,
            line(".", &[("TMPDIR", "/dev/shm")], &["cargo", "xtask", "bench", "backup"]),
        ],
    },
    Proof {
        name: "hostile",
        claim: "While somebody lets a log block, fills its disk, scrapes without reading, half \
                opens TLS connections, sends bodies a byte at a time or requests without a \
                message, writes go on with at most twice the p99 of quiet, and memory is bounded; \
                real etcd is measured beside.",
        commands: &[BUILD, compat!("^TestHostileClients$", &[("COMPAT_HOSTILE", "3/0")])],
    },
    Proof {
        name: "auth",
        claim: "What users cost, beside etcd in one run: logins; reads and writes without users, with \
                them, with a thousand roles and ten thousand ranges. And what a user who asks for all \
                that it can, under a limit, costs another one.",
        commands: &[
            BUILD,
            compat!("^(TestAuthFigures|TestNoisyUser)$", &[("COMPAT_AUTH_CALLS", "5000/50")]),
        ],
    },
    Proof {
        name: "proxy",
        claim: "What a call costs the gRPC proxy, beside etcd's in one run; five thousand equal watches \
                before it are one behind it.",
        commands: &[
            BUILD,
            compat!(
                "^(TestGrpcProxyFigures|TestGrpcProxyManyWatches)$",
                &[("COMPAT_PROXY_CALLS", "10000/50")]
            ),
        ],
    },
    Proof {
        name: "tools",
        claim: "etcdctl prints the same against ours and real etcd, and so does `quorate ctl`; \
                etcdutl and `quorate utl` print and leave the same, and refuse the same; a cluster is \
                made of what is left of one; what cannot be used is not touched.",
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
                    "-run",
                    "^Test(Etcdctl|Ctl.*|Completion|Utl.*|Rescue|Untouched.*)$",
                    ".",
                ],
            ),
        ],
    },
    Proof {
        name: "doors",
        claim: "Every flag, variable and key of the configuration file, every certificate, every \
                route of the JSON gateway, every HTTP path, every metric and every kind of log \
                output beside real etcd; locks and elections; members that find each other by \
                DNS and by a discovery service; kubeadm's flags; every alert in its fault and in \
                quiet; directories of etcd 3.5 and 3.6.",
        commands: &[
            BUILD,
            compat!(
                "^(TestFlags.*|TestReload|TestKubeadm|TestBootstrap.*|TestTLS.*|TestGateway.*)$",
                &[]
            ),
            compat!(
                "^(TestLockCrowd|TestDoors|TestHealthStates|TestProfile|TestStalledDisk|TestListen)$",
                &[("COMPAT_CROWD", "3000/100")]
            ),
            compat!("^(TestMetrics.*|TestAlerts|TestLog.*|TestTracing.*)$", &[]),
            compat!("^TestOlderDirectories$", &[("COMPAT_OLDER_OPS", "3000/100")]),
        ],
    },
    Proof {
        name: "cluster",
        claim: "The leader of three members is killed under load, a hundred times: another one \
                leads after it, nothing acknowledged is lost, the application's watch is \
                unbroken, and HashKV and history are equal on all members. Beside it the same \
                of real etcd.",
        commands: &[
            BUILD,
            compat!(
                "^TestClusterKills$",
                &[
                    ("COMPAT_KILLS", "100/3"),
                    ("COMPAT_MIX", "QQQ,EEE,QQE/QQQ"),
                    ("COMPAT_SEED", "SEED")
                ]
            ),
        ],
    },
    Proof {
        name: "mixed",
        claim: "Members of Quorate and of etcd 3.5 to 3.7 are one cluster: bootstrapped together \
                or joined later, under a random workload with leases, transactions and \
                compactions, leadership handed around with etcdctl, HashKV and history are equal \
                on all. Who lags behind gets a snapshot, in every direction, and one product \
                finishes what was killed in the other.",
        commands: &[
            BUILD,
            compat!(
                "^TestClusterMixed$",
                &[
                    ("COMPAT_CLUSTER_OPS", "20000/900"),
                    ("COMPAT_MIX", "QQQ,QQE,QEE,EQQ,6QQ,66Q,6EQ,Q6E,5QQ,55Q/QQE"),
                    ("COMPAT_SEED", "SEED"),
                ]
            ),
            // Where 3.6 takes part it must be there first: it joins no cluster of version 3.7.
            compat!(
                "^TestClusterJoined$",
                &[
                    ("COMPAT_CLUSTER_OPS", "10000/900"),
                    ("COMPAT_MIX", "QQQ,QQE,QEE,EQQ,6QQ,66Q,6EQ,5QQ,5Q5/QQE"),
                    ("COMPAT_SEED", "SEED"),
                ]
            ),
            compat!(
                "^TestClusterCatchUp$",
                &[("COMPAT_MIX", "QEQ,EQE,6QQ,Q66,6EQ,5QQ/QEQ"), ("COMPAT_SEED", "SEED")]
            ),
            compat!(
                "^TestClusterInstallKilled$",
                &[
                    ("COMPAT_INSTALL_KILLS", "40/2"),
                    ("COMPAT_MIX", "QEQ,EEQ,QQQ,6QQ/QEQ"),
                    ("COMPAT_SEED", "SEED"),
                ]
            ),
        ],
    },
    Proof {
        name: "migration",
        claim: "Three members of real etcd become three of Quorate and go back, one after the \
                other, in place and by new members, under an application that notices nothing \
                but delays: no request fails in the end, no revision goes back, its watch misses \
                nothing.",
        commands: &[
            BUILD,
            compat!(
                "^TestMigration$",
                &[
                    ("COMPAT_MIGRATIONS", "10/1"),
                    ("COMPAT_MIX", "EQE,6Q6,6QE,5Q5,5QE/EQE"),
                    ("COMPAT_SEED", "SEED"),
                ]
            ),
            line(".", &[], &["scripts/migrate-live.sh"]),
        ],
    },
    Proof {
        name: "upgrade",
        claim: "Three members of the last release of Quorate are upgraded one after the other, in \
                place and by new members, and downgraded again, under an application that \
                notices nothing but delays. Both builds lead a common cluster and send each other \
                snapshots, with equal HashKV.",
        commands: &[
            BUILD,
            // The tests build that release from git, unless COMPAT_RELEASED names its binary.
            compat!(
                "^TestMigration$",
                &[("COMPAT_MIGRATIONS", "5/1"), ("COMPAT_MIX", "RQR"), ("COMPAT_SEED", "SEED")]
            ),
            compat!(
                "^TestCluster(Mixed|CatchUp|Auth)$",
                &[("COMPAT_MIX", "RQQ,RRQ/RQQ"), ("COMPAT_SEED", "SEED")]
            ),
        ],
    },
    Proof {
        name: "membership",
        claim: "Thirty random changes of the membership in a row under load, pure and mixed: \
                members come, learn, vote, move, are killed and go, the leader among them. What \
                must be refused is refused in etcd's words.",
        commands: &[
            BUILD,
            compat!(
                "^TestMembershipChanges$",
                &[
                    ("COMPAT_CHANGES", "30/4"),
                    ("COMPAT_MIX", "QQQ,QQE,QEE,6QE,5Q5/QQE"),
                    ("COMPAT_SEED", "SEED"),
                ]
            ),
            compat!("^TestMembershipChangesInARow$", &[("COMPAT_MIX", "QQQ,QQE,EQE/QQQ")]),
            compat!(
                "^(TestMembershipRefusals|TestStartRefusals)$",
                &[("COMPAT_MIX", "QQQ,QEE,EQQ/QQQ")]
            ),
        ],
    },
    Proof {
        name: "faults",
        claim: "The network between the members fails in every way - cut, silent, one way only, \
                slow, lossy - and members are killed at random: what clients were answered is \
                linearizable, and a connected majority serves. Bad frames, broken snapshots, \
                impostors and a peer that stops reading cost neither memory nor data.",
        commands: &[
            BUILD,
            compat!(
                "^TestClusterFaults$",
                &[
                    ("COMPAT_FAULTS", "60/4"),
                    ("COMPAT_MIX", "QQQ,QQE,QEE,6QQ/QQQ"),
                    ("COMPAT_SEED", "SEED"),
                ]
            ),
            compat!(
                "^TestClusterNemesis$",
                &[
                    ("COMPAT_STROKES", "300/8"),
                    ("COMPAT_MIX", "QQQ,QQE,QEE,QQQQQ/QQQ"),
                    ("COMPAT_SEED", "SEED"),
                ]
            ),
            compat!(
                "^TestPeer",
                &[
                    ("COMPAT_ABUSES", "20/1"),
                    ("COMPAT_STOPPED_MB", "300/20"),
                    ("COMPAT_MIX", "QQQ,QQE,EQE/QQE"),
                ]
            ),
        ],
    },
    Proof {
        name: "rounds",
        claim: "Directories of etcd 3.5, 3.6 and 3.7 with a million keys, values up to 1.4 MiB, \
                users, leases and alarms go from product to product, stopped and killed, down to \
                3.5 and up again, and hold the same at each hop; killed under load nothing \
                acknowledged is lost. Snapshots of all of them are restored by the tools of all \
                of them. What cannot be started on is refused and untouched; beside it, what etcd \
                does.",
        commands: &[
            BUILD,
            compat!(
                "^TestRounds$//killed=true",
                &[("COMPAT_ROUNDS_KEYS", "1000000/20000"), ("COMPAT_SEED", "SEED")]
            ),
            compat!("^TestRounds$//killed=false", &[("COMPAT_SEED", "SEED")]),
            compat!(
                "^TestRoundsKilled$",
                &[("COMPAT_ROUND_KILLS", "15/3"), ("COMPAT_SEED", "SEED")]
            ),
            compat!("^TestRoundsDown$", &[("COMPAT_SEED", "SEED")]),
            compat!(
                "^TestDowngradeRounds$",
                &[("COMPAT_MIX", "QQE,QEE,QQQ/QQE"), ("COMPAT_SEED", "SEED")]
            ),
            compat!(
                "^TestSnapshotRounds$",
                &[("COMPAT_ROUNDS_ALL", "1/0"), ("COMPAT_SEED", "SEED")]
            ),
            compat!("^TestUntouched", &[("COMPAT_ROUNDS_REAL", "1/")]),
        ],
    },
    Proof {
        name: "simulation",
        claim: "Twenty thousand clusters of one to seven members, each drawn from a seed with its \
                own network, disks, clocks, faults and clients, keep every promise while anything \
                may break, and go on when a majority is mended. So do the told runs, one for each \
                regression that etcd's users paid for.",
        commands: &[
            sim!("--", "scenario", "all"),
            sim!("--", "--seeds", "1..20001/1..301", "-j", "2"),
        ],
    },
    Proof {
        name: "mutants",
        claim: "Deliberate bugs, each built into the product behind a switch that only the \
                simulator has, are all found by the same checkers within a bounded number of \
                runs.",
        commands: &[sim!("--features", "mutants", "--", "mutants", "-j", "2")],
    },
    Proof {
        name: "fuzz-sockets",
        claim: "libFuzzer, guided by coverage, finds no bytes for gRPC, the JSON gateway, the v2 API \
                or the peer port that make a member panic, fail or stop answering.",
        commands: &[line(".", &[("FUZZ_SEED", "SEED")], &["cargo", "xtask", "fuzz", "900/10"])],
    },
    Proof {
        name: "fuzz",
        claim: "Files, messages of other members, requests and answers that are almost right are \
                refused or mean something, for every decoder: no panic, no hang, no memory that \
                a number in them asks for, and the same outcome in whatever pieces they come.",
        commands: &[
            line(
                ".",
                &[("FUZZ_SECONDS", "300/2"), ("FUZZ_SEED", "SEED")],
                &[
                    "cargo",
                    "test",
                    "--workspace",
                    "fuzz::",
                    "--",
                    "--nocapture",
                    "--test-threads=2",
                ],
            ),
            // All other tests that draw cases, with all of them.
            line(".", &[("FUZZ_ALL", "1")], &["cargo", "test", "--workspace"]),
        ],
    },
    Proof {
        name: "v2-users",
        claim: "Programs that were written for the v2 API run on it: python-etcd, and Patroni, which \
                keeps two PostgreSQL servers and loses the one that leads.",
        commands: &[BUILD, line("compat", &[], &["go", "run", "./cmd/v2users"])],
    },
    Proof {
        name: "dist",
        claim: "The published binary carries no debugging information, and yet profiles of its \
                time and memory name its functions.",
        commands: &[
            DIST,
            compat!(
                "^TestProfile$",
                &[("QUORATE_BIN", "../target/dist/quorate"), ("COMPAT_DIST", "1")]
            ),
        ],
    },
];
