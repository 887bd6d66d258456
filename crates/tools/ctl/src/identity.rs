//! Determines the user as whom a command acts.
//!
//! *Invariants.* A command with `--user` acts as that user, as nobody, or not at all.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rpc::{Credentials, TlsOptions};

/// The name by which a cluster knows the caller: that of the login, the one in a JSON Web Token, or
/// that of the client certificate. Nothing is verified here.
pub fn user_name(credentials: Option<&Credentials>, tls: &TlsOptions) -> Option<String> {
    match credentials {
        Some(Credentials::Password { user, .. }) => Some(user.clone()),
        Some(Credentials::Token(token)) => token_user(token),
        None => net::tls::user_names(&tls.cert).into_iter().next(),
    }
}

/// The user in a JSON Web Token.
pub(crate) fn token_user(token: &str) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    Some(claims.get("username")?.as_str()?.to_owned())
}

/// The credentials to log in with. Like etcdctl, a command skips the login if the password is
/// empty, unless it could then act as another user, whom its certificate names.
pub fn login_of(credentials: Option<Credentials>, tls: &TlsOptions) -> Option<Credentials> {
    credentials.filter(|credentials| match credentials {
        Credentials::Password { user, password, .. } if !user.is_empty() && password.is_empty() => {
            net::tls::user_names(&tls.cert).iter().any(|name| name != user)
        }
        other => other.is_complete(),
    })
}
