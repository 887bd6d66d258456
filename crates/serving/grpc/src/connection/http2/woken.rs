//! Tracks which of the many futures in one task have been woken.
//!
//! *Invariants.* A future is polled only after it was woken. Wakers belong to numbered slots and
//! are reused, so a request allocates no waker.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use parking_lot::Mutex;

/// The list of slot numbers that have been woken.
#[derive(Default)]
pub(super) struct Woken(Mutex<State>);

#[derive(Default)]
struct State {
    numbers: Vec<usize>,
    task: Option<Waker>,
}

impl Woken {
    /// Sets the task that is woken when any slot is woken.
    pub(super) fn register(&self, task: &Waker) {
        let mut state = self.0.lock();
        if !state.task.as_ref().is_some_and(|known| known.will_wake(task)) {
            state.task = Some(task.clone());
        }
    }

    /// Moves the woken slot numbers, in wake order, into the empty list `numbers`.
    pub(super) fn take(&self, numbers: &mut Vec<usize>) {
        std::mem::swap(&mut self.0.lock().numbers, numbers);
    }
}

/// The waker of one numbered slot.
pub(super) struct Slot {
    number: usize,
    /// Whether this slot's number is already in the list of woken slots.
    is_woken: AtomicBool,
    woken: Arc<Woken>,
}

impl Slot {
    pub(super) fn new(number: usize, woken: &Arc<Woken>) -> Arc<Self> {
        Arc::new(Self { number, is_woken: AtomicBool::new(false), woken: Arc::clone(woken) })
    }

    /// Clears the woken flag. Call this before polling the future, so that later wake-ups are
    /// recorded.
    pub(super) fn reset(&self) {
        // A swap also acquires the writes of a waker that found the flag set and returned early.
        // After a plain store, a weakly ordered CPU could poll the future without seeing them.
        self.is_woken.swap(false, Ordering::SeqCst);
    }
}

impl Wake for Slot {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_woken.swap(true, Ordering::SeqCst) {
            return;
        }
        let mut state = self.woken.0.lock();
        state.numbers.push(self.number);
        // Only the first entry needs to wake the task. For later entries, the task is already
        // scheduled.
        let task = if state.numbers.len() == 1 { state.task.clone() } else { None };
        drop(state);
        if let Some(task) = task {
            task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn the_task_is_woken_once_for_all() {
        let task = Arc::new(Task(AtomicUsize::new(0)));
        let woken = Arc::new(Woken::default());
        woken.register(&Waker::from(Arc::clone(&task)));
        let slots: Vec<_> = (0..4).map(|number| Slot::new(number, &woken)).collect();
        for round in 1..3 {
            for number in [2, 0, 2, 3, 0] {
                slots[number].wake_by_ref();
            }
            let mut numbers = Vec::new();
            woken.take(&mut numbers);
            assert_eq!(numbers, [2, 0, 3]);
            assert_eq!(task.0.load(Ordering::SeqCst), round);
            slots[2].wake_by_ref();
            slots.iter().for_each(|slot| slot.reset());
            woken.take(&mut Vec::new());
        }
    }
}
