//! Reads when certificates expire, from handshakes and from the caller's files.
//!
//! *Invariants.* No request is sent on a connection whose certificate was not verified.

use std::io;

use diagnosis::Certificate;
use net::tls::Expiry;
use rpc::TlsOptions;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use super::metrics::target;
use crate::global::Settings;

/// When a certificate expires. `None` for a short-lived one whose renewal is not overdue.
fn reported_end(expiry: &Expiry) -> Option<i64> {
    let now = base::time::from_unix(platform::clock::since_epoch());
    (!expiry.is_short_lived() || expiry.needs_renewal(now)).then(|| expiry.not_after.as_second())
}

/// The earliest [`reported_end`] in the chain that a server has presented, or 0 if there is none.
pub(super) fn expiry(stream: &net::Stream) -> i64 {
    Expiry::of_remote(stream).iter().filter_map(reported_end).min().unwrap_or(0)
}

/// Connects with a handshake that accepts any certificate. Also returns the dialed host.
pub(super) async fn handshake(
    settings: &Settings,
    endpoint: &str,
) -> io::Result<(net::Stream, String)> {
    let lenient = TlsOptions { insecure_skip_tls_verify: true, ..settings.tls.clone() };
    let target = target(&lenient, endpoint).ok_or(io::ErrorKind::InvalidInput)?;
    let stream = timeout(settings.command_timeout / 4, target.connect()).await??;
    Ok((stream, target.url().map(|url| url.host().to_owned()).unwrap_or_default()))
}

/// Like [`expiry`], from a handshake that also accepts an expired certificate. 0 if it fails.
pub(super) async fn presented(settings: &Settings, endpoint: &str) -> i64 {
    if !target(&settings.tls, endpoint).is_some_and(|it| it.is_secure()) {
        return 0;
    }
    handshake(settings, endpoint).await.map_or(0, |(stream, _)| expiry(&stream))
}

/// Explains why an endpoint that accepts connections serves nothing, if TLS is the cause.
pub(super) async fn rejection(settings: &Settings, endpoint: &str) -> Option<String> {
    let target = target(&settings.tls, endpoint)?;
    if !target.is_secure() {
        let address = endpoint.trim_start_matches("http://");
        handshake(settings, &format!("https://{address}")).await.ok()?;
        return Some("tls: the port expects https://".to_owned());
    }
    // In TLS 1.3, a server rejects a client's certificate only after the client's handshake.
    let read = async { target.connect().await?.read(&mut [0]).await };
    let error = timeout(settings.command_timeout / 10, read).await.ok()?.err()?;
    (error.kind() == io::ErrorKind::InvalidData).then(|| format!("tls: {error}"))
}

/// The certificates in `--cert` and `--cacert`.
pub(super) fn own(tls: &TlsOptions) -> Vec<Certificate> {
    let read = |(flag, path, is_ca): (&str, &String, bool)| {
        let all = Expiry::of_file(path).ok()?;
        // A chain needs all its certificates, but a bundle of CAs may keep obsolete ones.
        let expires_at = match is_ca {
            true => reported_end(all.iter().max()?),
            false => all.iter().filter_map(reported_end).min(),
        }?;
        Some(Certificate { place: format!("the file in {flag}"), expires_at, is_ca })
    };
    let files = [("--cert", &tls.cert, false), ("--cacert", &tls.cacert, true)];
    files.into_iter().filter_map(read).collect()
}

/// The names of the CAs in `--cacert`, if `quorate cert` has made the last one.
pub(super) fn changing(tls: &TlsOptions) -> Vec<String> {
    let all = Expiry::of_file(&tls.cacert).unwrap_or_default();
    let is_own = all.last().is_some_and(|it| it.subject.starts_with("CN=Quorate CA "));
    all.into_iter().filter(|_| is_own).map(|it| it.subject).collect()
}
