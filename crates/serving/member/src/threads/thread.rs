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
        let handle = Builder::new().name(name.to_owned()).spawn(body).map_err(|source| {
            let (path, action) = (dir.root().to_owned(), "start the member's threads for");
            StartError::Directory { path, action, source }
        })?;
        Ok(Self { jobs, handle })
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
