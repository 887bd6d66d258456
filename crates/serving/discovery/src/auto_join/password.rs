//! Provides the password of `--auto-join-user`, and decides which client URLs may receive it.
//!
//! *Invariants.* The password travels only over a connection that is as well protected as the
//! connections between members and as this member's own client port. It is never logged.

use base::go::error_text;
use config::{AutoJoin, Config, Tls};
use net::Url;
use rpc::Credentials;

/// How well a connection is protected, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Protection {
    Plain,
    /// TLS with generated certificates, which cannot be verified.
    Encrypted,
    Verified,
}

impl Protection {
    fn of(url: &Url, tls: &Tls) -> Self {
        match url.scheme().is_tls() {
            false => Self::Plain,
            true if tls.auto_tls && tls.cert_file.is_empty() => Self::Encrypted,
            true => Self::Verified,
        }
    }

    fn weakest(urls: &[Url], tls: &Tls) -> Self {
        urls.iter().map(|url| Self::of(url, tls)).min().unwrap_or(Self::Plain)
    }
}

/// The source of the password.
pub(super) struct Password {
    flags: AutoJoin,
    client_tls: Tls,
    required: Protection,
}

impl Password {
    /// Warns of an unusable password file, which would otherwise show only after a disk is lost.
    pub(super) fn new(config: &Config) -> Self {
        let password = Self::of(config);
        if let Err(error) = password.read() {
            logging::warn("--auto-join cannot log in").field("error", &error).emit();
        }
        password
    }

    /// Like [`Self::new`], but reads nothing yet.
    pub(super) fn of(config: &Config) -> Self {
        let clients = Protection::weakest(&config.advertise_client_urls, &config.client_tls);
        let peers = match Protection::weakest(&config.initial_advertise_peer_urls, &config.peer_tls)
        {
            // Members that accept any certificate from each other have no trust to preserve.
            Protection::Encrypted => Protection::Plain,
            protection => protection,
        };
        let (flags, client_tls) = (config.auto_join.clone(), config.client_tls.clone());
        Self { flags, client_tls, required: clients.max(peers) }
    }

    /// Reads the file anew, so that a changed password takes effect without a restart.
    fn read(&self) -> Result<Credentials, String> {
        let (path, user) = (&self.flags.password_file, self.flags.user.clone());
        if path.is_empty() {
            return Ok(Credentials::password(user, self.flags.password.clone()));
        }
        let file = platform::password::Password::read(path).map_err(|error| {
            format!("cannot read --auto-join-password-file {path}: {}", error_text(&error))
        })?;
        Ok(Credentials::Password { user, password: file.shown, literal: file.literal })
    }

    /// The credentials for `url`, or the reason why there are none.
    pub(super) fn credentials(&self, url: &Url) -> Result<Credentials, String> {
        let (user, credentials) = (&self.flags.user, self.read()?);
        if !credentials.is_complete() {
            return Err(format!(
                "authentication is enabled, so --auto-join needs the role root: put the password \
                 of user {user} into --auto-join-password-file, or give that role to the user that \
                 this member's certificate names (quorate-member with `quorate cert`)"
            ));
        }
        if Protection::of(url, &self.client_tls) < self.required {
            return Err("authentication is enabled, but the password is not sent to a client URL \
                        that is less protected than this member's own peer or client URLs; \
                        advertise https client URLs with verifiable certificates"
                .to_owned());
        }
        Ok(credentials)
    }

    /// The user to log in as.
    pub(super) fn user(&self) -> &str {
        &self.flags.user
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_needs_as_much_protection_as_the_own_ports_have() {
        // Each port is `p`lain, has an `a`utomatic certificate, or has a `c`onfigured one.
        let url =
            |kind| Url::parse(if kind == 'p' { "http://a:1" } else { "https://a:1" }).unwrap();
        let tls = |kind| Tls { auto_tls: kind == 'a', ..Tls::default() };
        for (peer, client, endpoint, is_sent) in [
            ('p', 'p', 'p', true),
            ('a', 'p', 'p', true),
            ('c', 'p', 'p', false),
            ('c', 'p', 'c', true),
            ('p', 'a', 'p', false),
            ('a', 'a', 'a', true),
            ('c', 'a', 'a', false),
            ('p', 'c', 'p', false),
            ('c', 'c', 'c', true),
        ] {
            let mut config = Config::default();
            config.auto_join.password = "secret".to_owned();
            (config.initial_advertise_peer_urls, config.peer_tls) = (vec![url(peer)], tls(peer));
            (config.advertise_client_urls, config.client_tls) = (vec![url(client)], tls(client));
            let credentials = Password::new(&config).credentials(&url(endpoint));
            assert_eq!(credentials.is_ok(), is_sent, "{peer} {client} {endpoint}");
        }
    }
}
