//! Compares the URLs that a member advertises with the URLs that its cluster lists for it.
//!
//! *Invariants.* Host names are compared by their resolved addresses. `localhost` is compared as a
//! name, and so is a name that does not resolve yet, because it may resolve later.
//!
//! *Contract.* `VerifyBootstrap` of `server/config/config.go` and `pkg/netutil` of etcd v3.7,
//! texts included.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use base::go::quoted_list;

use crate::{Url, dns};

/// A callback that receives each resolved URL and its address.
pub type OnResolved<'a> = &'a mut dyn FnMut(&Url, &str);

/// Checks that two sorted lists of URLs resolve to the same addresses. The error describes the
/// difference.
pub fn same_places(one: &[Url], other: &[Url], on_resolved: OnResolved<'_>) -> Result<(), String> {
    if one == other {
        return Ok(());
    }
    if one.len() != other.len() {
        return Err(format!("len({}) != len({})", quoted_list(one), quoted_list(other)));
    }
    let (one, other) = (resolved(one, on_resolved), resolved(other, on_resolved));
    match one.iter().zip(&other).find(|(one, other)| one != other) {
        None => Ok(()),
        Some((one, other)) => Err(format!("resolved urls: {one:?} != {other:?}")),
    }
}

/// Checks that a member advertises the addresses that `--initial-cluster` lists under its name.
/// Both lists must be sorted.
pub fn check_advertised(
    name: &str,
    in_cluster: &[Url],
    advertised: &[Url],
    on_resolved: OnResolved<'_>,
) -> Result<(), String> {
    let Err(reason) = same_places(advertised, in_cluster, on_resolved) else { return Ok(()) };
    let without = |urls: &[Url], others: &[Url], prefix: &str| {
        let missing = urls.iter().filter(|url| !others.contains(url));
        let missing: BTreeSet<String> = missing.map(|url| format!("{prefix}{url}")).collect();
        missing.into_iter().collect::<Vec<_>>().join(",")
    };
    // Show the URLs as the user gave them, including duplicates.
    let given = |prefix: &str| {
        advertised.iter().map(|url| format!("{prefix}{url}")).collect::<Vec<_>>().join(",")
    };
    let prefix = format!("{name}=");
    let (urls, as_cluster) = (given(""), given(&prefix));
    let missing = without(in_cluster, advertised, &prefix);
    if !missing.is_empty() {
        return Err(format!(
            "--initial-cluster has {missing} but missing from \
             --initial-advertise-peer-urls={urls} ({reason})"
        ));
    }
    let missing = without(advertised, in_cluster, "");
    if !missing.is_empty() {
        return Err(format!(
            "--initial-advertise-peer-urls has {missing} but missing from \
             --initial-cluster={as_cluster}"
        ));
    }
    Err(format!("failed to resolve {urls} to match --initial-cluster={as_cluster} ({reason})"))
}

/// The URLs with names replaced by addresses, sorted.
fn resolved(urls: &[Url], on_resolved: OnResolved<'_>) -> Vec<String> {
    let resolve = |url: &Url| {
        if url.scheme().is_unix() || url.host() == "localhost" {
            return url.to_string();
        }
        let found = dns::addresses_blocking(url.authority()).ok();
        // Pick one address per name, preferring IPv4 as a listener does.
        match found.and_then(|found| found.into_iter().min_by_key(SocketAddr::is_ipv6)) {
            Some(address) => {
                let address = address.to_string();
                on_resolved(url, &address);
                format!("{}://{address}", url.scheme().text())
            }
            None => url.to_string(),
        }
    };
    let mut all: Vec<String> = urls.iter().map(resolve).collect();
    all.sort_unstable();
    all
}
