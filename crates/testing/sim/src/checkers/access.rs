//! Checks that members have sent data and proposed changes only for callers with permission.
//!
//! *Invariants.* The checker knows the entire history of users, which a member does not know after
//! a restart or a snapshot.
//!
//! *Absent.* The checks at apply time, which [`super::model`] repeats.

use std::collections::BTreeSet;

use super::Violation;
use super::model::Truth;
use super::rights::{Named, Rights};

/// Orders the states of users and roles: the auth revision, and whether authentication is on.
pub type AuthVersion = (u64, bool);

/// What a client presents. Each number is the auth revision of the login, or of the call's start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Credentials {
    /// No credentials.
    None,
    /// A simple token that no login has returned.
    Guessed(String),
    /// A certificate with a user's name.
    Certificate(&'static str),
    /// A user's simple token.
    Simple(&'static str, u64, String),
    /// A user's JWT.
    Signed(&'static str, u64),
    /// A user's call that began with a token, and is still running.
    Running(&'static str, u64),
}

impl Credentials {
    /// The text of a simple token.
    pub fn token(&self) -> Option<&str> {
        match self {
            Self::Simple(_, _, token) | Self::Guessed(token) => Some(token),
            _ => None,
        }
    }
}

/// A response with data, or a proposal.
#[derive(Debug, Clone)]
pub struct Access {
    /// The caller.
    pub credentials: Credentials,
    /// The keys that were used.
    pub named: Named,
    /// Whether the change is reserved for administrators.
    pub needs_root: bool,
    /// The state that must permit the access.
    pub version: AuthVersion,
}

/// Checks each access against the model's users and roles.
///
/// # Errors
/// An access was not permitted.
pub fn check(accesses: &[Access], truth: &Truth) -> Result<(), Violation> {
    for access in accesses {
        let rights = truth.all_rights.get(&access.version);
        if !rights.is_some_and(|rights| !rights.is_enabled || permits(rights, access)) {
            return Err(Violation::new("access", format!("{access:?} is forbidden by {rights:?}")));
        }
    }
    Ok(())
}

fn permits(rights: &Rights, access: &Access) -> bool {
    let has_later = |changes: &BTreeSet<(String, u64)>, user: &str, since: u64| {
        changes.iter().any(|(name, at)| name == user && *at > since)
    };
    let (user, is_revoked) = match access.credentials {
        Credentials::None | Credentials::Guessed(_) => return false,
        Credentials::Simple(_, at, _) if at < rights.disabled_at => return false,
        Credentials::Certificate(user) => (user, false),
        Credentials::Simple(user, at, _)
        | Credentials::Signed(user, at)
        | Credentials::Running(user, at) => {
            let is_replaced = has_later(&rights.additions, user, at);
            (user, !rights.has_user(user) || is_replaced || has_later(&rights.passwords, user, at))
        }
    };
    !is_revoked
        && (!access.needs_root || rights.is_root(user))
        && access.named.keys.iter().all(|(right, key, end)| rights.may(user, *right, key, end))
}
