//! Signed tokens (JWT): parses the options of `--auth-token=jwt,…`, and reloads the keys when their
//! files change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::parse_duration;
use jwt::{Claims, Error, Keys, Method};
use node::requests::authorization::Principal;
use parking_lot::RwLock;

use crate::resources::periodic;
use crate::settings::start_error::StartError;

/// Why the keys of `--auth-token` cannot be used.
#[derive(Debug, thiserror::Error)]
enum KeyError {
    #[error("{}: {}", .0, base::go::error_text(.1))]
    Unreadable(String, std::io::Error),
    #[error("{0}: {1}")]
    Invalid(String, Error),
    #[error("{0}")]
    Missing(Error),
}

/// The default TTL of a token.
const TTL_DEFAULT: Duration = Duration::from_secs(300);

/// How often the key files are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of verified tokens that are cached to avoid checking their signature again.
const VERIFIED_MAX: usize = 65_536;

/// The length of the longest token that is cached.
const VERIFIED_BYTES_MAX: usize = 16 * 1024;

/// The options of `--auth-token=jwt,…`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Options {
    method: Method,
    public: String,
    private: String,
    ttl: Duration,
    /// The names of the options that have no effect.
    unknown: Vec<String>,
}

impl Options {
    /// Parses `name=value,…`. As in etcd, unknown names only cause a warning.
    fn parse(text: &str) -> Result<Self, StartError> {
        let refuse = |why: String| {
            StartError::Config(format!("--auth-token: auth: invalid auth options: {why}"))
        };
        let mut given = BTreeMap::new();
        for option in text.split(',').filter(|_| !text.is_empty()) {
            let pair = option.split_once('=').filter(|(_, value)| !value.contains('='));
            let (name, value) = pair
                .ok_or_else(|| refuse(format!("invalid option {option:?}; expected name=value")))?;
            if given.insert(name.trim(), value.trim()).is_some() {
                return Err(refuse(format!("{name} is given twice")));
            }
        }
        let mut take = |name: &str| given.remove(name).unwrap_or_default().to_owned();
        let (method, public, private) = (take("sign-method"), take("pub-key"), take("priv-key"));
        let ttl = match &*take("ttl") {
            "" => TTL_DEFAULT,
            text => parse_duration(text).map_err(|why| refuse(format!("ttl: {why}")))?,
        };
        let unknown = given.into_keys().map(str::to_owned).collect();
        let found = Method::find(&method);
        let expected = "expected HS, RS, PS or ES followed by 256, 384 or 512, or EdDSA";
        let method =
            found.ok_or_else(|| refuse(format!("unknown sign-method {method:?}; {expected}")))?;
        Ok(Self { method, public, private, ttl, unknown })
    }

    fn warn_of_skipped_blocks(&self) {
        for path in [&self.public, &self.private] {
            if let Some(skipped) = net::tls::pem::first_skipped(path) {
                let line = logging::warn("skipped blocks of a PEM file");
                line.field("file", path).text("error", &skipped).emit();
            }
        }
    }

    fn read_at_start(&self) -> Result<Keys, StartError> {
        self.read().map_err(|why| StartError::Config(format!("--auth-token: {why}")))
    }

    fn read(&self) -> Result<Keys, KeyError> {
        let read = |path: &str| match path {
            "" => Ok(Vec::new()),
            path => platform::file::read(path, periodic::FILE_BYTES_MAX)
                .map_err(|error| KeyError::Unreadable(path.to_owned(), error)),
        };
        let (public, private) = (read(&self.public)?, read(&self.private)?);
        Keys::read(self.method, &public, &private).map_err(|error| {
            let file = if matches!(error, Error::Key("public") | Error::ShortKey("public", _)) {
                &self.public
            } else {
                &self.private
            };
            if file.is_empty() {
                KeyError::Missing(error)
            } else {
                KeyError::Invalid(file.clone(), error)
            }
        })
    }
}

/// Checks the value of `--auth-token`, and the keys that it names, as a starting member does.
pub(crate) fn check_auth_token(value: &str) -> Result<(), String> {
    match value.split_once(',').unwrap_or((value, "")) {
        ("jwt", options) => Options::parse(options)
            .and_then(|it| it.read_at_start())
            .map(drop)
            .map_err(|error| error.to_string()),
        _ => Ok(()),
    }
}

/// A cache of verified tokens, each with its principal and its expiry.
type Verified = BTreeMap<Box<str>, (Principal, Option<u64>)>;

/// Signs and checks tokens.
pub(super) struct Signed {
    options: Options,
    keys: RwLock<Arc<Keys>>,
    /// The cache of verified tokens. It is cleared when the keys change.
    verified: RwLock<Verified>,
}

impl Signed {
    /// Reads the keys, and starts a task that reloads them when their files change.
    pub(super) fn start(options: &str) -> Result<Arc<Self>, StartError> {
        let options = Options::parse(options)?;
        if !options.unknown.is_empty() {
            logging::warn("unknown JWT options").texts("keys", &options.unknown).emit();
        }
        options.warn_of_skipped_blocks();
        let keys = options.read_at_start()?;
        let keys = RwLock::new(Arc::new(keys));
        let paths = vec![options.public.clone(), options.private.clone()];
        let signed = Arc::new(Self { options, keys, verified: RwLock::default() });
        periodic::on_file_change(&signed, paths, CHECK_INTERVAL, Self::reload);
        Ok(signed)
    }

    pub(super) fn public_key(&self) -> Option<Vec<u8>> {
        self.keys.read().public().map(<[u8]>::to_vec)
    }

    pub(super) fn sign(&self, user: &str, revision: u64, now: u64) -> Result<String, Error> {
        let expires = Some(now + self.options.ttl.as_secs());
        let keys = Arc::clone(&self.keys.read());
        keys.sign(&Claims { user: user.to_owned(), revision, expires })
    }

    /// Why a token is invalid in itself, for the log.
    pub(super) fn error_of(&self, token: &str, now: u64) -> Option<Error> {
        if let Some((_, expires)) = self.verified.read().get(token) {
            return expires.filter(|at| *at <= now).map(|_| Error::Expired);
        }
        let keys = Arc::clone(&self.keys.read());
        keys.check(token, now).err()
    }

    /// Verifies a token's signature and expiry.
    pub(super) fn check(&self, token: &str, now: u64) -> Principal {
        if let Some((principal, expires)) = self.verified.read().get(token) {
            let is_valid = expires.is_none_or(|at| now < at);
            return if is_valid { principal.clone() } else { Principal::Invalid };
        }
        let keys = Arc::clone(&self.keys.read());
        let Ok(claims) = keys.check(token, now) else { return Principal::Invalid };
        let principal = Principal::Signed(claims.user.into(), claims.revision);
        if token.len() > VERIFIED_BYTES_MAX {
            return principal;
        }
        let mut verified = self.verified.write();
        if verified.len() >= VERIFIED_MAX {
            // Waiting for tokens to expire could leave the cache full forever. The tokens that are
            // still in use return after one more check of their signatures.
            verified.clear();
        }
        // Cache the token only if the keys were not replaced during the check.
        if Arc::ptr_eq(&keys, &self.keys.read()) {
            verified.insert(token.into(), (principal.clone(), claims.expires));
        }
        principal
    }

    /// Reads the key files again. If the new keys are invalid, the old keys stay in use.
    fn reload(&self) {
        let files = [&self.options.public, &self.options.private].map(String::as_str);
        self.options.warn_of_skipped_blocks();
        match self.options.read() {
            Ok(keys) => {
                self.adopt(keys);
                logging::info("read the keys of tokens again").texts("files", &files).emit();
            }
            Err(why) => logging::warn("failed to reload the JWT keys; keeping the previous keys")
                .texts("files", &files)
                .text("error", &why)
                .emit(),
        }
    }

    fn adopt(&self, keys: Keys) {
        let mut verified = self.verified.write();
        *self.keys.write() = Arc::new(keys);
        verified.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn an_endless_key_file_is_refused() {
        let error = check_auth_token("jwt,sign-method=HS256,priv-key=/dev/zero").unwrap_err();
        assert!(error.contains("/dev/zero: the file is larger than the limit"), "{error}");
    }

    #[test]
    fn options_are_read_as_etcd_reads_them() {
        let given = Options::parse("priv-key=a.pem,sign-method=RS256,ttl=10m").unwrap();
        let ttl = Duration::from_secs(600);
        let private = "a.pem".to_owned();
        let (public, unknown) = Default::default();
        assert_eq!(given, Options { method: Method::Rs256, public, private, ttl, unknown });
        assert_eq!(Options::parse("sign-method=EdDSA,other=1").unwrap().ttl, TTL_DEFAULT);
        for (text, part) in [
            ("", "unknown sign-method \"\"; expected"),
            ("sign-method=none", "unknown sign-method \"none\"; expected"),
            ("sign-method", "invalid option \"sign-method\"; expected name=value"),
            ("sign-method=a=b", "invalid option \"sign-method=a=b\"; expected name=value"),
            ("ttl=1s,ttl=2s", "ttl is given twice"),
            ("sign-method=HS256,ttl=x", "ttl: "),
        ] {
            let why = Options::parse(text).unwrap_err().to_string();
            assert!(why.contains(part), "{why}");
        }
    }

    #[tokio::test]
    async fn a_token_is_valid_until_it_expires_or_the_keys_change() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        fs::write(&path, "one").unwrap();
        let options = format!("sign-method=HS256,ttl=10s,priv-key={}", path.display());
        let signed = Signed::start(&options).unwrap();
        let token = signed.sign("ann", 3, 100).unwrap();
        for _ in 0..2 {
            assert_eq!(signed.check(&token, 109), Principal::Signed("ann".into(), 3));
            assert_eq!(signed.check(&token, 110), Principal::Invalid);
        }
        signed.adopt(Keys::read(Method::Hs256, &[], b"two").unwrap());
        assert_eq!(signed.check(&token, 100), Principal::Invalid);
        let missing =
            Signed::start("sign-method=RS256,priv-key=/nowhere").err().unwrap().to_string();
        assert_eq!(missing, "--auth-token: /nowhere: no such file or directory");
    }

    #[test]
    fn a_cache_full_of_valid_tokens_admits_a_new_token() {
        let entry = |number: usize| (number.to_string().into(), (Principal::Anonymous, None));
        let signed = Signed {
            options: Options::parse("sign-method=HS256").unwrap(),
            keys: RwLock::new(Arc::new(Keys::read(Method::Hs256, &[], b"one").unwrap())),
            verified: RwLock::new((0..VERIFIED_MAX).map(entry).collect()),
        };
        let token = signed.sign("bob", 1, 100).unwrap();
        assert_eq!(signed.check(&token, 100), Principal::Signed("bob".into(), 1));
        let verified = signed.verified.read();
        assert!(verified.contains_key(token.as_str()) && verified.len() < VERIFIED_MAX);
    }
}
