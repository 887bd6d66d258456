//! Reads the configuration file, and the files that the settings name, as the next start would.
//!
//! *Absent.* The data files, certificates and token keys that are in use, which `NextStart`
//! examines. Flags and variables of the next start, which a process cannot know.

use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::os::unix::fs::FileTypeExt as _;
use std::sync::Arc;

use config::Config;
use net::tls::{Algorithms, Report, Server, Settings, TlsError, Version};
use process::tls::{client_settings, peer_settings};
use proto::quorate::v1::NextStart;
use storage::disk::Real;

use super::ledger::{Obstacle, Verdict};
use crate::access::{audit, auth, limits};
use crate::settings::data_dir;

const REMEDY: &str = "correct the file or put it back before the member stops; the member's log \
                      has the error";

/// What fails, and the error.
type Failed = (&'static str, String);

/// Returns the configuration of the next start, or the running one if there is no other.
pub(super) fn rehearse(running: Arc<Config>) -> (Arc<Config>, Verdict) {
    let (next, failures) = match next_config(&running) {
        Ok(Some(next)) => {
            let failures = [changes(&running, &next), ports(&next), files(&next)].concat();
            (Arc::new(next), failures)
        }
        Ok(None) => (Arc::clone(&running), files(&running)),
        Err(error) => (running, vec![("its configuration file is unreadable or invalid", error)]),
    };
    if failures.is_empty() {
        return (next, Verdict::Clear);
    }
    let (causes, errors): (Vec<_>, Vec<_>) = failures.into_iter().unzip();
    let obstacle = Obstacle::new(causes.join("; "), REMEDY);
    (next, Verdict::Blocked(Obstacle { error: errors.join("; "), ..obstacle }))
}

/// The verdict on the files that are in use.
pub(super) fn of_files(found: Option<NextStart>) -> Verdict {
    match found {
        None => Verdict::Unknown,
        Some(found) if found.obstacles.is_empty() => Verdict::Clear,
        Some(found) => Verdict::Blocked(Obstacle::new(
            found.obstacles.join(" "),
            "keep the member running, because it may have the only copy of the data, and follow \
             the advice of `quorate ctl doctor`",
        )),
    }
}

/// A pipe is not read again, because the next start gets a new one.
pub(super) fn is_pipe(path: &str) -> bool {
    ["/dev/stdin", "/dev/fd/"].iter().any(|it| path.starts_with(it))
        || fs::metadata(path).is_ok_and(|it| it.file_type().is_fifo())
}

fn is_file(path: &str) -> bool {
    !path.is_empty() && !is_pipe(path)
}

/// The configuration in the file, if it differs in a setting that only a start applies.
fn next_config(running: &Config) -> Result<Option<Config>, String> {
    if !is_file(&running.config_file) {
        return Ok(None);
    }
    let mut reloaded = running.reload()?;
    if reloaded.at_restart.is_empty() {
        return Ok(None);
    }
    reloaded.config.derive();
    Ok(Some(reloaded.config))
}

/// Checks the files that a running member has read, and no longer misses.
fn files(next: &Config) -> Vec<Failed> {
    let mut failures = Vec::new();
    if is_file(&next.limits) {
        let error = limits::check_file(&next.limits).err();
        failures.extend(error.map(|it| ("the file of its --limits does not load", it.to_string())));
    }
    if is_file(&next.audit_policy) {
        let error = audit::check_policy(&next.audit_policy).err();
        failures.extend(error.map(|it| ("its --audit-policy does not load", it.to_string())));
    }
    let error = logging::check_directories(&next.log).err();
    failures.extend(error.map(|it| ("a file of its --log-outputs cannot be opened", it)));
    failures
}

/// Checks the URLs to listen at. Their ports are not tried, because the member holds them.
fn ports(next: &Config) -> Vec<Failed> {
    let mut failures = Vec::new();
    for (urls, tls) in [
        (&next.listen_peer_urls, &next.peer_tls),
        (&next.listen_client_urls, &next.client_tls),
        (&next.listen_client_http_urls, &next.client_tls),
        (&next.listen_metrics_urls, &next.client_tls),
    ] {
        for url in urls {
            if url.scheme().is_tls() && tls.cert_file.is_empty() && !tls.auto_tls {
                let cause = "its configuration file has a TLS port without a certificate";
                failures.push((cause, format!("{url} needs a certificate")));
            }
            // Another error may only mean that the process has run out of descriptors.
            if let Ok(address) = url.host().parse::<IpAddr>()
                && !address.is_unspecified()
                && let Err(error) = UdpSocket::bind((address, 0))
                && error.kind() == ErrorKind::AddrNotAvailable
            {
                let cause = "its configuration file listens at an address that its machine lacks";
                failures.push((cause, format!("{url}: {error}")));
            }
        }
    }
    failures.dedup_by_key(|it| it.0);
    if let Err(error) = algorithms(next) {
        failures.push(("its configuration file has unusable cipher suites", error.to_string()));
    }
    failures
}

/// Checks what an edited configuration file names in place of the files that are in use.
fn changes(running: &Config, next: &Config) -> Vec<Failed> {
    let mut failures = Vec::new();
    let directory = data_dir::of(next);
    let has_data = || directory.is_initialized(&Real).unwrap_or(false);
    let moved = (&next.data_dir, &next.wal_dir) != (&running.data_dir, &running.wal_dir);
    if moved && !has_data() {
        let error = format!("{} holds no log", directory.wal().display());
        failures.push(("its configuration file names a data directory without its data", error));
    }
    for (has_changed, settings) in [
        (next.client_tls != running.client_tls, client_settings(next)),
        (next.peer_tls != running.peer_tls, peer_settings(next)),
    ] {
        if has_changed && let Err(error) = load_tls(next, &settings) {
            let cause = "its configuration file names a certificate, key or CA that does not load";
            failures.push((cause, error.to_string()));
        }
    }
    if next.auth_token != running.auth_token
        && let Err(error) = auth::check_auth_token(&next.auth_token)
    {
        failures.push(("its configuration file names a token key that does not load", error));
    }
    failures
}

fn load_tls(next: &Config, settings: &Settings) -> Result<(), TlsError> {
    if settings.is_empty() {
        return Ok(());
    }
    let quiet: Report = Arc::new(drop);
    Server::new(settings, &algorithms(next)?, &[], 1, &quiet).map(drop)
}

fn algorithms(next: &Config) -> Result<Algorithms, TlsError> {
    let (min, max) =
        (Version::parse(&next.tls_min_version)?, Version::parse(&next.tls_max_version)?);
    Algorithms::new(&next.cipher_suites, min, max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_that_would_fail_the_next_start_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap();
        let (path, good) = (format!("{root}/config.yml"), format!("data-dir: {root}/data\n"));
        fs::write(&path, &good).unwrap();
        let running = Arc::new(Config::from_file(&path, &mut Vec::new()).unwrap());
        let finding = || match rehearse(Arc::clone(&running)).1 {
            Verdict::Blocked(obstacle) => obstacle.finding,
            _ => String::new(),
        };
        let tls = format!("client-transport-security: {{cert-file: {root}/c, key-file: {root}/k}}");
        for (text, expected) in [
            (format!("{good}name: [\n"), "unreadable or invalid"),
            (format!("data-dir: {root}/typo\n"), "without its data"),
            (format!("{good}limits: {root}/none\n"), "--limits"),
            (format!("{good}{tls}\n"), "certificate, key or CA"),
            (format!("{good}auth-token: jwt,priv-key={root}/k,sign-method=RS256\n"), "token key"),
            (format!("{good}listen-peer-urls: https://127.0.0.1:1\n"), "without a certificate"),
            (format!("{good}listen-peer-urls: http://203.0.113.7:1\n"), "its machine lacks"),
            (format!("{good}cipher-suites: [NONE]\n"), "cipher suites"),
            (format!("{good}log-outputs: [{root}/none/log]\n"), "--log-outputs"),
        ] {
            fs::write(&path, &text).unwrap();
            let found = finding();
            assert!(found.contains(expected) && !found.contains(root), "{text}: {found}");
        }
        fs::write(&path, format!("{good}max-txn-ops: 200\n")).unwrap();
        assert_eq!(finding(), "");
        let auto =
            "listen-peer-urls: https://127.0.0.1:1\npeer-transport-security: {auto-tls: true}";
        fs::write(&path, format!("{good}{auto}\nlog-outputs: [stderr, {root}/log]\n")).unwrap();
        assert_eq!(finding(), "");
        fs::remove_file(&path).unwrap();
        assert!(finding().contains("unreadable"));
    }
}
