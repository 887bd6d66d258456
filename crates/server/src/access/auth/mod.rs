//! Authentication: maps a token or a certificate to a user, and issues tokens for passwords.
//!
//! ```text
//!  connection, metadata ─► Caller ─► verify ─► Principal
//!  name, password ─► Passwords (threads of their own) ─► the log ─► a token, known to all members
//! ```
//!
//! *Invariants.*
//! 1. A token takes precedence over a certificate, and an invalid token is an error.
//! 2. Passwords, tokens and secrets are never logged, and no password outlives its request. The
//!    cache of checked passwords holds only digests, keyed with a secret of this process.
//!
//! *Absent.* Revocation and permissions are decided in [`node::requests::authorization`].
//!
//! *Contract.* `AuthInfoFromCtx` and `Authenticate` of `server/etcdserver` of etcd v3.7.

mod caller;
mod init;
pub(crate) mod lasting;
mod learner;
mod login;
mod passwords;
mod signed;

pub(crate) use signed::check_auth_token;

use std::sync::Arc;

use bytes::Bytes;
use config::{CertificateUser, Config};
use logging::Throttle;
use node::requests::authorization::{Missing, Principal};
use node::requests::{Code, Rejected};
use process::rejection::Fields;
use store::auth::{ROOT, TokenDigest};

use crate::access::rejections;
use crate::settings::start_error::StartError;
use crate::state::core::Core;
use lasting::{InUse, Lasting};
use learner::LearnerLogins;
use passwords::Passwords;
use signed::Signed;

pub(crate) use caller::{CallOrigin, Caller};

/// The token type that `--auth-token` selects.
enum Tokens {
    /// Random strings that are replicated to every member.
    Simple(Arc<Lasting>),
    Signed(Arc<Signed>),
    /// No tokens are issued or accepted.
    None,
}

/// Determines which user makes a call.
pub(crate) struct Authenticator {
    tokens: Tokens,
    /// The field of a client's certificate that names a user, if certificates count.
    certificate_user: Option<CertificateUser>,
    passwords: Passwords,
    learner_logins: LearnerLogins,
    /// Rate-limits the log lines about failures to turn authentication on.
    log_throttle: Throttle,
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
            Tokens::Simple(_) | Tokens::None => None,
        }
    }

    /// What keeps tokens valid, if they are simple tokens.
    pub(crate) fn lasting(&self) -> Option<&Arc<Lasting>> {
        match &self.tokens {
            Tokens::Simple(lasting) => Some(lasting),
            Tokens::Signed(_) | Tokens::None => None,
        }
    }

    /// Counts the simple token of a streaming or waiting call as used, until the result is dropped.
    pub(crate) fn hold(&self, caller: &Caller) -> Option<InUse> {
        Some(self.lasting()?.hold(TokenDigest::of(caller.token()?)))
    }

    /// Asks the other members for a simple token that this member does not know.
    pub(crate) async fn ask_peers(&self, caller: &Caller) {
        if let (Some(lasting), Some(token)) = (self.lasting(), caller.token()) {
            lasting.ask_peers(TokenDigest::of(token)).await;
        }
    }

    /// Builds the authenticator from the flags, and reads the keys for signed tokens.
    pub(crate) fn new(config: &Config) -> Result<Self, StartError> {
        let (kind, options) = config.auth_token.split_once(',').unwrap_or((&config.auth_token, ""));
        let tokens = match kind {
            "simple" => {
                logging::warn("simple token is not cryptographically signed").emit();
                Tokens::Simple(Lasting::new(crate::settings::data_dir::of(config)))
            }
            "jwt" => Tokens::Signed(Signed::start(options)?),
            _ => Tokens::None,
        };
        Ok(Self {
            tokens,
            certificate_user: config.client_tls.client_cert_auth.then_some(config.client_cert_user),
            passwords: Passwords::new(config.bcrypt_cost),
            learner_logins: LearnerLogins::default(),
            log_throttle: Throttle::default(),
        })
    }

    /// The user that the caller's certificate names, if certificates count.
    pub(crate) fn certified_user(&self, caller: &Caller) -> Option<Arc<str>> {
        caller.certificate().filter(|_| self.certificate_user.is_some()).cloned()
    }

    /// Hashes the password of a v2 user for storage.
    pub(crate) async fn hash_password(&self, clear: String) -> Result<String, Rejected> {
        let hashed = self.passwords.hash(clear).await?;
        Ok(String::from_utf8_lossy(&hashed).into_owned())
    }

    /// Whether a password logs in as the user with the stored hash.
    pub(crate) async fn is_password(&self, clear: String, stored: Bytes) -> bool {
        self.passwords.check(clear, stored).await.unwrap_or(false)
    }

    /// Logs a line at most once a minute for each value of `what`.
    fn log_throttled(&self, line: logging::Line, what: &str) {
        if self.log_throttle.is_due(what) {
            line.emit();
        }
    }

    /// Verifies the credentials of a call.
    pub(crate) fn verify(&self, core: &Core, caller: &Caller) -> Principal {
        if caller.origin().is_local() {
            return Principal::named(&core.store, ROOT.into());
        }
        let Some(token) = caller.token() else {
            let name = self.certified_user(caller);
            return name.map(|name| Principal::named(&core.store, name)).unwrap_or_default();
        };
        let applied = || core.member.status().applied;
        match &self.tokens {
            Tokens::Simple(_) => Principal::of_token(&core.store, token, core.now(), &applied),
            Tokens::Signed(signed) => signed.check(token, core.clock.unix_ms() / 1_000),
            Tokens::None => Principal::Invalid,
        }
    }

    /// Logs that a caller has an invalid token, or lacks the permission `need`. `now` is the Unix
    /// time in seconds.
    pub(crate) fn log_denial(
        &self,
        caller: &Caller,
        method: grpc::method::Method,
        user: &str,
        error: &Rejected,
        need: Option<&Missing>,
        now: u64,
    ) {
        if let Some(need) = need {
            let details = |fields: Fields| fields.text("needs", &need.text).text("error", error);
            let cause = rejections::of_denial(method, user, need);
            caller.origin().log(cause, user, details);
        } else if matches!(error, Rejected::InvalidAuthToken | Rejected::AuthOldRevision) {
            let cause = match (&self.tokens, caller.token()) {
                (Tokens::Simple(_), Some(token)) if token.matches('.').count() == 1 => {
                    rejections::UNKNOWN_TOKEN
                }
                (Tokens::Signed(signed), Some(token)) => match signed.error_of(token, now) {
                    Some(jwt::Error::Expired) => rejections::EXPIRED_TOKEN,
                    Some(_) => rejections::FOREIGN_TOKEN,
                    None => rejections::OUTDATED_TOKEN,
                },
                // The user of a certificate was replaced during a call.
                (_, None) => rejections::DENIED,
                (_, Some(_)) => rejections::FOREIGN_TOKEN,
            };
            caller.origin().log(cause, user, |fields| fields.text("error", error));
        }
    }
}

/// An error with the gRPC code `Unknown`, which etcd uses for errors that it does not map.
fn unknown(text: impl Into<String>) -> Rejected {
    Rejected::Other(Code::Unknown, text.into())
}
