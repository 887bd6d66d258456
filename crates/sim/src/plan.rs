//! What a seed decides before the run: the cluster, its parameters, the faults, and the load of the
//! clients.
//!
//! *Invariants.* Every number of a run comes from here, or from the generator that follows.

use std::time::Duration;

use base::{MemberId, Rng};
use storage::{bolt, wal};
use store::StoreOptions;
use worker::bootstrap::FileOptions;

/// Voters that a cluster may begin with.
const FOUNDERS: [u64; 12] = [1, 2, 3, 3, 3, 3, 3, 3, 3, 5, 5, 7];

/// The settings of a member: small, so that everything happens often.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Bytes of a segment of the log.
    pub segment_bytes: u64,
    /// Entries between two snapshots on disk.
    pub snapshot_count: u64,
    /// Entries that are retained in memory behind them.
    pub catchup_entries: u64,
    /// Segments and snapshot files that are retained.
    pub retained: (usize, usize),
    /// Rows in a slice of a compaction.
    pub compaction_batch: usize,
    /// Bytes of pages in memory.
    pub cache_bytes: usize,
    /// Whether the remaining time of leases is checkpointed in the log.
    pub checkpoints: bool,
    /// The space quota. Only scenarios set one.
    pub quota_bytes: Option<u64>,
}

impl Settings {
    /// Draws one.
    pub fn draw(rng: &mut Rng) -> Self {
        Self {
            segment_bytes: *rng.pick(&[16 << 10, 32 << 10, 64 << 10]),
            snapshot_count: 15 + rng.below(100),
            catchup_entries: 5 + rng.below(50),
            retained: (1 + small(rng, 3), 1 + small(rng, 3)),
            compaction_batch: 3 + small(rng, 60),
            cache_bytes: *rng.pick(&[1 << 14, 1 << 17, 1 << 20]),
            checkpoints: rng.one_in(4),
            quota_bytes: None,
        }
    }

    /// The options of its files.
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

    /// The options of its store.
    pub fn store(&self, member: MemberId) -> StoreOptions {
        StoreOptions {
            member,
            quota_bytes: self.quota_bytes,
            compaction_batch: self.compaction_batch,
            learners_max: 1,
            // All answers are computed everywhere, so that they can be compared.
            omits_foreign_ranges: false,
            defers_long_rows: false,
            serves_v2: false,
            drops_v2: false,
            ..StoreOptions::default()
        }
    }
}

fn small(rng: &mut Rng, bound: u64) -> usize {
    usize::try_from(rng.below(bound)).unwrap_or(0)
}

/// The speed of a member's parts without faults.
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

/// Mean times between faults of a kind; `None` for never.
#[derive(Debug, Clone, Default)]
pub struct Faults {
    /// A member's process is killed between two operations of its disk; sometimes the power goes.
    pub crash: Option<Duration>,
    /// Links are cut, one way or both, or mended.
    pub cut: Option<Duration>,
    /// A member is stopped as on a signal.
    pub stop: Option<Duration>,
    /// A member's process is suspended for a while.
    pub pause: Option<Duration>,
    /// The members change.
    pub change: Option<Duration>,
    /// A disk does not respond for a while.
    pub transfer: Option<Duration>,
    /// A disk does not answer for a while.
    pub stall: Option<Duration>,
    /// A disk is full for a while.
    pub full: Option<Duration>,
    /// A sync fails, and with it the machine.
    pub sync_error: Option<Duration>,
    /// A write fails, half done.
    pub write_error: Option<Duration>,
    /// A disk is damaged while its member is down.
    pub rot: Option<Duration>,
    /// A clock jumps ahead.
    pub jump: Option<Duration>,
    /// Applying takes long for a while.
    pub slow_apply: Option<Duration>,
    /// The power of all members goes at once.
    pub blackout: Option<Duration>,
}

/// The faults of a network.
#[derive(Debug, Clone, Copy)]
pub struct Network {
    /// One message in so many is lost; 0 for none.
    pub lose_one_in: u64,
    /// One message in so many comes twice; 0 for none.
    pub repeat_one_in: u64,
    /// One message in so many is held back and overtaken; 0 for none.
    pub reorder_one_in: u64,
    /// One message in so many finds its connection broken; 0 for none.
    pub reset_one_in: u64,
    /// The longest delay of what is not held back.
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
    /// Clients that read and write keys.
    pub clients: u32,
    /// Clients that watch.
    pub watchers: u32,
    /// Clients that keep leases alive.
    pub keepers: u32,
    /// Calls of all clients together.
    pub calls: u64,
    /// The longest time between an answer and the next call of a client.
    pub think: Duration,
    /// Keys that clients compete for.
    pub keys: u64,
    /// Whether authentication is used.
    pub has_users: bool,
    /// Whether the tree of the v2 API is changed, too.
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

/// The plan of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The seed of the generator for everything after this.
    pub seed: u64,
    /// Voters at the beginning.
    pub founders: u64,
    /// Members at once, at most.
    pub members_max: usize,
    /// Ticks of 100 ms without a leader before an election.
    pub election_ticks: u32,
    /// Whether candidates ask for pre-votes first.
    pub pre_vote: bool,
    /// The settings of members; one is drawn for each.
    pub settings: Vec<Settings>,
    /// Their speed.
    pub paces: Vec<Pace>,
    /// The largest drift of clocks, in parts per million.
    pub drift_ppm: u64,
    /// The faults.
    pub faults: Faults,
    /// The network.
    pub network: Network,
    /// The clients.
    pub load: Load,
}

/// The length of a tick.
pub const HEARTBEAT: Duration = Duration::from_millis(100);

impl Plan {
    /// Draws the plan of `seed`.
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
        }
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
            change: mean(&[0, 2, 5]),
            transfer: mean(&[0, 3, 8]),
            stall: mean(&[0, 0, 8]),
            full: mean(&[0, 0, 0, 10]),
            sync_error: mean(&[0, 0, 0, 15]),
            write_error: mean(&[0, 0, 0, 15]),
            rot: mean(&[0, 0, 3]),
            jump: mean(&[0, 0, 10]),
            slow_apply: mean(&[0, 0, 5]),
            blackout: mean(&[0, 0, 0, 8]),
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
        }
    }
}
