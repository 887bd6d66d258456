//! A progress bar on stderr. Nothing is drawn unless stderr is a terminal.
//!
//! A script can have a terminal too: `docker exec -t` merges stderr into the output that the script
//! parses. Progress that etcd's tools do not draw is therefore delayed, and can be turned off.

use std::io::IsTerminal as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, LazyLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// How long a command works before its delayed bars appear.
const DELAY: Duration = Duration::from_secs(2);
/// The time at which delayed bars appear. The command's first delayed bar starts the clock.
static SHOW_AT: LazyLock<Instant> = LazyLock::new(|| Instant::now() + DELAY);
/// Whether [`disable`] has been called.
static IS_DISABLED: AtomicBool = AtomicBool::new(false);

/// The interval at which the bar is redrawn while its position does not change.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// What the numbers of a bar count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Items, such as keys or requests.
    Pieces,
    /// Bytes, shown in powers of 1024.
    Bytes,
}

/// Turns off all later bars and spinners, for a command whose output a script may parse.
pub fn disable() {
    IS_DISABLED.store(true, Ordering::Relaxed);
}

/// A progress bar. Clones share one bar, which is erased if the last clone is dropped unfinished.
#[derive(Clone)]
pub struct Bar {
    timer: Option<Arc<Timer>>,
    bar: ProgressBar,
    unit: Unit,
}

impl Bar {
    /// Starts drawing a bar at once, where etcd's tool also draws one. A `total` of zero means
    /// unknown, and draws a spinner instead.
    pub fn start(total: u64, unit: Unit) -> Bar {
        let bar = ProgressBar::hidden().with_style(style(total, unit));
        bar.set_length(total);
        if !IS_DISABLED.load(Ordering::Relaxed) {
            show(&bar);
        }
        Bar { timer: None, bar, unit }
    }

    /// Like [`Bar::start`], but with a label, and hidden until the command has worked for 2 s.
    pub fn delayed(label: &str, total: u64, unit: Unit) -> Bar {
        Bar::delayed_with(style(total, unit), label, total, unit)
    }

    /// A delayed label with a spinner and the elapsed time, for work that has nothing to count.
    pub fn spinner(label: &str) -> Bar {
        let style = ProgressStyle::with_template("{prefix}{spinner} {elapsed}");
        Bar::delayed_with(style.expect("the template is valid"), label, 0, Unit::Pieces)
    }

    fn delayed_with(style: ProgressStyle, label: &str, total: u64, unit: Unit) -> Bar {
        let bar = ProgressBar::hidden().with_style(style).with_prefix(format!("{label} "));
        bar.set_length(total);
        let is_wanted = std::io::stderr().is_terminal() && !IS_DISABLED.load(Ordering::Relaxed);
        Bar { timer: is_wanted.then(|| Arc::new(Timer::start(bar.clone()))), bar, unit }
    }

    /// Advances the position by `count`.
    pub fn add(&self, count: u64) {
        self.bar.inc(count);
    }

    /// Sets the position.
    pub fn set(&self, position: u64) {
        self.bar.set_position(position);
    }

    /// Resets the position and the measured speed to zero.
    pub fn restart(&self) {
        self.bar.reset();
    }

    /// Changes the position at which the bar is full.
    pub fn set_total(&self, total: u64) {
        if self.bar.length() != Some(total) {
            self.bar.set_length(total);
            self.bar.set_style(style(total, self.unit));
        }
    }

    /// Hides the bar while `print` writes to the terminal.
    pub fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.bar.suspend(print)
    }

    /// Stops the bar at its current position, and leaves it on the screen.
    pub fn finish(self) {
        drop(self.timer);
        self.bar.abandon();
        // indicatif leaves the cursor at the end of the bar's line.
        if !self.bar.is_hidden() {
            crate::output::report("");
        }
    }
}

/// A thread that shows a bar at [`SHOW_AT`], unless the timer is dropped first.
struct Timer {
    cancel: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Timer {
    fn start(bar: ProgressBar) -> Timer {
        let (cancel, cancelled) = mpsc::channel();
        let delay = SHOW_AT.saturating_duration_since(Instant::now());
        let wait = move || {
            if cancelled.recv_timeout(delay) == Err(RecvTimeoutError::Timeout) {
                show(&bar);
            }
        };
        // If the thread cannot start, the command runs without showing progress.
        Timer { cancel, thread: std::thread::Builder::new().spawn(wait).ok() }
    }
}

impl Drop for Timer {
    /// Waits for the thread, so that it cannot draw over the command's next output.
    fn drop(&mut self) {
        let _ = self.cancel.send(());
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// Starts drawing a hidden bar, if stderr is a terminal.
fn show(bar: &ProgressBar) {
    bar.set_draw_target(ProgressDrawTarget::stderr());
    if !bar.is_hidden() {
        bar.enable_steady_tick(REFRESH_INTERVAL);
    }
}

fn style(total: u64, unit: Unit) -> ProgressStyle {
    let template = match (unit, total) {
        (Unit::Pieces, 0) => "{prefix}{spinner} {pos} {per_sec:0}",
        (Unit::Pieces, _) => "{prefix}{pos} / {len} [{wide_bar}] {percent}% {per_sec:0}",
        (Unit::Bytes, 0) => "{prefix}{spinner} {bytes} {bytes_per_sec}",
        (Unit::Bytes, _) => {
            "{prefix}{bytes} / {total_bytes} [{wide_bar}] {percent}% {bytes_per_sec}"
        }
    };
    ProgressStyle::with_template(template).expect("the template is valid").progress_chars("=> ")
}
