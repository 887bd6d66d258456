//! Runs the builds of a later step at the lowest priority, in the CPU time that tests leave idle.
//!
//! *Invariants.* A job that fails is reported by [`Background::wait`], and later jobs do not run.
//! Dropping a [`Background`] kills the running job, so a failed step ends CI at once.

use std::cell::Cell;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::job::Job;

/// How often the running job is checked for its exit.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A sequence of jobs that runs beside the steps.
pub(super) struct Background {
    log: PathBuf,
    running: Cell<Option<Running>>,
}

struct Running {
    thread: JoinHandle<Result<()>>,
    /// Dropping this sender stops the thread.
    stop: Sender<()>,
}

impl Background {
    /// Creates an idle sequence, whose jobs will write their output to `log`.
    pub(super) fn new(log: PathBuf) -> Background {
        Background { log, running: Cell::new(None) }
    }

    /// Starts to run `jobs` one after another in `directory`.
    pub(super) fn start(&self, directory: PathBuf, jobs: Vec<Job>) -> Result<()> {
        std::fs::create_dir_all(self.log.parent().context("the log has no directory")?)?;
        let log = File::create(&self.log).with_context(|| self.log.display().to_string())?;
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || run(&directory, jobs, &log, &stopped));
        self.running.set(Some(Running { thread, stop }));
        Ok(())
    }

    /// Waits for all jobs, prints their output, and fails if one of them has failed.
    pub(super) fn wait(&self) -> Result<()> {
        let Running { thread, stop } = self.running.take().context("no jobs were started")?;
        let begun = Instant::now();
        let result = thread.join().expect("running a program does not panic");
        drop(stop);
        print!("{}", String::from_utf8_lossy(&std::fs::read(&self.log)?));
        println!("waited {} for the builds in the background", super::seconds(begun.elapsed()));
        result
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(Running { thread, stop }) = self.running.take() {
            drop(stop);
            // An earlier step has failed, and its error is the one to report.
            let _ = thread.join();
        }
    }
}

fn run(directory: &Path, jobs: Vec<Job>, log: &File, stopped: &Receiver<()>) -> Result<()> {
    for job in jobs {
        let shown = job.shown();
        let mut child = job.at_lowest_priority().spawn(directory, log)?;
        let status = loop {
            if let Some(status) = child.try_wait()? {
                break status;
            }
            if stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Disconnected) {
                child.kill()?;
                child.wait()?;
                return Ok(());
            }
        };
        ensure!(status.success(), "`{shown}`: {status}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(directory: &Path, scripts: &[&str]) -> Background {
        let background = Background::new(directory.join("log"));
        let jobs = scripts.iter().map(|script| Job::new("sh", &["-c", script])).collect();
        background.start(directory.to_owned(), jobs).unwrap();
        background
    }

    #[test]
    fn jobs_run_in_order_at_the_lowest_priority_until_one_fails() {
        let directory = tempfile::tempdir().unwrap();
        let background = start(directory.path(), &["nice", "echo b >&2; exit 3", "echo c"]);
        let error = background.wait().unwrap_err().to_string();
        assert_eq!(error, "`sh -c 'echo b >&2; exit 3'`: exit status: 3");
        assert_eq!(std::fs::read_to_string(directory.path().join("log")).unwrap(), "19\nb\n");
    }

    #[test]
    fn dropping_kills_the_running_job_and_starts_no_other() {
        let directory = tempfile::tempdir().unwrap();
        let slow = "for second in $(seq 60); do sleep 1; done; echo finished";
        drop(start(directory.path(), &[slow, "echo late"]));
        assert_eq!(std::fs::read_to_string(directory.path().join("log")).unwrap(), "");
    }
}
