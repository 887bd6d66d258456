//! Rate-limits repeated log lines. In each second, the first 100 lines with the same level and
//! message are logged, and after that every 100th.
//!
//! *Invariants.* The table of counters has a fixed size, so messages that hash to the same slot
//! share a counter. Panic and fatal lines are never dropped.
//!
//! *Contract.* zap's sampler with `Initial: 100, Thereafter: 100`.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::Level;
use super::trouble::hash;

const FIRST: u64 = 100;
const THEN_EACH: u64 = 100;
const PERIOD: Duration = Duration::from_secs(1);
const SLOTS: usize = 1_024;

/// The low bits of a slot hold the line count. The bits above them hold the number of the current
/// period.
const COUNT_BITS: u32 = 32;

/// Whether sampling is enabled. It is disabled for the journal, which has its own rate limit.
static IS_ON: AtomicBool = AtomicBool::new(true);
static TABLE: [AtomicU64; SLOTS] = [const { AtomicU64::new(0) }; SLOTS];
static START: LazyLock<Instant> = LazyLock::new(Instant::now);

pub(super) fn enable(on: bool) {
    IS_ON.store(on, Ordering::Relaxed);
}

/// Counts a line and returns whether it should be logged.
pub(super) fn admits(level: Level, msg: &str) -> bool {
    if level >= Level::Panic || !IS_ON.load(Ordering::Relaxed) {
        return true;
    }
    let slot = &TABLE[(hash((level as u8, msg)) % SLOTS as u64) as usize];
    let period = START.elapsed().as_nanos() / PERIOD.as_nanos();
    admits_at(slot, u64::try_from(period).unwrap_or_default() + 1)
}

fn admits_at(slot: &AtomicU64, period: u64) -> bool {
    let period = period << COUNT_BITS;
    let next = |word: u64| if word >> COUNT_BITS << COUNT_BITS == period { word } else { period };
    let counted =
        slot.try_update(Ordering::Relaxed, Ordering::Relaxed, |word| Some(next(word) + 1));
    // The closure never returns `None`, so either variant holds the previous value.
    let (Ok(before) | Err(before)) = counted;
    let count = (next(before) + 1) & u64::from(u32::MAX);
    count <= FIRST || (count - FIRST).is_multiple_of(THEN_EACH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_hundred_pass_and_then_each_hundredth() {
        let slot = AtomicU64::new(0);
        let passed = |period| (1..=1_000).filter(|_| admits_at(&slot, period)).count();
        assert_eq!(passed(1), 100 + 9);
        assert_eq!(passed(2), 100 + 9, "the count restarts each second");
    }

    #[test]
    fn fatal_lines_are_never_dropped() {
        assert!((0..5_000).all(|_| admits(Level::Fatal, "the end")));
        assert!(!(0..5_000).all(|_| admits(Level::Warn, "again and again")));
    }
}
