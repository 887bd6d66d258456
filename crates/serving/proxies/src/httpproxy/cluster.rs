//! Finds the members: first from the flags, and afterwards from the members' own member lists.
//!
//! ```text
//!  DATA/proxy/cluster, or else --initial-cluster, --discovery, --discovery-srv ─► peer URLs
//!  peer URLs ─► GET /members, the first response ─► client URLs; peer URLs for the next start
//! ```
//!
//! *Invariants.* 1. The cluster file is replaced atomically. 2. No URL points back to this proxy.
//!
//! *Contract.* `startProxy` in `etcdmain/etcd.go` of etcd v3.4.

use std::fs::{self, DirBuilder};
use std::io::{self};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use base::go::error_text;
use config::{Config, InitialCluster};
use discovery::peers;
use net::Url;
use peer::Client;
use peer::client::MEMBERS_TIMEOUT;
use serde::{Deserialize, Serialize};

use crate::tcpproxy::{is_own, resolve};

/// The JSON content of `proxy/cluster`, which stores the peer URLs for the next start.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct File {
    #[serde(rename = "PeerURLs", default)]
    peer_urls: Option<Vec<String>>,
}

/// The peer URLs of the members, from which the proxy learns their client URLs.
pub(super) struct Cluster {
    file: PathBuf,
    peers: Vec<Url>,
    /// Whether the cluster file already contains the current peer URLs.
    is_stored: bool,
    /// Whether the last refresh succeeded. Only the first of consecutive failures is logged.
    is_known: bool,
}

impl Cluster {
    /// Loads the peer URLs from the cluster file, or from the flags if that file does not exist.
    pub(super) async fn find(config: &mut Config) -> Result<Self, String> {
        let file = Path::new(&config.data_dir).join("proxy").join("cluster");
        let stored = match fs::read(&file) {
            Ok(bytes) => Some(read(&bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => Some(Err(error_text(&error))),
        };
        let shown = file.display().to_string();
        let is_stored = stored.is_some();
        let peers = match stored {
            None => {
                let peers = named(config).await?;
                logging::info("proxy using peer URLS").texts("peer-urls", &peers).emit();
                peers
            }
            Some(stored) => {
                let peers = stored.map_err(|reason| {
                    format!("{shown}: {reason}; remove the file to take the members from the flags")
                })?;
                if config.discovers() {
                    logging::warn(
                        "discovery token ignored since the proxy has already been initialized; \
                         valid cluster file found",
                    )
                    .field("cluster-file", &shown)
                    .emit();
                }
                logging::info("proxy using peer URLS from cluster file")
                    .texts("peer-urls", &peers)
                    .field("cluster-file", &shown)
                    .emit();
                discovery::expect_domain(config, peers.iter().any(|url| url.scheme().is_tls()));
                peers
            }
        };
        Ok(Self { file, peers, is_stored, is_known: true })
    }

    /// Fetches the members' client URLs from any peer. Returns `None` if no peer responds.
    pub(super) async fn ask(&mut self, client: &Client, own: &[SocketAddr]) -> Option<Vec<Url>> {
        let logs_failures = self.is_known;
        let cluster =
            peers::first_cluster(client, &self.peers, MEMBERS_TIMEOUT, logs_failures).await;
        self.is_known = cluster.is_some();
        let Some(cluster) = cluster else {
            if logs_failures {
                logging::warn("failed to get cluster from remote peers")
                    .texts("peer-urls", &self.peers)
                    .emit();
            }
            return None;
        };
        let peers = sorted(cluster.members.iter().flat_map(|member| &member.peer_urls));
        if peers != self.peers {
            logging::info("updated peer URLS")
                .texts("from", &self.peers)
                .texts("to", &peers)
                .emit();
            (self.peers, self.is_stored) = (peers, false);
        }
        if !self.is_stored {
            match store(&self.file, &self.peers) {
                Ok(()) => self.is_stored = true,
                Err(error) => logging::warn("failed to write cluster file")
                    .field("cluster-file", &self.file.display().to_string())
                    .field("error", &error_text(&error))
                    .emit(),
            }
        }
        let mut urls = sorted(cluster.members.iter().flat_map(|member| &member.client_urls));
        for url in std::mem::take(&mut urls) {
            if is_own_url(&url, own).await {
                logging::warn("a member advertises an address that leads back to this proxy")
                    .text("endpoint", &url)
                    .emit();
            } else {
                urls.push(url);
            }
        }
        Some(urls)
    }
}

/// Returns the peer URLs from `--initial-cluster`, `--discovery` or `--discovery-srv`.
async fn named(config: &mut Config) -> Result<Vec<Url>, String> {
    let wrap = |reason: String| format!("error setting up initial cluster: {reason}");
    let cluster = if !config.discovery_url.is_empty() {
        discovery::members(config).await?
    } else if config.discovers() {
        let reason = "a proxy cannot use --discovery-endpoints; use --initial-cluster, \
                      --discovery or --discovery-srv";
        return Err(wrap(reason.to_owned()));
    } else {
        discovery::prepare(config, false, Path::new("")).await?;
        InitialCluster::parse(&config.initial_cluster).map_err(|error| error.to_string())?
    };
    let peers = cluster.urls_of_others("");
    if peers.is_empty() {
        Err(wrap("neither --initial-cluster nor discovery names any member".to_owned()))
    } else {
        Ok(peers)
    }
}

fn read(bytes: &[u8]) -> Result<Vec<Url>, String> {
    let file: File = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    let urls = file.peer_urls.unwrap_or_default();
    let urls: Result<Vec<_>, _> = urls.iter().map(|url| Url::parse(url)).collect();
    urls.map_err(|error| error.to_string())
}

/// Parses URLs, skips invalid ones, and returns the rest sorted and without duplicates.
fn sorted<'a>(urls: impl Iterator<Item = &'a String>) -> Vec<Url> {
    let mut urls: Vec<Url> = urls.filter_map(|url| Url::parse(url).ok()).collect();
    urls.sort();
    urls.dedup();
    urls
}

/// Atomically replaces the cluster file.
fn store(file: &Path, peers: &[Url]) -> io::Result<()> {
    let urls = peers.iter().map(Url::to_string).collect();
    let text = serde_json::to_string(&File { peer_urls: Some(urls) })?;
    let directory = file.parent().unwrap_or(Path::new("."));
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    platform::file::replace(file, text.as_bytes(), 0o600)
}

/// Whether a URL points to a port on which this proxy listens.
async fn is_own_url(url: &Url, own: &[SocketAddr]) -> bool {
    let on_port: Vec<IpAddr> = own
        .iter()
        .filter(|address| address.port().to_string() == url.port())
        .map(SocketAddr::ip)
        .collect();
    if on_port.is_empty() || url.scheme().is_unix() {
        return false;
    }
    let found = resolve(url.host()).await.unwrap_or_default();
    found.into_iter().any(|address| is_own(address, &on_port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_etcds() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("proxy").join("cluster");
        let url = |text: &str| Url::parse(text).unwrap();
        let peers = [url("http://127.0.0.1:1"), url("http://127.0.0.1:2")];
        store(&file, &peers).unwrap();
        let bytes = fs::read(&file).unwrap();
        let text = r#"{"PeerURLs":["http://127.0.0.1:1","http://127.0.0.1:2"]}"#;
        assert_eq!(String::from_utf8_lossy(&bytes), text);
        assert_eq!(read(&bytes), Ok(peers.to_vec()));
        assert_eq!(read(br#"{"PeerURLs":null}"#), Ok(Vec::new()));
        assert!(read(b"x").is_err() && read(br#"{"PeerURLs":["x"]}"#).is_err());
    }

    #[tokio::test]
    async fn its_own_addresses_are_recognized() {
        let own = ["[::]:2379".parse().unwrap(), "127.0.0.1:4001".parse().unwrap()];
        for (url, is_here) in [
            ("http://127.0.0.1:2379", true),
            ("http://localhost:4001", true),
            ("http://127.0.0.1:2380", false),
            ("http://192.0.2.1:2379", false),
        ] {
            assert_eq!(is_own_url(&Url::parse(url).unwrap(), &own).await, is_here, "{url}");
        }
    }
}
