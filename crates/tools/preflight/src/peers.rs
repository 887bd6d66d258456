//! Asks the other members for their versions on their peer ports, as a starting member does. With
//! the member's own TLS settings, this also verifies the certificates that they present.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use net::{Dialer, Url};
use peer::client::{CallError, ClientError};
use peer::{Client, Version};

use crate::certificates::{REISSUE, plain_dialer};
use crate::directory::Member;
use crate::procedure::Observed;
use crate::report::{Procedure, Report, Topic};

/// Asks the members that the directory of `own` lists. Without `dialer`, URLs with TLS are skipped.
pub(crate) async fn check(
    own: &Member,
    dialer: Option<Dialer>,
    timeout: Duration,
    observed: &mut Observed,
    report: &mut Report,
) {
    let has_tls = dialer.is_some();
    let Some(dialer) = dialer.or_else(plain_dialer) else { return };
    let client = Client::new(Arc::new(dialer), timeout);
    for member in own.members.iter().filter(|member| member.id != own.id || own.is_running) {
        let id = member.id;
        for url in member.peer_urls.iter().filter_map(|url| Url::parse(url).ok()) {
            if url.scheme().is_tls() && !has_tls {
                observed.not_asked.extend(Some(id).filter(|id| *id != own.id));
                continue;
            }
            match client.version(&url, timeout).await {
                // A member need not accept connections from itself, so a failure means nothing.
                result if id == own.id => {
                    observed.is_own_quorate |= result.is_ok_and(|versions| versions.quorate != 0);
                }
                Ok(versions) => {
                    observed.silent_peers.remove(&id);
                    let Ok(version) = versions.server.parse::<Version>() else { continue };
                    observed.running.insert(id, (version.major, version.minor));
                    let product = match versions.quorate {
                        0 => format!("etcd {version}"),
                        _ => "Quorate".to_owned(),
                    };
                    report.info(Topic::Version, format!("member {id} at {url} runs {product}"));
                    break;
                }
                Err(error) if url.scheme().is_tls() && is_rejection(&error) => {
                    let message = format!("Quorate cannot connect to member {id}: {error}");
                    report.blocked(Topic::Tls, message, REISSUE);
                    observed.not_asked.insert(id);
                }
                Err(error) => drop(observed.silent_peers.insert(id, error.to_string())),
            }
        }
    }
}

/// Whether the port was open, but one end gave up the connection. With TLS 1.3 a member checks the
/// client's certificate after the handshake, and then sends an alert or just closes the connection.
fn is_rejection(error: &ClientError) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionReset, InvalidData, UnexpectedEof};
    match error {
        ClientError::Call(CallError::Dial { source, .. }) => {
            matches!(source.kind(), InvalidData | UnexpectedEof | ConnectionReset | BrokenPipe)
        }
        ClientError::Call(CallError::Http(net::http1::Error::Broken(_))) => true,
        _ => false,
    }
}

/// Reports the members that did not respond on their peer ports. Call this once the procedure is
/// known, because members are meant to be down only while all of them are being stopped.
pub(crate) fn report_silent(own: &Member, observed: &Observed, report: &mut Report) {
    for (id, why) in &observed.silent_peers {
        let message = format!("member {id} does not respond on its peer port: {why}");
        let is_voter = !observed.learners.contains(id);
        let is_needed = is_voter && own.is_running && report.procedure == Some(Procedure::InPlace);
        if is_needed || observed.running.contains_key(id) {
            let remedy = "If it is down, start or remove it: stopping another member may cost the \
                          quorum. If it runs, check again from this member's container or network.";
            report.unchecked(Topic::Cluster, message, remedy);
        } else {
            let remedy = "Start it, unless you have stopped it on purpose.";
            report.warning(Topic::Cluster, message, remedy);
        }
    }
}
