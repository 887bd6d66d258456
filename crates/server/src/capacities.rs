//! The sizes and time limits of the serving layer that have no flag.

use std::time::Duration;

/// Each scan may take a few megabytes that no budget counts.
const SCAN_THREADS_MAX: usize = 32;

/// Sizes and time limits of one server. Tests make them tiny, to reach every limit quickly.
#[derive(Debug, Clone)]
pub struct Capacities {
    /// Threads that serve client connections.
    pub executors: usize,
    /// Threads for short jobs: a piece of a response, a slice of a watcher's history.
    pub read_threads: usize,
    /// Threads for sorts and for walks over many keys.
    pub scan_threads: usize,
    /// `/livez` fails when queued jobs have made no progress for this long.
    pub stall_max: Duration,
    /// Memory for rows that were read and wait for their clients. A memory limit may lower it.
    pub buffer_bytes: usize,
    /// Caps the budget that a memory limit leaves for clients.
    pub budget_bytes_max: usize,
    /// A selection of up to this size, which is some thousand rows, needs no reservation. So
    /// ordinary lists never wait for slow readers of huge ones.
    pub free_selection_bytes: usize,
    /// How long a client may take for one piece of a response while others wait for a buffer. The
    /// rest of the piece is then dropped, and read again later.
    pub buffer_hold: Duration,
    /// A response or a snapshot is aborted if its client reads nothing for this long while others
    /// wait for what it holds.
    pub contended_stall_max: Duration,
    /// A response whose revision was compacted is aborted if its client reads nothing for this
    /// long.
    pub compacted_stall_max: Duration,
    /// It is also aborted when the database file has grown by this much since the compaction,
    /// because the pages that it pins cannot be reused.
    pub compacted_growth_bytes_max: u64,
}

impl Default for Capacities {
    fn default() -> Self {
        let cores = net::cores();
        Self {
            executors: net::descriptors::executors(),
            read_threads: cores,
            // More than one for each core, so that a medium sort seldom waits for huge ones.
            scan_threads: (4 * cores).min(SCAN_THREADS_MAX),
            stall_max: Duration::from_secs(60),
            buffer_bytes: 32 << 20,
            budget_bytes_max: usize::MAX,
            free_selection_bytes: 16 * 1024,
            buffer_hold: Duration::from_millis(100),
            contended_stall_max: Duration::from_secs(10),
            compacted_stall_max: Duration::from_secs(600),
            compacted_growth_bytes_max: 1 << 30,
        }
    }
}
