//! Rate-limits log lines, so that each distinct text is logged at most once a minute.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const PERIOD: Duration = Duration::from_secs(60);

/// The maximum number of tracked texts. Further texts are suppressed until older ones expire.
const TEXTS_MAX: usize = 1_024;

/// The time at which each text was last allowed.
#[derive(Debug, Default)]
pub struct Throttle(Mutex<BTreeMap<String, Instant>>);

impl Throttle {
    /// Whether this text may be logged now.
    pub fn is_due(&self, text: &str) -> bool {
        self.is_due_at(text, Instant::now())
    }

    fn is_due_at(&self, text: &str, now: Instant) -> bool {
        let mut passed = self.0.lock();
        let is_fresh = |at: &Instant| now.saturating_duration_since(*at) < PERIOD;
        if passed.get(text).is_some_and(is_fresh) {
            return false;
        }
        if passed.len() >= TEXTS_MAX {
            passed.retain(|_, at| is_fresh(at));
        }
        let has_capacity = passed.len() < TEXTS_MAX;
        if has_capacity {
            passed.insert(text.to_owned(), now);
        }
        has_capacity
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_passes_once_a_minute() {
        let (throttle, begun) = (Throttle::default(), Instant::now());
        let passed =
            |text: &str, after| throttle.is_due_at(text, begun + Duration::from_secs(after));
        assert!(passed("a", 0) && !passed("a", 59) && passed("b", 59) && passed("a", 60));
        let count = (0..2 * TEXTS_MAX).filter(|text| passed(&format!("{text}x"), 61)).count();
        assert_eq!(count, TEXTS_MAX - 2, "the number of texts is bounded");
        assert!(passed("new", 200));
    }
}
