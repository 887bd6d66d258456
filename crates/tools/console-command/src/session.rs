//! Exchanges a one-time secret for a session token, and checks these tokens.
//!
//! The link with the secret stays in the terminal and in the browser's history, so it must be
//! useless after its first use. The token is in no URL, and is no cookie, because a browser sends
//! a cookie to all ports of a host.

use std::collections::VecDeque;
use std::io;

use aws_lc_rs::constant_time::verify_slices_are_equal;

/// The most sessions. A new one then ends the oldest.
const SESSIONS_MAX: usize = 64;

const RANDOM_BYTES: usize = 32;

/// The unused secret and the tokens of the open sessions.
#[derive(Default)]
pub(crate) struct Sessions {
    secret: Option<String>,
    /// Oldest first.
    tokens: VecDeque<String>,
}

impl Sessions {
    /// Returns a new secret, which replaces the unused one.
    pub(crate) fn new_secret(&mut self) -> io::Result<String> {
        Ok(self.secret.insert(random_text()?).clone())
    }

    /// Uses up the secret and returns the token of a new session. `None` if the secret is wrong.
    pub(crate) fn open(&mut self, secret: &[u8]) -> io::Result<Option<String>> {
        if self.secret.take_if(|known| is_equal(known, secret)).is_none() {
            return Ok(None);
        }
        let token = random_text()?;
        if self.tokens.len() >= SESSIONS_MAX {
            self.tokens.pop_front();
        }
        self.tokens.push_back(token.clone());
        Ok(Some(token))
    }

    pub(crate) fn is_open(&self, token: &[u8]) -> bool {
        self.tokens.iter().any(|known| is_equal(known, token))
    }
}

/// Compares in a time that does not depend on the position of the first difference.
fn is_equal(known: &str, given: &[u8]) -> bool {
    verify_slices_are_equal(known.as_bytes(), given).is_ok()
}

fn random_text() -> io::Result<String> {
    let mut bytes = [0; RANDOM_BYTES];
    platform::fill_random(&mut bytes)?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_secret_works_and_only_once() {
        let mut sessions = Sessions::default();
        assert_eq!(sessions.open(b"").unwrap(), None);
        let (old, secret) = (sessions.new_secret().unwrap(), sessions.new_secret().unwrap());
        assert_eq!(sessions.open(old.as_bytes()).unwrap(), None);
        assert!(!sessions.is_open(secret.as_bytes()));
        let token = sessions.open(secret.as_bytes()).unwrap().unwrap();
        assert_eq!(sessions.open(secret.as_bytes()).unwrap(), None);
        assert!(sessions.is_open(token.as_bytes()) && !sessions.is_open(b""));
    }

    #[test]
    fn too_many_sessions_end_the_oldest() {
        let mut sessions = Sessions::default();
        let mut open = || {
            let secret = sessions.new_secret().unwrap();
            sessions.open(secret.as_bytes()).unwrap().unwrap()
        };
        let tokens: Vec<_> = (0..=SESSIONS_MAX).map(|_| open()).collect();
        assert!(!sessions.is_open(tokens[0].as_bytes()));
        assert!(tokens[1..].iter().all(|token| sessions.is_open(token.as_bytes())));
    }
}
