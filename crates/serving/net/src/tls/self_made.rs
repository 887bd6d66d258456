//! Generates the self-signed certificate for `--auto-tls` and `--peer-auto-tls`.

use std::net::IpAddr;
use std::path::{Path, PathBuf, absolute};
use std::time::{Duration, SystemTime};

use base::go::error_text;
use base::time::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P521_SHA512, SanType,
};

use super::{Note, Report, Settings, TlsError};
use crate::listener::remove_if_present;

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The maximum validity, because X.509 cannot express a date after the year 9999.
const YEARS_MAX: u64 = 7_000;

/// The parameters of a self-signed certificate. Existing files are reused.
#[derive(Debug, Clone, Copy)]
pub struct SelfMade<'a> {
    /// The directory of `cert.pem` and `key.pem`.
    pub directory: &'a Path,
    /// The host names and IP addresses that the certificate is valid for.
    pub hosts: &'a [String],
    /// The validity period in years.
    pub years: u64,
}

impl SelfMade<'_> {
    /// Generates the certificate and key unless both files exist. Existing files are not validated.
    pub fn settings(&self, report: &Report) -> Result<Settings, TlsError> {
        if self.years == 0 {
            let error = "selfSignedCertValidity is invalid,it should be greater than 0";
            report(Note {
                is_warning: true,
                msg: "cannot generate cert",
                fields: vec![("error", error.to_owned())],
            });
            return Err(TlsError(error.to_owned()));
        }
        let path = |name: &str| -> Result<PathBuf, TlsError> {
            absolute(self.directory.join(name)).map_err(|error| TlsError(error_text(&error)))
        };
        let (cert, key) = (path("cert.pem")?, path("key.pem")?);
        if !cert.exists() || !key.exists() {
            self.make(&cert, &key, report)?;
        }
        let (cert, key) = (cert.display().to_string(), key.display().to_string());
        Ok(Settings {
            cert_file: cert.clone(),
            key_file: key.clone(),
            client_cert_file: cert,
            client_key_file: key,
            trusts_any_server: true,
            ..Settings::default()
        })
    }

    fn make(&self, cert: &Path, key: &Path, report: &Report) -> Result<(), TlsError> {
        let failed = |error: rcgen::Error| TlsError(format!("cannot generate cert: {error}"));
        let now = SystemTime::now();
        let years = u32::try_from(self.years.min(YEARS_MAX)).unwrap_or(u32::MAX);
        let end = now + YEAR * years;
        let not_after = Timestamp::try_from(end).unwrap_or_default();
        report(Note {
            is_warning: true,
            msg: "automatically generate certificates",
            fields: vec![("certificate-validity-bound-not-after", format!("{not_after:.0}"))],
        });
        let mut name = DistinguishedName::new();
        name.push(DnType::OrganizationName, "etcd");
        let mut parameters = CertificateParams::default();
        parameters.not_before = now.into();
        parameters.not_after = end.into();
        parameters.distinguished_name = name;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![
            KeyUsagePurpose::DigitalSignature,
            KeyUsagePurpose::KeyEncipherment,
            KeyUsagePurpose::CrlSign,
        ];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        for host in self.hosts.iter().filter(|host| !host.is_empty()) {
            parameters.subject_alt_names.push(match host.parse::<IpAddr>() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName(host.as_str().try_into().map_err(failed)?),
            });
        }
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P521_SHA512).map_err(failed)?;
        let made = parameters.self_signed(&pair).map_err(failed)?;
        let directory = platform::owner::create_dir_all(self.directory, 0o700);
        directory.map_err(|error| {
            TlsError(format!("mkdir {}: {}", self.directory.display(), error_text(&error)))
        })?;
        // Remove the old certificate, which would not match the new key. The new certificate is
        // written last, so that a member that crashes in between regenerates both files.
        remove_if_present(cert).map_err(|error| {
            TlsError(format!("remove {}: {}", cert.display(), error_text(&error)))
        })?;
        write(key, &pair.serialize_pem(), 0o600)?;
        write(cert, &made.pem(), 0o644)?;
        for (path, msg) in [(cert, "created cert file"), (key, "created key file")] {
            report(Note {
                is_warning: false,
                msg,
                fields: vec![("path", path.display().to_string())],
            });
        }
        Ok(())
    }
}

fn write(path: &Path, contents: &str, mode: u32) -> Result<(), TlsError> {
    platform::file::replace(path, contents.as_bytes(), mode)
        .map_err(|error| TlsError(format!("open {}: {}", path.display(), error_text(&error))))
}
