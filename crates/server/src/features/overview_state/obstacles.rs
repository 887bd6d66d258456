//! Says whether a member would start with its settings, by loading the files that they name with
//! the code of the start. A running member asks this about itself, and `preflight` about etcd's.
//!
//! *Invariants.* Nothing is written, bound or logged. A pipe is not read, because a start gets a
//! new one.
//!
//! *Absent.* The data directory, and the certificates that `--auto-tls` generates if they are
//! missing.

use std::fs;
use std::os::unix::fs::FileTypeExt as _;
use std::sync::Arc;

use config::Config;
use net::Url;
use net::tls::{Algorithms, Client, Report, Server, Settings, TlsError, Version};
use process::tls::{client_settings, peer_settings};

use crate::access::{audit, auth, limits};

/// A part of the settings that can keep a member from starting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartPart {
    /// The cipher suites and the versions of TLS.
    Ciphers,
    /// The certificate, key or CA of the client ports.
    ClientTls,
    /// The certificate, key or CA for other members.
    PeerTls,
    /// `--auth-token` and its keys.
    Token,
    /// The file of `--limits`.
    Limits,
    /// The file of `--audit-policy`.
    AuditPolicy,
    /// The files of `--log-outputs`.
    Log,
}

/// The parts of `config` with which a start would fail, each with the error.
pub fn start_obstacles(config: &Config) -> Vec<(StartPart, String)> {
    fn text<T>(result: Result<T, impl ToString>) -> Option<String> {
        result.err().map(|error| error.to_string())
    }
    let Config { limits, audit_policy: policy, auth_token: token, .. } = config;
    let algorithms = Version::parse(&config.tls_min_version).and_then(|min| {
        Algorithms::new(&config.cipher_suites, min, Version::parse(&config.tls_max_version)?)
    });
    let tls = |is_peer| text(load_tls(config, is_peer, algorithms.as_ref().ok()?));
    let mut keys = token.split(',').filter_map(|it| it.split_once("-key="));
    let has_piped_key = keys.any(|(_, path)| is_pipe(path.trim()));
    let errors = [
        (StartPart::Ciphers, text(algorithms.as_ref())),
        (StartPart::ClientTls, tls(false)),
        (StartPart::PeerTls, tls(true)),
        (StartPart::Token, (!has_piped_key).then(|| auth::check_auth_token(token)).and_then(text)),
        (StartPart::Limits, is_file(limits).then(|| limits::check_file(limits)).and_then(text)),
        (
            StartPart::AuditPolicy,
            is_file(policy).then(|| audit::check_policy(policy)).and_then(text),
        ),
        (StartPart::Log, text(logging::check_directories(&config.log))),
    ];
    errors.into_iter().filter_map(|(part, error)| Some((part, error?))).collect()
}

fn load_tls(config: &Config, is_peer: bool, algorithms: &Algorithms) -> Result<(), TlsError> {
    let (flags, settings, urls): (_, Settings, &[&Vec<Url>]) = match is_peer {
        true => (&config.peer_tls, peer_settings(config), &[&config.listen_peer_urls]),
        false => (
            &config.client_tls,
            client_settings(config),
            &[
                &config.listen_client_urls,
                &config.listen_client_http_urls,
                &config.listen_metrics_urls,
            ],
        ),
    };
    if flags.auto_tls && settings.is_empty() {
        return Ok(());
    }
    let quiet: Report = Arc::new(drop);
    if urls.iter().copied().flatten().any(|url| url.scheme().is_tls()) {
        Server::new(&settings, algorithms, &[], 1, &quiet)?;
    }
    // The dialer for peers is made even if no peer URL uses TLS.
    if is_peer && !(settings.is_empty() && settings.trusted_ca_file.is_empty()) {
        Client::new(&settings, algorithms, &[], &quiet)?;
    }
    Ok(())
}

pub(crate) fn is_pipe(path: &str) -> bool {
    ["/dev/stdin", "/dev/fd/"].iter().any(|it| path.starts_with(it))
        || fs::metadata(path).is_ok_and(|it| it.file_type().is_fifo())
}

pub(super) fn is_file(path: &str) -> bool {
    !path.is_empty() && !is_pipe(path)
}
