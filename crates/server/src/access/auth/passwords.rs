//! Hashes and checks passwords on dedicated threads, because bcrypt is slow by design.
//!
//! ```text
//!  requests ─► queue ─► one thread for each core ─► bcrypt
//!                └── checked before? ◄── digests, under a key of this process
//! ```
//!
//! *Invariants.*
//! 1. At most [`WAITING_MAX`] requests wait. One user has at most one job per thread in the queue,
//!    so that its logins do not delay other users.
//! 2. The result of a check is cached while the stored hash stays the same, so clients that log in
//!    again after a leader change do not wait.
//! 3. The empty password is wrong for every user.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use node::requests::Rejected;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use store::auth::password;
use tokio::sync::Semaphore;

use super::unknown;
use crate::resources::pool::Pool;
use crate::state::core::random;

/// The maximum number of waiting requests. Further requests are rejected.
const WAITING_MAX: usize = 65_536;

/// The maximum number of cached results, for correct and wrong passwords together.
const CACHED_MAX: usize = 65_536;

/// The minimum number of threads. A CPU quota below two cores is reported as one core, but Go runs
/// two threads under such a quota.
const THREADS_MIN: usize = 2;

/// The error text of Go's bcrypt library for a password that is too long.
const TOO_LONG: &str = "bcrypt: password length exceeds 72 bytes";

type Fingerprint = [u8; 32];

pub(super) struct Passwords {
    cost: u32,
    pool: Pool,
    /// The random secret that is mixed into each digest in `checked`.
    key: Fingerprint,
    checked: Arc<Mutex<BTreeMap<Fingerprint, bool>>>,
    threads: usize,
    /// The queue slots of each user whose password is being checked, keyed by the stored hash.
    slots: Mutex<BTreeMap<Bytes, Weak<Semaphore>>>,
    waiting: Semaphore,
}

impl Passwords {
    pub(super) fn new(cost: u64) -> Self {
        let allowed = u64::from(password::COST_MIN)..=u64::from(password::COST_MAX);
        let cost = if allowed.contains(&cost) {
            cost as u32
        } else {
            logging::warn("use default bcrypt cost instead of the invalid given cost")
                .field("min-cost", &password::COST_MIN)
                .field("max-cost", &password::COST_MAX)
                .field("default-cost", &password::COST_DEFAULT)
                .field("given-cost", &cost)
                .emit();
            password::COST_DEFAULT
        };
        let threads = net::cores().max(THREADS_MIN);
        let (checked, slots, waiting) =
            (Arc::default(), Mutex::default(), Semaphore::new(WAITING_MAX));
        let pool = Pool::new("passwords", threads);
        Self { cost, pool, key: random(), checked, threads, slots, waiting }
    }

    fn slots_of(&self, stored: &Bytes) -> Arc<Semaphore> {
        let mut all = self.slots.lock();
        all.get(stored).and_then(Weak::upgrade).unwrap_or_else(|| {
            all.retain(|_, slots| slots.strong_count() > 0);
            let slots = Arc::new(Semaphore::new(self.threads));
            all.insert(stored.clone(), Arc::downgrade(&slots));
            slots
        })
    }

    /// Hashes a password for storage.
    pub(super) async fn hash(&self, clear: String) -> Result<Bytes, Rejected> {
        if clear.len() > password::BYTES_MAX {
            return Err(unknown(TOO_LONG));
        }
        let (cost, salt) = (self.cost, random());
        let _waiting = self.waiting.try_acquire().map_err(|_| Rejected::TooManyRequests)?;
        let hashed = self.pool.run(move || password::hash(&clear, cost, salt)).await;
        hashed.map_err(|_| Rejected::Stopped)?.ok_or_else(|| unknown(TOO_LONG))
    }

    /// Whether a password logs in as the user with the stored hash.
    pub(super) async fn check(&self, clear: String, stored: Bytes) -> Result<bool, Rejected> {
        Ok(!password::is_empty(&clear) && self.matches(clear, stored).await?)
    }

    /// Whether the stored hash stands for no password, or for the empty one.
    pub(super) async fn is_unset(&self, stored: Bytes) -> Result<bool, Rejected> {
        Ok(stored.is_empty() || self.matches(String::new(), stored).await?)
    }

    async fn matches(&self, clear: String, stored: Bytes) -> Result<bool, Rejected> {
        let digest =
            Sha256::new().chain_update(self.key).chain_update((stored.len() as u64).to_be_bytes());
        let fingerprint: Fingerprint =
            digest.chain_update(&stored).chain_update(&clear).finalize().into();
        if let Some(is_right) = self.checked.lock().get(&fingerprint) {
            return Ok(*is_right);
        }
        let _waiting = self.waiting.try_acquire().map_err(|_| Rejected::TooManyRequests)?;
        let (slots, checked) = (self.slots_of(&stored), Arc::clone(&self.checked));
        let _slot = slots.acquire().await;
        let verified = self.pool.run(move || {
            // A concurrent request with the same password may have cached the result by now.
            let known = checked.lock().get(&fingerprint).copied();
            if let Some(is_right) = known {
                return is_right;
            }
            let is_right = password::verify(&clear, &stored);
            let mut checked = checked.lock();
            if checked.len() >= CACHED_MAX {
                // Evict every other entry. The digests are random, so this is random eviction.
                let mut is_retained = false;
                checked.retain(|_, _| {
                    is_retained = !is_retained;
                    is_retained
                });
            }
            checked.insert(fingerprint, is_right);
            is_right
        });
        verified.await.map_err(|_| Rejected::Stopped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_logins_of_one_user_do_not_hold_up_another() {
        let passwords = Arc::new(Passwords::new(u64::from(password::COST_MIN)));
        let ann = passwords.hash("a".to_owned()).await.unwrap();
        let bob = passwords.hash("b".to_owned()).await.unwrap();
        let flood = 20 * passwords.threads;
        for number in 0..flood {
            let (passwords, ann) = (Arc::clone(&passwords), ann.clone());
            tokio::spawn(async move { passwords.check(number.to_string(), ann).await });
        }
        while passwords.waiting.available_permits() == WAITING_MAX {
            tokio::task::yield_now().await;
        }
        assert_eq!(passwords.check("b".to_owned(), bob).await, Ok(true));
        assert!(passwords.checked.lock().len() < flood / 2);
    }

    #[tokio::test]
    async fn passwords_are_checked_once() {
        let passwords = Passwords::new(u64::from(password::COST_MIN));
        let stored = passwords.hash("secret".to_owned()).await.unwrap();
        assert_ne!(stored, passwords.hash("secret".to_owned()).await.unwrap(), "each has its salt");
        for _ in 0..2 {
            assert_eq!(passwords.check("secret".to_owned(), stored.clone()).await, Ok(true));
            assert_eq!(passwords.check("wrong".to_owned(), stored.clone()).await, Ok(false));
        }
        assert_eq!(passwords.checked.lock().len(), 2);
        assert_eq!(passwords.hash("x".repeat(73)).await, Err(unknown(TOO_LONG)));
    }

    #[tokio::test]
    async fn no_spelling_of_the_empty_password_logs_in() {
        let passwords = Passwords::new(u64::from(password::COST_MIN));
        let empty = passwords.hash(String::new()).await.unwrap();
        for clear in [String::new(), "\0".to_owned(), "\0".repeat(password::BYTES_MAX) + "x"] {
            assert!(password::verify(&clear, &empty), "bcrypt takes {clear:?} for empty");
            assert_eq!(passwords.check(clear, empty.clone()).await, Ok(false));
        }
        let short = passwords.hash("\0a".to_owned()).await.unwrap();
        assert_eq!(passwords.check("\0a".to_owned(), short.clone()).await, Ok(true));
        for (stored, is_unset) in [(empty, true), (Bytes::new(), true), (short, false)] {
            assert_eq!(passwords.is_unset(stored).await, Ok(is_unset));
        }
    }

    #[tokio::test]
    async fn a_full_queue_rejects_logins_and_a_full_cache_is_halved() {
        let passwords = Passwords::new(u64::from(password::COST_MIN));
        let stored = passwords.hash("a".to_owned()).await.unwrap();
        let check = || passwords.check("a".to_owned(), stored.clone());
        let others = passwords.waiting.try_acquire_many(WAITING_MAX as u32).unwrap();
        assert_eq!(check().await, Err(Rejected::TooManyRequests));
        assert_eq!(passwords.hash("b".to_owned()).await, Err(Rejected::TooManyRequests));
        drop(others);
        *passwords.checked.lock() = (0..CACHED_MAX).map(|_| (random(), false)).collect();
        assert_eq!(check().await, Ok(true));
        assert_eq!(passwords.checked.lock().len(), CACHED_MAX / 2 + 1);
    }
}
