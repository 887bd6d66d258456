//! The caller of a request, whatever its credentials were.
//!
//! *Invariants.* A principal is revoked if its user's password, or the user, is newer than it.

use std::sync::Arc;

use base::mutant::{Mutant, is_on};
use base::{LogIndex, Moment};
use store::Shared;
use store::auth::{Auth, Identity, TokenDigest};

use crate::requests::Rejected;
use crate::requests::plan::Request;

/// Verified credentials. Each number is the auth revision at which they were issued.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Principal {
    /// A caller without credentials.
    #[default]
    Anonymous,
    /// A token that is forged or expired.
    Invalid,
    /// A simple token from a log entry that this member has not applied yet.
    Unapplied,
    /// A simple token that this member does not know, but another member may.
    Unknown,
    /// A simple token, which ends with its user's password.
    Token(Arc<str>, u64),
    /// A JWT, which ends with its user's password. It acts at its own revision, as in etcd.
    Signed(Arc<str>, u64),
    /// A running call that began with a token. It outlives the token, but not the password.
    Running(Arc<str>, u64),
    /// A certificate, which needs no password. Its call ends when its user is replaced.
    User(Arc<str>, u64),
}

impl Principal {
    /// The principal of a simple token, which ends with the log index before its login.
    pub fn of_token(
        store: &Shared,
        token: &str,
        now: Moment,
        applied: &dyn Fn() -> LogIndex,
    ) -> Self {
        let digest = TokenDigest::of(token);
        let known = || store.tokens().login(digest, now).map(|(user, at)| Self::Token(user, at));
        known().unwrap_or_else(|| match token.split_once('.').map(|(_, index)| index.parse()) {
            Some(Ok(index)) if LogIndex(index) >= applied() => Self::Unapplied,
            // The login may have been applied since the first lookup.
            Some(Ok(_)) => known().unwrap_or(Self::Unknown),
            _ => Self::Invalid,
        })
    }

    /// The principal after the peers were asked: a token that is still unknown is invalid.
    pub fn after_asking(self) -> Self {
        if self == Self::Unknown { Self::Invalid } else { self }
    }

    /// The user who has this name now.
    pub fn named(store: &Shared, user: Arc<str>) -> Self {
        Self::User(user, store.auth().read(Auth::revision))
    }

    /// The name of the user.
    pub fn user(&self) -> Option<&Arc<str>> {
        match self {
            Self::Anonymous | Self::Invalid | Self::Unapplied | Self::Unknown => None,
            Self::Token(user, _)
            | Self::Signed(user, _)
            | Self::Running(user, _)
            | Self::User(user, _) => Some(user),
        }
    }

    /// Whether the credentials are invalid or revoked.
    pub fn has_ended(&self, auth: &Auth) -> bool {
        match self {
            Self::Anonymous => false,
            Self::Invalid | Self::Unapplied | Self::Unknown => true,
            Self::Signed(..) if is_on(Mutant::TokenOutlivesPassword) => false,
            Self::Running(..) | Self::User(..) if is_on(Mutant::CallPassesToNewUser) => false,
            Self::Token(user, at) | Self::Signed(user, at) => {
                auth.since(user).is_none_or(|since| since.password > *at)
            }
            // These may name a user who does not exist, and who has no permissions.
            Self::Running(user, at) => auth.since(user).is_some_and(|since| since.password > *at),
            Self::User(user, at) => auth.since(user).is_some_and(|since| since.user > *at),
        }
    }

    /// The name and the revision by which etcd's rules judge a request of this principal.
    pub fn identity(&self, auth: &Auth, request: &dyn Request) -> Result<Identity<'_>, Rejected> {
        match (self, self.has_ended(auth)) {
            // A JWT from another issuer may be current and name no user. A login would not help.
            (Self::Signed(_, at), true) if *at >= auth.revision() => {
                Err(Rejected::PermissionDenied)
            }
            (Self::Signed(user, at), true)
                if !request.accepts_earlier_password() || auth.is_deleted(user, *at) =>
            {
                Err(Rejected::AuthOldRevision)
            }
            (Self::Signed(user, at), _) => Ok(Identity { user, revision: *at }),
            (Self::Token(user, _) | Self::Running(user, _) | Self::User(user, _), false) => {
                Ok(Identity { user, revision: auth.revision() })
            }
            (Self::Running(..), true) => Err(Rejected::PasswordChanged),
            (Self::Anonymous, _) => Ok(Identity::default()),
            _ => Err(Rejected::InvalidAuthToken),
        }
    }
}
