//! Sets up TLS for listeners and outgoing connections from the flags, and logs the settings.
//!
//! *Contract.* `server/embed/etcd.go` and `server/embed/config_logging.go` of etcd v3.7. Unlike in
//! etcd, a missing or invalid certificate for the client ports fails the start before the member
//! joins its cluster.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Weak};

use config::{CertificateUser, Config};
use logging::Level;
use net::tls::{
    Algorithms, Client, Loaded, Note, Report, SelfMade, Server, Settings, TlsError, Version,
    check_ciphers, handshake_slots,
};
use net::{Dialer, Gate, Gates, Lender, Listener, Proxies, Url};
use parking_lot::Mutex;
use peer::Dial;

use crate::handshake::PeerDialer;
use crate::ports::{Port, PortError};

pub use net::tls::Endpoint;

/// The ALPN protocols offered to clients.
const CLIENT_PROTOCOLS: [&str; 2] = ["h2", "http/1.1"];

/// The TLS state of a member's ports and outgoing connections. A port's server is `None` if the
/// port has no certificate or does not use TLS.
pub struct Tls {
    peers: Option<Arc<Server>>,
    clients: Option<Arc<Server>>,
    metrics: Option<Arc<Server>>,
    /// The settings for connecting to other members.
    peer: Settings,
    /// The settings with which a proxy connects to the members' client ports.
    client: Settings,
    algorithms: Algorithms,
    report: Report,
    lender: Lender,
    /// The TLS clients of the dialers that were handed out.
    outgoing: Mutex<Vec<Weak<Client>>>,
}

impl Tls {
    /// Loads or generates the certificates. `gates` are the connection limits, which bound the
    /// number of concurrent handshakes.
    pub fn prepare(config: &Config, gates: &Gates) -> Result<Self, String> {
        let text = |error: TlsError| error.to_string();
        let (min, max) = (&config.tls_min_version, &config.tls_max_version);
        // `Config::check` has validated the versions, so an error concerns the cipher suites.
        let algorithms = algorithms(&config.cipher_suites, min, max)
            .map_err(|error| config.locate("cipher-suites", &text(error)))?;
        let report = report();
        let peer = settings(config, Endpoint::Peer, &report)?;
        let client = settings(config, Endpoint::Client, &report)?;
        let is_asked =
            |urls: &[&Vec<Url>]| urls.iter().copied().flatten().any(|url| url.scheme().is_tls());
        let handshakes = |gate: &Gate| handshake_slots(gate.places());
        let server = |settings: &Settings, protocols: &[&str], handshakes, is_asked: bool| {
            (is_asked && !settings.is_empty())
                .then(|| Server::new(settings, &algorithms, protocols, handshakes, &report))
                .transpose()
                .map_err(text)
        };
        // Members always speak HTTP/1.1, so the peer port offers no ALPN protocols.
        let asked = is_asked(&[&config.listen_peer_urls]);
        let peers = server(&peer, &[], handshakes(&gates.peers), asked)?.map(Arc::new);
        let urls = [&config.listen_client_urls, &config.listen_client_http_urls];
        let names_by_uri = config.client_cert_user == CertificateUser::Uri;
        let serving = Settings { checks_client_address: false, names_by_uri, ..client.clone() };
        let clients =
            server(&serving, &CLIENT_PROTOCOLS, handshakes(&gates.clients), is_asked(&urls))?;
        let asked = is_asked(&[&config.listen_metrics_urls]);
        let metrics = server(&client, &CLIENT_PROTOCOLS, handshakes(&gates.clients), asked)?;
        let (clients, metrics) = (clients.map(Arc::new), metrics.map(Arc::new));
        let (lender, outgoing) = (gates.lender.clone(), Mutex::default());
        Ok(Self { peers, clients, metrics, peer, client, algorithms, report, lender, outgoing })
    }

    /// The certificates and CAs of all ports and dialers. Changed files are reloaded.
    pub fn loaded(&self) -> BTreeSet<Loaded> {
        let outgoing = Vec::from_iter(self.outgoing.lock().iter().filter_map(Weak::upgrade));
        let servers = [&self.peers, &self.clients, &self.metrics].into_iter().flatten();
        let incoming = servers.flat_map(|server| server.loaded());
        incoming.chain(outgoing.iter().flat_map(|client| client.loaded())).collect()
    }

    fn new_client(&self, settings: &Settings, protocols: &[&str]) -> Result<Arc<Client>, TlsError> {
        let client = Arc::new(Client::new(settings, &self.algorithms, protocols, &self.report)?);
        let mut outgoing = self.outgoing.lock();
        outgoing.retain(|client| client.strong_count() > 0);
        outgoing.push(Arc::downgrade(&client));
        Ok(client)
    }

    /// The dialer for the members' client ports, offering these ALPN protocols. Like etcd, it uses
    /// the peer TLS settings if there are no client TLS settings.
    pub fn dial_clients(&self, protocols: &[&str]) -> Result<Dialer, String> {
        let is_set = !self.client.is_empty() || !self.client.trusted_ca_file.is_empty();
        let mut settings = if is_set { &self.client } else { &self.peer }.clone();
        // The certificate of a client port need not have the URI of a client or a peer. A match in
        // any list admits a certificate, so the other lists must not count alone.
        if !settings.allowed_uris.is_empty() {
            settings = settings.without_allow_lists();
        }
        let client = self.new_client(&settings, protocols).map_err(|error| error.to_string())?;
        Ok(Dialer::new(client, None).with_proxies(Proxies::of_environment()))
    }

    /// The dialer for other members. Call this after SRV discovery has set `peer_server_name`.
    pub fn dial(&self, config: &Config) -> Result<Arc<dyn Dial>, String> {
        let server_name = config.peer_server_name.clone().unwrap_or_default();
        let settings = Settings { server_name, ..self.peer.clone() };
        // Members always speak HTTP/1.1, so no ALPN protocol is offered.
        let client = self.new_client(&settings, &[]).map_err(|error| error.to_string())?;
        let dialer = Dialer::new(client, local_address(config)).with_lender(self.lender.clone());
        Ok(Arc::new(PeerDialer(dialer.with_proxies(Proxies::of_environment()))))
    }

    /// Adds TLS to `listener` if `url` has a secure scheme. `port` is `None` for a peer port. Fails
    /// if that kind of port has no certificate.
    pub(crate) fn secure(
        &self,
        listener: Listener,
        url: &Url,
        port: Option<Port>,
    ) -> Result<Listener, PortError> {
        if !url.scheme().is_tls() {
            return Ok(listener);
        }
        let (server, missing) = match port {
            None => (&self.peers, PortError::NoPeerCertificate(listener.address().to_owned())),
            Some(Port::Metrics) => (&self.metrics, PortError::NoMetricsCertificate),
            Some(_) => (&self.clients, PortError::NoClientCertificate(url.to_string())),
        };
        Ok(listener.with_tls(Arc::clone(server.as_ref().ok_or(missing)?)))
    }
}

/// The source address for connections to other members. With the gate `SetMemberLocalAddr`, this is
/// the first advertised peer IP that is neither loopback nor unspecified.
fn local_address(config: &Config) -> Option<IpAddr> {
    if !config.gate(config::Gate::SetMemberLocalAddr) {
        return None;
    }
    let urls = &config.initial_advertise_peer_urls;
    let local = urls
        .iter()
        .filter_map(|url| url.host().parse::<IpAddr>().ok())
        .find(|address| !address.is_loopback() && !address.is_unspecified());
    if let Some(local) = local {
        logging::info("setting member local address").text("LocalAddr", &local).emit();
        return Some(local);
    }
    logging::warn("unable to set a member local address due to lack of suitable local addresses")
        .texts("advertise-peer-urls", urls)
        .emit();
    None
}

/// Converts the flags for cipher suites and TLS versions, and warns of suites without effect.
pub fn algorithms(suites: &[String], min: &str, max: &str) -> Result<Algorithms, TlsError> {
    let missing = check_ciphers(suites)?;
    if !missing.is_empty() {
        logging::warn("ignoring TLS cipher suites that rustls does not support or cannot restrict")
            .field("cipher-suites", &missing)
            .emit();
    }
    Algorithms::new(suites, Version::parse(min)?, Version::parse(max)?)
}

/// Converts the TLS flags of the client ports to settings, without regard to auto TLS.
pub fn client_settings(config: &Config) -> Settings {
    settings_of(&config.client_tls)
}

/// Converts the TLS flags of the peer ports to settings, without regard to auto TLS.
pub fn peer_settings(config: &Config) -> Settings {
    settings_of(&config.peer_tls)
}

fn settings_of(flags: &config::Tls) -> Settings {
    Settings {
        cert_file: flags.cert_file.clone(),
        key_file: flags.key_file.clone(),
        client_cert_file: flags.client_cert_file.clone(),
        client_key_file: flags.client_key_file.clone(),
        client_cert_auth: flags.client_cert_auth,
        trusted_ca_file: flags.trusted_ca_file.clone(),
        crl_file: flags.crl_file.clone(),
        allowed_cns: flags.allowed_cns.clone(),
        allowed_hostnames: flags.allowed_hostnames.clone(),
        allowed_uris: flags.allowed_uris.clone(),
        names_by_uri: false,
        checks_client_address: !flags.skip_client_san_verification,
        server_name: String::new(),
        trusts_any_server: false,
    }
}

/// Converts TLS flags to settings, and generates a self-signed certificate if auto TLS is on.
fn settings(config: &Config, endpoint: Endpoint, report: &Report) -> Result<Settings, String> {
    let (kind, flags, mut settings, urls): (_, _, _, Vec<&Url>) = match endpoint {
        Endpoint::Peer => (
            "peer",
            &config.peer_tls,
            peer_settings(config),
            config.listen_peer_urls.iter().collect(),
        ),
        Endpoint::Client | Endpoint::Metrics => {
            let urls = config.listen_client_urls.iter().chain(&config.listen_client_http_urls);
            ("client", &config.client_tls, client_settings(config), urls.collect())
        }
    };
    if flags.auto_tls && !settings.is_empty() {
        logging::warn(&format!("ignoring {kind} auto TLS since certs given")).emit();
    } else if flags.auto_tls {
        let directory = Path::new(&config.data_dir).join("fixtures").join(kind);
        let named = urls.iter().filter(|url| !url.scheme().is_unix());
        let hosts: Vec<_> = named.map(|url| url.host().to_owned()).collect();
        let years = config.self_signed_cert_validity;
        let made = SelfMade { directory: &directory, hosts: &hosts, years };
        // The generated certificate replaces all other certificate settings.
        settings = made.settings(report).map_err(|error| error.to_string())?;
    }
    if !settings.is_empty() {
        logging::info(&format!("starting with {kind} TLS"))
            .field("tls-info", &shown(&settings))
            .field("cipher-suites", &config.cipher_suites)
            .emit();
    }
    warn_about_plain_urls(&urls, endpoint, &settings);
    Ok(settings)
}

/// Formats the settings as in the `tls-info` field of etcd's log.
pub fn shown(settings: &Settings) -> String {
    format!(
        "cert = {}, key = {}, client-cert={}, client-key={}, trusted-ca = {}, client-cert-auth = \
         {}, crl-file = {}",
        settings.cert_file,
        settings.key_file,
        settings.client_cert_file,
        settings.client_key_file,
        settings.trusted_ca_file,
        settings.client_cert_auth,
        settings.crl_file
    )
}

/// Warns about URLs without TLS although certificates are configured.
fn warn_about_plain_urls(urls: &[&Url], endpoint: Endpoint, settings: &Settings) {
    let (scheme, field, flag) = match endpoint {
        Endpoint::Peer => ("HTTP", "peer-url", "--peer-client-cert-auth"),
        Endpoint::Client | Endpoint::Metrics => {
            ("http or unix", "client-url", "--client-cert-auth")
        }
    };
    for url in urls.iter().filter(|url| !url.scheme().is_tls()) {
        let warn = |conflict: &str| {
            logging::warn(&format!("scheme is {scheme} while {conflict}")).text(field, url).emit();
        };
        if !settings.is_empty() {
            warn("key and cert files are present; ignoring key and cert files");
        }
        if settings.client_cert_auth {
            warn(&format!("{flag} is enabled; ignoring client cert auth for this URL"));
        }
    }
}

/// A callback that logs certificate events, such as a failed reload.
pub fn report() -> Report {
    Arc::new(log_note)
}

fn log_note(note: Note) {
    let level = if note.is_warning { Level::Warn } else { Level::Info };
    let line = logging::line(level, note.msg);
    note.fields.iter().fold(line, |line, (name, value)| line.field(name, value)).emit();
}
