//! A queue in front of every output, and the thread that empties it.
//!
//! *Invariants.* 1. A line that does not fit in is dropped and counted, and so is one that the
//! output does not take; when it takes lines again, one line has the number that is missing. 2.
//! Waiting for the queues takes [`FLUSH_MAX`] in all.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::panic::Location;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, RwLock};
use tokio::sync::oneshot;

use super::line::{self, Line};
use super::sink::{self, Sink};
use super::{Format, Level};

/// How often an output is tried again that must not lose a line.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// An output that must not lose a line counts as failing when one write takes longer.
const STALL_MAX: Duration = Duration::from_secs(5);

/// Lines that may wait for an output, and their bytes.
pub(super) const LINES_MAX: usize = 8_192;
pub(super) const BYTES_MAX: usize = 8 << 20;

/// How long the last line of a process, and its end, wait for the outputs.
pub(super) const FLUSH_MAX: Duration = Duration::from_secs(2);

/// How often missing lines are reported while lines come faster than they are written.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The message that reports missing lines.
const LOST: &str = "log lines were dropped";

/// A finished line.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Its level.
    pub level: Level,
    /// The directory in `caller`.
    pub package: Arc<str>,
    /// The encoded line.
    pub bytes: Bytes,
}

/// Tells a caller that its line is durable. Dropping it tells the caller that the output fails.
type Receipt = oneshot::Sender<()>;

#[derive(Default)]
struct State {
    entries: VecDeque<(Entry, Option<Receipt>)>,
    bytes: usize,
    /// Lines that are missing and not reported yet.
    lost: u64,
    /// All that were ever missing.
    lost_ever: u64,
    /// Since when the thread has been busy with one line.
    writing_since: Option<Instant>,
    /// The output does not take the line that is being written.
    is_failing: bool,
    is_closed: bool,
}

impl State {
    fn is_full(&self, more: usize) -> bool {
        // A line that is longer than the queue must not be lost every time.
        self.entries.len() >= LINES_MAX || self.bytes + more.min(BYTES_MAX / 2) > BYTES_MAX
    }

    fn lose(&mut self) {
        self.lost += 1;
        self.lost_ever += 1;
    }
}

/// What becomes of lines that an output does not take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overflow {
    /// They are dropped, and counted.
    Drop,
    /// They are retained, and callers check [`Output::has_capacity`] before they add more.
    Retain,
}

/// The queue of one output.
pub struct Output {
    overflow: Overflow,
    /// Makes the line that reports how many are missing.
    missing: fn(u64) -> Entry,
    state: Mutex<State>,
    arrived: Condvar,
    written: Condvar,
}

/// The outputs; none before [`start`].
static OUTPUTS: RwLock<Vec<Arc<Output>>> = RwLock::new(Vec::new());

/// Starts to write to stderr, until the configuration names the outputs, and makes panics end the
/// process after a line. Called first of all.
pub fn start() {
    line::install_panic_hook();
    if let Ok(stderr) = sink::stderr() {
        replace(vec![stderr]);
    }
}

/// From now on lines go to these outputs, after those before have what came before.
pub(super) fn replace(sinks: Vec<Box<dyn Sink>>) {
    flush();
    let start = |sink| Output::start(sink, Overflow::Drop, missing_lines);
    let outputs = sinks.into_iter().filter_map(start).collect();
    let before = std::mem::replace(&mut *OUTPUTS.write(), outputs);
    for output in before {
        output.close();
    }
}

/// Hands a line to all outputs.
pub(super) fn emit(entry: &Entry) {
    let outputs = OUTPUTS.read();
    if outputs.is_empty() {
        // No output was started.
        drop(io::stderr().write_all(&entry.bytes));
        return;
    }
    for output in outputs.iter() {
        output.push(entry.clone());
    }
    drop(outputs);
    if entry.level >= Level::Panic {
        flush();
    }
}

/// Waits until everything emitted so far is written, but not for long.
pub fn flush() {
    let deadline = Instant::now() + FLUSH_MAX;
    let outputs = OUTPUTS.read().clone();
    for output in outputs {
        output.flush(deadline);
    }
}

impl Output {
    /// Starts the thread of an output.
    pub fn start(
        sink: Box<dyn Sink>,
        overflow: Overflow,
        missing: fn(u64) -> Entry,
    ) -> Option<Arc<Self>> {
        let (state, arrived, written) = Default::default();
        let output = Arc::new(Self { overflow, missing, state, arrived, written });
        let writer = Arc::clone(&output);
        let thread = std::thread::Builder::new().name("log-writer".to_owned());
        // Without threads the member cannot start either, and reports that on stderr.
        thread.spawn(move || writer.run(sink)).ok()?;
        Some(output)
    }

    /// Whether one more line may be queued. One that does not fit is lost where that is allowed.
    pub fn has_capacity(&self) -> bool {
        if self.overflow == Overflow::Drop {
            return true;
        }
        let state = self.state.lock();
        let is_stalled = state.writing_since.is_some_and(|since| since.elapsed() >= STALL_MAX);
        !state.is_failing && !is_stalled && !state.is_full(0)
    }

    /// Lines that were lost so far.
    pub fn lost_ever(&self) -> u64 {
        self.state.lock().lost_ever
    }

    /// Counts a line that was not queued.
    pub fn count_lost(&self) {
        self.state.lock().lose();
    }

    /// Queues a line. Never waits.
    pub fn push(&self, entry: Entry) {
        self.enqueue(entry, None);
    }

    /// Queues a line, and waits until it is durable. Returns false if the output fails or stalls;
    /// the line then remains in the queue.
    pub async fn push_durably(&self, entry: Entry) -> bool {
        let (receipt, mut durable) = oneshot::channel();
        self.enqueue(entry, Some(receipt));
        loop {
            match tokio::time::timeout(RETRY_INTERVAL, &mut durable).await {
                Ok(received) => return received.is_ok(),
                Err(_) if !self.has_capacity() => return false,
                Err(_) => {}
            }
        }
    }

    fn enqueue(&self, entry: Entry, receipt: Option<Receipt>) {
        let mut state = self.state.lock();
        // The last lines of a process are few, and those that had capacity when they were begun no
        // more than the calls in flight.
        let is_bounded = entry.level < Level::Panic && self.overflow == Overflow::Drop;
        if is_bounded && state.is_full(entry.bytes.len()) {
            state.lose();
            return;
        }
        state.bytes += entry.bytes.len();
        state.entries.push_back((entry, receipt));
        if state.writing_since.is_none() {
            self.arrived.notify_one();
        }
    }

    /// The thread ends when it has written what is there.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.arrived.notify_one();
    }

    /// Waits until everything is written, or until then. Returns how many lines are missing
    /// without a report in the output.
    pub fn flush(&self, deadline: Instant) -> u64 {
        let mut state = self.state.lock();
        while state.writing_since.is_some() || !state.entries.is_empty() {
            if self.written.wait_until(&mut state, deadline).timed_out() {
                break;
            }
        }
        state.lost + state.entries.len() as u64 + u64::from(state.writing_since.is_some())
    }

    fn run(&self, mut sink: Box<dyn Sink>) {
        let mut reported: Option<Instant> = None;
        // One sync serves all lines that were queued when the first of them was written.
        let (mut receipts, mut lines_until_sync) = (Vec::new(), 0);
        while let Some((entry, receipt)) = self.next() {
            lines_until_sync = match receipts.is_empty() {
                true => self.state.lock().entries.len(),
                false => lines_until_sync - 1,
            };
            receipts.extend(receipt);
            let is_written = self.retry(&mut receipts, || sink.write(&entry));
            if lines_until_sync == 0 && !receipts.is_empty() {
                self.retry(&mut receipts, || sink.sync());
                // A caller may have gone.
                receipts.drain(..).for_each(|receipt| receipt.send(()).unwrap_or_default());
            }
            let missing = {
                let mut state = self.state.lock();
                state.bytes -= entry.bytes.len();
                if !is_written {
                    state.lose();
                }
                let is_due = state.entries.is_empty()
                    || reported.is_none_or(|reported| reported.elapsed() >= REPORT_INTERVAL);
                if is_written && is_due { state.lost } else { 0 }
            };
            if missing > 0 && sink.write(&(self.missing)(missing)).is_ok() {
                reported = Some(Instant::now());
                self.state.lock().lost -= missing;
            }
            let mut state = self.state.lock();
            state.writing_since = None;
            if state.entries.is_empty() {
                self.written.notify_all();
            }
        }
        self.written.notify_all();
    }

    /// Runs a write, again and again if no line may be lost and the process goes on. A failure
    /// drops the receipts.
    fn retry(
        &self,
        receipts: &mut Vec<Receipt>,
        mut write: impl FnMut() -> io::Result<()>,
    ) -> bool {
        loop {
            let is_written = write().is_ok();
            let mut state = self.state.lock();
            state.is_failing = !is_written && self.overflow == Overflow::Retain;
            if !is_written {
                receipts.clear();
            }
            if !state.is_failing || state.is_closed {
                return is_written;
            }
            drop(state);
            std::thread::sleep(RETRY_INTERVAL);
        }
    }

    /// The next line, when there is one; `None` at the end.
    fn next(&self) -> Option<(Entry, Option<Receipt>)> {
        let mut state = self.state.lock();
        loop {
            if let Some(entry) = state.entries.pop_front() {
                state.writing_since = Some(Instant::now());
                return Some(entry);
            }
            if state.is_closed {
                return None;
            }
            self.arrived.wait(&mut state);
        }
    }
}

/// The line that reports how many are missing. It is not sampled, and written at every level.
pub(super) fn missing_lines(count: u64) -> Entry {
    let (now, at) = (Some(SystemTime::now()), Location::caller());
    let line = Line::begin(Format::now(), Level::Warn, now, LOST, at).field("count", &count);
    line.finish().expect("a line with a time has bytes")
}
