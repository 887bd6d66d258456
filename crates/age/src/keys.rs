//! Public and secret X25519 keys, and their text form.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::agreement::{self, PrivateKey, UnparsedPublicKey, X25519};
use bech32::primitives::decode::CheckedHrpstring;
use bech32::{Bech32, Hrp};

/// A public key, a secret key or a shared secret.
pub(crate) type KeyBytes = [u8; 32];

const RECIPIENT_PREFIX: Hrp = Hrp::parse_unchecked("age");
const IDENTITY_PREFIX: Hrp = Hrp::parse_unchecked("age-secret-key-");

/// The length of a public key's text.
const RECIPIENT_CHARACTERS: usize = 62;

/// A public key, to which data is encrypted. Its text starts with `age1`.
#[derive(Clone, PartialEq, Eq)]
pub struct Recipient(pub(crate) KeyBytes);

/// A secret key, which decrypts data. Its text starts with `AGE-SECRET-KEY-1`.
#[derive(Clone)]
pub struct Identity {
    secret: KeyBytes,
    recipient: Recipient,
}

/// Why a key or a file of keys cannot be used. The text never repeats the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{}{problem}", line.map(|number| format!("line {number}: ")).unwrap_or_default())]
pub struct KeyError {
    pub(crate) line: Option<usize>,
    pub(crate) problem: Problem,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    #[error("not an age public key; use the key that `age-keygen` prints, which starts with age1")]
    NotRecipient,
    #[error(
        "not an age secret key; use the file that `age-keygen` wrote, with a line that starts \
         with AGE-SECRET-KEY-1"
    )]
    NotIdentity,
    #[error("the key is incomplete or mistyped; copy it again")]
    Mistyped,
    #[error("more text follows the key; write one key per line, and start comments with #")]
    ExtraText,
    #[error(
        "this is a secret key, but encryption needs only the public key; keep the secret key \
         elsewhere, and use the output of `age-keygen -y FILE`"
    )]
    SecretKey,
    #[error(
        "this is a public key, but decryption needs the secret key; use the file that \
         `age-keygen` wrote"
    )]
    PublicKey,
    #[error("the public key is not safe or not valid for X25519; create one with `age-keygen`")]
    WeakKey,
    #[error("SSH keys are not supported; create a key with `age-keygen`")]
    Ssh,
    #[error("keys of age plugins are not supported; create a key with `age-keygen`")]
    Plugin,
    #[error("post-quantum keys are not supported; create a key with `age-keygen` without -pq")]
    PostQuantum,
    #[error(
        "the file is protected by a passphrase or another key; decrypt it first with \
         `age --decrypt FILE`"
    )]
    Encrypted,
    #[error("the file is UTF-16 or binary; save it as UTF-8 text")]
    Utf16,
    #[error("the file has no public key; add a line that starts with age1")]
    NoRecipient,
    #[error("the file has no secret key; add a line that starts with AGE-SECRET-KEY-1")]
    NoIdentity,
}

impl From<Problem> for KeyError {
    fn from(problem: Problem) -> Self {
        Self { line: None, problem }
    }
}

impl Identity {
    /// Creates a random key.
    pub fn generate() -> Self {
        Self::from_secret(random())
    }

    /// The public key that belongs to this key.
    pub fn recipient(&self) -> Recipient {
        self.recipient.clone()
    }

    /// The text of the secret key.
    pub fn expose(&self) -> String {
        bech32::encode_upper::<Bech32>(IDENTITY_PREFIX, &self.secret).expect("a key is short")
    }

    fn from_secret(secret: KeyBytes) -> Self {
        let public = private_key(&secret).compute_public_key().expect("every key has a public key");
        let public = public.as_ref().try_into().expect("a public key has 32 bytes");
        Self { secret, recipient: Recipient(public) }
    }

    /// Computes the shared secret. Returns `None` if `public` is a point of low order.
    pub(crate) fn agree(&self, public: &KeyBytes) -> Option<KeyBytes> {
        agree(&self.secret, public)
    }
}

fn private_key(secret: &KeyBytes) -> PrivateKey {
    PrivateKey::from_private_key(&X25519, secret).expect("any 32 bytes are an X25519 key")
}

fn agree(secret: &KeyBytes, public: &KeyBytes) -> Option<KeyBytes> {
    let public = UnparsedPublicKey::new(&X25519, public);
    // The library rejects a shared secret of all zeros, which a point of low order produces.
    agreement::agree(&private_key(secret), public, (), |shared| shared.try_into().map_err(drop))
        .ok()
}

/// Returns random bytes from the system.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("AWS-LC aborts instead of returning no random bytes");
    bytes
}

impl FromStr for Recipient {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let bytes = match Kind::of(text.trim()) {
            Kind::Recipient => decode(text.trim(), RECIPIENT_PREFIX)?,
            Kind::Identity => Err(Problem::SecretKey)?,
            Kind::Unsupported(problem) => Err(problem)?,
            Kind::Unknown => Err(Problem::NotRecipient)?,
        };
        // No secret key has a public key with the top bit set, so nothing could decrypt the data.
        if bytes[31] >= 0x80 || agree(&[1; 32], &bytes).is_none() {
            return Err(Problem::WeakKey.into());
        }
        Ok(Self(bytes))
    }
}

impl FromStr for Identity {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        match Kind::of(text.trim()) {
            Kind::Identity => Ok(Self::from_secret(decode(text.trim(), IDENTITY_PREFIX)?)),
            Kind::Recipient => Err(Problem::PublicKey.into()),
            Kind::Unsupported(problem) => Err(problem.into()),
            Kind::Unknown => Err(Problem::NotIdentity.into()),
        }
    }
}

/// What a text claims to be, by its first characters.
enum Kind {
    Recipient,
    Identity,
    Unsupported(Problem),
    Unknown,
}

impl Kind {
    fn of(text: &str) -> Self {
        let text = text.to_ascii_lowercase();
        let word = text.split([' ', '\t', ',']).next().unwrap_or_default();
        let starts = |prefixes: &[&str]| prefixes.iter().any(|prefix| text.starts_with(prefix));
        // A plugin's key is `age1NAME1...`. In a text of the usual length, a second `1` is a typo.
        let names_plugin = word.strip_prefix("age1").is_some_and(|rest| rest.contains('1'))
            && word.len() != RECIPIENT_CHARACTERS;
        if starts(&["age1pq1", "age-secret-key-pq-"]) {
            Self::Unsupported(Problem::PostQuantum)
        } else if names_plugin || starts(&["age-plugin-"]) {
            Self::Unsupported(Problem::Plugin)
        } else if starts(&["ssh-", "ecdsa-", "sk-", "-----begin openssh", "-----begin rsa"]) {
            Self::Unsupported(Problem::Ssh)
        } else if starts(&["age-encryption.org/", "-----begin age encrypted"]) {
            Self::Unsupported(Problem::Encrypted)
        } else if starts(&["age1"]) {
            Self::Recipient
        } else if starts(&["age-secret-key-"]) {
            Self::Identity
        } else {
            Self::Unknown
        }
    }
}

fn decode(text: &str, prefix: Hrp) -> Result<KeyBytes, Problem> {
    if text.contains(|c: char| c.is_whitespace() || c == ',') {
        return Err(Problem::ExtraText);
    }
    let checked = CheckedHrpstring::new::<Bech32>(text).map_err(|_| Problem::Mistyped)?;
    if checked.hrp() != prefix || checked.validate_segwit_padding().is_err() {
        return Err(Problem::Mistyped);
    }
    checked.byte_iter().collect::<Vec<u8>>().try_into().map_err(|_| Problem::Mistyped)
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        bech32::encode_lower_to_fmt::<Bech32, _>(f, RECIPIENT_PREFIX, &self.0)
            .map_err(|_| fmt::Error)
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Recipient({self})")
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity(for {})", self.recipient)
    }
}
