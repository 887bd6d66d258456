//! Finds the members' client endpoints through the DNS SRV records of a domain.
//!
//! *Contract.* `ValidateSecureEndpoints` in `client/pkg/transport` of etcd v3.7: an endpoint is
//! valid when it accepts a connection.

use std::sync::Arc;

use base::go::error_text;
use net::dns::{RESOLV_CONF, Resolver, Settings as Names};

use super::connect;
use super::remotes::Remote;

/// The settings for discovering members through SRV records.
#[derive(Debug, Clone, Default)]
pub struct Domain {
    /// The domain to query (`--discovery-srv`). Empty disables discovery.
    pub name: String,
    /// The suffix of the SRV service name (`--discovery-srv-name`).
    pub service: String,
    /// Whether endpoints are used without validation (`--insecure-discovery`).
    pub is_trusted: bool,
}

/// A discovered member and its URL scheme.
pub(crate) type Found = (&'static str, Arc<Remote>);

/// Returns the URLs of the discovered members, or an empty list if no domain is configured.
pub(crate) async fn endpoints(domain: &Domain) -> Result<Vec<String>, String> {
    let found = remotes(domain).await?;
    Ok(found.iter().map(|(scheme, remote)| format!("{scheme}://{}", remote.address)).collect())
}

/// Looks up and validates the members. Returns an empty list if no domain is configured.
pub(crate) async fn remotes(domain: &Domain) -> Result<Vec<Found>, String> {
    let Domain { name: domain, service, is_trusted } = domain;
    if domain.is_empty() {
        return Ok(Vec::new());
    }
    let resolver = Resolver::new(Names::read(RESOLV_CONF));
    let found = resolver.members(domain, service).await;
    let found = found.map_err(|reason| format!("{reason}\n"))?;
    let url = |scheme: &str, address: &str| format!("{scheme}://{address}");
    let found: Vec<_> = found
        .into_iter()
        .map(|(scheme, record)| {
            let address = format!("{}.:{}", record.host, record.port);
            (scheme, Remote::new(address, record.port, record.priority, record.weight))
        })
        .collect();
    let urls: Vec<_> = found.iter().map(|(scheme, one)| url(scheme, &one.address)).collect();
    let with_fields =
        |line: logging::Line| line.field("srv-server", domain).field("endpoints", &urls);
    with_fields(logging::info("discovered cluster from SRV")).emit();
    if *is_trusted {
        return Ok(found);
    }
    with_fields(logging::info("validating discovered SRV endpoints")).emit();
    let (mut valid, mut reasons) = (Vec::new(), Vec::new());
    for (scheme, remote) in found {
        let endpoint = url(scheme, &remote.address);
        if scheme != "https" {
            reasons.push(format!("{endpoint:?} is insecure"));
            continue;
        }
        match connect(&remote.address).await {
            Ok(_) => valid.push((scheme, remote)),
            Err(error) => {
                reasons.push(format!("{endpoint:?} failed to dial ({})", error_text(&error)));
            }
        }
    }
    let urls: Vec<_> = valid.iter().map(|(scheme, remote)| url(scheme, &remote.address)).collect();
    let with_fields =
        |line: logging::Line| line.field("srv-server", domain).field("endpoints", &urls);
    match &reasons[..] {
        [] => with_fields(logging::info("using validated discovered SRV endpoints")).emit(),
        _ => with_fields(logging::warn("failed to validate discovered endpoints"))
            .field("error", &reasons.join(","))
            .emit(),
    }
    Ok(valid)
}
