//! Wakes many tasks of an executor with one system call.
//!
//! ```text
//!  task on an executor ─► TaskWaker::current ─► Wakes::push ─┐  (any thread)
//!       ▲                                                    ▼
//!       └──── woken by its own thread ◄── WakeQueue ◄── Wakes::send
//! ```
//!
//! Waking a task on another thread's runtime writes to an eventfd each time, even while that thread
//! is busy. Measured in a cluster, this costs more than all other work for a read.
//!
//! *Invariants.* A task that was pushed is woken at the latest when its `Wakes` are dropped.

use std::cell::RefCell;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

thread_local! {
    static CURRENT: RefCell<Option<Arc<WakeQueue>>> = const { RefCell::new(None) };
}

/// The tasks of one executor that are to be woken.
#[derive(Debug, Default)]
pub(crate) struct WakeQueue(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The length is bounded by the number of waiting tasks on the executor.
    tasks: Vec<Waker>,
    /// The waker of [`WakeQueue::run`], set while the queue is empty.
    reader: Option<Waker>,
}

impl WakeQueue {
    /// Wakes queued tasks on the current thread's executor, until the executor stops.
    pub(crate) async fn run(self: Arc<Self>) {
        CURRENT.set(Some(Arc::clone(&self)));
        std::future::poll_fn(|context| self.poll(context)).await;
    }

    fn poll(&self, context: &Context<'_>) -> Poll<()> {
        loop {
            let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if state.tasks.is_empty() {
                state.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            let tasks = std::mem::take(&mut state.tasks);
            drop(state);
            tasks.into_iter().for_each(Waker::wake);
        }
    }

    fn push(&self, tasks: Vec<Waker>) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state.tasks.is_empty() {
            state.tasks = tasks;
        } else {
            state.tasks.extend(tasks);
        }
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

/// Whether the current thread belongs to [`crate::Executors`], whose tasks never change threads.
pub fn is_on_executor() -> bool {
    CURRENT.with_borrow(Option::is_some)
}

/// A task's waker, together with the wake queue of the task's executor.
#[derive(Debug)]
pub struct TaskWaker {
    waker: Waker,
    /// The executor's queue; `None` if the task does not run on [`crate::Executors`].
    queue: Option<Arc<WakeQueue>>,
}

impl TaskWaker {
    /// Returns the waker of the task that is being polled.
    pub fn current(context: &Context<'_>) -> Self {
        let queue = CURRENT.with_borrow(Clone::clone);
        Self { waker: context.waker().clone(), queue }
    }

    /// Whether this waker wakes the task that is being polled.
    pub fn will_wake(&self, context: &Context<'_>) -> bool {
        self.waker.will_wake(context.waker())
    }

    /// Wakes the task at once.
    pub fn wake(self) {
        self.waker.wake();
    }
}

/// Tasks that are woken together.
#[derive(Debug, Default)]
pub struct Wakes(Vec<(Arc<WakeQueue>, Vec<Waker>)>);

impl Wakes {
    /// Adds a task to the batch. A task that is not on an executor is woken immediately.
    pub fn push(&mut self, task: TaskWaker) {
        let TaskWaker { waker, queue } = task;
        let Some(queue) = queue else { return waker.wake() };
        match self.0.iter_mut().find(|(known, _)| Arc::ptr_eq(known, &queue)) {
            Some((_, tasks)) => tasks.push(waker),
            None => self.0.push((queue, vec![waker])),
        }
    }

    /// The number of tasks in the batch.
    pub fn len(&self) -> usize {
        self.0.iter().map(|(_, tasks)| tasks.len()).sum()
    }

    /// Whether the batch is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Wakes all tasks in the batch.
    pub fn send(&mut self) {
        for (queue, tasks) in self.0.drain(..) {
            queue.push(tasks);
        }
    }
}

impl Drop for Wakes {
    fn drop(&mut self) {
        self.send();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::Executors;

    /// Sends the task's waker to `wakers`, and then waits until the task is woken once.
    fn wait(wakers: mpsc::Sender<TaskWaker>) -> impl Future<Output = ()> {
        let mut is_registered = false;
        std::future::poll_fn(move |context| {
            if std::mem::replace(&mut is_registered, true) {
                return Poll::Ready(());
            }
            wakers.send(TaskWaker::current(context)).expect("the test waits");
            Poll::Pending
        })
    }

    #[test]
    fn all_tasks_are_woken_on_every_executor_and_elsewhere() {
        let executors = Executors::start(2).expect("two runtimes");
        let elsewhere = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let (wakers, waiting) = mpsc::channel();
        let (done, woken) = mpsc::channel();
        let task = |number: usize| {
            let (wakers, done) = (wakers.clone(), done.clone());
            async move {
                wait(wakers).await;
                done.send(number).expect("the test waits");
            }
        };
        (0..6).for_each(|number| executors.next().spawn(task(number)));
        let last = task(6);
        let thread = std::thread::spawn(move || elsewhere.block_on(last));
        let mut wakes = Wakes::default();
        for _ in 0..7 {
            wakes.push(waiting.recv().expect("a task"));
        }
        assert_eq!(wakes.0.len(), 2, "one batch an executor");
        assert_eq!(woken.recv().expect("woken"), 6, "the others wait for the batch");
        drop(wakes);
        let mut numbers: Vec<_> = (0..6).map(|_| woken.recv().expect("woken")).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, [0, 1, 2, 3, 4, 5]);
        executors.stop();
        thread.join().expect("its task ends");
    }
}
