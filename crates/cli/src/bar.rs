//! A progress bar on stderr. Nothing is drawn unless stderr is a terminal.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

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

/// A progress bar. Clones share one bar, which is erased if the last clone is dropped unfinished.
#[derive(Clone)]
pub struct Bar {
    bar: ProgressBar,
    unit: Unit,
}

impl Bar {
    /// Starts drawing a bar. A `total` of zero means unknown, and draws a spinner instead.
    pub fn start(total: u64, unit: Unit) -> Bar {
        let bar = ProgressBar::new(total).with_style(style(total, unit));
        if !bar.is_hidden() {
            bar.enable_steady_tick(REFRESH_INTERVAL);
        }
        Bar { bar, unit }
    }

    /// Starts drawing `label`, a spinner and the elapsed time, for work that has nothing to count.
    pub fn spinner(label: &'static str) -> Bar {
        let spinner = Bar::start(0, Unit::Pieces).with_label(label);
        let style = ProgressStyle::with_template("{prefix}{spinner} {elapsed}");
        spinner.bar.set_style(style.expect("the template is valid"));
        spinner
    }

    /// Shows `label` in front of the bar.
    pub fn with_label(self, label: &'static str) -> Bar {
        self.bar.set_prefix(format!("{label} "));
        self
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
        self.bar.abandon();
        // indicatif leaves the cursor at the end of the bar's line.
        if !self.bar.is_hidden() {
            crate::output::report("");
        }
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
