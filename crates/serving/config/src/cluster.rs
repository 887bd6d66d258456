//! Reads `--initial-cluster` and compares it with the member's own URLs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use net::{Url, UrlError, places};
use thiserror::Error;

use super::Config;

/// The names and peer URLs of the founding members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InitialCluster(BTreeMap<String, Vec<Url>>);

/// Why an initial cluster is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ClusterError {
    #[error("error setting up initial cluster: {0}")]
    Url(#[from] UrlError),
    #[error("couldn't find local name {0:?} in the initial cluster configuration")]
    NotNamed(String),
    #[error("{0}")]
    Differs(String),
    #[error("initial cluster {0} has duplicate url")]
    Duplicate(String),
}

impl InitialCluster {
    /// Parses `name=url,name=url`. Repeating a name gives that member several URLs.
    pub fn parse(text: &str) -> Result<Self, ClusterError> {
        let mut members: BTreeMap<String, Vec<Url>> = BTreeMap::new();
        for item in text.split(',').filter(|item| !item.is_empty()) {
            let (name, url) = item.split_once('=').unwrap_or((item, ""));
            members.entry(name.to_owned()).or_default().push(Url::parse(url)?);
        }
        for urls in members.values_mut() {
            urls.sort_by_key(ToString::to_string);
        }
        Ok(Self(members))
    }

    /// The name and peer URLs of each member, sorted by name.
    pub fn members(&self) -> impl Iterator<Item = (&str, &[Url])> {
        self.0.iter().map(|(name, urls)| (name.as_str(), urls.as_slice()))
    }

    /// The number of members.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The sorted peer URLs of all members except `name`.
    pub fn urls_of_others(&self, name: &str) -> Vec<Url> {
        let others = self.0.iter().filter(|(other, _)| other.as_str() != name);
        let mut urls: Vec<Url> = others.flat_map(|(_, urls)| urls).cloned().collect();
        urls.sort_by_key(Url::to_string);
        urls
    }

    /// Finds the member with exactly these peer URLs, comparing first as text and then by resolved
    /// address. The error describes how the last member in the list differs.
    pub fn name_of(&self, urls: &[String]) -> Result<&str, String> {
        let read = urls.iter().map(|url| Url::parse(url)).collect::<Result<Vec<_>, _>>();
        let mut given = read.map_err(|error| error.to_string())?;
        given.sort_by_key(Url::to_string);
        if let Some((name, _)) = self.0.iter().find(|(_, urls)| **urls == given) {
            return Ok(name);
        }
        let mut differs = "the initial cluster has no members".to_owned();
        for (name, urls) in &self.0 {
            match places::same_places(&given, urls, &mut log_resolved) {
                Ok(()) => return Ok(name),
                Err(reason) => differs = reason,
            }
        }
        Err(differs)
    }

    /// Fails unless the cluster lists this member with exactly the peer URLs that it advertises.
    /// URLs match if their text or their resolved addresses are equal.
    pub fn check_founding(&self, config: &Config) -> Result<(), ClusterError> {
        let Some(cluster) = self.0.get(&config.name) else {
            return Err(ClusterError::NotNamed(config.name.clone()));
        };
        // Like etcd, ignore duplicates among the advertised URLs but not in the initial cluster.
        let mut own = config.initial_advertise_peer_urls.clone();
        own.sort_by_key(Url::to_string);
        own.dedup();
        places::check_advertised(&config.name, cluster, &own, &mut log_resolved)
            .map_err(ClusterError::Differs)?;
        self.check_unique()
    }

    /// Fails unless the cluster lists this member. The running cluster verifies the member's URLs.
    pub fn check_joining(&self, config: &Config) -> Result<(), ClusterError> {
        if !self.0.contains_key(&config.name) {
            return Err(ClusterError::NotNamed(config.name.clone()));
        }
        self.check_unique()
    }

    fn check_unique(&self) -> Result<(), ClusterError> {
        let mut seen = BTreeSet::new();
        if self.0.values().flatten().all(|url| seen.insert(url)) {
            return Ok(());
        }
        Err(ClusterError::Duplicate(self.to_string()))
    }
}

impl fmt::Display for InitialCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = self
            .members()
            .flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")));
        f.write_str(&each.collect::<Vec<_>>().join(","))
    }
}

/// Logs the address that a URL was resolved to.
fn log_resolved(url: &Url, address: &str) {
    logging::info("resolved URL Host")
        .field("url", &url.to_string())
        .field("host", url.authority())
        .field("resolved-addr", address)
        .emit();
}
