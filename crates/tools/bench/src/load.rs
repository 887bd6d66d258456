//! Runs a load: opens all connections, spread over one thread per core, and starts them together.
//!
//! ```text
//!  Settings ─► shares ─► threads: connect ─┬─ all are connected: Pace ─► Driver::run ─► tallies
//!                                          └─ a connection fails: exit before any request
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use base::go;
use cli::bar::{Bar, Unit};
use cli::failure::{Outcome, fail};
use net::Executors;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::client::{Alarm, Common, Driver, Work, connect};
use crate::global::{Settings, Share};
use crate::pace::{Limits, Pace};
use crate::tally::Tally;

/// The interval between updates of the progress bar.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// Describes the requests of a load.
pub(crate) struct Load {
    /// The paths of the gRPC methods. A call refers to one by its index.
    pub(crate) methods: Arc<[&'static str]>,
    /// The number of request kinds, each of which has its own tally.
    pub(crate) kinds: usize,
    pub(crate) limits: Limits,
}

impl Load {
    /// A load with one method and one kind of request.
    pub(crate) fn of(method: &'static str, limits: Limits) -> Load {
        Load { methods: [method].into(), kinds: 1, limits }
    }
}

/// The measurements of a load.
pub(crate) struct Measured {
    /// One tally for each kind of request.
    pub(crate) tallies: Vec<Tally>,
    pub(crate) began: SystemTime,
    /// The time from the first request to the last response.
    pub(crate) total: Duration,
}

impl Measured {
    /// Fails if any request failed. For loads whose writes a later step depends on.
    pub(crate) fn check(&self, action: &str) -> Outcome {
        let error = self.tallies.iter().flat_map(|tally| tally.errors.keys()).next();
        error.map_or(Ok(()), |error| Err(fail(format!("failed to {action}: {error}"))))
    }
}

/// A message from a connection's task to the coordinator.
enum Event {
    Connected,
    Failed(String),
    Finished(Vec<Tally>),
}

/// Runs a load. `work` creates the request generator for each connection.
pub(crate) async fn run(
    settings: &Settings,
    load: Load,
    mut work: impl FnMut(&Share) -> Box<dyn Work>,
) -> Outcome<Measured> {
    let no_thread = |error| fail(go::error_text(&error));
    let shares = settings.shares();
    let (count, threads) = (shares.len(), settings.threads.min(shares.len()));
    let executors = Executors::start_named("bench", threads).map_err(no_thread)?;
    let alarm = Arc::new(Alarm::start().map_err(no_thread)?);
    let (start, started) = watch::channel(None);
    let (sender, mut events) = mpsc::unbounded_channel();
    for (number, share) in shares.into_iter().enumerate() {
        let (work, methods) = (work(&share), Arc::clone(&load.methods));
        let (sender, mut started) = (sender.clone(), started.clone());
        // Send errors are ignored: the coordinator is gone if another connection has failed.
        executors.next().spawn(async move {
            let Share { endpoint, clients } = share;
            let connection = match connect(&endpoint, &methods, clients.len()).await {
                Ok(connection) => connection,
                Err(error) => {
                    let text = format!("{}: {}", endpoint.target.endpoint, go::error_text(&error));
                    return drop(sender.send(Event::Failed(text)));
                }
            };
            drop(sender.send(Event::Connected));
            let common = started.wait_for(Option::is_some).await.map(|common| common.clone());
            let Ok(Some(common)) = common else { return };
            let driver = Driver::new(endpoint, number, clients.len(), work, common);
            drop(sender.send(Event::Finished(driver.run(connection).await)));
        });
    }
    drop(sender);
    let outcome = measure(load, alarm, count, &start, &mut events).await;
    executors.stop();
    outcome
}

/// Waits until all `count` connections are open, starts them, and merges their tallies.
async fn measure(
    Load { methods, kinds, limits }: Load,
    alarm: Arc<Alarm>,
    count: usize,
    start: &watch::Sender<Option<Common>>,
    events: &mut mpsc::UnboundedReceiver<Event>,
) -> Outcome<Measured> {
    let failure = |event| match event {
        Some(Event::Failed(error)) => fail(error),
        _ => fail("a client thread exited unexpectedly"),
    };
    for _ in 0..count {
        match events.recv().await {
            Some(Event::Connected) => {}
            other => return Err(failure(other)),
        }
    }
    let bar = Bar::start(limits.total.unwrap_or(0), Unit::Pieces);
    let (began, clock) = (SystemTime::now(), Instant::now());
    let pace = Arc::new(Pace::new(limits));
    let common = Common { methods, kinds, pace, alarm, progress: Arc::default() };
    let progress = Arc::clone(&common.progress);
    start.send_replace(Some(common));
    let mut finished = Vec::new();
    while finished.len() < count {
        match timeout(REFRESH_INTERVAL, events.recv()).await {
            Ok(Some(Event::Finished(tallies))) => finished.push(tallies),
            Ok(other) => return Err(failure(other)),
            Err(_) => bar.set(progress.load(Ordering::Relaxed)),
        }
    }
    let total = clock.elapsed();
    bar.set(progress.load(Ordering::Relaxed));
    bar.finish();
    let merged = |kind: usize| finished.iter().map(|tallies| &tallies[kind]).sum();
    Ok(Measured { tallies: (0..kinds).map(merged).collect(), began, total })
}

#[cfg(test)]
mod tests;
