//! The sizes and time limits of the serving layer that have no flag.

use std::time::Duration;

/// Caps the scan threads, because each scan may use a few megabytes outside the memory budget.
const SCAN_THREADS_MAX: usize = 32;

/// The number of clients' short reads that may wait for the disk at once.
pub(crate) const COLD_READ_THREADS: usize = 16;

/// The sizes and timeouts of one server. Tests make them tiny to reach every limit quickly.
#[derive(Debug, Clone)]
pub struct Capacities {
    /// The number of threads that serve client connections.
    pub executors: usize,
    /// The number of threads for short jobs, such as reading part of a response or of a watcher's
    /// history.
    pub read_threads: usize,
    /// The number of threads for sorts and for scans over many keys.
    pub scan_threads: usize,
    /// `/livez` fails when queued jobs have made no progress for this long.
    pub stall_max: Duration,
    /// The memory for rows that were read but not yet sent. A memory limit may lower this amount.
    pub buffer_bytes: usize,
    /// The upper bound of the memory budget for client requests when a memory limit is set.
    pub budget_bytes_max: usize,
    /// A selection up to this size (a few thousand rows) needs no memory reservation. So ordinary
    /// list requests never wait for slow readers of huge responses.
    pub free_selection_bytes: usize,
    /// How long a client may take to read one piece of a response while other requests wait for a
    /// buffer. After that, the unsent part is dropped and later read from the store again.
    pub buffer_hold: Duration,
    /// A response or a snapshot is aborted if its client reads nothing for this long while other
    /// requests wait for the resources that it holds.
    pub contended_stall_max: Duration,
    /// A response whose revision was compacted is aborted if its client reads nothing for this
    /// long.
    pub compacted_stall_max: Duration,
    /// A response whose revision was compacted is also aborted once the database file has grown by
    /// this much, because the pages that the response pins cannot be reused.
    pub compacted_growth_bytes_max: u64,
}

impl Default for Capacities {
    fn default() -> Self {
        let cores = net::cores();
        Self {
            executors: net::descriptors::executors(),
            read_threads: cores,
            // Several threads per core, so that a medium sort rarely waits behind huge sorts.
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
