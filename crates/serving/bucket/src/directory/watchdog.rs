//! Gives calls to a file system a deadline, by running each operation on a thread of its own.
//!
//! *Invariants.* The caller never touches the file system, not even to close a file. A call to a
//! dead network volume cannot be cancelled, so its thread is left behind until the call returns.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::failure::Failure;
use crate::runtime::panicked;

/// While this many threads are left behind, every operation fails at once.
const STUCK_THREADS_MAX: usize = 16;

/// Lets a step with many calls extend its deadline.
#[derive(Default)]
pub(super) struct Progress(AtomicBool);

impl Progress {
    pub(super) fn report(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Starts operations, and keeps the threads of those that have timed out.
pub(super) struct Watchdog {
    /// How long a step may make no progress.
    silence: Duration,
    stuck: Mutex<Vec<JoinHandle<()>>>,
}

/// A step returns the state for the next step, if there is to be one.
type Step<S> = Box<dyn FnOnce(S) -> Option<S> + Send>;

/// A thread that owns the state `S`, such as an open file, and runs one step on it at a time.
pub(super) struct Operation<'a, S> {
    watchdog: &'a Watchdog,
    steps: Sender<Step<S>>,
    progress: Arc<Progress>,
    /// `None` after a timeout.
    thread: Option<JoinHandle<()>>,
}

impl Watchdog {
    pub(super) fn new(silence: Duration) -> Self {
        Self { silence, stuck: Mutex::default() }
    }

    /// Runs an operation that has only one step.
    pub(super) fn run<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce(&Progress) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        self.begin(work)?.step(|result| Ok(std::mem::take(result)))
    }

    /// Starts an operation, whose state `open` creates.
    pub(super) fn begin<S: 'static>(
        &self,
        open: impl FnOnce(&Progress) -> Result<S, Failure> + Send + 'static,
    ) -> Result<Operation<'_, S>, Failure> {
        if self.stuck().len() >= STUCK_THREADS_MAX {
            return Err(self.timeout());
        }
        let ((steps, queue), (sender, opened)) = (channel::<Step<S>>(), channel());
        let progress = Arc::new(Progress::default());
        let shared = Arc::clone(&progress);
        let serve = move || match open(&shared) {
            Ok(state) => {
                let _caller_is_gone = sender.send(Ok(()));
                queue.iter().try_fold(state, |state, step| step(state));
            }
            Err(failure) => drop(sender.send(Err(failure))),
        };
        let thread = thread::Builder::new().name("bucket".to_owned()).spawn(serve);
        let thread = thread
            .map_err(|error| Failure::unavailable(format!("cannot start a thread: {error}")))?;
        let mut operation = Operation { watchdog: self, steps, progress, thread: Some(thread) };
        operation.wait(&opened)?;
        Ok(operation)
    }

    fn stuck(&self) -> MutexGuard<'_, Vec<JoinHandle<()>>> {
        let mut stuck = self.stuck.lock().unwrap_or_else(PoisonError::into_inner);
        stuck.retain(|thread| !thread.is_finished());
        stuck
    }

    fn timeout(&self) -> Failure {
        let seconds = self.silence.as_secs();
        Failure::unavailable(format!("the file system did not respond for {seconds} s"))
            .advise("check the volume and its server")
    }
}

impl<S> Operation<'_, S> {
    pub(super) fn step<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut S) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let (sender, result) = channel();
        self.send(Box::new(move |mut state| {
            let _caller_is_gone = sender.send(work(&mut state));
            Some(state)
        }));
        self.wait(&result)
    }

    fn send(&self, step: Step<S>) {
        if self.thread.is_some() {
            let _reported_by_wait = self.steps.send(step);
        }
    }

    fn wait<T>(&mut self, result: &Receiver<Result<T, Failure>>) -> Result<T, Failure> {
        while self.thread.is_some() {
            match result.recv_timeout(self.watchdog.silence) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Disconnected) => return Err(panicked()),
                Err(_) if self.progress.0.swap(false, Ordering::Relaxed) => {}
                Err(_) => self.watchdog.stuck().extend(self.thread.take()),
            }
        }
        Err(self.watchdog.timeout())
    }
}

impl<S> Drop for Operation<'_, S> {
    /// Waits until the thread has dropped the state, because that may block too.
    fn drop(&mut self) {
        let (sender, closed) = channel();
        self.send(Box::new(move |state| {
            drop(state);
            let _caller_is_gone = sender.send(Ok(()));
            None
        }));
        let _left_behind = self.wait(&closed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_that_hang_fail_and_leave_a_bounded_number_of_threads() {
        let (mut watchdog, volume) = (Watchdog::new(Duration::ZERO), Arc::new(Mutex::new(7)));
        let read = |watchdog: &Watchdog| {
            let volume = Arc::clone(&volume);
            watchdog.run(move |_| Ok(*volume.lock().unwrap()))
        };
        let outage = volume.lock().unwrap();
        for _ in 0..2 * STUCK_THREADS_MAX {
            assert_eq!(read(&watchdog), Err(watchdog.timeout()));
        }
        assert_eq!(watchdog.stuck().len(), STUCK_THREADS_MAX);
        drop(outage);
        while !watchdog.stuck().is_empty() {
            thread::yield_now();
        }
        watchdog.silence = Duration::from_secs(120);
        assert_eq!(read(&watchdog), Ok(7));
    }
}
