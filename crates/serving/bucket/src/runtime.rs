//! Runs asynchronous requests on a thread of their own, for callers that block.
//!
//! *Invariants.*
//! 1. A caller waits only on channels of the standard library. So it may be any thread, including
//!    one of another tokio runtime.
//! 2. A panic fails its request, and does not end a member. `object_store` panics on some responses
//!    that it does not expect.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, JoinHandle};

use crate::failure::Failure;

/// How long the runtime's thread may be blocked before its requests fail.
const BLOCKED_MAX: Duration = Duration::from_secs(15);

/// A single-threaded runtime. Its thread ends when this is dropped.
pub(crate) struct Runtime {
    handle: Handle,
    _stop: oneshot::Sender<()>,
}

/// A task that is cancelled when this is dropped.
#[derive(Debug)]
pub(crate) struct Task {
    abort: AbortHandle,
    runtime: Handle,
}

impl Task {
    /// Waits for a message of the task. Its timeouts need the runtime's thread, which the libraries
    /// block while they read credentials or CAs. So this fails if that thread stops running tasks.
    pub(crate) fn receive<T>(&self, messages: &Receiver<T>) -> Result<T, Failure> {
        let mut probe: Option<JoinHandle<()>> = None;
        loop {
            match messages.recv_timeout(BLOCKED_MAX) {
                Ok(message) => return Ok(message),
                Err(RecvTimeoutError::Disconnected) => return Err(panicked()),
                Err(_) if probe.is_some_and(|probe| !probe.is_finished()) => {
                    return Err(Failure::unavailable(
                        "reading the credentials or the CAs does not end",
                    )
                    .advise("check their files"));
                }
                Err(_) => probe = Some(self.runtime.spawn(async {})),
            }
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

/// The result of a request that is running. Dropping it cancels the request.
pub(crate) struct Pending<T> {
    result: Receiver<Result<T, Failure>>,
    task: Task,
}

impl<T> Pending<T> {
    pub(crate) fn wait(self) -> Result<T, Failure> {
        self.task.receive(&self.result)?
    }
}

/// The failure of a task that ended without a result.
pub(crate) fn panicked() -> Failure {
    Failure::unavailable("the request ended with an internal error")
        .advise("check the store's settings")
}

impl Runtime {
    pub(crate) fn start() -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let (sender, started) = channel();
        // The thread builds the runtime, because dropping one in the caller's runtime would panic.
        std::thread::Builder::new().name("bucket".to_owned()).spawn(move || {
            match Builder::new_current_thread().enable_io().enable_time().build() {
                Ok(runtime) => {
                    let _caller_is_waiting = sender.send(Ok(runtime.handle().clone()));
                    let _dropped = runtime.block_on(stopped);
                    // A name lookup that hangs must not keep the thread.
                    runtime.shutdown_background();
                }
                Err(error) => drop(sender.send(Err(error))),
            }
        })?;
        Ok(Self { handle: started.recv().map_err(io::Error::other)??, _stop: stop })
    }

    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> Task {
        let abort = self.handle.spawn(net::contain::future(Box::pin(work))).abort_handle();
        Task { abort, runtime: self.handle.clone() }
    }

    /// Starts a request without waiting for it.
    pub(crate) fn begin<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Pending<T> {
        let (sender, result) = channel();
        Pending { result, task: self.spawn(async move { drop(sender.send(request.await)) }) }
    }

    pub(crate) fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Result<T, Failure> {
        self.begin(request).wait()
    }
}
