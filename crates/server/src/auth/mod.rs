//! Authentication: maps a token or a certificate to a user, and issues tokens for passwords.
//!
//! ```text
//!  connection, metadata ─► Caller ─► identify ─► AuthInfo ─► judged by store::auth
//!  name, password ─► Passwords (threads of their own) ─► the log ─► a token, known to all members
//! ```
//!
//! *Invariants.*
//! 1. A token takes precedence over a certificate, and an invalid token is an error.
//! 2. Passwords, tokens and secrets are never logged, and no password outlives its request. The
//!    cache of checked passwords holds only digests, keyed with a secret of this process.
//!
//! *Absent.* Permissions are checked in [`store::auth`]. The permissions that each request needs
//! are listed in `node::requests::plan`.
//!
//! *Contract.* `AuthInfoFromCtx` and `Authenticate` of `server/etcdserver` of etcd v3.7.

mod caller;
mod init;
mod learner;
mod login;
mod passwords;
mod signed;

pub use signed::check_auth_token;

use std::sync::Arc;

use bytes::Bytes;
use config::Config;
use logging::Throttle;
use net::RemoteAddress;
use node::requests::{Code, Rejected};
use store::auth::{Identity, ROOT, Right};

use crate::core::Core;
use crate::start_error::StartError;
use learner::LearnerLogins;
use passwords::Passwords;
use signed::Signed;

pub(crate) use caller::{Caller, Origin};
pub(crate) use passwords::random;

/// The token type that `--auth-token` selects.
enum Tokens {
    /// Random strings that are replicated to every member.
    Simple,
    Signed(Arc<Signed>),
    /// No tokens are issued or accepted.
    None,
}

/// Determines which user makes a call.
pub(crate) struct Authenticator {
    tokens: Tokens,
    /// Whether the common name in a client's certificate counts as a user name.
    takes_certificates: bool,
    passwords: Passwords,
    learner_logins: LearnerLogins,
    /// Rate-limits the log lines about rejected requests.
    log_throttle: Throttle,
}

/// The user of a call.
#[derive(Debug, Clone, Default)]
pub(crate) struct AuthInfo {
    pub(crate) user: Arc<str>,
    /// The auth revision, which counts changes of users and roles. 0 if there is no user.
    pub(crate) revision: u64,
    /// Whether the revision comes from a signed token rather than from this member's state.
    pub(crate) is_signed: bool,
}

impl AuthInfo {
    pub(crate) fn identity(&self) -> Identity<'_> {
        Identity { user: &self.user, revision: self.revision }
    }
}

impl Authenticator {
    /// Whether tokens are JWTs, which every change of users or roles invalidates.
    pub(crate) fn uses_signed_tokens(&self) -> bool {
        matches!(self.tokens, Tokens::Signed(_))
    }

    /// The public key that verifies tokens, if there is one.
    pub(crate) fn public_key(&self) -> Option<Vec<u8>> {
        match &self.tokens {
            Tokens::Signed(signed) => signed.public_key(),
            Tokens::Simple | Tokens::None => None,
        }
    }

    /// Builds the authenticator from the flags, and reads the keys for signed tokens.
    pub(crate) fn new(config: &Config) -> Result<Self, StartError> {
        let (kind, options) = config.auth_token.split_once(',').unwrap_or((&config.auth_token, ""));
        let tokens = match kind {
            "simple" => {
                logging::warn("simple token is not cryptographically signed").emit();
                Tokens::Simple
            }
            "jwt" => Tokens::Signed(Signed::start(options)?),
            _ => Tokens::None,
        };
        Ok(Self {
            tokens,
            takes_certificates: config.client_tls.client_cert_auth,
            passwords: Passwords::new(config.bcrypt_cost),
            learner_logins: LearnerLogins::default(),
            log_throttle: Throttle::default(),
        })
    }

    /// Whether the common name in a client's certificate counts as a user name.
    pub(crate) fn takes_certificates(&self) -> bool {
        self.takes_certificates
    }

    /// Hashes the password of a v2 user for storage.
    pub(crate) async fn hash_password(&self, clear: String) -> Result<String, Rejected> {
        let hashed = self.passwords.hash(clear).await?;
        Ok(String::from_utf8_lossy(&hashed).into_owned())
    }

    /// Whether a password matches the stored hash.
    pub(crate) async fn is_password(&self, clear: String, stored: Bytes) -> bool {
        self.passwords.check(clear, stored).await.unwrap_or(false)
    }

    /// Logs a rejection at most once a minute for each value of `what`.
    fn log_throttled(&self, line: logging::Line, what: &str) {
        if self.log_throttle.is_due(what) {
            line.emit();
        }
    }

    /// Determines the user of a call. The user name is empty if the call has no credentials.
    pub(crate) async fn identify(
        &self,
        core: &Core,
        caller: &Caller,
    ) -> Result<AuthInfo, Rejected> {
        if let Some(auth_info) = self.known(core, caller) {
            return Ok(auth_info);
        }
        if let (Some(token), Tokens::Simple) = (caller.token(), &self.tokens)
            && self.may_be_unapplied(core, token)
            && core.read_index().await.is_ok()
            && let Some(auth_info) = self.known(core, caller)
        {
            return Ok(auth_info);
        }
        let address = caller.address();
        let host = match address {
            RemoteAddress::Tcp(address) => address.ip().to_string(),
            other => other.to_string(),
        };
        self.log_throttled(logging::warn("invalid auth token").text("remote-addr", address), &host);
        Err(Rejected::InvalidAuthToken)
    }

    /// Looks up the user of a call in this member's current state. Returns `None` for an unknown
    /// token.
    pub(crate) fn known(&self, core: &Core, caller: &Caller) -> Option<AuthInfo> {
        let (revision, is_replaced) = core.store.auth().read(|auth| {
            (auth.revision(), caller.admitted().is_some_and(|it| auth.is_replaced(it.identity())))
        });
        let here = |user: Arc<str>| AuthInfo { user, revision, is_signed: false };
        if caller.origin().is_local() {
            return Some(here(ROOT.into()));
        }
        if let Some(admitted) = caller.admitted() {
            // A running call does not pass to a new user of the same name.
            return (!is_replaced).then(|| here(Arc::clone(&admitted.user)));
        }
        let Some(token) = caller.token() else {
            let name = caller.certificate().filter(|_| self.takes_certificates);
            return Some(name.map_or_else(AuthInfo::default, |name| here(Arc::clone(name))));
        };
        match &self.tokens {
            Tokens::Simple => core.store.tokens().user(token, core.now()).map(here),
            Tokens::Signed(signed) => signed.check(token, core.clock.unix_ms() / 1_000),
            Tokens::None => None,
        }
    }

    /// The caller's user name for the audit log and the limits, or an empty name if there is no
    /// user.
    pub(crate) fn known_user(&self, core: &Core, caller: &Caller) -> Arc<str> {
        let auth_info = core.store.auth().is_enabled().then(|| self.known(core, caller)).flatten();
        auth_info.map(|auth_info| auth_info.user).unwrap_or_default()
    }

    /// Whether a simple token may come from a log entry that this member has not applied yet.
    fn may_be_unapplied(&self, core: &Core, token: &str) -> bool {
        let index = token.split_once('.').and_then(|(_, index)| index.parse::<u64>().ok());
        index.is_some_and(|index| index >= core.member.status().applied.get())
    }

    /// Logs that a user lacks a permission.
    pub(crate) fn log_refusal(&self, auth_info: &AuthInfo, need: &str, error: &Rejected) {
        // Throttle by user and kind of permission, not by key.
        let what = format!("{} {}", auth_info.user, need.split(' ').next().unwrap_or_default());
        let line = logging::warn("request refused")
            .field("user-name", &*auth_info.user)
            .field("needs", need)
            .text("error", error);
        self.log_throttled(line, &what);
    }
}

/// The name of a permission in the logs.
pub(crate) fn right_name(right: Right) -> &'static str {
    match right {
        Right::Read => "read",
        Right::Write => "write",
    }
}

/// An error with the gRPC code `Unknown`, which etcd uses for errors that it does not map.
fn unknown(text: impl Into<String>) -> Rejected {
    Rejected::Other(Code::Unknown, text.into())
}
