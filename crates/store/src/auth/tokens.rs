//! Simple tokens: each identifies a user until it expires, and every member knows it.
//!
//! *Invariants.* A token's TTL restarts whenever it is used. At most [`TOKENS_MAX`] tokens exist;
//! the least recently used tokens are dropped to make room for new ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::Moment;

use crate::sync::{AtomicU64, Ordering, RwLock};

/// The most tokens that can exist at once. Each login creates one.
pub(super) const TOKENS_MAX: usize = if cfg!(test) { 64 } else { 1 << 20 };

/// The minimum time between two sweeps that remove expired tokens.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

struct Token {
    user: Arc<str>,
    /// The time of the last use in nanoseconds. Atomic, because it is updated under a read lock.
    used: AtomicU64,
}

#[derive(Default)]
struct All {
    tokens: BTreeMap<Box<str>, Token>,
    swept: Moment,
}

/// The simple tokens that a member knows.
pub struct Tokens {
    ttl: Duration,
    all: RwLock<All>,
}

impl Tokens {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self { ttl, all: RwLock::default() }
    }

    fn is_alive(&self, token: &Token, now: Moment) -> bool {
        now.since(Moment::from_nanos(token.used.load(Ordering::Relaxed))) < self.ttl
    }

    /// Returns the user of a valid token and restarts the token's TTL.
    pub fn user(&self, token: &str, now: Moment) -> Option<Arc<str>> {
        let all = self.all.read();
        let found = all.tokens.get(token).filter(|token| self.is_alive(token, now))?;
        found.used.store(now.as_nanos(), Ordering::Relaxed);
        Some(Arc::clone(&found.user))
    }

    pub(crate) fn assign(&self, token: &str, user: &str, now: Moment) {
        let mut all = self.all.write();
        if now.since(all.swept) >= SWEEP_INTERVAL {
            all.swept = now;
            all.tokens.retain(|_, token| self.is_alive(token, now));
        }
        if all.tokens.len() >= TOKENS_MAX {
            let used = |token: &Token| token.used.load(Ordering::Relaxed);
            let mut ages: Vec<u64> = all.tokens.values().map(used).collect();
            let (_, middle, _) = ages.select_nth_unstable(TOKENS_MAX / 2);
            let middle = *middle;
            all.tokens.retain(|_, token| used(token) > middle);
        }
        let used = AtomicU64::new(now.as_nanos());
        all.tokens.insert(token.into(), Token { user: user.into(), used });
    }

    pub(crate) fn forget(&self, user: &str) {
        self.retain_users(|name| name != user);
    }

    pub(crate) fn retain_users(&self, is_retained: impl Fn(&str) -> bool) {
        self.all.write().tokens.retain(|_, token| is_retained(&token.user));
    }

    pub(crate) fn clear(&self) {
        self.all.write().tokens.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn using_a_token_restarts_its_ttl() {
        let tokens = Tokens::new(Duration::from_secs(5));
        let at = |seconds| Moment::from_nanos(0) + Duration::from_secs(seconds);
        tokens.assign("a.1", "ann", at(0));
        tokens.assign("b.2", "bob", at(0));
        assert_eq!(tokens.user("a.1", at(4)).as_deref(), Some("ann"));
        assert_eq!(tokens.user("a.1", at(8)).as_deref(), Some("ann"));
        assert_eq!(tokens.user("b.2", at(5)), None);
        tokens.assign("c.3", "ann", at(11));
        assert_eq!(tokens.all.read().tokens.len(), 2, "what has expired is removed");
        tokens.forget("ann");
        assert_eq!(tokens.user("a.1", at(11)), None);
        tokens.assign("b.4", "bob", at(11));
        tokens.clear();
        assert_eq!(tokens.user("b.4", at(11)), None);
    }

    #[test]
    fn endless_logins_evict_only_tokens_that_are_not_in_use() {
        let tokens = Tokens::new(Duration::from_secs(5));
        tokens.assign("used", "ann", Moment::default());
        for number in 0..3 * TOKENS_MAX as u64 {
            let (token, now) = (number.to_string(), Moment::from_nanos(number));
            tokens.assign(&token, "bob", now);
            assert!(tokens.user(&token, now).is_some() && tokens.user("used", now).is_some());
            assert!(tokens.all.read().tokens.len() <= TOKENS_MAX);
        }
    }
}
