//! Founds or joins a cluster as etcd does, for a member without a WAL and without `--auto-join`.
//!
//! ```text
//!  found:  compatible versions? ─► the discovery service, if there is one ─► the founders
//!  join:   GET /members of the others ─► same URLs, their IDs ─► compatible versions? ─► own ID
//! ```
//!
//! *Invariants.* This module writes nothing. The member does not start unless its flags agree with
//! the running cluster.
//!
//! *Absent.* Finding members that `--initial-cluster` does not list; see `registry`, `url`, `srv`.
//!
//! *Contract.* `server/etcdserver/bootstrap.go`, `cluster_util.go` and
//! `membership.ValidateClusterAndAssignIDs` of etcd v3.7.

use std::collections::BTreeMap;
use std::time::Duration;

use base::MemberId;
use config::{ClusterState, Config, InitialCluster};
use member::Beginning;
use net::Url;
use peer::client::{self, Cluster, Versions};
use peer::{Client, Version};
use worker::bootstrap::{Identity, InitialMember, member_id};

use crate::peers::{self, Address};
use crate::{Joined, NotJoined, old_peers, replica};

/// The timeout for asking the other listed members about their cluster.
pub const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

/// The outcome of bootstrapping a member.
#[derive(Debug)]
pub struct Bootstrapped {
    /// Whether the member founds a cluster, joins one, or resumes from its WAL.
    pub beginning: Beginning,
    /// The founding members, or the members of the cluster that is being joined.
    pub known: Vec<Address>,
}

/// Continues a member that has a WAL. That holds its identity, and so it asks nobody.
pub fn resume(config: &Config) -> Bootstrapped {
    let listed = InitialCluster::parse(&config.initial_cluster).unwrap_or_default();
    let beginning = match config.initial_cluster_state {
        ClusterState::Existing => Beginning::Resume,
        // If the first start left an incomplete WAL, the flags complete it. A discovery service is
        // not asked again, so with discovery such a WAL is rejected.
        ClusterState::New => beginning(config, &listed),
    };
    Bootstrapped { beginning, known: Vec::new() }
}

/// Founds the `listed` cluster, or the one that a discovery service completes. `is_expected` says
/// that other founders run already.
pub async fn found(
    config: &Config,
    client: &Client,
    listed: InitialCluster,
    is_expected: bool,
) -> Result<Bootstrapped, NotJoined> {
    if is_expected {
        old_peers::check_founding(client, &other_founders(config, &listed)).await?;
    }
    let Joined { cluster, is_late } = crate::join(config, listed).await?;
    if is_late {
        refuse_unconfirmed_start(config, client, &cluster).await?;
    }
    Ok(as_founder(config, &cluster))
}

/// Fails unless `--initial-cluster` suits an empty member.
pub fn check_flags(config: &Config, cluster: &InitialCluster) -> Result<(), String> {
    let is_automatic = config.auto_join.is_enabled || !config.restore.from.is_empty();
    if config.initial_cluster_state == ClusterState::New || is_automatic {
        return cluster.check_founding(config).map_err(|error| error.to_string());
    }
    cluster.check_joining(config).map_err(|error| error.to_string())?;
    if config.discovers() {
        return Err("discovery URL should not be set when joining existing initial cluster".into());
    }
    Ok(())
}

/// Makes this member a founder of `cluster`, without any checks.
pub fn as_founder(config: &Config, cluster: &InitialCluster) -> Bootstrapped {
    Bootstrapped { beginning: beginning(config, cluster), known: founders(config, cluster) }
}

fn beginning(config: &Config, cluster: &InitialCluster) -> Beginning {
    let members = cluster.members().map(|(name, urls)| InitialMember {
        name: name.to_owned(),
        peer_urls: urls.iter().map(Url::to_string).collect(),
    });
    let token = config.initial_cluster_token.clone();
    Beginning::Found { members: members.collect(), token }
}

/// Returns the founders' IDs and peer URLs, which are needed before the log contains them.
fn founders(config: &Config, cluster: &InitialCluster) -> Vec<Address> {
    let members = cluster.members().map(|(_, urls)| {
        let urls: Vec<String> = urls.iter().map(Url::to_string).collect();
        (member_id(&urls, &config.initial_cluster_token), urls)
    });
    members.collect()
}

fn other_founders(config: &Config, cluster: &InitialCluster) -> Vec<Address> {
    let named = cluster.members().zip(founders(config, cluster));
    named.filter(|((name, _), _)| *name != config.name).map(|(_, address)| address).collect()
}

/// Fails unless another member confirms that this already registered member never started. Only the
/// others can tell an interrupted first start from a lost data directory.
async fn refuse_unconfirmed_start(
    config: &Config,
    client: &Client,
    cluster: &InitialCluster,
) -> Result<(), String> {
    let (id, others) = (crate::own_id(config), cluster.urls_of_others(&config.name));
    let clusters = peers::clusters(client, &others, SURVEY_TIMEOUT, false).await;
    let own = clusters.iter().flat_map(|it| &it.members).filter(|it| it.id == id);
    match own.map(|it| !it.client_urls.is_empty()).max() {
        Some(false) => Ok(()),
        Some(true) => Err(already_bootstrapped(id)),
        // With a token, etcd lets all members be interrupted and started again together.
        None if config.discovery_url.is_empty() => Ok(()),
        None => Err(format!(
            "failed to join discovery cluster (discovery: found duplicate id): this member has \
             already registered at {}, and no other member is reachable to confirm that it never \
             started; start it while another member runs, or use a new discovery URL",
            config.discovery_url
        )),
    }
}

/// etcd's error for an empty member that has started before.
pub fn already_bootstrapped(id: MemberId) -> String {
    format!("member {id} has already been bootstrapped")
}

/// Takes the ID that the running cluster has for this member.
pub async fn join(
    config: &Config,
    client: &Client,
    local: &InitialCluster,
) -> Result<Bootstrapped, String> {
    let others = local.urls_of_others(&config.name);
    let clusters = peers::clusters(client, &others, client::MEMBERS_TIMEOUT, true).await;
    let mut refused = "cannot fetch cluster info from peer urls: could not retrieve cluster \
                       information from the given URLs"
        .to_owned();
    // Try every response, because a lagging member may not know the new member yet.
    for cluster in clusters.iter().filter(|cluster| !cluster.members.is_empty()) {
        let ids = match assign_ids(local, cluster) {
            Ok(ids) => ids,
            Err(reason) => {
                refused = format!("error validating peerURLs {}: {reason}", show_cluster(cluster));
                continue;
            }
        };
        let Some(own) = ids.get(config.name.as_str()).copied() else {
            refused =
                format!("other members have the name {:?}; choose another --name", config.name);
            continue;
        };
        let known: Vec<Address> =
            cluster.members.iter().map(|member| (member.id, member.peer_urls.clone())).collect();
        let others: Vec<Address> = known.iter().filter(|(id, _)| *id != own).cloned().collect();
        let lacks_quorum = lack_quorum(&cluster.members, own);
        let within = config.request_timeout();
        let versions = peers::versions(client, &others, within).await;
        let is_downgrading =
            !lacks_quorum && peers::downgrade_enabled(client, &others, within).await;
        check_versions(&versions, is_downgrading)?;
        warn_of_former(cluster, own);
        if config.replica && cluster.members.iter().any(|it| it.id == own && !it.is_learner) {
            return Err(format!(
                "member {own} was added as a voter, so it cannot be a replica; start it without \
                 --replica, or remove it and add it again with `member add --learner`"
            ));
        }
        replica::check_room(config, client, &cluster.members, |it| it.id == own).await?;
        let learners = cluster.members.iter().filter(|member| member.is_learner).count() as u64;
        if learners > config.max_learners {
            return Err("membership: too many learner members in cluster".to_owned());
        }
        let beginning = Beginning::Join(Identity { member: own, cluster: cluster.id });
        return Ok(Bootstrapped { beginning, known });
    }
    Err(refused)
}

/// Fails unless this member may join members that have reported these versions.
pub(crate) fn check_versions(
    versions: &[(MemberId, Option<Versions>)],
    is_downgrading: bool,
) -> Result<(), String> {
    old_peers::check_joining(versions)?;
    if !is_in_range(versions, version_range(is_downgrading)) {
        return Err("incompatible with current running cluster".to_owned());
    }
    Ok(())
}

/// Warns if this member has started before, which its published client URLs show. It may have lost
/// entries that it had acknowledged, and then panics on the leader's messages, as etcd does.
fn warn_of_former(cluster: &Cluster, own: MemberId) {
    let own = cluster.members.iter().find(|member| member.id == own);
    let Some(own) = own.filter(|own| !own.client_urls.is_empty()) else { return };
    logging::warn(
        "this member was started before, and its data directory is empty: if its disk was lost, \
         remove it from the cluster (member remove), and add it again (member add)",
    )
    .text("local-member-id", &own.id)
    .field("name", &own.name)
    .emit();
}

/// Maps each name in `--initial-cluster` to the ID of the running member with the same peer URLs.
/// A name that several members have gets no ID.
fn assign_ids<'a>(
    local: &'a InitialCluster,
    cluster: &Cluster,
) -> Result<BTreeMap<&'a str, MemberId>, String> {
    let mut items = Vec::from_iter(cluster.members.iter().map(|member| vec![member]));
    if local.count() != items.len() {
        // In the list that `member add` prints, members with the same name read as one member.
        let mut members = Vec::from_iter(&cluster.members);
        members.sort_by_key(|member| &member.name);
        let same = members.chunk_by(|one, other| one.name == other.name && !one.name.is_empty());
        items = same.map(<[_]>::to_vec).collect();
    }
    if local.count() != items.len() {
        return Err("member count is unequal".to_owned());
    }
    let mut ids = BTreeMap::new();
    for item in items {
        let member = item[0];
        let urls = &Vec::from_iter(item.iter().flat_map(|member| member.peer_urls.clone()));
        let name = local.name_of(urls).map_err(|reason| {
            format!(
                "PeerURLs: no match found for existing member ({}, [{}]), last resolver error \
                 ({reason})",
                member.id,
                urls.join(" ")
            )
        })?;
        if item.len() == 1 {
            ids.insert(name, member.id);
        }
    }
    Ok(ids)
}

/// Whether the other members lack a quorum without this member. They then cannot report a
/// downgrade, which takes a linearizable read. etcd asks anyway, and waits for seven seconds.
fn lack_quorum(members: &[client::Member], own: MemberId) -> bool {
    let voters = members.iter().filter(|member| !member.is_learner).count();
    let others = members.iter().filter(|member| !member.is_learner && member.id != own).count();
    others < voters / 2 + 1
}

/// The range of cluster versions that this server may join. During a downgrade, that is only the
/// next higher minor version, from which the cluster is moving down to this server's version.
fn version_range(is_downgrading: bool) -> (Version, Version) {
    let own = Version::new(Version::ETCD.major, Version::ETCD.minor, 0);
    if is_downgrading {
        let above = Version::new(own.major, own.minor + 1, 0);
        return (above, above);
    }
    (Version::MIN_CLUSTER, own)
}

/// Whether at least one member reports a cluster version, and all reported versions are in range.
fn is_in_range(versions: &[(MemberId, Option<Versions>)], (min, max): (Version, Version)) -> bool {
    let mut is_known = false;
    for (id, reported) in versions {
        let Some(Versions { cluster, .. }) = reported else { continue };
        let refuse = |msg: &str, bound: &str, version: Version| {
            logging::warn(msg)
                .text("remote-member-id", id)
                .field("remote-member-cluster-version", cluster)
                .text(bound, &version)
                .emit();
            false
        };
        match cluster.parse::<Version>() {
            Err(error) => logging::warn("failed to parse cluster version of remote member")
                .text("remote-member-id", id)
                .field("remote-member-cluster-version", cluster)
                .text("error", &error)
                .emit(),
            Ok(version) if version < min => {
                let msg = "cluster version of remote member is not compatible; too low";
                return refuse(msg, "minimum-cluster-version-supported", min);
            }
            Ok(version) if version > max => {
                let msg = "cluster version of remote member is not compatible; too high";
                return refuse(msg, "maximum-cluster-version-supported", max);
            }
            Ok(_) => is_known = true,
        }
    }
    is_known
}

/// Formats a cluster as etcd does in its error messages.
fn show_cluster(cluster: &Cluster) -> String {
    let show = |member: &client::Member| {
        format!(
            "&{{ID:{} RaftAttributes:{{PeerURLs:[{}] IsLearner:{}}} Attributes:{{Name:{} \
             ClientURLs:[{}]}}}}",
            member.id,
            member.peer_urls.join(" "),
            member.is_learner,
            member.name,
            member.client_urls.join(" ")
        )
    };
    let members: Vec<_> = cluster.members.iter().map(show).collect();
    format!("{{ClusterID:{} Members:[{}] RemovedMemberIDs:[]}}", cluster.id, members.join(" "))
}

#[cfg(test)]
mod tests {
    use base::ClusterId;

    use super::*;

    fn member(id: u64, url: &str) -> client::Member {
        client::Member {
            id: MemberId(id),
            peer_urls: vec![url.to_owned()],
            is_learner: id == 3,
            name: format!("m{id}"),
            client_urls: Vec::new(),
        }
    }

    fn versions(cluster: &str) -> Option<Versions> {
        let cluster = cluster.to_owned();
        Some(Versions { server: "3.7.1".to_owned(), cluster, ..Versions::default() })
    }

    #[test]
    fn ids_come_from_the_members_with_the_same_urls() {
        let local = "a=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3";
        let local = InitialCluster::parse(local).expect("valid");
        let mut cluster = Cluster {
            id: ClusterId(9),
            origin: None,
            testimony: None,
            applied: None,
            members: vec![
                member(7, "http://127.0.0.1:2"),
                member(3, "http://127.0.0.1:1"),
                member(5, "http://127.0.0.1:3"),
            ],
        };
        let ids = assign_ids(&local, &cluster).expect("all are found");
        let expected = [("a", MemberId(3)), ("b", MemberId(7)), ("c", MemberId(5))];
        assert_eq!(ids.into_iter().collect::<Vec<_>>(), expected);
        // Two members with one name leave the ID of the third clear.
        let shared = "a=http://127.0.0.1:1,a=http://127.0.0.1:2,c=http://127.0.0.1:3";
        let shared = InitialCluster::parse(shared).expect("the list is valid");
        assert_eq!(assign_ids(&shared, &cluster), Err("member count is unequal".to_owned()));
        cluster.members[1].name = "m7".to_owned();
        assert_eq!(assign_ids(&shared, &cluster), Ok([("c", MemberId(5))].into()));
        // As in etcd, `localhost` does not match `127.0.0.1`.
        cluster.members[0].peer_urls = vec!["http://localhost:2".to_owned()];
        let refused = assign_ids(&local, &cluster).expect_err("nobody has this URL");
        let end = "(resolved urls: \"http://localhost:2\" != \"http://127.0.0.1:3\")";
        assert!(refused.ends_with(end), "{refused}");
        cluster.members[0].peer_urls = vec!["http://127.0.0.9:2".to_owned()];
        let refused = assign_ids(&local, &cluster).expect_err("nobody has this URL");
        let start = "PeerURLs: no match found for existing member (7, [http://127.0.0.9:2]), last";
        assert!(refused.starts_with(start), "{refused}");
        cluster.members.pop();
        assert_eq!(assign_ids(&local, &cluster), Err("member count is unequal".to_owned()));
        cluster.members.pop();
        let shown = "{ClusterID:9 Members:[&{ID:7 RaftAttributes:{PeerURLs:[http://127.0.0.9:2] \
                     IsLearner:false} Attributes:{Name:m7 ClientURLs:[]}}] RemovedMemberIDs:[]}";
        assert_eq!(show_cluster(&cluster), shown);
    }

    #[test]
    fn only_the_second_voter_joins_others_without_quorum() {
        let two = [member(1, "http://a:1"), member(2, "http://b:1")];
        assert!(lack_quorum(&two, MemberId(2)));
        let learner = [member(1, "http://a:1"), member(3, "http://c:1")];
        assert!(!lack_quorum(&learner, MemberId(3)));
        let three = [member(1, "http://a:1"), member(2, "http://b:1"), member(4, "http://d:1")];
        assert!(!lack_quorum(&three, MemberId(4)));
    }

    #[test]
    fn a_cluster_is_joined_when_its_version_is_in_range() {
        let of = |texts: &[&str]| {
            texts.iter().map(|text| (MemberId(1), versions(text))).collect::<Vec<_>>()
        };
        let range = version_range(false);
        assert!(is_in_range(&of(&["3.7.0"]), range));
        assert!(is_in_range(&of(&["3.6.0", "not_decided"]), range));
        assert!(!is_in_range(&of(&["not_decided"]), range));
        assert!(!is_in_range(&of(&["3.7.0", "3.8.0"]), range));
        assert!(!is_in_range(&of(&["2.3.0", "3.7.0"]), range));
        assert!(!is_in_range(&[(MemberId(1), None)], range));
        assert!(is_in_range(&[(MemberId(1), None), (MemberId(2), versions("3.7.0"))], range));
        assert!(is_in_range(&of(&["3.8.0"]), version_range(true)));
        assert!(!is_in_range(&of(&["3.7.0"]), version_range(true)));
    }
}
