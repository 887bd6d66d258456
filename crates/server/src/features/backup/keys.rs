//! Reads the keys that the backup flags name.
//!
//! *Invariants.* An error never repeats a key, and a flag that names no key is an error, so that
//! nothing is uploaded unencrypted by mistake.

use std::time::{Duration, Instant};

use encryption::{Identity, Recipient};

/// Why the keys of a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    #[error("--backup-encrypt-to: {0}")]
    Recipient(String),
    #[error(
        "--backup-encrypt-to: the value is empty; pass a public key from age-keygen, or remove \
         the setting for a backup without encryption"
    )]
    NoRecipient,
    #[error("--backup-identity-file: {0}")]
    Identity(String),
    #[error(
        "verifying an encrypted backup needs the name of a file with a secret key in \
         --backup-identity-file; or run `quorate backup verify` on another machine"
    )]
    NoIdentity,
}

/// How often key files are read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Reads the files that a flag names again and again. While they are unusable, the previous keys
/// stay in use, as with TLS, and the log has a warning.
pub(super) struct Reloader {
    /// `None` if the flag names a pipe, which can be read only once.
    due: Option<Instant>,
    error: Option<String>,
}

impl Reloader {
    pub(super) fn new(flag: &str) -> Self {
        let is_pipe = |item: &str| std::fs::metadata(item.trim()).is_ok_and(|it| !it.is_file());
        Self { due: (!flag.split(',').any(is_pipe)).then(Instant::now), error: None }
    }

    /// Returns the keys, if reading them was due and has succeeded.
    pub(super) fn poll<K>(&mut self, read: impl FnOnce() -> Result<K, KeyError>) -> Option<K> {
        let now = Instant::now();
        *self.due.as_mut().filter(|due| **due <= now)? = now + RELOAD_INTERVAL;
        let result = read();
        let earlier =
            std::mem::replace(&mut self.error, result.as_ref().err().map(KeyError::to_string));
        if let Some(error) = self.error.as_ref().filter(|_| self.error != earlier) {
            logging::warn("backup: cannot reload a key file; the previous keys stay in use")
                .field("error", error)
                .emit();
        }
        result.ok()
    }
}

/// Parses `--backup-encrypt-to`: public keys and files with public keys, separated by commas.
pub(super) fn recipients(flag: Option<&str>) -> Result<Vec<Recipient>, KeyError> {
    let Some(flag) = flag else { return Ok(Vec::new()) };
    let mut recipients = Vec::new();
    for item in flag.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let is_key = item.contains("AGE-") || item.starts_with("ssh-") || item.contains('\n');
        let found = if is_key || item.starts_with("age1") && !item.contains(['.', '/']) {
            encryption::parse_recipients(item).map_err(|error| error.to_string())
        } else {
            encryption::read_key_file(item, encryption::parse_recipients)
        };
        recipients.extend(found.map_err(KeyError::Recipient)?);
    }
    if recipients.is_empty() {
        return Err(KeyError::NoRecipient);
    }
    Ok(recipients)
}

/// Reads `--backup-identity-file`, which is needed if the backup is encrypted to `recipients`.
pub(crate) fn identities(path: &str, recipients: &[Recipient]) -> Result<Vec<Identity>, KeyError> {
    if path.is_empty() && recipients.is_empty() {
        return Ok(Vec::new());
    }
    if path.is_empty() || path.contains("AGE-SECRET-KEY") {
        return Err(KeyError::NoIdentity);
    }
    encryption::read_key_file(path, encryption::parse_identities).map_err(KeyError::Identity)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_without_a_usable_key_is_an_error_that_hides_the_value() {
        let (identity, file) = (Identity::generate(), tempfile::NamedTempFile::new().unwrap());
        let (public, path) = (identity.recipient(), file.path().to_str().unwrap());
        for flag in
            ["", " ", ",", "age1wrong", "/no/such/file", "/dev/zero", path, &identity.expose()]
        {
            let error = recipients(Some(flag)).unwrap_err().to_string();
            assert!(
                !error.contains(&identity.expose()) && error.starts_with("--backup-encrypt-to")
            );
        }
        std::fs::write(path, format!("# team\r\n{public}\r\n")).unwrap();
        assert_eq!(recipients(Some(&format!("{public}, {path}"))).unwrap().len(), 2);
        assert!(recipients(None).unwrap().is_empty());
    }
}
