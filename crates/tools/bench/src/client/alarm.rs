//! Wakes tasks at a given time, with a precision of microseconds. Tokio's timers fire up to a
//! millisecond late, which a rate-limited run would count as server latency.
//!
//! *Absent.* Kernel timers (timerfd): registering such a descriptor with tokio needs unsafe code.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

/// A thread that sleeps until the next task is due.
pub(crate) struct Alarm(Arc<Shared>);

#[derive(Default)]
struct Shared {
    sleepers: Mutex<Sleepers>,
    changed: Condvar,
}

#[derive(Default)]
struct Sleepers {
    /// The wakers of the sleeping tasks, ordered by due time and task number.
    wakers: BTreeMap<(Instant, usize), Waker>,
    is_over: bool,
}

impl Alarm {
    pub(crate) fn start() -> io::Result<Alarm> {
        let shared = Arc::new(Shared::default());
        let of_thread = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("bench-alarm".to_owned());
        thread.spawn(move || {
            // If this fails, requests are only sent slightly later.
            let _ = platform::minimize_timer_slack();
            of_thread.run();
        })?;
        Ok(Alarm(shared))
    }

    /// Returns `Ready` once `due` has passed; until then, schedules a wakeup. `number` identifies
    /// the calling task.
    pub(crate) fn poll(&self, due: Instant, number: usize, context: &Context<'_>) -> Poll<()> {
        if due <= Instant::now() {
            return Poll::Ready(());
        }
        let mut sleepers = self.0.sleepers.lock().unwrap_or_else(PoisonError::into_inner);
        sleepers.wakers.insert((due, number), context.waker().clone());
        if sleepers.wakers.first_key_value().is_some_and(|(first, _)| *first == (due, number)) {
            self.0.changed.notify_one();
        }
        Poll::Pending
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        self.0.sleepers.lock().unwrap_or_else(PoisonError::into_inner).is_over = true;
        self.0.changed.notify_one();
    }
}

impl Shared {
    fn run(&self) {
        let mut sleepers = self.sleepers.lock().unwrap_or_else(PoisonError::into_inner);
        while !sleepers.is_over {
            let Some((due, _)) = sleepers.wakers.first_key_value().map(|(first, _)| *first) else {
                sleepers = self.changed.wait(sleepers).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            let left = due.saturating_duration_since(Instant::now());
            if left.is_zero() {
                let waker = sleepers.wakers.pop_first();
                drop(sleepers);
                waker.into_iter().for_each(|(_, waker)| waker.wake());
                sleepers = self.sleepers.lock().unwrap_or_else(PoisonError::into_inner);
                continue;
            }
            let woken = self.changed.wait_timeout(sleepers, left);
            sleepers = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn tasks_are_woken_when_they_are_due() {
        let alarm = Alarm::start().unwrap();
        let wait = async |number, millis| {
            let due = Instant::now() + Duration::from_millis(millis);
            std::future::poll_fn(|context| alarm.poll(due, number, context)).await;
            assert!(Instant::now() >= due);
        };
        tokio::join!(wait(0, 5), wait(1, 2), wait(2, 0), wait(3, 5));
        wait(0, 1).await;
    }
}
