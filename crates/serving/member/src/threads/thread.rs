//! A thread that can run a job before it is given its main loop.

use std::sync::mpsc::{Sender, channel};
use std::thread::{Builder, JoinHandle};

use storage::datadir::DataDir;
use worker::bootstrap::StartError;

/// A running thread that waits for jobs. It exits when this is dropped.
pub(crate) struct Thread {
    jobs: Sender<Box<dyn FnOnce() + Send>>,
    handle: JoinHandle<()>,
}

impl Thread {
    /// Starts a thread for the member in `dir`.
    pub(crate) fn start(name: &str, dir: &DataDir) -> Result<Self, StartError> {
        let (jobs, queue) = channel::<Box<dyn FnOnce() + Send>>();
        let body = move || queue.into_iter().for_each(|job| job());
        let handle = Builder::new().name(name.to_owned()).spawn(body);
        Ok(Self { jobs, handle: handle.map_err(|source| start_error(dir, source))? })
    }

    /// Starts a thread whose runtime runs nothing but `task`.
    pub(super) fn run_alone(
        name: &str,
        dir: &DataDir,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Result<JoinHandle<()>, StartError> {
        let thread = Self::start(name, dir)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let runtime = runtime.map_err(|source| start_error(dir, source))?;
        Ok(thread.finish(move || runtime.block_on(task)))
    }

    /// Runs `job` on the thread, and waits for its result.
    pub(crate) fn call<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, result) = channel();
        self.send(move || drop(sender.send(job())));
        result.recv().expect("the job has not panicked")
    }

    /// Gives the thread its last job.
    pub(super) fn finish(self, job: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
        self.send(job);
        self.handle
    }

    fn send(&self, job: impl FnOnce() + Send + 'static) {
        self.jobs.send(Box::new(job)).expect("the thread waits for jobs");
    }
}

fn start_error(dir: &DataDir, source: std::io::Error) -> StartError {
    let (path, action) = (dir.root().to_owned(), "start the member's threads for");
    StartError::Directory { path, action, source }
}
