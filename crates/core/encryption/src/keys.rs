//! Public and secret X25519 keys, and their text form.

use std::fmt;
use std::str::FromStr;

use age::secrecy::ExposeSecret as _;
use age::x25519;
use aws_lc_rs::agreement::{self, PrivateKey, UnparsedPublicKey, X25519};

const RECIPIENT_PREFIX: &str = "age1";
const IDENTITY_PREFIX: &str = "age-secret-key-";

/// The length of a public key's text.
const RECIPIENT_CHARACTERS: usize = 62;

/// A public key, to which data is encrypted. Its text starts with `age1`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recipient(pub(crate) x25519::Recipient);

/// A secret key, which decrypts data. Its text starts with `AGE-SECRET-KEY-1`.
#[derive(Clone)]
pub struct Identity(pub(crate) x25519::Identity);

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
        Self(x25519::Identity::generate())
    }

    /// The public key that belongs to this key.
    pub fn recipient(&self) -> Recipient {
        Recipient(self.0.to_public())
    }

    /// The text of the secret key.
    pub fn expose(&self) -> String {
        self.0.to_string().expose_secret().to_owned()
    }
}

impl FromStr for Recipient {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let text = normalize(text)?;
        if !text.starts_with(RECIPIENT_PREFIX) {
            let is_secret = text.starts_with(IDENTITY_PREFIX);
            return Err(if is_secret { Problem::SecretKey } else { Problem::NotRecipient }.into());
        }
        let key = decode(&text)?;
        check_strength(&text).ok_or(Problem::WeakKey)?;
        Ok(Self(key))
    }
}

impl FromStr for Identity {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let text = normalize(text)?;
        if !text.starts_with(IDENTITY_PREFIX) {
            let is_public = text.starts_with(RECIPIENT_PREFIX);
            return Err(if is_public { Problem::PublicKey } else { Problem::NotIdentity }.into());
        }
        Ok(Self(decode(&text.to_ascii_uppercase())?))
    }
}

/// Returns a key's text in lower case, unless its first characters show an unsupported kind.
fn normalize(text: &str) -> Result<String, Problem> {
    let text = text.trim().to_ascii_lowercase();
    let word = text.split([' ', '\t', ',']).next().unwrap_or_default();
    let starts = |prefixes: &[&str]| prefixes.iter().any(|prefix| text.starts_with(prefix));
    // A plugin's key is `age1NAME1...`. In a text of the usual length, a second `1` is a typo.
    let names_plugin = word.strip_prefix(RECIPIENT_PREFIX).is_some_and(|rest| rest.contains('1'))
        && word.len() != RECIPIENT_CHARACTERS;
    if starts(&["age1pq1", "age-secret-key-pq-"]) {
        Err(Problem::PostQuantum)
    } else if names_plugin || starts(&["age-plugin-"]) {
        Err(Problem::Plugin)
    } else if starts(&["ssh-", "ecdsa-", "sk-", "-----begin openssh", "-----begin rsa"]) {
        Err(Problem::Ssh)
    } else if starts(&["age-encryption.org/", "-----begin age encrypted"]) {
        Err(Problem::Encrypted)
    } else {
        Ok(text)
    }
}

fn decode<K: FromStr>(text: &str) -> Result<K, Problem> {
    let has_more = text.contains(|c: char| c.is_whitespace() || c == ',');
    text.parse().map_err(|_| if has_more { Problem::ExtraText } else { Problem::Mistyped })
}

/// Fails for a point of low order, on which the library panics, and for a key with the top bit set,
/// whose data no secret key could decrypt.
fn check_strength(recipient: &str) -> Option<()> {
    let (_, point) = bech32::decode(recipient).ok().filter(|(_, it)| it.last() < Some(&0x80))?;
    let secret = PrivateKey::from_private_key(&X25519, &[1; 32]).ok()?;
    agreement::agree(&secret, UnparsedPublicKey::new(&X25519, point), (), |_| Ok(())).ok()
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity(for {})", self.recipient())
    }
}
