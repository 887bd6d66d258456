//! Executes many runs on several threads, up to a seed limit or a time limit.
//!
//! *Invariants.* A run is the same on any thread, because threads share only the next seed.
//!
//! *Absent.* Printing, which the command line does.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::run::{Mode, Report};

/// The runs to execute.
#[derive(Debug, Clone, Copy)]
pub struct Seeds {
    /// The kind of the runs.
    pub mode: Mode,
    /// The first seed.
    pub first: u64,
    /// The exclusive end of the seed range; `u64::MAX` for no limit.
    pub end: u64,
    /// The time after which no new run is started.
    pub within: Option<Duration>,
    /// The number of parallel runs.
    pub jobs: usize,
    /// Whether to stop after the first failed run.
    pub stops_at_failure: bool,
}

/// Executes runs, and passes each report to `take`, in the order in which they end.
pub fn go(seeds: Seeds, mut take: impl FnMut(Report)) {
    let (next, stop, begun) = (AtomicU64::new(seeds.first), AtomicBool::new(false), Instant::now());
    let is_over = || seeds.within.is_some_and(|within| begun.elapsed() >= within);
    std::thread::scope(|scope| {
        let (send, reports) = mpsc::channel();
        for _ in 0..seeds.jobs.max(1) {
            let (send, next, stop) = (send.clone(), &next, &stop);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) && !is_over() {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end || send.send(seeds.mode.run(seed, false)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(send);
        for report in reports {
            if report.failure.is_some() && seeds.stops_at_failure {
                stop.store(true, Ordering::Relaxed);
            }
            take(report);
        }
    });
}

/// Calls `work` on each item of `all`, `jobs` at a time. Returns the results in order.
pub fn each<T: Copy + Sync, R: Send>(
    all: &[T],
    jobs: usize,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let mut done: Vec<(usize, R)> = Vec::new();
    std::thread::scope(|scope| {
        let (send, results) = mpsc::channel();
        for _ in 0..jobs.max(1) {
            let (send, next, work) = (send.clone(), &next, &work);
            scope.spawn(move || {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    let Some(one) = all.get(at) else { return };
                    if send.send((at, work(*one))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(send);
        done.extend(results);
    });
    done.sort_unstable_by_key(|(at, _)| *at);
    done.into_iter().map(|(_, result)| result).collect()
}
