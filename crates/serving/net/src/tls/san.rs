//! Checks that a client connects from an address that its certificate names.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{sleep, timeout};

use super::HANDSHAKE_TIMEOUT;
use super::certificate::Subject;
use crate::dns;

/// How long a lookup runs before the next one is started beside it. Together with the timeout of
/// the check, this limits the number of concurrent lookups.
const LOOKUP_DELAY: Duration = Duration::from_millis(100);

/// A lookup that tells whether the address matches.
type Lookup<'a> = BoxFuture<'a, io::Result<bool>>;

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
    // An unresponsive DNS server must not keep the connection open forever.
    let named = timeout(HANDSHAKE_TIMEOUT, is_named(from.to_canonical(), &subject.dns_names)).await;
    match named.unwrap_or_else(|_| Err(io::Error::other("lookup: i/o timeout"))) {
        Ok(true) => Ok(()),
        result => {
            let why = result.err().map_or(String::new(), |error| format!(" ({error})"));
            let names = base::go::quoted_list(&subject.dns_names);
            Err(format!("tls: {host:?} does not match any of DNSNames {names}{why}"))
        }
    }
}

async fn is_named(address: IpAddr, names: &[String]) -> io::Result<bool> {
    let (wildcards, plain): (Vec<_>, Vec<_>) =
        names.iter().map(String::as_str).partition(|name| name.starts_with("*."));
    let is_match = |found: &String| {
        plain.contains(&found.as_str())
            || wildcards.iter().any(|wildcard| found.ends_with(&wildcard[1..]))
    };
    let reverse = async { Ok(dns::names_of(address).await?.iter().any(is_match)) };
    let mut lookups = vec![reverse.boxed()];
    for name in &plain {
        lookups.push(Box::pin(async move {
            let found = dns::addresses(&format!("{name}:0")).await?;
            Ok(found.iter().any(|found| found.ip().to_canonical() == address))
        }));
    }
    any_matches(lookups).await
}

/// Starts the lookups in order, and returns at the first match, so that a name without a response
/// does not hide the others. Without a match, the error is that of the last lookup that has one.
async fn any_matches(lookups: Vec<Lookup<'_>>) -> io::Result<bool> {
    let mut waiting = lookups.into_iter().enumerate();
    let (mut running, mut errors) = (FuturesUnordered::new(), Vec::new());
    loop {
        if let Some((at, lookup)) = waiting.next() {
            running.push(async move { (at, lookup.await) });
        }
        tokio::select! {
            ended = running.next() => match ended {
                Some((_, Ok(true))) => return Ok(true),
                Some((_, Ok(false))) => {}
                Some((at, Err(error))) => errors.push((at, error)),
                None => break,
            },
            () = sleep(LOOKUP_DELAY), if waiting.len() > 0 => {}
        }
    }
    errors.into_iter().max_by_key(|(at, _)| *at).map_or(Ok(false), |(_, error)| Err(error))
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn silent_names_do_not_hide_a_match() {
        let (silent, answer) = (|| pending().boxed(), |is_match| ready(Ok(is_match)).boxed());
        let lookups = vec![silent(), answer(false), silent(), answer(true), silent()];
        assert!(any_matches(lookups).await.unwrap());
        assert!(!any_matches(vec![answer(false), answer(false)]).await.unwrap());
    }

    #[tokio::test]
    async fn a_slow_lookup_counts_and_does_not_change_the_error() {
        let slow = |result| sleep(2 * LOOKUP_DELAY).map(|()| result).boxed();
        let failing = || ready(Err(io::Error::other("last"))).boxed();
        assert!(any_matches(vec![slow(Ok(true)), failing()]).await.unwrap());
        let failed = any_matches(vec![slow(Err(io::Error::other("first"))), failing()]).await;
        assert_eq!(failed.unwrap_err().to_string(), "last");
    }
}
