//! Thread pools for work that would block an executor, and so its connections, for too long.
//!
//! ```text
//!  request ─► the queue of its kind ─► one of a fixed number of threads ─► result
//! ```
//!
//! *Invariants.*
//! 1. A job waits only for the disk and for the store's short locks, never for memory, a client or
//!    another job. The caller acquires all resources before it submits the job. So every job
//!    finishes, and the pool cannot deadlock.
//! 2. A job runs whether or not its caller is being polled, so a stalled client holds no thread.
//! 3. A queued job is removed when its caller is dropped. So the queue has at most one job per open
//!    request.
//! 4. Threads start on demand and exit after [`IDLE_MAX`] without work.
//! 5. The kinds of job take turns, and each is first in, first out. A kind is the type of the
//!    closure, and so the place in the code that submits it.
//!
//! *Absent.* Health checks and `/metrics` use the runtime's own blocking threads instead.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use grpc::Status;
use node::requests::Code;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;

/// How long a thread waits for a job before it exits.
const IDLE_MAX: Duration = Duration::from_secs(5);

type Job = Box<dyn FnOnce() + Send>;

/// A queue of jobs and the threads that run them.
#[derive(Clone)]
pub(crate) struct Pool(Arc<Shared>);

struct Shared {
    name: &'static str,
    threads_max: usize,
    state: Mutex<State>,
    has_jobs: Condvar,
}

struct State {
    /// The queued jobs, keyed by kind and submission order.
    queue: BTreeMap<(TypeId, u64), Job>,
    /// The kind of the job that was started last.
    last_kind: TypeId,
    submitted: u64,
    threads: usize,
    /// When a job last started or reported progress, or when the queue stopped being empty.
    progressed: Instant,
}

impl Pool {
    /// Creates a pool of at most `threads_max` threads with this name.
    pub(crate) fn new(name: &'static str, threads_max: usize) -> Self {
        let state = State {
            queue: BTreeMap::new(),
            last_kind: TypeId::of::<()>(),
            submitted: 0,
            threads: 0,
            progressed: Instant::now(),
        };
        let (threads_max, state) = (threads_max.max(1), Mutex::new(state));
        Self(Arc::new(Shared { name, threads_max, state, has_jobs: Condvar::new() }))
    }

    /// Runs `work` on a thread of the pool. If the returned future is dropped before the work has
    /// started, the work is dropped too.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let (sender, result) = oneshot::channel();
        let kind = std::any::Any::type_id(&work);
        // Sending fails only if the caller has stopped waiting.
        let _queued = self.submit(kind, Box::new(move || drop(sender.send(work()))))?;
        result.await.map_err(|_| {
            Status::new(Code::Internal, "etcdserver: internal error; see the member's log")
        })
    }

    fn submit(&self, kind: TypeId, job: Job) -> Result<Queued<'_>, Status> {
        let mut state = self.0.state.lock();
        if !self.0.has_jobs.notify_one() && state.threads < self.0.threads_max {
            let shared = Arc::clone(&self.0);
            let thread = std::thread::Builder::new().name(self.0.name.to_owned());
            match thread.spawn(move || shared.work()) {
                Ok(_) => state.threads += 1,
                // If no thread can be started, the existing threads will run the job later.
                Err(_) if state.threads > 0 => {}
                Err(error) => {
                    let text = format!("etcdserver: cannot start a thread: {error}");
                    return Err(Status::new(Code::ResourceExhausted, text));
                }
            }
        }
        if state.queue.is_empty() {
            state.progressed = Instant::now();
        }
        state.submitted += 1;
        let place = (kind, state.submitted);
        state.queue.insert(place, job);
        Ok(Queued { pool: &self.0, place })
    }

    /// Records progress. A long job calls this to show that the pool is not stalled.
    pub(crate) fn report_progress(&self) {
        self.0.state.lock().progressed = Instant::now();
    }

    /// How long jobs have been queued without any job making progress. A long queue that keeps
    /// moving does not count as stalled.
    pub(crate) fn stalled_for(&self) -> Duration {
        let state = self.0.state.lock();
        if state.queue.is_empty() { Duration::ZERO } else { state.progressed.elapsed() }
    }

    /// The name of the pool's threads.
    pub(crate) fn name(&self) -> &'static str {
        self.0.name
    }
}

impl State {
    /// Removes the oldest job of the next kind.
    fn take_job(&mut self) -> Option<Job> {
        let (&place, _) =
            self.queue.range((self.last_kind, u64::MAX)..).chain(&self.queue).next()?;
        self.last_kind = place.0;
        self.queue.remove(&place)
    }
}

impl Shared {
    /// The main loop of a pool thread.
    fn work(&self) {
        let mut state = self.state.lock();
        loop {
            if let Some(job) = state.take_job() {
                state.progressed = Instant::now();
                // If the job panics, its caller sees a closed channel.
                MutexGuard::unlocked(&mut state, || net::contain::call(job));
            } else if self.has_jobs.wait_for(&mut state, IDLE_MAX).timed_out()
                && state.queue.is_empty()
            {
                state.threads -= 1;
                return;
            }
        }
    }
}

/// Removes a job from the queue when the job's caller is dropped.
struct Queued<'a> {
    pool: &'a Shared,
    place: (TypeId, u64),
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let job = self.pool.state.lock().queue.remove(&self.place);
        // Drop the job outside the lock, because it may own a lot of memory.
        drop(job);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Waker};

    use super::*;

    fn start<F: Future>(job: Pin<&mut F>) {
        assert!(job.poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }

    #[tokio::test]
    async fn all_jobs_finish_on_a_bounded_number_of_threads() {
        let (pool, running) = (Pool::new("test", 2), Arc::new(AtomicUsize::new(0)));
        let mut jobs = tokio::task::JoinSet::new();
        for _ in 0..2_000 {
            let (pool, running) = (pool.clone(), Arc::clone(&running));
            let work = move || {
                let at_once = running.fetch_add(1, Ordering::SeqCst) + 1;
                std::thread::yield_now();
                running.fetch_sub(1, Ordering::SeqCst);
                at_once
            };
            jobs.spawn(async move { pool.run(work).await });
        }
        assert!(jobs.join_all().await.into_iter().all(|at_once| matches!(at_once, Ok(1 | 2))));
    }

    #[tokio::test]
    async fn a_job_waits_for_one_job_of_each_other_kind() {
        static DONE: AtomicUsize = AtomicUsize::new(0);
        let pool = Pool::new("test", 1);
        let (release, released) = std::sync::mpsc::channel::<()>();
        let (started, has_started) = oneshot::channel();
        let mut blocker = pin!(pool.run(move || (started.send(()), released.recv())));
        start(blocker.as_mut());
        has_started.await.expect("it runs");
        let count = || DONE.fetch_add(1, Ordering::SeqCst);
        let mut many = Vec::from_iter((0..100).map(|_| Box::pin(pool.run(count))));
        many.iter_mut().for_each(|job| start(job.as_mut()));
        let mut other = pin!(pool.run(|| DONE.load(Ordering::SeqCst)));
        start(other.as_mut());
        drop(release);
        assert!(matches!(other.await, Ok(0 | 1)));
        for (position, job) in many.into_iter().enumerate() {
            assert_eq!(job.await, Ok(position));
        }
    }

    #[tokio::test]
    async fn a_panic_fails_only_its_own_job() {
        let pool = Pool::new("test", 1);
        let failed = pool.run(|| panic!("a bug")).await.expect_err("it panicked");
        assert_eq!(failed.code, Code::Internal);
        assert_eq!(pool.run(|| 7).await, Ok(7));
    }

    #[tokio::test]
    async fn only_queued_jobs_count_as_stalled_and_cancelled_jobs_leave_the_queue() {
        const PAUSE: Duration = Duration::from_millis(2);
        let pool = Pool::new("test", 1);
        let ((release, released), (started, has_started)) =
            (std::sync::mpsc::channel::<()>(), oneshot::channel());
        let mut blocker = pin!(pool.run(move || (started.send(()), released.recv())));
        start(blocker.as_mut());
        has_started.await.expect("it runs");
        std::thread::sleep(PAUSE);
        assert_eq!(pool.stalled_for(), Duration::ZERO, "nothing is queued");

        let owned = Arc::new(());
        let moved = Arc::clone(&owned);
        let mut queued = Box::pin(pool.run(move || drop(moved)));
        start(queued.as_mut());
        std::thread::sleep(PAUSE);
        assert!(pool.stalled_for() >= PAUSE);
        let reported = Instant::now();
        pool.report_progress();
        assert!(pool.stalled_for() <= reported.elapsed());

        drop(queued);
        assert_eq!((Arc::strong_count(&owned), pool.stalled_for()), (1, Duration::ZERO));
        drop(release);
        assert!(blocker.await.is_ok());
    }
}
