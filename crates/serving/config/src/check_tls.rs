//! Validates the TLS flags that can be checked without reading a file.
//!
//! *Contract.* The end of `Config.Validate` in `server/embed/config.go` of etcd v3.7.

use net::tls::Version;

use super::check::{Invalid, invalid};
use super::{CertificateUser, Config};

impl Config {
    /// Fails if the TLS versions and cipher suites are invalid or contradict each other.
    pub fn check_tls(&self) -> Result<(), String> {
        self.validate_tls().map_err(|invalid| invalid.reason)
    }

    pub(crate) fn validate_tls(&self) -> Result<(), Invalid> {
        let version = |key, text| Version::parse(text).map_err(|it| invalid(&[key], it));
        let min = version("tls-min-version", &self.tls_min_version)?;
        let max = version("tls-max-version", &self.tls_max_version)?;
        if let (Some(least), Some(most)) = (min, max)
            && least > most
        {
            let reason = format!("min version ({least}) is greater than max version ({most})");
            return Err(invalid(&["tls-min-version"], reason));
        }
        if min == Some(Version::Tls13) && !self.cipher_suites.is_empty() {
            let reason = "cipher suites cannot be configured when only TLS1.3 is enabled";
            return Err(invalid(&["cipher-suites"], reason));
        }
        self.check_uris()
    }

    /// Rejects settings for URIs that would have no effect, and so would protect nothing.
    fn check_uris(&self) -> Result<(), Invalid> {
        if self.client_cert_user == CertificateUser::Uri && !self.client_tls.client_cert_auth {
            let reason = "--client-cert-user=uri needs --client-cert-auth; set that flag too";
            return Err(invalid(&["client-cert-user"], reason));
        }
        let (clients, peers) = (&self.client_cert_allowed_uris, &self.peer_cert_allowed_uris);
        for (key, flag, prefix, tls, uris) in [
            ("client-transport-security.allowed-uri", "client", "", &self.client_tls, clients),
            ("peer-transport-security.allowed-uri", "peer", "peer-", &self.peer_tls, peers),
        ] {
            let is_verified = !tls.cert_file.is_empty() && !tls.trusted_ca_file.is_empty();
            let fault = match uris.iter().find(|it| !it.contains(':') || it.contains('*')) {
                Some(uri) => format!("has {uri:?}; list whole URIs, without wildcards"),
                None if is_verified || uris.is_empty() => continue,
                None => {
                    format!("needs --{prefix}cert-file and --{prefix}trusted-ca-file; set both")
                }
            };
            return Err(invalid(&[key], format!("--{flag}-cert-allowed-uri {fault}")));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Config;

    #[test]
    fn settings_for_uris_that_would_have_no_effect_are_rejected() {
        let peer = "--peer-cert-file=c --peer-trusted-ca-file=a --peer-cert-allowed-uri";
        for (words, expected) in [
            ("--client-cert-user=uri --client-cert-auth", ""),
            ("--client-cert-user=uri --trusted-ca-file=a", "needs --client-cert-auth"),
            ("--client-cert-user=url", "common-name or uri"),
            ("--client-cert-allowed-uri=s://a --cert-file=c", "and --trusted-ca-file"),
            ("--peer-cert-allowed-uri=s://a --peer-auto-tls", "needs --peer-cert-file"),
            (&format!("{peer}=s://a,s://b"), ""),
            (&format!("{peer}=s://a,s://b/*"), "without wildcards"),
            (&format!("{peer}=example.org/a"), "whole URIs"),
        ] {
            let words = Vec::from_iter(words.split(' ').map(str::to_owned));
            let refusal = crate::from_command_line(&words, &[]).err().map(|it| it.0.to_string());
            assert_eq!(refusal.is_none(), expected.is_empty(), "{words:?}: {refusal:?}");
            assert!(refusal.as_ref().is_none_or(|it| it.contains(expected)), "{refusal:?}");
        }
    }

    #[test]
    fn invalid_versions_and_ciphers_are_rejected_with_etcds_errors() {
        let checked = |min: &str, max: &str, ciphers: &[&str]| {
            let config = Config {
                tls_min_version: min.to_owned(),
                tls_max_version: max.to_owned(),
                cipher_suites: ciphers.iter().map(|&name| name.to_owned()).collect(),
                ..Config::default()
            };
            config.check_tls().err()
        };
        for (min, max, ciphers, expected) in [
            (
                "TLS1.1",
                "",
                &[][..],
                "unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3)",
            ),
            ("TLS1.3", "TLS1.2", &[], "min version (TLS1.3) is greater than max version (TLS1.2)"),
            (
                "TLS1.3",
                "",
                &["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"],
                "cipher suites cannot be configured when only TLS1.3 is enabled",
            ),
        ] {
            assert_eq!(checked(min, max, ciphers).as_deref(), Some(expected));
        }
        assert_eq!(checked("", "", &["FOO"]), None, "cipher names are checked later");
        assert_eq!(checked("TLS1.2", "TLS1.3", &[]), None);
    }
}
