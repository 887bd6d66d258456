//! Reports the files with which the server would not start, and tries the certificates in TLS
//! handshakes between two ends in this process.
//!
//! *Absent.* The certificates of `--auto-tls`, which the server generates if they are missing.

use std::sync::Arc;

use config::Config;
use net::tls::{self, Algorithms, Client, HandshakeError, Server, TlsError, Version};
use net::{Dialer, RemoteAddress, Stream, Url};
use process::tls::{client_settings, peer_settings};
use quorate_server::{StartPart, start_obstacles};
use rpc::TlsOptions;
use tokio::net::UnixStream;

use crate::directory::Member;
use crate::report::{Report, Topic};
use crate::settings::Settings;

const USABLE_SUITE: &str = "List a suite with ECDHE and GCM, such as \
    TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, or remove --cipher-suites.";

/// The remedy for a failed handshake, whose error says which of these rules is broken.
pub(crate) const REISSUE: &str = "Use an unexpired certificate from a CA that every member trusts. \
    It must name the host, allow its purpose (peers: serverAuth and clientAuth), and use neither \
    SHA-1 nor an RSA key below 2048 bits.";

/// Checks the member's TLS settings, and the client certificate that this command was given.
/// Returns the dialer with which the member would connect to its peers.
pub(crate) async fn check(
    settings: Option<&Settings>,
    member: Option<&Member>,
    client: &TlsOptions,
    report: &mut Report,
) -> Option<Dialer> {
    let Settings { config, are_keys_visible, .. } = settings?;
    report_obstacles(config, *are_keys_visible, report);
    let algorithms = check_algorithms(config, report)?;
    if !are_keys_visible {
        let message = "a certificate or key is in no hostPath volume";
        report.unchecked(Topic::Tls, message, "Use --pid while the member is running.");
        return None;
    }
    check_client_ports(config, &algorithms, client, report).await;
    check_peer_port(config, member, &algorithms, report).await
}

/// A dialer for peers that use no TLS.
pub(crate) fn plain_dialer() -> Option<Dialer> {
    let settings = tls::Settings { trusts_any_server: true, ..tls::Settings::default() };
    let client = new_client(&settings, &Algorithms::new(&[], None, None).ok()?);
    Some(Dialer::new(Arc::new(client.ok()?), None))
}

fn report_obstacles(config: &Config, are_keys_visible: bool, report: &mut Report) {
    const KEY: &str = "Correct the path, or replace the file. A URL with https needs a \
                       certificate, and an RSA key at least 2048 bits.";
    const RULES: &str = "Correct the path or the file.";
    for (part, error) in start_obstacles(config) {
        let (topic, flag, remedy) = match part {
            StartPart::ClientTls | StartPart::PeerTls | StartPart::Token if !are_keys_visible => {
                continue;
            }
            StartPart::Ciphers => (Topic::Tls, "cipher-suites", USABLE_SUITE),
            StartPart::ClientTls => (Topic::Tls, "cert-file", KEY),
            StartPart::PeerTls => (Topic::Tls, "peer-cert-file", KEY),
            StartPart::Token => (
                Topic::Settings,
                "auth-token",
                "Correct the option; an RSA key needs at least 2048 bits.",
            ),
            StartPart::Limits => (Topic::Settings, "limits", RULES),
            StartPart::AuditPolicy => (Topic::Settings, "audit-policy", RULES),
            StartPart::Log => {
                (Topic::Settings, "log-outputs", "Create the directory, or correct the path.")
            }
        };
        report.refused(topic, format!("--{flag}: {error}"), remedy);
    }
}

fn check_algorithms(config: &Config, report: &mut Report) -> Option<Algorithms> {
    let (min, max) =
        (Version::parse(&config.tls_min_version), Version::parse(&config.tls_max_version));
    let suites = &config.cipher_suites;
    let algorithms = Algorithms::new(suites, min.ok()?, max.ok()?).ok()?;
    let ignored = tls::check_ciphers(suites).unwrap_or_default();
    if !ignored.is_empty() {
        let message = format!("Quorate ignores the cipher suites {}", ignored.join(", "));
        if ignored.len() == suites.len() {
            report.warning(
                Topic::Tls,
                format!("{message}, so it offers only TLS 1.3"),
                USABLE_SUITE,
            );
        } else {
            report.warning(Topic::Tls, message, "Make sure that no client depends on them.");
        }
    }
    Some(algorithms)
}

async fn check_client_ports(
    config: &Config,
    algorithms: &Algorithms,
    client: &TlsOptions,
    report: &mut Report,
) {
    let urls =
        [&config.listen_client_urls, &config.listen_client_http_urls, &config.listen_metrics_urls];
    if !urls.into_iter().flatten().any(is_tls) || is_generated(&config.client_tls) {
        return;
    }
    let settings = client_settings(config);
    let Some(server) = new_server(&settings, algorithms, "--cert-file", report) else { return };
    if !settings.demands_certificates() {
        return;
    }
    if client.cert.is_empty() {
        let message = "the certificates of clients were not checked";
        return report.skipped(Topic::Tls, message, "Add --cert and --key to check one of them.");
    }
    let presented = tls::Settings {
        cert_file: client.cert.clone(),
        key_file: client.key.clone(),
        trusts_any_server: true,
        ..tls::Settings::default()
    };
    match handshake(&server, &presented, algorithms, "localhost").await {
        Ok(()) => report.info(Topic::Tls, format!("Quorate accepts the client {}", client.cert)),
        Err(why) => {
            let message = format!("Quorate refuses the client {}: {why}", client.cert);
            report.refused(Topic::Tls, message, REISSUE);
        }
    }
}

async fn check_peer_port(
    config: &Config,
    member: Option<&Member>,
    algorithms: &Algorithms,
    report: &mut Report,
) -> Option<Dialer> {
    let mut settings = peer_settings(config);
    if is_generated(&config.peer_tls) {
        settings = tls::Settings { trusts_any_server: true, ..tls::Settings::default() };
    } else if config.listen_peer_urls.iter().any(is_tls) {
        // The other members will run the same checks on this certificate once they run Quorate.
        // Their allow lists need not contain this member's own name.
        let own = settings.clone().without_allow_lists();
        let server = new_server(&own, algorithms, "--peer-cert-file", report)?;
        // After the first start, the cluster's record of the URLs counts, not the flag.
        let urls = member.and_then(Member::peer_urls);
        let urls = urls.as_ref().unwrap_or(&config.initial_advertise_peer_urls);
        let is_alone = member.is_some_and(|member| member.members.len() == 1);
        for url in urls.iter().filter(|url| is_tls(url)) {
            if let Err(why) = handshake(&server, &own, algorithms, url.host()).await {
                let file = &settings.cert_file;
                let message = format!("Quorate members refuse {file} at {url}: {why}");
                if is_alone {
                    report.warning(Topic::Tls, message, "Replace it before you add a member.");
                } else {
                    report.refused(Topic::Tls, message, REISSUE);
                }
            }
        }
    }
    Some(Dialer::new(Arc::new(new_client(&settings, algorithms).ok()?), None))
}

fn is_tls(url: &Url) -> bool {
    url.scheme().is_tls()
}

/// Whether the server generates a self-signed certificate for these flags.
fn is_generated(flags: &config::Tls) -> bool {
    flags.auto_tls && flags.cert_file.is_empty() && flags.key_file.is_empty()
}

/// Loads the files of a port. `flag` names its certificate in a finding.
fn new_server(
    settings: &tls::Settings,
    algorithms: &Algorithms,
    flag: &str,
    report: &mut Report,
) -> Option<Server> {
    let loaded = Server::new(settings, algorithms, &[], tls::HANDSHAKES_MAX, &ignore_notes());
    if loaded.is_ok() {
        report.info(Topic::Tls, format!("Quorate loads {flag}={} and its key", settings.cert_file));
    }
    for cause in tls::unsupported_authorities(settings) {
        let remedy =
            "Quorate may refuse certificates of this CA; check each with --cert and --key.";
        report.warning(Topic::Tls, format!("the port of {flag}: {cause}"), remedy);
    }
    loaded.ok()
}

fn new_client(settings: &tls::Settings, algorithms: &Algorithms) -> Result<Client, TlsError> {
    Client::new(settings, algorithms, &[], &ignore_notes())
}

/// The notes concern files that change later, which do not matter to a short command.
fn ignore_notes() -> tls::Report {
    Arc::new(|_| ())
}

/// Connects a client with the settings `client` to `server`, which it expects to be `host`.
async fn handshake(
    server: &Server,
    client: &tls::Settings,
    algorithms: &Algorithms,
    host: &str,
) -> Result<(), String> {
    let client = new_client(client, algorithms).map_err(|error| error.to_string())?;
    let (near, far) = UnixStream::pair().map_err(|error| error.to_string())?;
    let (connected, accepted) = tokio::join!(
        client.connect(Stream::Unix(near), host),
        server.accept(Stream::Unix(far), RemoteAddress::Unix)
    );
    // The end that refuses knows the reason, whereas the other end only receives an alert.
    match (connected, accepted) {
        (Err(error), _)
            if !matches!(HandshakeError::of(&error), Some(HandshakeError::Alert(_))) =>
        {
            Err(error.to_string())
        }
        (_, Err(refused)) => Err(refused.text),
        (connected, Ok(_)) => connected.map(drop).map_err(|error| error.to_string()),
    }
}
