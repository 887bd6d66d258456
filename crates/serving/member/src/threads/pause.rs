//! Yields the CPU to requests between the steps of a commit, within a time budget.
//!
//! A request gives the CPU back within microseconds. A busy process keeps it for a whole time
//! slice, so a commit that always yielded would wait milliseconds for each page. Writes wait for a
//! commit that falls too far behind, so this delay must be bounded.
//!
//! *Invariants.* 1. A commit stops yielding once its yields have taken [`BUDGET`]. 2. Only the
//! commit thread has a budget; other threads that write the database never yield.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// How long the yields of one commit may take: a quarter of the default interval between commits.
const BUDGET: Duration = Duration::from_millis(25);

thread_local! {
    /// The remainder of this thread's budget.
    static REMAINING: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Gives the calling thread the budget for one commit.
pub(super) fn renew_budget() {
    REMAINING.set(BUDGET);
}

/// Yields the processor while the budget lasts. For [`storage::bolt::Options::pause`].
pub fn pause() {
    pause_by(&Instant::now, &std::thread::yield_now);
}

fn pause_by(now: &impl Fn() -> Instant, yield_now: &impl Fn()) {
    if REMAINING.get().is_zero() {
        return;
    }
    let begun = now();
    yield_now();
    REMAINING.set(REMAINING.get().saturating_sub(now() - begun));
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEPS: u32 = 1_000;

    /// How often a commit yields if each yield takes the time `others`.
    fn yields(others: Duration) -> u32 {
        let (clock, yields) = (Cell::new(Instant::now()), Cell::new(0));
        let yield_now = || {
            clock.set(clock.get() + others);
            yields.set(yields.get() + 1);
        };
        for _ in 0..STEPS {
            pause_by(&|| clock.get(), &yield_now);
        }
        yields.get()
    }

    #[test]
    fn a_commit_yields_to_every_request_but_not_for_long_to_a_busy_process() {
        let request = Duration::from_micros(10);
        assert_eq!(yields(request), 0, "this thread has no budget yet");
        renew_budget();
        assert_eq!(yields(request), STEPS);
        renew_budget();
        assert_eq!(yields(BUDGET / 5), 5);
    }
}
