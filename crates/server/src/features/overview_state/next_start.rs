//! Examines the next start of this member: with its configuration file as that is now, and on its
//! data files.
//!
//! *Invariants.* At most one examination runs, so a stalled disk holds one thread. Every user may
//! read the causes, so only the errors name a path.
//!
//! *Absent.* Flags and variables of the next start, which a process cannot know.

use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use config::Config;
use member::Member;
use process::directory::check_writable;
use proto::quorate::v1::NextStart;
use storage::datadir::DataDir;
use storage::disk::Real;

use super::obstacles::{StartPart, is_file, start_obstacles};
use crate::settings::data_dir;

/// What would keep this member from starting again.
pub(crate) struct Examined {
    /// The configuration of the next start, or the running one if there is no other.
    pub(crate) next: Arc<Config>,
    /// The files that are in use, of which the process may have the only copy. `None` if unknown.
    pub(crate) files: Option<NextStart>,
    /// Any other cause, with its error.
    pub(crate) settings: Vec<(&'static str, String)>,
}

/// How this member has started.
pub(super) struct Start {
    config: Arc<Config>,
    /// The directories of the log and of the database. The member's open files keep these numbers
    /// from being reused.
    inodes: [Option<u64>; 2],
}

fn inodes(directory: &DataDir) -> [Option<u64>; 2] {
    [directory.wal(), &directory.snap()].map(|it| fs::metadata(it).ok().as_ref().map(Metadata::ino))
}

impl Start {
    pub(super) fn of(config: &Config) -> Self {
        Self { config: Arc::new(config.clone()), inodes: inodes(&data_dir::of(config)) }
    }

    pub(super) fn examine(&self, member: &Member) -> Examined {
        let found = Examined::of_settings(&self.config);
        let files = self.data_obstacles(member).zip(found.files).map(|(data, keys)| NextStart {
            obstacles: data.into_iter().map(str::to_owned).chain(keys.obstacles).collect(),
        });
        Examined { files, ..found }
    }

    fn data_obstacles(&self, member: &Member) -> Option<Vec<&'static str>> {
        let directory = data_dir::of(&self.config);
        if check_writable(&directory).is_err() {
            return Some(vec!["Its data directory is not writable."]);
        }
        // An error may only mean that the process has run out of descriptors.
        let end = member.needed_segments()?.end;
        let found = storage::wal::sequences(&Real, directory.wal()).ok()?;
        // Segments come and go meanwhile, so only those count that were needed all the time.
        let has_log = (member.needed_segments()?.start..end).all(|it| found.contains(&it));
        let parts = [
            (inodes(&directory) == self.inodes, "Its data directory was moved or replaced."),
            (directory.database().exists(), "Its database file is missing."),
            (has_log, "Its write-ahead log is missing or incomplete."),
        ];
        Some(parts.into_iter().filter(|(is_intact, _)| !is_intact).map(|(_, text)| text).collect())
    }
}

impl Examined {
    fn of_settings(running: &Arc<Config>) -> Self {
        let (next, mut settings) = match edited(running) {
            Ok(Some(next)) => {
                let failures = moves(running, &next);
                (Arc::new(next), failures)
            }
            Ok(None) => (Arc::clone(running), Vec::new()),
            Err(error) => (
                Arc::clone(running),
                vec![("its configuration file is unreadable or invalid", error)],
            ),
        };
        // A part that fails with the running settings too is a file that is in use.
        let found = start_obstacles(&next);
        let unedited = if found.is_empty() { Vec::new() } else { start_obstacles(running) };
        let mut obstacles = Vec::new();
        for obstacle in found {
            match (describe(obstacle.0), unedited.contains(&obstacle)) {
                ((_, Some(sentence)), true) => obstacles.push(sentence.to_owned()),
                ((cause, _), _) => settings.push((cause, obstacle.1)),
            }
        }
        Self { next, files: Some(NextStart { obstacles }), settings }
    }
}

/// The cause, and the sentence for it if the process may have the only copy of the file.
const fn describe(part: StartPart) -> (&'static str, Option<&'static str>) {
    const TLS: &str = "its configuration file lacks a certificate, key or CA that loads";
    match part {
        StartPart::Ciphers => ("its configuration file has unusable cipher suites", None),
        StartPart::ClientTls => (TLS, Some("Its client certificate, key or CA does not load.")),
        StartPart::PeerTls => (TLS, Some("Its peer certificate, key or CA does not load.")),
        StartPart::Token => (
            "its configuration file names a token key that does not load",
            Some("Its token key does not load."),
        ),
        StartPart::Limits => ("the file of its --limits does not load", None),
        StartPart::AuditPolicy => ("its --audit-policy does not load", None),
        StartPart::Log => ("a file of its --log-outputs cannot be opened", None),
    }
}

/// The configuration in the file, if it differs in a setting that only a start applies.
fn edited(running: &Config) -> Result<Option<Config>, String> {
    if !is_file(&running.config_file) {
        return Ok(None);
    }
    let mut reloaded = running.reload()?;
    reloaded.config.derive();
    Ok((!reloaded.at_restart.is_empty()).then_some(reloaded.config))
}

/// Checks the directory and the addresses of an edited file. The member holds the ports.
fn moves(running: &Config, next: &Config) -> Vec<(&'static str, String)> {
    let (mut failures, directory) = (Vec::new(), data_dir::of(next));
    let has_moved = (&next.data_dir, &next.wal_dir) != (&running.data_dir, &running.wal_dir);
    if has_moved && !directory.is_initialized(&Real).unwrap_or(false) {
        let error = format!("{} holds no log", directory.wal().display());
        failures.push(("its configuration file names a data directory without its data", error));
    }
    let urls = [&next.listen_peer_urls, &next.listen_client_urls, &next.listen_client_http_urls];
    failures.extend(urls.into_iter().flatten().chain(&next.listen_metrics_urls).find_map(|url| {
        let address = url.host().parse::<IpAddr>().ok().filter(|it| !it.is_unspecified())?;
        // Another error may only mean that the process has run out of descriptors.
        let error = UdpSocket::bind((address, 0))
            .err()
            .filter(|it| it.kind() == ErrorKind::AddrNotAvailable)?;
        let cause = "its configuration file listens at an address that its machine lacks";
        Some((cause, format!("{url}: {error}")))
    }));
    failures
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
        let finding = || {
            let found = Examined::of_settings(&running).settings;
            Vec::from_iter(found.into_iter().map(|(cause, _)| cause)).join("; ")
        };
        let tls = format!("client-transport-security: {{cert-file: {root}/c, key-file: {root}/k}}");
        for (text, expected) in [
            (format!("{good}name: [\n"), "unreadable or invalid"),
            (format!("data-dir: {root}/typo\n"), "without its data"),
            (format!("{good}limits: {root}/none\n"), "--limits"),
            (
                format!("{good}{tls}\nlisten-metrics-urls: https://127.0.0.1:1\n"),
                "certificate, key or CA",
            ),
            (format!("{good}auth-token: jwt,priv-key={root}/k,sign-method=RS256\n"), "token key"),
            (format!("{good}listen-peer-urls: https://127.0.0.1:1\n"), "certificate, key or CA"),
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
