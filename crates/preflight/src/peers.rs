//! Asks the other members for their versions on their peer ports, as a starting member does. With
//! the member's own TLS settings, this also verifies the certificates that they present.

use std::sync::Arc;
use std::time::Duration;

use net::{Dialer, Url};
use peer::{Client, Version};

use crate::certificates::{REISSUE, explain, plain_dialer};
use crate::directory::Member;
use crate::procedure::Observed;
use crate::report::{Report, Topic};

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
    for member in own.members.iter().filter(|member| member.id != own.id) {
        let id = member.id;
        for url in member.peer_urls.iter().filter_map(|url| Url::parse(url).ok()) {
            if url.scheme().is_tls() && !has_tls {
                observed.not_asked.insert(id);
                continue;
            }
            match client.version(&url, timeout).await {
                Ok(versions) => {
                    let Ok(version) = versions.server.parse::<Version>() else { continue };
                    observed.running.insert(id, (version.major, version.minor));
                    let product = match versions.quorate {
                        0 => format!("etcd {version}"),
                        _ => "Quorate".to_owned(),
                    };
                    report.info(Topic::Version, format!("member {id} at {url} runs {product}"));
                    break;
                }
                Err(error) if error.to_string().contains("tls: ") => {
                    let error = explain(&error.to_string());
                    let message = format!("Quorate cannot connect to member {id}: {error}");
                    report.blocked(Topic::Tls, message, REISSUE);
                    observed.not_asked.insert(id);
                }
                Err(error) => {
                    let message = format!("member {id} does not respond: {error}");
                    let remedy = "Unless you have stopped it on purpose, start it first: stopping \
                                  another member may cost the quorum.";
                    report.warning(Topic::Cluster, message, remedy);
                }
            }
        }
    }
}
