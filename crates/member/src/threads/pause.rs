//! How the commit thread lets others run between its steps.
//!
//! Requests give the processor back within microseconds. A process that computes keeps it for a
//! time slice, many milliseconds: a commit that always yielded would wait so long for each page.
//!
//! *Invariant.* Yields take at most [`WAITS_MAX`] times as long as the time between them.

use std::cell::Cell;
use std::time::Instant;

/// After a yield that took so many milliseconds there is none for one millisecond.
const WAITS_MAX: u32 = 4;

thread_local! {
    /// When this thread may yield again.
    static NEXT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Yields the processor, unless that took long just before. For [`storage::bolt::Options::pause`].
pub fn pause() {
    pause_by(&Instant::now, &std::thread::yield_now);
}

fn pause_by(now: &impl Fn() -> Instant, yield_now: &impl Fn()) {
    let begun = now();
    if NEXT.get().is_none_or(|next| next <= begun) {
        yield_now();
        let back = now();
        NEXT.set(Some(back + (back - begun) / WAITS_MAX));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const STEP: Duration = Duration::from_micros(10);
    const STEPS: u32 = 10_000;

    /// How often a commit yields when others keep the processor that long.
    fn yields(others: Duration) -> u32 {
        NEXT.set(None);
        let (clock, yields) = (Cell::new(Instant::now()), Cell::new(0));
        let yield_now = || {
            clock.set(clock.get() + others);
            yields.set(yields.get() + 1);
        };
        for _ in 0..STEPS {
            clock.set(clock.get() + STEP);
            pause_by(&|| clock.get(), &yield_now);
        }
        yields.get()
    }

    #[test]
    fn a_commit_yields_to_each_request_and_gets_on_beside_a_busy_process() {
        assert_eq!(yields(Duration::ZERO), STEPS);
        assert_eq!(yields(3 * STEP), STEPS);
        let slice = Duration::from_millis(10);
        assert_eq!(yields(slice) * slice, WAITS_MAX * STEPS * STEP);
    }
}
