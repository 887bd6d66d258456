//! The plan that a seed determines before a run: the cluster, its settings, the faults and the
//! client load.
//!
//! *Invariants.* Every random choice of a run comes from the plan or from the plan's seed.

mod cases;

use std::time::Duration;

use base::{MemberId, Rng};
use node::{Bounds, CommitPace, Priority};
use storage::{bolt, wal};
use store::StoreOptions;
use worker::SweepBounds;
use worker::bootstrap::FileOptions;

pub use cases::Cases;

/// The initial cluster sizes to choose from. Repeated sizes are more likely.
const FOUNDERS: [u64; 16] = [1, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 6, 7];

/// The numbers of founders and of all machines to choose from with `--auto-join`.
const FLEETS: [(u64, usize); 12] = [
    (1, 1),
    (1, 3),
    (2, 2),
    (2, 3),
    (3, 3),
    (3, 3),
    (3, 3),
    (3, 3),
    (3, 5),
    (4, 4),
    (5, 5),
    (5, 5),
];

/// The settings of a member. They are small, so that snapshots and new segments are frequent.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The size of a log segment.
    pub segment_bytes: u64,
    /// Entries between two snapshots on disk.
    pub snapshot_count: u64,
    /// The number of entries that stay in memory before the last snapshot.
    pub catchup_entries: u64,
    /// The numbers of log segments and of snapshot files that are retained.
    pub retained: (usize, usize),
    /// The number of rows in one slice of a compaction.
    pub compaction_batch_limit: usize,
    /// The most bytes in use at which a compaction is hashed.
    pub hashed_bytes_max: u64,
    /// The size of the page cache.
    pub cache_bytes: usize,
    /// Whether the remaining time of leases is checkpointed in the log.
    pub checkpoints: bool,
    /// The limit on learners.
    pub max_learners: usize,
    /// When the database is committed.
    pub commit_pace: CommitPace,
    /// The space quota.
    pub quota_bytes: Option<u64>,
    /// The bounds on the log.
    pub bounds: Bounds,
    /// When a compaction yields to writes.
    pub sweep: SweepBounds,
}

impl Settings {
    /// Generates random settings.
    pub fn draw(rng: &mut Rng) -> Self {
        Self {
            segment_bytes: *rng.pick(&[16 << 10, 32 << 10, 64 << 10]),
            snapshot_count: 15 + rng.below(100),
            catchup_entries: 5 + rng.below(50),
            retained: (1 + small(rng, 3), 1 + small(rng, 3)),
            compaction_batch_limit: 3 + small(rng, 60),
            hashed_bytes_max: *rng.pick(&[64 << 10, 256 << 10, store::HASHED_BYTES_MAX]),
            cache_bytes: *rng.pick(&[1 << 14, 1 << 17, 1 << 20]),
            checkpoints: rng.one_in(4),
            max_learners: 1,
            commit_pace: CommitPace::default(),
            quota_bytes: None,
            bounds: Bounds::default(),
            sweep: SweepBounds::default(),
        }
    }

    /// The options for the member's log and database.
    pub fn files(&self) -> FileOptions {
        FileOptions {
            wal: wal::Options { segment_bytes: self.segment_bytes, sync: true },
            database: bolt::Options {
                cache_bytes: self.cache_bytes,
                sync: true,
                ..bolt::Options::default()
            },
        }
    }

    /// The options for the member's store.
    pub fn store(&self, member: MemberId) -> StoreOptions {
        StoreOptions {
            member,
            quota_bytes: self.quota_bytes,
            compaction_batch_limit: self.compaction_batch_limit,
            hashed_bytes_max: self.hashed_bytes_max,
            max_learners: self.max_learners,
            omits_foreign_ranges: true,
            defers_long_rows: true,
            enable_v2: false,
            drops_v2_data: false,
            auth_token_ttl: TOKEN_TTL,
            ..StoreOptions::default()
        }
    }
}

fn small(rng: &mut Rng, bound: u64) -> usize {
    usize::try_from(rng.below(bound)).unwrap_or(0)
}

/// The speed of a member's workers when there are no faults.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// The longest time that a write of the log takes.
    pub log: Duration,
    /// The longest time that applying a batch takes.
    pub apply: Duration,
    /// The longest time that a commit of the database takes.
    pub commit: Duration,
}

impl Pace {
    fn draw(rng: &mut Rng) -> Self {
        let micros = |rng: &mut Rng, choices: &[u64]| Duration::from_micros(*rng.pick(choices));
        Self {
            log: micros(rng, &[200, 2_000, 10_000]),
            apply: micros(rng, &[50, 500, 5_000]),
            commit: micros(rng, &[500, 5_000, 50_000]),
        }
    }
}

/// The mean time between faults of each kind; `None` disables the fault.
#[derive(Debug, Clone, Default)]
pub struct Faults {
    /// A member is killed or loses power between two disk operations.
    pub crash: Option<Duration>,
    /// Links are cut in one or both directions, or restored.
    pub cut: Option<Duration>,
    /// A member is stopped gracefully, as by a signal.
    pub stop: Option<Duration>,
    /// A member's process is suspended for a while.
    pub pause: Option<Duration>,
    /// A member is added, promoted or removed.
    pub change: Option<Duration>,
    /// Leadership is transferred.
    pub transfer: Option<Duration>,
    /// A disk stalls for a while.
    pub stall: Option<Duration>,
    /// A disk is full for a while.
    pub full: Option<Duration>,
    /// A sync fails, and the machine may then lose power.
    pub sync_error: Option<Duration>,
    /// A write fails halfway.
    pub write_error: Option<Duration>,
    /// A bit is flipped in the log of a stopped member, or in the database of a running member.
    pub corruption: Option<Duration>,
    /// A clock jumps ahead.
    pub jump: Option<Duration>,
    /// A member applies entries slowly for a while.
    pub slow_apply: Option<Duration>,
    /// All members lose power at once.
    pub blackout: Option<Duration>,
    /// The members are split into two groups for a while.
    pub split: Option<Duration>,
    /// Whether the election timers of members without a leader run out early.
    pub hurries_elections: bool,
}

/// The faults of a network.
#[derive(Debug, Clone, Copy)]
pub struct Network {
    /// One in this many messages is lost; 0 for none.
    pub lose_one_in: u64,
    /// One in this many messages is delivered twice; 0 for none.
    pub repeat_one_in: u64,
    /// One in this many messages is delayed so that others overtake it; 0 for none.
    pub reorder_one_in: u64,
    /// One in this many messages breaks its connection; 0 for none.
    pub reset_one_in: u64,
    /// The maximum delay of an ordinary message.
    pub delay: Duration,
}

impl Network {
    /// A network without faults.
    pub const QUIET: Self = Self {
        lose_one_in: 0,
        repeat_one_in: 0,
        reorder_one_in: 0,
        reset_one_in: 0,
        delay: Duration::from_millis(1),
    };

    fn draw(rng: &mut Rng) -> Self {
        Self {
            lose_one_in: *rng.pick(&[0, 0, 200, 40, 15]),
            repeat_one_in: *rng.pick(&[0, 50]),
            reorder_one_in: *rng.pick(&[0, 20, 100]),
            reset_one_in: *rng.pick(&[0, 100, 400]),
            delay: Duration::from_millis(*rng.pick(&[1, 1, 5, 30])),
        }
    }
}

/// The load of the clients.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// The number of clients that read and write keys.
    pub clients: u32,
    /// The number of clients that watch.
    pub watchers: u32,
    /// The number of clients that keep leases alive.
    pub keepers: u32,
    /// The total number of calls of all clients.
    pub calls: u64,
    /// The longest time between an answer and the next call of a client.
    pub think: Duration,
    /// The number of keys that clients compete for.
    pub keys: u64,
    /// Whether authentication is used.
    pub has_users: bool,
    /// Whether v2 keys are changed too.
    pub has_tree: bool,
}

impl Load {
    fn draw(rng: &mut Rng) -> Self {
        let count = |rng: &mut Rng, bound| u32::try_from(rng.below(bound)).unwrap_or(0);
        Self {
            clients: 4 + count(rng, 9),
            watchers: 1 + count(rng, 5),
            keepers: 1 + count(rng, 2),
            calls: 700 + rng.below(500),
            think: Duration::from_millis(*rng.pick(&[2, 10, 40])),
            keys: *rng.pick(&[4, 24, 48]),
            has_users: rng.one_in(2),
            has_tree: rng.one_in(4),
        }
    }
}

/// The machines of a run with `--auto-join`, and their faults. The default has no faults.
#[derive(Debug, Clone, Copy, Default)]
pub struct Joining {
    /// The number of machines. Those beyond the founders make the cluster grow.
    pub machines: usize,
    /// The time within which the founders start; `None` if a scenario starts the machines.
    pub starts_within: Option<Duration>,
    /// The mean time between two losses of a disk.
    pub loss: Option<Duration>,
    /// Whether disks are lost even if the quorum may need them.
    pub may_lose_quorum: bool,
    /// The mean time between two crashes of empty machines or changes of blocked requests.
    pub upset: Option<Duration>,
    /// One in this many questions, requests and responses is lost or late; 0 for none.
    pub unreliable_one_in: u64,
}

/// The wall clocks of a run with `--backup`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WallClocks {
    /// All are right to within milliseconds. Monotonic clocks may drift and jump.
    Right,
    /// Each member's clock jumps in both directions, or is far ahead at its start. The store's
    /// clock and the monotonic clocks are right.
    Jumping,
    /// Any clock is wrong at any time, the store's too, so the true time cannot be known.
    Arbitrary,
}

/// The backup of a run with `--backup`, and the faults of its object store.
#[derive(Debug, Clone, Copy)]
pub struct Backups {
    /// The settings of all members that have a backup.
    pub settings: backup::Settings,
    /// One in this many members has a backup, beginning with the first.
    pub one_member_in: usize,
    /// How wrong the wall clocks are.
    pub clocks: WallClocks,
    /// One in this many requests fails; 0 for none.
    pub fail_one_in: u64,
    /// An outage begins in one in this many seconds; 0 for none.
    pub outage_one_in: u64,
    /// Whether the store refuses deletions at times.
    pub refuses_deletions: bool,
    /// For how long the store refuses to replace or delete a new object, also after the faults.
    pub lock: Duration,
    /// Whether members get no reports at times, so that several of them upload.
    pub withholds_reports: bool,
    /// Whether a second cluster with the same IDs backs up to the same location.
    pub has_neighbour: bool,
}

/// The writes of a run with `--backlog`, which never pause.
#[derive(Debug, Clone, Copy)]
pub struct Writes {
    /// The puts in each round.
    pub puts: u64,
    /// The size of each value.
    pub value_bytes: usize,
    /// For how long a member applies nothing while it catches up.
    pub hold: Duration,
}

impl Writes {
    /// The rounds in a second. Each second also has a compaction, and some lease grants.
    pub const ROUNDS: u64 = 20;

    /// An upper bound on the bytes around a value, in a message or in the WAL.
    const OVERHEAD_BYTES: u64 = 150;

    /// An upper bound on the entries of a second.
    pub const fn entries_per_second(&self) -> u64 {
        (self.puts + 1) * Self::ROUNDS
    }

    /// An upper bound on the size of an entry.
    pub const fn entry_bytes(&self) -> u64 {
        self.value_bytes as u64 + Self::OVERHEAD_BYTES
    }

    /// An upper bound on the log that is written in a second.
    pub const fn bytes_per_second(&self) -> u64 {
        self.entries_per_second() * self.entry_bytes()
    }
}

/// The plan of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The seed for all random choices during the run.
    pub seed: u64,
    /// The initial number of voters.
    pub founders: u64,
    /// The maximum cluster size.
    pub members_max: usize,
    /// Ticks of 100 ms without a leader before an election.
    pub election_ticks: u32,
    /// Whether candidates ask for pre-votes first.
    pub pre_vote: bool,
    /// The settings that are assigned to members in turn.
    pub settings: Vec<Settings>,
    /// Whether each start of a member draws its settings again. `pre_vote` then says whether all
    /// members keep the settings that guarantee 11 assumes.
    pub changes_settings: bool,
    /// The worker speeds that are assigned to members in turn.
    pub paces: Vec<Pace>,
    /// The largest drift of clocks, in parts per million.
    pub drift_ppm: u64,
    /// The frequencies of faults.
    pub faults: Faults,
    /// The faults of the network.
    pub network: Network,
    /// The bytes per second that each link carries in each direction; `None` for no limit.
    pub bandwidth: Option<u64>,
    /// The longest wait in the queue of a member's uplink, which entries and snapshots fill.
    pub queue: Duration,
    /// The client load.
    pub load: Load,
    /// The leader priorities that are assigned to members in turn.
    pub priorities: Vec<Priority>,
    /// Set if the members start with `--auto-join`.
    pub joining: Option<Joining>,
    /// Set if members back up the cluster.
    pub backups: Option<Backups>,
    /// The cases that only some ordinary runs have.
    pub cases: Cases,
}

/// The default length of a tick.
pub const HEARTBEAT: Duration = Duration::from_millis(100);

/// The TTL of simple tokens, which is short enough for a run to outlast.
pub(crate) const TOKEN_TTL: Duration = Duration::from_secs(20);

impl Plan {
    /// Generates the plan for `seed` on which all kinds of random runs build.
    pub fn draw(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let rng = &mut rng;
        let founders = *rng.pick(&FOUNDERS);
        let settings = (0..8).map(|_| Settings::draw(rng)).collect();
        let paces = (0..8).map(|_| Pace::draw(rng)).collect();
        Self {
            seed: rng.next_u64(),
            founders,
            members_max: usize::try_from(founders).unwrap_or(1).max(3) + small(rng, 3),
            election_ticks: *rng.pick(&[10, 10, 10, 5, 20]),
            pre_vote: !rng.one_in(8),
            settings,
            paces,
            drift_ppm: *rng.pick(&[0, 100, 20_000]),
            faults: Self::draw_faults(rng),
            network: if rng.one_in(4) { Network::QUIET } else { Network::draw(rng) },
            load: Load::draw(rng),
            changes_settings: !rng.one_in(4),
            priorities: match rng.one_in(8) {
                true => vec![Priority::default(), Priority::Level(5), Priority::Never],
                false => vec![Priority::default()],
            },
            bandwidth: rng.one_in(4).then_some(1 << 20),
            queue: Duration::from_millis(*rng.pick(&[0, 20, 100])),
            joining: None,
            backups: None,
            cases: Cases::default(),
        }
    }

    /// Generates the plan for `seed` in which the members start with `--auto-join`. Its clients are
    /// slower, so that their calls are spread over several replacements.
    pub fn draw_joining(seed: u64) -> Self {
        let plan = Self::draw(seed);
        let rng = &mut Rng::new(!plan.seed);
        let (founders, machines) = *rng.pick(&FLEETS);
        let joining = Joining {
            machines,
            starts_within: Some(Duration::from_millis(*rng.pick(&[10, 500, 3_000]))),
            loss: Some(Duration::from_secs(*rng.pick(&[2, 4, 8]))),
            may_lose_quorum: rng.one_in(4),
            upset: rng.pick(&[None, Some(2), Some(5)]).map(Duration::from_secs),
            unreliable_one_in: *rng.pick(&[0, 60, 20]),
        };
        let think = Duration::from_millis(600);
        Self {
            founders,
            election_ticks: 5,
            // No operator is there to change the membership or to replace a damaged disk.
            faults: Faults { change: None, corruption: None, ..plan.faults },
            load: Load { clients: 3, watchers: 1, keepers: 0, think, ..plan.load },
            joining: Some(joining),
            changes_settings: false,
            ..plan
        }
    }

    /// Generates the plan for `seed` in which machines restore a snapshot, and keep their disks.
    pub fn draw_restore(seed: u64) -> Self {
        let plan = Self::draw_joining(seed);
        let upset = Some(Duration::from_secs(1 + seed % 3));
        let joining = plan.joining.map(|joining| Joining { loss: None, upset, ..joining });
        let founders = joining.map_or(plan.founders, |joining| joining.machines as u64);
        Self { founders, joining, load: Self::quiet(seed, founders).load, ..plan }
    }

    /// Generates the plan for `seed` in which members back up the cluster. Its clients are slower,
    /// so that their calls are spread over several bases and outages.
    pub fn draw_backups(seed: u64) -> Self {
        let mut plan = Self::draw(seed);
        let rng = &mut Rng::new(!plan.seed);
        let settings = backup::Settings {
            interval: Duration::from_millis(*rng.pick(&[10, 30, 500])),
            base_interval: Duration::from_secs(*rng.pick(&[3, 10, 3_600])),
            base_bytes_per_interval: u64::MAX,
            retention: rng.pick(&[None, Some(2), Some(10), Some(30)]).map(Duration::from_secs),
            verify_interval: None,
            max_learners: 1,
        };
        let backups = Backups {
            settings,
            one_member_in: *rng.pick(&[1, 1, 2, usize::MAX]),
            clocks: *rng.pick(&[
                WallClocks::Right,
                WallClocks::Jumping,
                WallClocks::Jumping,
                WallClocks::Arbitrary,
            ]),
            fail_one_in: *rng.pick(&[0, 100, 20, 5]),
            outage_one_in: *rng.pick(&[0, 6, 12]),
            refuses_deletions: rng.one_in(4),
            lock: Duration::from_secs([0, 5, 0, 3_600][(seed % 4) as usize]),
            withholds_reports: rng.one_in(2),
            has_neighbour: rng.one_in(4),
        };
        if backups.clocks == WallClocks::Jumping {
            (plan.drift_ppm, plan.faults.jump) = (0, None);
        }
        let think = Duration::from_millis(400);
        Self {
            founders: plan.founders.min(5),
            // Short segments make the WAL end sooner than an outage.
            settings: (0..8)
                .map(|_| Settings { segment_bytes: 4 << 10, ..Settings::draw(rng) })
                .collect(),
            load: Load { clients: 3, watchers: 1, keepers: 1, think, ..plan.load },
            backups: Some(backups),
            ..plan
        }
    }

    /// Generates the plan for `seed` in which the bounds are small, and the links are not much
    /// faster than the writes.
    pub fn draw_backlogs(seed: u64) -> (Self, Writes) {
        let drawn = Self::draw(seed);
        let rng = &mut Rng::new(!drawn.seed);
        let hold = Duration::from_secs(*rng.pick(&[0, 2, 4]));
        let writes = Writes { puts: 3 + rng.below(3), value_bytes: 200 + small(rng, 400), hold };
        let bounds = Bounds {
            message_bytes: *rng.pick(&[1 << 10, 2 << 10]),
            inflight_messages: 8 + small(rng, 9),
            catchup_bytes: *rng.pick(&[4 << 10, 16 << 10, 64 << 10]),
            unapplied_bytes: *rng.pick(&[4 << 10, 16 << 10]),
            // The part that grows with the database has to cover the transfer of a snapshot.
            retained_wal_bytes: writes.bytes_per_second() * (hold.as_secs() + 2),
            purge_interval: Duration::from_secs(1),
        };
        let settings = |_| {
            let batch = 2 + small(rng, 7);
            Settings {
                segment_bytes: 16 << 10,
                catchup_entries: 30 + rng.below(50),
                compaction_batch_limit: batch,
                bounds,
                sweep: SweepBounds { pending: batch * (1 + small(rng, 3)), debt: 8 * batch },
                ..Settings::draw(rng)
            }
        };
        // Disk errors and membership changes could take effect after the faults have stopped.
        let Faults { crash, cut, pause, transfer, stall, slow_apply, .. } = drawn.faults;
        let plan = Self {
            settings: (0..8).map(settings).collect(),
            paces: drawn.paces,
            faults: Faults { crash, cut, pause, transfer, stall, slow_apply, ..Faults::default() },
            network: drawn.network,
            queue: drawn.queue,
            bandwidth: Some(writes.bytes_per_second() * *rng.pick(&[5, 8, 16]) / 4),
            ..Self::quiet(seed, *rng.pick(&[3, 3, 3, 5]))
        };
        (plan, writes)
    }

    fn draw_faults(rng: &mut Rng) -> Faults {
        let mut mean = |seconds: &[u64]| match *rng.pick(seconds) {
            0 => None,
            seconds => Some(Duration::from_secs(seconds)),
        };
        Faults {
            crash: mean(&[0, 3, 8]),
            cut: mean(&[0, 3, 8]),
            stop: mean(&[0, 0, 10]),
            pause: mean(&[0, 0, 6]),
            change: mean(&[0, 1, 4]),
            transfer: mean(&[0, 3, 8]),
            stall: mean(&[0, 0, 8]),
            full: mean(&[0, 0, 0, 10]),
            sync_error: mean(&[0, 0, 0, 15]),
            write_error: mean(&[0, 0, 0, 15]),
            corruption: mean(&[0, 0, 3]),
            jump: mean(&[0, 0, 10]),
            slow_apply: mean(&[0, 0, 5]),
            blackout: mean(&[0, 0, 0, 8]),
            split: None,
            hurries_elections: true,
        }
    }

    /// A cluster of `founders` without random faults: for scenarios.
    pub fn quiet(seed: u64, founders: u64) -> Self {
        let mut rng = Rng::new(seed);
        let rng = &mut rng;
        let pace = Pace {
            log: Duration::from_millis(1),
            apply: Duration::from_micros(100),
            commit: Duration::from_millis(5),
        };
        Self {
            seed: rng.next_u64(),
            founders,
            members_max: 7,
            election_ticks: 10,
            pre_vote: true,
            settings: (0..8).map(|_| Settings::draw(rng)).collect(),
            paces: vec![pace; 8],
            drift_ppm: 0,
            faults: Faults::default(),
            network: Network::QUIET,
            load: Load {
                calls: 0,
                watchers: 0,
                keepers: 0,
                has_users: false,
                has_tree: false,
                ..Load::draw(rng)
            },
            priorities: vec![Priority::default()],
            changes_settings: false,
            bandwidth: None,
            queue: Duration::ZERO,
            joining: None,
            backups: None,
            cases: Cases::default(),
        }
    }
}
