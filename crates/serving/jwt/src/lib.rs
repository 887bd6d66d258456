//! Signs and verifies JSON Web Tokens, compatibly with etcd.
//!
//! ```text
//!  options ─► Options ─► Keys ─┬─ sign(Claims) ─► header.claims.signature
//!                              └─ check(token) ─► Claims, or why not
//! ```
//!
//! *Invariants.* A token is valid only if it is signed with the configured algorithm: neither
//! `none` nor a shared secret can stand in for a key pair.
//!
//! *Absent.* Files and clocks: the caller passes the time and the contents of key files. Claims
//! that etcd ignores are ignored.
//!
//! *Contract.* `server/auth/jwt.go` of etcd v3.7, and `golang-jwt` v5 under it.

#[cfg(test)]
mod fuzz;
mod keys;
mod method;
mod rsa;

use std::collections::BTreeMap;
use std::ffi::CString;

use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use thiserror::Error;

pub use keys::Keys;
pub use method::Method;

/// The maximum length of a token. Longer tokens are rejected without parsing.
pub const TOKEN_BYTES_MAX: usize = 1 << 20;

/// The claims of a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    /// The name of the user.
    pub user: String,
    /// The revision of users and roles when the token was issued.
    pub revision: u64,
    /// When the token expires, in Unix seconds; `None` if it never does.
    pub expires: Option<u64>,
}

/// Why a token is invalid, or cannot be signed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Error {
    /// No key was given.
    #[error("auth: missing key data")]
    MissingKey,
    /// A key cannot be used.
    #[error("the {0} key is not valid for this sign-method")]
    Key(&'static str),
    /// An RSA key, public or private, has too few bits.
    #[error("the {0} key has {1} bits, and at least {min} are needed", min = rsa::BITS_MIN)]
    ShortKey(&'static str, u64),
    /// The public and the private key do not match.
    #[error("auth: public and private keys don't match")]
    Mismatch,
    /// Signing needs the private key, but only the public key was given.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    /// The text is not a JSON Web Token.
    #[error("token is malformed")]
    Malformed,
    /// The token was signed with another key or algorithm.
    #[error("token signature is invalid")]
    Signature,
    /// The token has expired, or is not valid yet.
    #[error("token is expired")]
    Expired,
    /// The token lacks a claim that etcd requires.
    #[error("token has no user or revision")]
    Claims,
}

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireNone),
);

/// Parses the header or the claims. Go accepts unpaired surrogates and deep nesting, which
/// `serde_json` only skips. So names are read as bytes, and such a value becomes null.
fn read_part(part: &str) -> Result<Map<String, Value>, Error> {
    let bytes = BASE64.decode(part).map_err(|_| Error::Malformed)?;
    let text = String::from_utf8_lossy(&bytes);
    let fields: BTreeMap<CString, &RawValue> =
        serde_json::from_str(&text).map_err(|_| Error::Malformed)?;
    let parse = |(name, raw): (CString, &RawValue)| {
        let skipped = || raw.get().starts_with(['"', '[', '{']).then_some(Value::Null);
        let value = serde_json::from_str(raw.get()).ok().or_else(skipped);
        Ok((name.to_string_lossy().into_owned(), value.ok_or(Error::Malformed)?))
    };
    fields.into_iter().map(parse).collect()
}

/// The time in a claim, in whole seconds. As in Go, 0 means none, and a number that does not fit a
/// signed 64-bit integer is in the past.
fn seconds(claims: &Map<String, Value>, name: &str) -> Result<Option<u64>, Error> {
    let Some(value) = claims.get(name) else { return Ok(None) };
    let at = value.as_f64().ok_or(Error::Claims)?;
    Ok((at != 0.0).then_some(if at < i64::MAX as f64 { at as u64 } else { 0 }))
}

impl Keys {
    /// Creates a signed token.
    pub fn sign(&self, claims: &Claims) -> Result<String, Error> {
        let header = format!("{{\"alg\":\"{}\",\"typ\":\"JWT\"}}", self.method().name());
        let mut body = Map::new();
        if let Some(expires) = claims.expires {
            body.insert("exp".to_owned(), expires.into());
        }
        body.insert("revision".to_owned(), claims.revision.into());
        body.insert("username".to_owned(), claims.user.as_str().into());
        let body = Value::Object(body).to_string();
        let signed = format!("{}.{}", BASE64.encode(header), BASE64.encode(body));
        let signature = self.signature(signed.as_bytes())?;
        Ok(format!("{signed}.{}", BASE64.encode(signature)))
    }

    /// Verifies a token at the time `now`, in Unix seconds, and returns its claims.
    pub fn check(&self, token: &str, now: u64) -> Result<Claims, Error> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Error::Malformed);
        }
        let (signed, signature) = token.rsplit_once('.').ok_or(Error::Malformed)?;
        let (header, body) = signed.split_once('.').ok_or(Error::Malformed)?;
        if body.contains('.') {
            return Err(Error::Malformed);
        }
        let (header, claims) = (read_part(header)?, read_part(body)?);
        if header.get("alg").and_then(Value::as_str) != Some(self.method().name()) {
            return Err(Error::Signature);
        }
        let signature = BASE64.decode(signature).map_err(|_| Error::Malformed)?;
        if !self.is_by_us(signed.as_bytes(), &signature) {
            return Err(Error::Signature);
        }
        let (expires, begins) = (seconds(&claims, "exp")?, seconds(&claims, "nbf")?);
        if expires.is_some_and(|at| at <= now) || begins.is_some_and(|at| now < at) {
            return Err(Error::Expired);
        }
        let user = claims.get("username").and_then(Value::as_str).ok_or(Error::Claims)?;
        let revision = claims.get("revision").and_then(Value::as_f64).ok_or(Error::Claims)?;
        // Go converts the JSON number to an unsigned integer in the same way.
        let revision =
            if revision < 0.0 { (revision as i64).cast_unsigned() } else { revision as u64 };
        Ok(Claims { user: user.to_owned(), revision, expires })
    }
}

#[cfg(test)]
mod tests;
