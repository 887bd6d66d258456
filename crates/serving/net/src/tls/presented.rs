//! Describes a server's certificate for a caller that lacks the CA to verify it.

use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;
use x509_parser::extensions::ParsedExtension;

use super::certificate::{self, Purpose};
use crate::stream::Stream;

/// What the chain that a server has presented says about itself.
#[derive(Debug, Clone)]
pub struct Presented {
    /// The name of the CA above the chain, with the ID of its key if the chain states that.
    pub authority: String,
    /// Whether the certificate names itself as its issuer.
    pub is_self_issued: bool,
    /// Whether its purposes allow it to authenticate a client.
    pub is_for_clients: bool,
    /// Whether its purposes allow it to authenticate a server.
    pub is_for_servers: bool,
    /// Whether it is valid for the dialed host. `None` if that cannot be determined.
    pub names_host: Option<bool>,
    /// The start of its validity, in seconds since the Unix epoch.
    pub not_before: i64,
}

impl Presented {
    /// `None` without TLS, or if the chain is malformed.
    pub fn of_remote(stream: &Stream, host: &str) -> Option<Self> {
        let Stream::Tls(tls) = stream else { return None };
        let chain = tls.get_ref().1.peer_certificates()?;
        let leaf = certificate::parse(chain.first()?)?;
        // A chain may or may not include its root.
        let mut parsed = chain.iter().filter_map(|der| certificate::parse(der));
        let top = parsed.rfind(|it| it.issuer() != it.subject()).unwrap_or_else(|| leaf.clone());
        let key = top.extensions().iter().find_map(|it| match it.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref(),
            _ => None,
        });
        let key = key.map(|id| format!(" (key {id:x})")).unwrap_or_default();
        let named =
            ParsedCertificate::try_from(&chain[0]).ok().zip(ServerName::try_from(host).ok());
        Some(Self {
            authority: format!("{}{key}", top.issuer()),
            is_self_issued: leaf.issuer() == leaf.subject(),
            is_for_clients: Purpose::Client.check(&leaf).is_ok(),
            is_for_servers: Purpose::Server.check(&leaf).is_ok(),
            names_host: named.map(|(leaf, name)| verify_server_name(&leaf, &name).is_ok()),
            not_before: leaf.validity().not_before.timestamp(),
        })
    }
}
