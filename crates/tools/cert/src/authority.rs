//! Creates a CA, and signs the certificates of members and users.
//!
//! *Contract.* The profile of RFC 5280, which OpenSSL's strict mode and Python 3.13 enforce.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use cli::failure::{Failure, Outcome, fail};
use net::tls::pem::Pem;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SerialNumber,
};
use x509_parser::extensions::GeneralName;
use x509_parser::x509::AttributeTypeAndValue;

/// The common name of all members. Peer ports accept only this name, which keeps users out and
/// needs no change when a member is added.
pub(crate) const MEMBER_NAME: &str = "quorate-member";

/// A certificate is valid from this long ago, for machines whose clocks are behind.
const BACKDATING: Duration = Duration::from_secs(60 * 60);

/// The names in a certificate.
#[derive(Default)]
pub(crate) struct Identity {
    /// Empty if the certificate identifies no user.
    pub(crate) common_name: String,
    /// The name of a member, or of a client without a common name.
    pub(crate) unit: Option<String>,
    /// Host names and IP addresses. A certificate without any cannot authenticate a server.
    pub(crate) hosts: Vec<String>,
}

impl Identity {
    pub(crate) fn of_user(name: &str) -> Self {
        Self { common_name: name.to_owned(), ..Self::default() }
    }
}

/// The fields of an existing certificate.
pub(crate) struct Certificate {
    pub(crate) pem: String,
    pub(crate) identity: Identity,
    pub(crate) subject: String,
    pub(crate) issuer: String,
    pub(crate) public_key: Vec<u8>,
    pub(crate) not_after: SystemTime,
}

impl Certificate {
    /// Parses all certificates of a file. Returns `None` if one is malformed or there is none.
    pub(crate) fn parse_all(file: &Pem) -> Option<Vec<Self>> {
        let blocks = file.blocks().iter().filter(|block| block.is_certificate());
        let all: Option<Vec<_>> = blocks.map(|block| Self::parse(&block.text())).collect();
        all.filter(|all| !all.is_empty())
    }

    fn parse(block: &str) -> Option<Self> {
        let pem = format!("{}\n", block.trim());
        let (_, decoded) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
        let parsed = decoded.parse_x509().ok()?;
        let text = |part: &AttributeTypeAndValue<'_>| part.as_str().ok().map(str::to_owned);
        let names = parsed.subject_alternative_name().ok()?;
        let identity = Identity {
            common_name: parsed.subject().iter_common_name().find_map(text).unwrap_or_default(),
            unit: parsed.subject().iter_organizational_unit().find_map(text),
            hosts: names.iter().flat_map(|it| &it.value.general_names).filter_map(host).collect(),
        };
        Some(Self {
            pem,
            identity,
            subject: parsed.subject().to_string(),
            issuer: parsed.issuer().to_string(),
            public_key: parsed.public_key().raw.to_vec(),
            not_after: parsed.validity().not_after.to_datetime().into(),
        })
    }
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let four = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(four.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }
}

/// A CA with its private key.
pub(crate) struct Authority {
    pub(crate) certificate: Certificate,
    pub(crate) key: KeyPair,
}

impl Authority {
    pub(crate) fn generate(validity: Duration) -> Outcome<Self> {
        // Some clients try only the first CA of a name, so a successor needs another name.
        let common_name = format!("Quorate CA {}", unique_word()?);
        let identity = Identity { common_name, ..Identity::default() };
        let mut parameters = parameters(&identity, SystemTime::now() + validity)?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key()?;
        let pem = parameters.self_signed(&key).map_err(not_created)?.pem();
        Ok(Self { certificate: Certificate::parse(&pem).expect("rcgen writes valid X.509"), key })
    }

    /// Returns a certificate in PEM format. Its validity ends no later than that of the CA.
    pub(crate) fn sign(
        &self,
        identity: &Identity,
        key: &dyn PublicKeyData,
        validity: Duration,
    ) -> Outcome<String> {
        let end = self.certificate.not_after.min(SystemTime::now() + validity);
        let mut parameters = parameters(identity, end)?;
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !identity.hosts.is_empty() {
            parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let issuer =
            Issuer::from_ca_cert_pem(&self.certificate.pem, &self.key).map_err(not_created)?;
        Ok(parameters.signed_by(&key, &issuer).map_err(not_created)?.pem())
    }
}

fn parameters(identity: &Identity, end: SystemTime) -> Outcome<CertificateParams> {
    let mut parameters = CertificateParams::new(identity.hosts.clone()).map_err(not_created)?;
    parameters.distinguished_name = DistinguishedName::new();
    if let Some(unit) = &identity.unit {
        parameters.distinguished_name.push(DnType::OrganizationalUnitName, unit.as_str());
    }
    if !identity.common_name.is_empty() {
        parameters.distinguished_name.push(DnType::CommonName, identity.common_name.as_str());
    }
    // rcgen would derive the number from the key, which a renewal keeps.
    parameters.serial_number = Some(SerialNumber::from_slice(&random::<16>()?));
    parameters.not_before = (SystemTime::now() - BACKDATING).into();
    parameters.not_after = end.into();
    Ok(parameters)
}

/// Generates an ECDSA key on the curve P-256.
pub(crate) fn new_key() -> Outcome<KeyPair> {
    KeyPair::generate().map_err(not_created)
}

/// Random digits that distinguish CAs or clusters.
pub(crate) fn unique_word() -> Outcome<String> {
    Ok(format!("{:016x}", u64::from_le_bytes(random()?)))
}

fn random<const N: usize>() -> Outcome<[u8; N]> {
    let mut bytes = [0; N];
    platform::fill_random(&mut bytes).map_err(not_created)?;
    Ok(bytes)
}

pub(crate) fn not_created(error: impl std::fmt::Display) -> Failure {
    fail(format!("cannot create a certificate: {error}"))
}
