//! Simple tokens: each stands for a login until it expires, and every member knows it.
//!
//! *Invariants.* A token's TTL restarts whenever it is used. At most [`TOKENS_MAX`] tokens exist;
//! the least recently used tokens are dropped to make room for new ones.
//!
//! *Absent.* Revocation: a token counts only if its login is not older than [`super::Since`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::Moment;

use crate::sync::{AtomicU64, Ordering, RwLock};

/// The most tokens that can exist at once. Each login creates one.
pub(super) const TOKENS_MAX: usize = if cfg!(test) { 64 } else { 1 << 20 };

/// How many tokens a login examines, to remove expired ones. Removal thus outpaces the logins.
const SWEEP_TOKENS: usize = 16;

struct Token {
    user: Arc<str>,
    /// The auth revision of the login.
    revision: u64,
    /// The time of the last use in nanoseconds. Atomic, because it is updated under a read lock.
    used: AtomicU64,
}

#[derive(Default)]
struct All {
    tokens: BTreeMap<Box<str>, Token>,
    /// The token at which the next sweep begins.
    sweep_from: Box<str>,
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

    /// Returns the user and the auth revision of a token's login, and restarts the token's TTL.
    pub fn login(&self, token: &str, now: Moment) -> Option<(Arc<str>, u64)> {
        let all = self.all.read();
        let found = all.tokens.get(token).filter(|token| self.is_alive(token, now))?;
        found.used.store(now.as_nanos(), Ordering::Relaxed);
        Some((Arc::clone(&found.user), found.revision))
    }

    pub(crate) fn assign(&self, token: &str, user: &str, revision: u64, now: Moment) {
        let mut all = self.all.write();
        self.sweep(&mut all, now);
        if all.tokens.len() >= TOKENS_MAX {
            let used = |token: &Token| token.used.load(Ordering::Relaxed);
            let mut ages: Vec<u64> = all.tokens.values().map(used).collect();
            let (_, middle, _) = ages.select_nth_unstable(TOKENS_MAX / 2);
            let middle = *middle;
            all.tokens.retain(|_, token| used(token) > middle);
        }
        let used = AtomicU64::new(now.as_nanos());
        all.tokens.insert(token.into(), Token { user: user.into(), revision, used });
    }

    fn sweep(&self, all: &mut All, now: Moment) {
        let mut rest = all.tokens.range(std::mem::take(&mut all.sweep_from)..);
        let examined = rest.by_ref().take(SWEEP_TOKENS);
        let expired = examined.filter(|(_, token)| !self.is_alive(token, now));
        let expired: Vec<_> = expired.map(|(text, _)| text.clone()).collect();
        all.sweep_from = rest.next().map(|(text, _)| text.clone()).unwrap_or_default();
        for text in expired {
            all.tokens.remove(&text);
        }
    }

    pub(crate) fn clear(&self) {
        *self.all.write() = All::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_remove_expired_tokens() {
        let (tokens, now) = (Tokens::new(Duration::from_secs(5)), Moment::from_nanos(0));
        let old = Vec::from_iter((0..3 * SWEEP_TOKENS).map(|number| format!("old.{number}")));
        old.iter().for_each(|token| tokens.assign(token, "ann", 7, now));
        let now = now + Duration::from_secs(5);
        for number in 0..12 {
            tokens.assign(&format!("new.{number}"), "ann", 7, now);
            assert!(old.iter().all(|token| tokens.login(token, now).is_none()));
        }
        assert_eq!(tokens.all.read().tokens.len(), 12);
    }

    #[test]
    fn using_a_token_restarts_its_ttl() {
        let tokens = Tokens::new(Duration::from_secs(5));
        let at = |seconds| Moment::from_nanos(0) + Duration::from_secs(seconds);
        tokens.assign("a.1", "ann", 7, at(0));
        tokens.assign("b.2", "bob", 7, at(0));
        assert_eq!(tokens.login("a.1", at(4)), Some(("ann".into(), 7)));
        assert_eq!(tokens.login("a.1", at(8)), Some(("ann".into(), 7)));
        assert_eq!(tokens.login("b.2", at(5)), None);
        tokens.assign("c.3", "ann", 7, at(11));
        assert_eq!(tokens.all.read().tokens.len(), 2, "what has expired is removed");
        tokens.assign("b.4", "bob", 7, at(11));
        tokens.clear();
        assert_eq!(tokens.login("b.4", at(11)), None);
    }

    #[test]
    fn endless_logins_evict_only_tokens_that_are_not_in_use() {
        let tokens = Tokens::new(Duration::from_secs(5));
        tokens.assign("used", "ann", 7, Moment::default());
        for number in 0..3 * TOKENS_MAX as u64 {
            let (token, now) = (number.to_string(), Moment::from_nanos(number));
            tokens.assign(&token, "bob", 7, now);
            assert!(tokens.login(&token, now).is_some() && tokens.login("used", now).is_some());
            assert!(tokens.all.read().tokens.len() <= TOKENS_MAX);
        }
    }
}
