//! Connects to the peer ports of the members that cannot test them themselves, or may have moved.
//!
//! *Invariants.* Nothing but a TLS handshake is sent.

use base::go;
use diagnosis::{Observed, PeerCertificate, PeerPort};
use net::tls::Presented;

use super::certificates::{expiry, handshake};
use crate::global::Settings;

/// Also returns when the port's certificate expires, or 0.
pub(crate) async fn examine(settings: &Settings, member: &Observed) -> Option<(PeerPort, i64)> {
    let configured = member.unregistered_peer_urls();
    if member.is_quorate() && configured.is_none() {
        return None;
    }
    let url = member.member().peer_ur_ls.first()?;
    let (registered, moved) = tokio::join!(handshake(settings, url), async {
        handshake(settings, configured.as_ref()?.split(',').next()?).await.ok()
    });
    let (stream, host) = match registered {
        Ok(connected) => connected,
        Err(error) => {
            let error = Some(go::error_text(&error));
            return Some((PeerPort { error, has_moved: moved.is_some(), certificate: None }, 0));
        }
    };
    let presented = Presented::of_remote(&stream, &host).filter(|it| !it.is_self_issued);
    let certificate = presented.map(|it| PeerCertificate {
        authority: it.authority,
        is_for_clients: it.is_for_clients,
        is_for_servers: it.is_for_servers,
        names_host: it.names_host,
        not_before: it.not_before,
    });
    Some((PeerPort { certificate, ..PeerPort::default() }, expiry(&stream)))
}
