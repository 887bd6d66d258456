//! Runs one single-threaded runtime per core. A task stays on the executor that started it.
//!
//! Measured: a server that responds at once costs 6-8 us a request on a single-threaded runtime and
//! 9-10 us on the work-stealing one.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::task;

use crate::contain;
use crate::wakes::WakeQueue;

/// A runtime and its thread.
#[derive(Debug, Clone)]
pub struct Executor {
    runtime: Handle,
    /// The start time of the pending probe task, if there is one.
    probed: Arc<Mutex<Option<Instant>>>,
}

impl Executor {
    /// The runtime, for callers that spawn tasks themselves.
    pub fn handle(&self) -> &Handle {
        &self.runtime
    }

    /// Starts `work`, which serves one connection, on this executor. A panic ends only that work.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        drop(self.runtime.spawn(contain::future(Box::pin(work))));
    }

    /// Returns how long the probe task of an earlier call has been waiting to run. If no probe is
    /// pending, starts a new one and returns zero.
    pub fn stalled_for(&self) -> Duration {
        let mut probed = self.probed.lock();
        if let Some(started) = *probed {
            return started.elapsed();
        }
        *probed = Some(Instant::now());
        drop(probed);
        let probed = Arc::clone(&self.probed);
        self.spawn(async move { *probed.lock() = None });
        Duration::ZERO
    }
}

/// All executors of a process.
#[derive(Debug)]
pub struct Executors {
    executors: Vec<Executor>,
    next: AtomicUsize,
    stop: watch::Sender<bool>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// The number of CPU cores available to the process.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

impl Executors {
    /// Starts `count` executors, but at least one.
    pub fn start(count: usize) -> io::Result<Self> {
        Self::start_named("executor", count)
    }

    /// Like [`Self::start`], with threads named `name-0`, `name-1` and so on.
    pub fn start_named(name: &str, count: usize) -> io::Result<Self> {
        let (stop, stopped) = watch::channel(false);
        let (mut executors, mut threads) = (Vec::new(), Vec::new());
        for number in 0..count.max(1) {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            executors.push(Executor { runtime: runtime.handle().clone(), probed: Arc::default() });
            let mut stopped = stopped.clone();
            let thread = std::thread::Builder::new().name(format!("{name}-{number}"));
            threads.push(thread.spawn(move || {
                runtime.block_on(async move {
                    drop(tokio::spawn(Arc::<WakeQueue>::default().run()));
                    // An error means that the sender was dropped, which also stops the executor.
                    drop(stopped.wait_for(|stop| *stop).await);
                });
                runtime.shutdown_background();
            })?);
        }
        Ok(Self { executors, next: AtomicUsize::new(0), stop, threads: Mutex::new(threads) })
    }

    /// The executor for the next connection.
    pub fn next(&self) -> &Executor {
        &self.executors[self.next.fetch_add(1, Ordering::Relaxed) % self.executors.len()]
    }

    /// All executors.
    pub fn all(&self) -> &[Executor] {
        &self.executors
    }

    /// Stops every executor and drops its remaining tasks. Must not be called on an executor.
    pub fn stop(&self) {
        let _ = self.stop.send(true);
        for thread in std::mem::take(&mut *self.threads.lock()) {
            // An executor that panicked has been reported by the panic hook.
            drop(thread.join());
        }
    }
}

/// A task whose type is erased.
pub(crate) type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Like `tokio::spawn`, which compiles about 150 functions anew for each type of future.
pub fn spawn(work: impl Future<Output = ()> + Send + 'static) -> task::JoinHandle<()> {
    spawn_boxed(Box::pin(work))
}

fn spawn_boxed(work: Work) -> task::JoinHandle<()> {
    tokio::spawn(work)
}

#[cfg(test)]
mod tests {
    use super::{Duration, Executors};

    #[test]
    fn a_blocked_executor_counts_as_stalled_until_it_runs_again() {
        const PAUSE: Duration = Duration::from_millis(2);
        let executors = Executors::start(1).expect("a runtime");
        let (release, released) = std::sync::mpsc::channel::<()>();
        executors.next().spawn(async move { assert!(released.recv().is_err()) });
        assert_eq!(executors.next().stalled_for(), Duration::ZERO);
        std::thread::sleep(PAUSE);
        assert!(executors.next().stalled_for() >= PAUSE);
        drop(release);
        let (ran, has_run) = std::sync::mpsc::channel();
        executors.next().spawn(async move { ran.send(()).expect("awaited") });
        has_run.recv().expect("it runs after the probe");
        assert_eq!(executors.next().stalled_for(), Duration::ZERO);
    }

    #[test]
    fn work_goes_round_the_executors_and_ends_with_them() {
        let executors = Executors::start(2).expect("two runtimes");
        let (send, receive) = std::sync::mpsc::channel();
        for _ in 0..4 {
            let send = send.clone();
            executors.next().spawn(async move {
                drop(send.send(std::thread::current().name().map(str::to_owned)));
            });
        }
        let mut seen: Vec<_> = (0..4).map(|_| receive.recv().expect("ran")).collect();
        seen.sort();
        assert_eq!(
            seen.iter().flatten().collect::<Vec<_>>(),
            ["executor-0", "executor-0", "executor-1", "executor-1"]
        );
        executors.next().spawn(async move {
            std::future::pending::<()>().await;
            drop(send);
        });
        executors.stop();
        assert!(receive.recv().is_err(), "the waiting task was dropped with its executor");
    }
}
