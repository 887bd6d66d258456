//! The new cluster of a restored member, as described by the `--initial-*` flags.
//!
//! *Contract.* `VerifyBootstrap` of `server/config/config.go` and `client/pkg/types/urlsmap.go` of
//! etcd v3.7.

use std::collections::{BTreeMap, BTreeSet};

use base::go;
use base::{ClusterId, MemberId};
use logging::Level;
use net::{Url, places};
use store::Member;
use worker::bootstrap::{Identity, InitialMember, first_members};

/// The members of a new cluster, and the ID of the member that is being restored.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) id: ClusterId,
    /// The members, sorted by ID; never empty.
    pub(crate) members: Vec<Member>,
    pub(crate) own: MemberId,
    /// Whether the steps are logged, as in etcdutl.
    pub(super) is_logged: bool,
}

impl Cluster {
    /// Parses the flag values and checks that they are consistent with each other. Logs the
    /// resolved URLs and the added members only if asked to.
    pub(crate) fn read(
        name: &str,
        initial_cluster: &str,
        token: &str,
        advertised: &str,
        is_logged: bool,
    ) -> Result<Self, String> {
        let advertised = urls(advertised.split(','))?;
        let named = initial_members(initial_cluster)?;
        let Some(own) = named.get(name) else {
            let name = go::quote(name.as_bytes());
            return Err(format!(
                "couldn't find local name {name} in the initial cluster configuration"
            ));
        };
        places::check_advertised(name, own, &advertised, &mut |url, address| {
            if is_logged {
                log_resolved(url, address);
            }
        })?;
        let mut seen = BTreeSet::new();
        if !named.values().flatten().all(|url| seen.insert(url)) {
            let all = named
                .iter()
                .flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")));
            let all: BTreeSet<String> = all.collect();
            let all: Vec<String> = all.into_iter().collect();
            return Err(format!("initial cluster {} has duplicate url", all.join(",")));
        }
        let listed = Vec::from_iter(named.iter().map(|(name, urls)| InitialMember {
            name: name.clone(),
            peer_urls: urls.iter().map(Url::to_string).collect(),
        }));
        // The name is listed, so only equal IDs can fail here.
        let (members, Identity { member: own, cluster: id }) =
            first_members(name, &listed, token, None).or(Err("member exists with identical ID"))?;
        Ok(Self { id, members, own, is_logged })
    }
}

/// Parses URLs and sorts them by their text. Duplicates are retained.
fn urls<'a>(texts: impl Iterator<Item = &'a str>) -> Result<Vec<Url>, String> {
    let mut urls = texts
        .map(|text| Url::parse(text).map_err(|error| error.to_string()))
        .collect::<Result<Vec<_>, _>>()?;
    urls.sort_by_key(Url::to_string);
    Ok(urls)
}

/// Parses `name=url,name=url`. A name is repeated for each of its URLs.
fn initial_members(text: &str) -> Result<BTreeMap<String, Vec<Url>>, String> {
    let mut named: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for item in text.split(',').filter(|item| !item.is_empty()) {
        let (name, url) = item.split_once('=').unwrap_or((item, ""));
        named.entry(name.to_owned()).or_default().push(url);
    }
    named.into_iter().map(|(name, texts)| Ok((name, urls(texts.into_iter())?))).collect()
}

/// Logs the address that a URL resolved to.
fn log_resolved(url: &Url, address: &str) {
    logging::tool(Level::Info, "resolved URL Host")
        .text("url", url)
        .field("host", url.authority())
        .field("resolved-addr", address)
        .emit();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, cluster: &str, advertised: &str) -> Result<String, String> {
        let cluster = Cluster::read(name, cluster, "tok", advertised, true)?;
        let members: Vec<String> =
            cluster.members.iter().map(|member| format!("{} {}", member.id, member.name)).collect();
        Ok(format!("{} {}: {}", cluster.id, cluster.own, members.join(", ")))
    }

    #[test]
    fn ids_equal_those_of_etcd() {
        let cluster = "m1=http://127.0.0.1:1,m2=http://127.0.0.1:2,m3=http://127.0.0.1:3,\
                       m2=http://127.0.0.1:4";
        let own = "http://127.0.0.1:4,http://127.0.0.1:2";
        assert_eq!(
            read("m2", cluster, own).as_deref(),
            Ok("da9a01c9bcfae8f2 2d10a74b2037b8fa: b647f29678b82df m1, 1b86cb6f4861f3fd m3, \
                2d10a74b2037b8fa m2")
        );
    }

    #[test]
    fn inconsistent_flags_are_reported_with_etcds_errors() {
        const LOCAL: &str = "http://localhost:2380";
        let default = "default=http://localhost:2380";
        for (name, cluster, advertised, error) in [
            (
                "x",
                default,
                LOCAL,
                "couldn't find local name \"x\" in the initial cluster configuration",
            ),
            ("default", "foo", LOCAL, "URL scheme must be http, https, unix, or unixs: "),
            ("default", default, "", "URL scheme must be http, https, unix, or unixs: "),
            (
                "default",
                "default=http://127.0.0.1:2380",
                LOCAL,
                "--initial-cluster has default=http://127.0.0.1:2380 but missing from \
                 --initial-advertise-peer-urls=http://localhost:2380 (resolved urls: \
                 \"http://localhost:2380\" != \"http://127.0.0.1:2380\")",
            ),
            (
                "default",
                "default=http://localhost:2380,b=http://localhost:2380",
                LOCAL,
                "initial cluster b=http://localhost:2380,default=http://localhost:2380 has \
                 duplicate url",
            ),
            (
                "default",
                default,
                "http://localhost:2380,http://localhost:2380",
                "failed to resolve http://localhost:2380,http://localhost:2380 to match \
                 --initial-cluster=default=http://localhost:2380,default=http://localhost:2380 \
                 (len([\"http://localhost:2380\" \"http://localhost:2380\"]) != \
                 len([\"http://localhost:2380\"]))",
            ),
            (
                "default",
                default,
                "http://localhost:2380,http://localhost:2381",
                "--initial-advertise-peer-urls has http://localhost:2381 but missing from \
                 --initial-cluster=default=http://localhost:2380,default=http://localhost:2381",
            ),
        ] {
            assert_eq!(read(name, cluster, advertised), Err(error.to_owned()), "{cluster}");
        }
    }
}
