//! Sets up TLS on the proxy's listening ports, and checks the certificate it presents to members.
//!
//! *Contract.* `startGRPCProxy` in `server/etcdmain/grpc_proxy.go` of etcd v3.7.

use std::path::Path;
use std::sync::Arc;

use base::time::Timestamp;
use net::tls::{SelfMade, Server, Settings as Files, TlsError, common_name, handshake_slots};
use process::tls;
use rpc::TlsOptions;

use super::settings::Settings;

/// The protocols that are offered to clients.
const PROTOCOLS: [&str; 2] = ["h2", "http/1.1"];

/// The TLS server for the proxy's ports, and the certificate files that it uses.
pub(super) struct Secured {
    pub server: Arc<Server>,
    pub files: Files,
}

/// Loads or generates the proxy's certificate. Returns `None` if the flags do not enable TLS.
pub(super) fn prepare(settings: &Settings) -> Result<Option<Secured>, String> {
    let flags = &settings.client_tls;
    let report = tls::report();
    let files = if flags.names_files() {
        Files {
            cert_file: flags.cert_file.clone(),
            key_file: flags.key_file.clone(),
            trusted_ca_file: flags.trusted_ca_file.clone(),
            ..Files::default()
        }
    } else if flags.auto_tls {
        let directory = Path::new(&settings.data_dir).join("fixtures").join("proxy");
        let host = settings.listen_addr.rsplit_once(':').map_or("", |(host, _)| host);
        let hosts = [host.trim_matches(['[', ']']).to_owned()];
        let years = flags.self_signed_cert_validity;
        let made = SelfMade { directory: &directory, hosts: &hosts, years };
        made.settings(&report).map_err(dated)?
    } else {
        return Ok(None);
    };
    let algorithms = tls::algorithms(&flags.cipher_suites, &flags.min_version, &flags.max_version)
        .map_err(dated)?;
    logging::info("gRPC proxy server TLS").field("tls-info", &tls::shown(&files)).emit();
    if files.is_empty() {
        let text = format!(
            "cannot listen on TLS for {}: KeyFile and CertFile are not presented",
            settings.listen_addr
        );
        return Err(fatal(&text));
    }
    let files = Files { crl_file: flags.crl_file.clone(), ..files };
    let slots = handshake_slots(net::descriptors::available());
    let server = Server::new(&files, &algorithms, &PROTOCOLS, slots, &report);
    let server = Arc::new(server.map_err(|error| fatal(&error.to_string()))?);
    Ok(Some(Secured { server, files }))
}

/// Rejects a client certificate with a common name, because members would authenticate all clients
/// of the proxy as that user.
pub(super) fn check_client(flags: &TlsOptions) -> Result<(), String> {
    let TlsOptions { cert, key, cacert, insecure_skip_tls_verify: trusts_any_server, .. } = flags;
    if !cert.is_empty() {
        let name = common_name(cert).map_err(|error| error.to_string())?;
        if !name.is_empty() {
            return Err(format!("cert has non empty Common Name ({name}): {cert}"));
        }
    }
    if *trusts_any_server {
        logging::warn(
            "--insecure-skip-tls-verify was given, this grpc proxy process skips authentication of \
             etcd server TLS certificates. This option should be enabled only for testing \
             purposes.",
        )
        .emit();
    }
    if *trusts_any_server || [cert, key, cacert].iter().any(|file| !file.is_empty()) {
        let files = Files {
            cert_file: cert.clone(),
            key_file: key.clone(),
            trusted_ca_file: cacert.clone(),
            ..Files::default()
        };
        logging::info("gRPC proxy client TLS").field("tls-info", &tls::shown(&files)).emit();
    }
    Ok(())
}

/// Formats an error as Go's standard logger does, with the date in front.
fn dated(error: TlsError) -> String {
    let date = logging::local_time(Timestamp::now()).strftime("%Y/%m/%d %H:%M:%S");
    format!("{date} {error}")
}

/// Logs an error at level fatal. Returns an empty line, because nothing is left to print.
fn fatal(reason: &str) -> String {
    logging::fatal("failed to create TLS listener").field("error", reason).emit();
    String::new()
}
