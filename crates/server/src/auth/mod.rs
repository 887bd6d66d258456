//! Authentication: from a token or a certificate to a user, from a name and a password to a token.
//!
//! ```text
//!  connection, metadata ─► Caller ─► identify ─► AuthInfo ─► judged by store::auth
//!  name, password ─► Passwords (threads of their own) ─► the log ─► a token, known to all members
//! ```
//!
//! *Invariants.*
//! 1. A token wins over a certificate, and an invalid token is an error.
//! 2. No password, token or secret is in a line of the log, nor stored longer than its request; of
//!    passwords that were checked a digest is stored, under a key of this process.
//!
//! *Absent.* What a user may do: [`store::auth`]. What a request needs: `node::requests::plan`.
//!
//! *Contract.* `AuthInfoFromCtx` and `Authenticate` of `server/etcdserver` of etcd v3.7.

mod caller;
mod login;
mod passwords;
mod signed;
mod throttle;

use std::sync::Arc;

use bytes::Bytes;
use config::Config;
use net::RemoteAddress;
use node::requests::{Code, Rejected};
use store::auth::Identity;
use telemetry::log;

use crate::core::Core;
use passwords::Passwords;
use signed::Signed;

pub(crate) use caller::{Caller, Origin};
pub(crate) use passwords::random;
pub(crate) use throttle::Throttle;

/// The kind of tokens.
enum Tokens {
    /// Words that every member knows.
    Simple,
    Signed(Arc<Signed>),
    /// There are none.
    None,
}

/// Finds the user of a call.
pub(crate) struct Authenticator {
    tokens: Tokens,
    /// The name of a client's certificate is a user's.
    takes_certificates: bool,
    passwords: Passwords,
    /// Limits the log lines of refusals.
    log_throttle: Throttle,
}

/// The user of a call.
#[derive(Debug, Clone, Default)]
pub(crate) struct AuthInfo {
    pub(crate) user: Arc<str>,
    /// Of users and roles; 0 without a user.
    pub(crate) revision: u64,
    /// The revision is in the token, and not only known here.
    pub(crate) is_signed: bool,
}

impl AuthInfo {
    pub(crate) fn identity(&self) -> Identity<'_> {
        Identity { user: &self.user, revision: self.revision }
    }
}

impl Authenticator {
    /// By the flags. Reads the keys of signed tokens.
    pub(crate) fn new(config: &Config) -> Result<Self, String> {
        let (kind, options) = config.auth_token.split_once(',').unwrap_or((&config.auth_token, ""));
        let tokens = match kind {
            "simple" => {
                log::warn("simple token is not cryptographically signed").emit();
                Tokens::Simple
            }
            "jwt" => Tokens::Signed(Signed::start(options)?),
            _ => Tokens::None,
        };
        Ok(Self {
            tokens,
            takes_certificates: config.client_tls.client_cert_auth,
            passwords: Passwords::start(config.bcrypt_cost)?,
            log_throttle: Throttle::default(),
        })
    }

    /// Whether the name of a client's certificate is a user's.
    pub(crate) fn takes_certificates(&self) -> bool {
        self.takes_certificates
    }

    /// What is to be stored of a password, for users that are not those of v3.
    pub(crate) async fn hash_password(&self, clear: String) -> Result<String, Rejected> {
        let hashed = self.passwords.hash(clear).await?;
        Ok(String::from_utf8_lossy(&hashed).into_owned())
    }

    /// Whether a password is the one that is stored.
    pub(crate) async fn is_password(&self, clear: String, stored: Bytes) -> bool {
        self.passwords.check(clear, stored).await.unwrap_or(false)
    }

    /// Logs a refusal, at most once a minute for each.
    fn log_throttled(&self, line: log::Line, what: &str) {
        if self.log_throttle.is_due(what) {
            line.emit();
        }
    }
}

impl Authenticator {
    /// Finds the user of a call; none when it has no credentials.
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
        self.log_throttled(log::warn("invalid auth token").text("remote-addr", address), &host);
        Err(Rejected::InvalidAuthToken)
    }

    /// The user of a call by this member's state; `None` for an unknown token.
    pub(crate) fn known(&self, core: &Core, caller: &Caller) -> Option<AuthInfo> {
        let here = |user: Arc<str>| {
            let revision = core.store.auth().read(store::auth::Auth::revision);
            AuthInfo { user, revision, is_signed: false }
        };
        if let Some(user) = caller.admitted_user() {
            return Some(here(Arc::clone(user)));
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

    /// The name of the caller's user, for the audit log and for limits; empty for none.
    pub(crate) fn known_user(&self, core: &Core, caller: &Caller) -> Arc<str> {
        let auth_info = core.store.auth().is_enabled().then(|| self.known(core, caller)).flatten();
        auth_info.map(|auth_info| auth_info.user).unwrap_or_default()
    }

    /// Whether a simple token may be one of an entry that is not applied here yet.
    fn may_be_unapplied(&self, core: &Core, token: &str) -> bool {
        let index = token.split_once('.').and_then(|(_, index)| index.parse::<u64>().ok());
        index.is_some_and(|index| index >= core.member.status().applied.get())
    }

    /// Logs that a user has no permission.
    pub(crate) fn log_refusal(&self, auth_info: &AuthInfo, need: &str, error: &Rejected) {
        // One line for each right, not for each key.
        let what = format!("{} {}", auth_info.user, need.split(' ').next().unwrap_or_default());
        let line = log::warn("request refused")
            .field("user-name", &*auth_info.user)
            .field("needs", need)
            .text("error", error);
        self.log_throttled(line, &what);
    }
}

/// A reason that etcd passes on without a code.
fn unknown(text: impl Into<String>) -> Rejected {
    Rejected::Other(Code::Unknown, text.into())
}
