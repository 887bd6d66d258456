//! The sizes and time limits of the serving layer that have no flag.

use std::time::Duration;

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
}

impl Default for Capacities {
    fn default() -> Self {
        let cores = net::cores();
        Self {
            executors: cores,
            read_threads: cores,
            // More than one for each core, so that a medium sort seldom waits for huge ones.
            scan_threads: 4 * cores,
            stall_max: Duration::from_secs(60),
        }
    }
}
