//! A bounded queue and a writer thread for each log output.
//!
//! *Invariants.*
//! 1. A line that does not fit into the queue, or that the output fails to write, is dropped and
//!    counted. When the output works again, a log line reports the count.
//! 2. [`flush`] waits at most [`FLUSH_MAX`] for all queues together.

use std::io::{self, IsTerminal as _, Write};
use std::mem::take;
use std::panic::Location;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::time::Timestamp;
use bytes::Bytes;
use parking_lot::{Condvar, Mutex, RwLock};
use platform::text::for_terminal;
use tokio::sync::oneshot;

use super::line::{self, Line};
use super::sink::{self, Sink, leading};
use super::{Format, Level};

/// The pause between write attempts on an output that must not lose lines.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// An output counts as failed when a single write takes longer than this.
const STALL_MAX: Duration = Duration::from_secs(5);

/// The maximum number of lines, and of bytes, in the queue of one output.
pub(super) const LINES_MAX: usize = 8_192;
pub(super) const BYTES_MAX: usize = 8 << 20;

/// The longest time that an exiting process waits for its log lines to be written.
pub(super) const FLUSH_MAX: Duration = Duration::from_secs(2);

/// The minimum interval between reports of dropped lines while the queue is still backed up.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The most bytes in one write of several lines. Once this many are queued, they stop gathering.
const BATCH_BYTES: usize = 64 << 10;

/// The log message that reports dropped lines.
const LOST: &str = "log lines were dropped";

/// An encoded log line, ready to be written.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The level of the line.
    pub level: Level,
    /// The directory part of the line's `caller`.
    pub package: Arc<str>,
    /// The encoded line.
    pub bytes: Bytes,
}

/// Notifies a caller that its line is durable. Dropping the receipt instead signals that the output
/// failed.
type Receipt = oneshot::Sender<()>;

#[derive(Default)]
struct State {
    entries: Vec<Entry>,
    receipts: Vec<Receipt>,
    /// The number of lines that the writer thread has taken, and has yet to write.
    taken: usize,
    /// The size of the queued lines and the taken ones.
    bytes: usize,
    /// Whether the writer thread waits without a timeout.
    is_asleep: bool,
    /// The number of dropped lines that have not been reported yet.
    lost: u64,
    /// The total number of dropped lines.
    lost_ever: u64,
    /// When the writer thread started on the current line, or `None` if the thread is idle.
    writing_since: Option<Instant>,
    /// Whether writing the current line failed and is being retried.
    is_failing: bool,
    is_closed: bool,
}

impl State {
    fn is_full(&self, more: usize) -> bool {
        // Count a line as at most half the queue, so that an oversized line can still be queued.
        self.entries.len() >= LINES_MAX || self.bytes + more.min(BYTES_MAX / 2) > BYTES_MAX
    }

    /// Whether the queued lines must not gather any longer.
    fn is_urgent(&self) -> bool {
        !self.receipts.is_empty() || self.bytes >= BATCH_BYTES
    }

    fn is_stalled(&self, now: Instant) -> bool {
        self.writing_since.is_some_and(|since| now.saturating_duration_since(since) >= STALL_MAX)
    }

    fn lose(&mut self) {
        self.lost += 1;
        self.lost_ever += 1;
    }
}

/// The policy for lines that an output cannot accept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overflow {
    /// Drop the lines and count them.
    Drop,
    /// Keep the lines and retry. Callers must check [`Output::has_capacity`] before they add more.
    Retain,
}

/// The queue in front of one log output.
pub struct Output {
    overflow: Overflow,
    /// Builds the line that reports the number of dropped lines.
    missing: fn(u64) -> Entry,
    state: Mutex<State>,
    arrived: Condvar,
    written: Condvar,
}

/// The active log outputs. The list is empty until [`start`] is called.
static OUTPUTS: RwLock<Vec<Arc<Output>>> = RwLock::new(Vec::new());

/// Starts logging to stderr until the configured outputs replace it, and installs the panic hook
/// that logs a panic and exits. Call this first in a server process.
pub fn start() {
    line::install_panic_hook();
    if let Ok(stderr) = sink::stderr() {
        replace(vec![stderr]);
    }
}

/// Flushes and closes the current outputs, and sends all further lines to `sinks`.
pub(super) fn replace(sinks: Vec<Box<dyn Sink>>) {
    flush();
    let start = |sink| Output::start(sink, Overflow::Drop, missing_lines);
    let outputs = sinks.into_iter().filter_map(start).collect();
    let before = std::mem::replace(&mut *OUTPUTS.write(), outputs);
    for output in before {
        output.close();
    }
}

/// Queues a line on every output.
pub(super) fn emit(entry: &Entry) {
    let outputs = OUTPUTS.read();
    if outputs.is_empty() {
        // Without a started output, as in the command-line tools, write synchronously.
        let escaped = io::stderr().is_terminal().then(|| for_terminal(&entry.bytes));
        drop(io::stderr().write_all(escaped.as_ref().map_or(&entry.bytes[..], String::as_bytes)));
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

/// Whether an output has lost lines that it could not report yet, or hangs in a write.
pub(super) fn is_any_stuck() -> bool {
    OUTPUTS.read().iter().any(|output| output.is_stuck(Instant::now()))
}

/// Waits until all lines emitted so far are written, or until a short timeout passes.
pub fn flush() {
    let deadline = Instant::now() + FLUSH_MAX;
    let outputs = OUTPUTS.read().clone();
    for output in outputs {
        output.flush(deadline);
    }
}

impl Output {
    /// Starts the writer thread of an output. Returns `None` if the thread cannot be spawned.
    pub fn start(
        sink: Box<dyn Sink>,
        overflow: Overflow,
        missing: fn(u64) -> Entry,
    ) -> Option<Arc<Self>> {
        let (state, arrived, written) = Default::default();
        let output = Arc::new(Self { overflow, missing, state, arrived, written });
        let writer = Arc::clone(&output);
        let thread = std::thread::Builder::new().name("log-writer".to_owned());
        // If no thread can be spawned, the member fails to start too, and reports that on stderr.
        thread.spawn(move || writer.run(sink)).ok()?;
        Some(output)
    }

    /// Returns whether the caller may queue another line. This is always true with
    /// [`Overflow::Drop`], which drops the line if necessary.
    pub fn has_capacity(&self) -> bool {
        if self.overflow == Overflow::Drop {
            return true;
        }
        let state = self.state.lock();
        !state.is_failing && !state.is_stalled(Instant::now()) && !state.is_full(0)
    }

    pub(super) fn is_stuck(&self, now: Instant) -> bool {
        let state = self.state.lock();
        state.lost > 0 || state.is_stalled(now)
    }

    /// Returns the total number of dropped lines.
    pub fn lost_ever(&self) -> u64 {
        self.state.lock().lost_ever
    }

    /// Counts a line that the caller dropped instead of queuing it.
    pub fn count_lost(&self) {
        self.state.lock().lose();
    }

    /// Queues a line without blocking.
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
        // Two kinds of lines bypass the limit. Panic and fatal lines are few. Retained lines passed
        // `has_capacity` earlier, so their excess is bounded by the number of calls in flight.
        let is_bounded = entry.level < Level::Panic && self.overflow == Overflow::Drop;
        if is_bounded && state.is_full(entry.bytes.len()) {
            state.lose();
            return;
        }
        state.bytes += entry.bytes.len();
        state.entries.push(entry);
        state.receipts.extend(receipt);
        if take(&mut state.is_asleep) || state.is_urgent() {
            self.arrived.notify_one();
        }
    }

    /// Tells the writer thread to exit after it has written the queued lines.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.arrived.notify_one();
    }

    /// Waits until the queue is written or `deadline` passes. Returns the number of lines that are
    /// neither written nor reported as dropped.
    pub fn flush(&self, deadline: Instant) -> u64 {
        let mut state = self.state.lock();
        while state.writing_since.is_some() || !state.entries.is_empty() {
            if self.written.wait_until(&mut state, deadline).timed_out() {
                break;
            }
        }
        state.lost + (state.entries.len() + state.taken) as u64
    }

    fn run(&self, mut sink: Box<dyn Sink>) {
        let mut reported: Option<Instant> = None;
        while let Some((entries, mut receipts)) = self.next(sink.gather_time()) {
            let mut rest = &entries[..];
            while !rest.is_empty() {
                let batch = leading(rest, BATCH_BYTES as u64);
                let written = self.retry(&mut receipts, || sink.write_some(batch));
                let done = rest.split_off(..written.unwrap_or(1)).unwrap_or_default();
                let mut state = self.state.lock();
                state.bytes -= done.iter().map(|entry| entry.bytes.len()).sum::<usize>();
                (state.taken, state.writing_since) = (rest.len(), Some(Instant::now()));
                if written.is_none() {
                    state.lose();
                    continue;
                }
                let is_due = rest.is_empty() && state.entries.is_empty()
                    || reported.is_none_or(|reported| reported.elapsed() >= REPORT_INTERVAL);
                let missing = if is_due { state.lost } else { 0 };
                drop(state);
                if missing > 0 && sink.write(&(self.missing)(missing)).is_ok() {
                    reported = Some(Instant::now());
                    self.state.lock().lost -= missing;
                }
            }
            if !receipts.is_empty() {
                self.retry(&mut receipts, || sink.sync());
                // Ignore send errors: the caller may have stopped waiting.
                receipts.into_iter().for_each(|receipt| receipt.send(()).unwrap_or_default());
            }
            self.state.lock().writing_since = None;
            self.written.notify_all();
        }
        self.written.notify_all();
    }

    /// Runs `write` and returns its result, if any. With [`Overflow::Retain`], retries until it
    /// succeeds or the output is closed. A failure drops the receipts, which notifies their
    /// callers.
    fn retry<T>(
        &self,
        receipts: &mut Vec<Receipt>,
        mut write: impl FnMut() -> io::Result<T>,
    ) -> Option<T> {
        loop {
            let written = write().ok();
            let mut state = self.state.lock();
            state.is_failing = written.is_none() && self.overflow == Overflow::Retain;
            if written.is_none() {
                receipts.clear();
            }
            if !state.is_failing || state.is_closed {
                return written;
            }
            drop(state);
            std::thread::sleep(RETRY_INTERVAL);
        }
    }

    /// Blocks until lines are queued, and takes them all, so that they share one sync. Returns
    /// `None` when the output is closed and empty.
    fn next(&self, gather_time: Duration) -> Option<(Vec<Entry>, Vec<Receipt>)> {
        let mut state = self.state.lock();
        if !state.is_urgent() {
            self.arrived.wait_for(&mut state, gather_time);
        }
        while state.entries.is_empty() {
            if state.is_closed {
                return None;
            }
            state.is_asleep = true;
            self.arrived.wait(&mut state);
        }
        (state.taken, state.writing_since) = (state.entries.len(), Some(Instant::now()));
        Some((take(&mut state.entries), take(&mut state.receipts)))
    }
}

/// Builds the line that reports dropped lines. It bypasses sampling and the log level.
pub(super) fn missing_lines(count: u64) -> Entry {
    super::trouble::note_failing_output();
    let (now, at) = (Timestamp::now(), Location::caller());
    let line =
        Line::begin("", Format::current(), Level::Warn, now, LOST, at).field("count", &count);
    line.finish().expect("this line is never filtered out")
}
