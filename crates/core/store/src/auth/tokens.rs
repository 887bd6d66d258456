//! Simple tokens: each stands for a login until it has been idle for the TTL.
//!
//! *Invariants.*
//! 1. Only a use restarts a token's TTL. A token from the log or from a table never gets a later
//!    expiry than its login or its last use justifies.
//! 2. At most [`TOKENS_MAX`] tokens exist; the least recently used ones make room for new ones.
//! 3. Only the digests of tokens are kept.
//!
//! *Absent.* Revocation: a token counts only if its login is not older than [`super::Since`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Moment, mutant};
use sha2::{Digest as _, Sha256};

use crate::sync::{AtomicU64, Ordering, RwLock};

/// The most tokens that can exist at once. Each login creates one.
pub(super) const TOKENS_MAX: usize = if cfg!(test) { 64 } else { 1 << 20 };

/// How many tokens a login examines, to remove expired ones. Removal thus outpaces the logins.
const SWEEP_TOKENS: usize = 16;

/// The SHA-256 of a token, which identifies the token but cannot be used in its place.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenDigest(pub [u8; 32]);

impl TokenDigest {
    /// The digest of a token's text.
    pub fn of(token: &str) -> Self {
        Self(Sha256::digest(token).into())
    }
}

struct Token {
    user: Arc<str>,
    /// An auth revision at which the token was valid: that of its login, or of a table.
    revision: u64,
    /// The end of the TTL in nanoseconds. Atomic, because it is updated under a read lock.
    expires: AtomicU64,
}

impl Token {
    fn time_left(&self, now: Moment) -> Duration {
        Moment::from_nanos(self.expires.load(Ordering::Relaxed)).since(now)
    }
}

/// A token as a table lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) digest: TokenDigest,
    pub(super) user: Arc<str>,
    pub(super) idle: Duration,
}

#[derive(Default)]
struct All {
    tokens: BTreeMap<TokenDigest, Token>,
    /// The token at which the next sweep begins.
    sweep_from: TokenDigest,
    /// See [`Tokens::caught_up`].
    caught_up: Option<Moment>,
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

    /// How long a token stays valid after its last use.
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Returns a token's user and an auth revision at which it was valid, and restarts its TTL.
    pub fn login(&self, token: TokenDigest, now: Moment) -> Option<(Arc<str>, u64)> {
        let all = self.all.read();
        let found = all.tokens.get(&token).filter(|token| !token.time_left(now).is_zero())?;
        found.expires.fetch_max((now + self.ttl).as_nanos(), Ordering::Relaxed);
        Some((Arc::clone(&found.user), found.revision))
    }

    /// Notes that this member has applied every entry that was committed before `at`.
    ///
    /// Log entries have no time, and a member may apply a login long after it was made. The TTL of
    /// its token therefore begins at the last such time. Before the first, logins make no tokens.
    pub fn caught_up(&self, at: Moment) {
        let mut all = self.all.write();
        all.caught_up = all.caught_up.max(Some(at));
    }

    /// Adds the token of a login that is being applied.
    pub(crate) fn assign(&self, token: &str, user: &str, revision: u64, now: Moment) {
        let mut all = self.all.write();
        let began = all.caught_up;
        mutant!(LateLoginIsFresh, let began = Some(now));
        if let Some(began) = began {
            all.insert(TokenDigest::of(token), user.into(), revision, began + self.ttl, now);
        }
    }

    /// Adds tokens that were valid at `revision`, and that had their idle times at `at` or later.
    pub(super) fn merge(&self, rows: &[Row], revision: u64, at: Moment) {
        let mut all = self.all.write();
        for Row { digest, user, idle } in rows {
            let idle = *idle;
            mutant!(TableForgetsIdleTime, let idle = Duration::ZERO);
            all.insert(*digest, Arc::clone(user), revision, at + self.ttl.saturating_sub(idle), at);
        }
    }

    /// Lists the `wanted` tokens, or all if none is wanted, except expired and revoked ones.
    pub(super) fn list(
        &self,
        wanted: &[TokenDigest],
        now: Moment,
        is_valid: impl Fn(&str, u64) -> bool,
    ) -> Vec<Row> {
        let row = |(digest, token): (&TokenDigest, &Token)| {
            let left = token.time_left(now);
            (!left.is_zero() && is_valid(&token.user, token.revision)).then(|| Row {
                digest: *digest,
                user: Arc::clone(&token.user),
                idle: self.ttl.saturating_sub(left),
            })
        };
        let tokens = &self.all.read().tokens;
        match wanted {
            [] => tokens.iter().filter_map(row).collect(),
            _ => wanted.iter().filter_map(|digest| row(tokens.get_key_value(digest)?)).collect(),
        }
    }

    pub(crate) fn clear(&self) {
        self.all.write().tokens.clear();
    }
}

impl All {
    /// Adds a token, or extends the TTL of a known token to `expires`.
    fn insert(&mut self, key: TokenDigest, user: Arc<str>, at: u64, expires: Moment, now: Moment) {
        if let Some(known) = self.tokens.get_mut(&key) {
            known.revision = known.revision.max(at);
            known.expires.fetch_max(expires.as_nanos(), Ordering::Relaxed);
            return;
        }
        self.sweep(now);
        if self.tokens.len() >= TOKENS_MAX {
            let expiry = |token: &Token| token.expires.load(Ordering::Relaxed);
            let mut expiries: Vec<u64> = self.tokens.values().map(expiry).collect();
            let (_, middle, _) = expiries.select_nth_unstable(TOKENS_MAX / 2);
            let middle = *middle;
            self.tokens.retain(|_, token| expiry(token) > middle);
        }
        let expires = AtomicU64::new(expires.as_nanos());
        self.tokens.insert(key, Token { user, revision: at, expires });
    }

    fn sweep(&mut self, now: Moment) {
        let mut rest = self.tokens.range(self.sweep_from..);
        let examined = rest.by_ref().take(SWEEP_TOKENS);
        let expired = examined.filter(|(_, token)| token.time_left(now).is_zero());
        let expired: Vec<_> = expired.map(|(digest, _)| *digest).collect();
        self.sweep_from = rest.next().map(|(digest, _)| *digest).unwrap_or_default();
        for digest in expired {
            self.tokens.remove(&digest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::default() + Duration::from_secs(seconds)
    }

    impl Tokens {
        /// Applies a login without delay.
        fn log_in(&self, token: &str, now: Moment) {
            self.caught_up(now);
            self.assign(token, "ann", 7, now);
        }

        fn accepts(&self, token: &str, now: Moment) -> bool {
            self.login(TokenDigest::of(token), now) == Some(("ann".into(), 7))
        }
    }

    #[test]
    fn logins_remove_expired_tokens() {
        let tokens = Tokens::new(Duration::from_secs(5));
        let old = Vec::from_iter((0..3 * SWEEP_TOKENS).map(|number| format!("old.{number}")));
        old.iter().for_each(|token| tokens.log_in(token, at(0)));
        for number in 0..12 {
            tokens.log_in(&format!("new.{number}"), at(5));
            assert!(old.iter().all(|token| !tokens.accepts(token, at(5))));
        }
        assert_eq!(tokens.all.read().tokens.len(), 12);
    }

    #[test]
    fn using_a_token_restarts_its_ttl() {
        let tokens = Tokens::new(Duration::from_secs(5));
        tokens.log_in("a.1", at(0));
        tokens.log_in("b.2", at(0));
        assert!(tokens.accepts("a.1", at(4)) && tokens.accepts("a.1", at(8)));
        assert!(!tokens.accepts("b.2", at(5)));
        tokens.log_in("c.3", at(11));
        assert_eq!(tokens.all.read().tokens.len(), 2, "what has expired is removed");
        tokens.clear();
        assert!(!tokens.accepts("c.3", at(11)));
    }

    #[test]
    fn a_login_that_is_applied_late_gets_no_new_ttl() {
        let tokens = Tokens::new(Duration::from_secs(5));
        tokens.assign("replayed.1", "ann", 7, at(0));
        assert!(!tokens.accepts("replayed.1", at(0)));
        tokens.caught_up(at(1));
        tokens.assign("a.2", "ann", 7, at(4));
        tokens.assign("b.3", "ann", 7, at(4));
        assert!(tokens.accepts("a.2", at(5)) && !tokens.accepts("b.3", at(6)));
    }

    #[test]
    fn slow_exchanges_keep_no_idle_token_alive() {
        let members = [5, 5].map(|ttl| Tokens::new(Duration::from_secs(ttl)));
        members[0].log_in("a.1", at(0));
        for second in 0..4 {
            let (from, to) = (&members[second as usize % 2], &members[1 - second as usize % 2]);
            // The table is made half a second after it was requested.
            let rows = from.list(&[], at(second) + Duration::from_millis(500), |_, _| true);
            assert_eq!(rows.len(), 1);
            to.merge(&rows, 7, at(second));
        }
        assert!(members.iter().all(|member| !member.accepts("a.1", at(5))));
    }

    #[test]
    fn endless_logins_evict_only_tokens_that_are_not_in_use() {
        let tokens = Tokens::new(Duration::from_secs(5));
        tokens.log_in("used", Moment::default());
        for number in 0..3 * TOKENS_MAX as u64 {
            let (token, now) = (number.to_string(), Moment::from_nanos(number));
            tokens.log_in(&token, now);
            assert!(tokens.accepts(&token, now) && tokens.accepts("used", now));
            assert!(tokens.all.read().tokens.len() <= TOKENS_MAX);
        }
    }
}
