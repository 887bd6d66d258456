//! Checks that a client connects from an address that its certificate names.

use std::net::IpAddr;

use super::certificate::Subject;
use crate::dns;

/// Checks the certificate's subject alternative names (SANs) against the address `from`. A
/// certificate without SANs passes. Otherwise an IP SAN must equal the address, or a DNS SAN must
/// match it by a forward or reverse lookup.
pub(super) async fn check(subject: &Subject, from: IpAddr) -> Result<(), String> {
    let host = from.to_canonical().to_string();
    if !subject.addresses.is_empty() {
        if subject.covers(&host) {
            return Ok(());
        }
        if subject.dns_names.is_empty() {
            return Err(subject.mismatch(&host));
        }
    }
    if subject.dns_names.is_empty() {
        return Ok(());
    }
    match is_named(from.to_canonical(), &subject.dns_names).await {
        Ok(true) => Ok(()),
        result => {
            let why = result.err().map_or(String::new(), |error| format!(" ({error})"));
            let names = base::go::quoted_list(&subject.dns_names);
            Err(format!("tls: {host:?} does not match any of DNSNames {names}{why}"))
        }
    }
}

async fn is_named(address: IpAddr, names: &[String]) -> Result<bool, String> {
    let (wildcards, plain): (Vec<_>, Vec<_>) =
        names.iter().map(String::as_str).partition(|name| name.starts_with("*."));
    let mut last_error = None;
    match dns::names_of(address).await {
        Ok(found) => {
            let is_match = |found: &String| {
                plain.contains(&found.as_str())
                    || wildcards.iter().any(|wildcard| found.ends_with(&wildcard[1..]))
            };
            if found.iter().any(is_match) {
                return Ok(true);
            }
        }
        Err(error) => last_error = Some(error.to_string()),
    }
    for name in plain {
        match dns::addresses(&format!("{name}:0")).await {
            Ok(found) => {
                if found.iter().any(|found| found.ip().to_canonical() == address) {
                    return Ok(true);
                }
            }
            Err(error) => last_error = Some(error.to_string()),
        }
    }
    last_error.map_or(Ok(false), Err)
}
