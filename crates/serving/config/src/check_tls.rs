//! Validates the TLS flags that can be checked without reading a file.
//!
//! *Contract.* The end of `Config.Validate` in `server/embed/config.go` of etcd v3.7.

use net::tls::Version;

use super::Config;
use super::check::{Invalid, invalid};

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
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Config;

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
