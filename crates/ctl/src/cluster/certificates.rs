//! Reads when certificates expire, from handshakes and from the caller's files.
//!
//! *Invariants.* No request is sent on a connection whose certificate was not verified.

use diagnosis::Certificate;
use net::tls::Expiry;
use rpc::TlsOptions;
use tokio::time::timeout;

use super::metrics::target;
use crate::global::Settings;

/// The earliest expiry in the chain that a server has presented, or 0 without TLS.
pub(super) fn expiry(stream: &net::Stream) -> i64 {
    Expiry::of_remote(stream).iter().map(|it| it.not_after.as_second()).min().unwrap_or(0)
}

/// Like [`expiry`], from a handshake that also accepts an expired certificate. 0 if it fails.
pub(crate) async fn presented(settings: &Settings, endpoint: &str) -> i64 {
    let is_secure = target(&settings.tls, endpoint).is_some_and(|it| it.is_secure());
    let lenient = TlsOptions { insecure_skip_tls_verify: true, ..settings.tls.clone() };
    let Some(target) = target(&lenient, endpoint).filter(|_| is_secure) else { return 0 };
    match timeout(settings.command_timeout / 4, target.connect()).await {
        Ok(Ok(stream)) => expiry(&stream),
        _ => 0,
    }
}

/// The certificates in `--cert` and `--cacert`.
pub(crate) fn own(tls: &TlsOptions) -> Vec<Certificate> {
    let read = |(flag, path, is_ca): (&str, &String, bool)| {
        let all = Expiry::of_file(path).ok()?.into_iter().map(|it| it.not_after.as_second());
        // A chain needs all its certificates, but a bundle of CAs may keep obsolete ones.
        let expires_at = if is_ca { all.max() } else { all.min() }?;
        Some(Certificate { place: format!("the file in {flag}"), expires_at, is_ca })
    };
    let files = [("--cert", &tls.cert, false), ("--cacert", &tls.cacert, true)];
    files.into_iter().filter_map(read).collect()
}
