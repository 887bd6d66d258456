//! Keeps a member out of a cluster that has members of etcd 3.4 or older.
//!
//! A member publishes its name with a request type that etcd added in 3.5. An older etcd crashes
//! when it applies that entry, and again at every restart. A member that is down may come back as
//! such an etcd, so a member that does not respond is not assumed to be new enough.
//!
//! *Invariants.* This module writes nothing, and runs before the data directory is changed.
//!
//! *Absent.* Detecting a data directory of such a cluster (`worker::old_members`). Old members that
//! appear later: the transport exchanges no messages with them ([`Version::OLDEST_PEER`]).

use std::time::{Duration, Instant};

use base::MemberId;
use peer::client::Versions;
use peer::{Client, Version};

use crate::peers::{self, Address};

/// How long a member may take to report its version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two rounds of version requests.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long a start waits for members that are down.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The advice that error messages give to the operator.
const REMEDY: &str = "upgrade all members to etcd 3.5 first, or stop all members and then start \
                      Quorate on each of them";

/// The versions that each other member has reported, or `None` if it did not respond.
type Reports = [(MemberId, Option<Versions>)];

/// Waits until no other member can be too old. Call this if the data directory belongs to a cluster
/// with a version before 3.5.
pub async fn confirm(client: &Client, others: &[Address]) -> Result<(), String> {
    let deadline = Instant::now() + WAIT_MAX;
    let mut logged = String::new();
    loop {
        let reports = peers::ask_versions(client, others, VERSION_TIMEOUT, false).await;
        refuse_old(&reports)?;
        let Some(silent) = unconfirmed(&reports) else { return Ok(()) };
        if Instant::now() >= deadline {
            return Err(silence(&silent));
        }
        if silent != logged {
            logging::warn(
                "waiting for members that may still be etcd 3.4 or older: start Quorate on them, \
                 or start etcd here again and remove them from the cluster",
            )
            .field("remote-member-ids", &silent)
            .emit();
            logged = silent;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Refuses to found a cluster with members that are too old.
pub(crate) async fn check_founding(client: &Client, others: &[Address]) -> Result<(), String> {
    refuse_old(&peers::ask_versions(client, others, VERSION_TIMEOUT, false).await)
}

/// Refuses to join a cluster that has, or may have, a member that is too old.
pub(crate) fn check_joining(reports: &Reports) -> Result<(), String> {
    refuse_old(reports)?;
    // Ignore the minimum version: every release reports it until all founders have started.
    let is_old = |version: Version| {
        Version::MIN_CLUSTER.is_older_than(version) && version.is_older_than(Version::OLDEST_PEER)
    };
    let mut responses = reports.iter().filter_map(|(_, versions)| versions.as_ref());
    let is_old_cluster = responses.any(|versions| versions.cluster.parse().is_ok_and(is_old));
    match unconfirmed(reports) {
        Some(silent) if is_old_cluster => Err(silence(&silent)),
        _ => Ok(()),
    }
}

fn refuse_old(reports: &Reports) -> Result<(), String> {
    for (id, versions) in reports {
        let server = versions.as_ref().and_then(|versions| versions.server.parse::<Version>().ok());
        if let Some(server) = server.filter(|server| server.is_older_than(Version::OLDEST_PEER)) {
            return Err(format!(
                "member {id} runs etcd {server}, which would crash on the log entries of this \
                 member; the data directory is unchanged: {REMEDY}"
            ));
        }
    }
    Ok(())
}

/// Lists the IDs of the members that may be too old, or returns `None` if there are none.
fn unconfirmed(reports: &Reports) -> Option<String> {
    let mut silent = Vec::new();
    for (id, versions) in reports {
        match versions {
            Some(versions) if excludes_old_members(versions) => return None,
            Some(versions) if versions.server.parse::<Version>().is_ok() => {}
            _ => silent.push(id.to_string()),
        }
    }
    (!silent.is_empty()).then(|| silent.join(", "))
}

/// Whether one response proves that the cluster has no old members: the cluster version is new
/// enough, or a Quorate member has passed this check. A member that is still waiting for the check
/// reports no cluster version.
fn excludes_old_members(versions: &Versions) -> bool {
    let cluster = versions.cluster.parse::<Version>();
    cluster
        .is_ok_and(|cluster| versions.quorate > 0 || !cluster.is_older_than(Version::OLDEST_PEER))
}

fn silence(members: &str) -> String {
    format!(
        "members {members} do not respond and may be etcd 3.4 or older, which would crash on the \
         log entries of this member; the data directory is unchanged: remove members that are gone \
         for good, then {REMEDY}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses test reports for members 1, 2, ...: `SERVER/CLUSTER` (prefix `q`: Quorate) or `down`.
    fn reports(texts: &[&str]) -> Vec<(MemberId, Option<Versions>)> {
        let read = |text: &&str| {
            let (server, cluster) = text.trim_start_matches('q').split_once('/')?;
            Some(Versions {
                server: server.to_owned(),
                cluster: cluster.to_owned(),
                quorate: text.starts_with('q').into(),
                ..Versions::default()
            })
        };
        (1..).map(MemberId).zip(texts.iter().map(read)).collect()
    }

    #[test]
    fn silent_members_are_unconfirmed_until_the_cluster_has_moved_on() {
        for (texts, expected) in [
            (["3.7.0/not_decided", "3.5.9/3.4.0"], None),
            (["3.7.0/not_decided", "down"], Some("2")),
            (["down", "down"], Some("1, 2")),
            (["3.5.9/3.4.0", "down"], Some("2")),
            (["3.5.9/3.4.0", "unreadable/3.4.0"], Some("2")),
            (["down", "3.5.9/3.5.0"], None),
            (["down", "q3.7.0/3.4.0"], None),
        ] {
            assert_eq!(unconfirmed(&reports(&texts)).as_deref(), expected, "{texts:?}");
        }
    }

    #[test]
    fn a_cluster_is_not_joined_while_a_member_may_be_too_old() {
        for (texts, refusal) in [
            (["3.5.9/3.4.0", "3.4.23/3.4.0"], Some("member 2 runs etcd 3.4.23, ")),
            (["3.4.23/3.0.0", "down"], Some("member 1 runs etcd 3.4.23, ")),
            (["3.5.9/3.4.0", "down"], Some("members 2 do not respond")),
            (["3.5.9/3.4.0", "3.5.9/3.4.0"], None),
            (["3.5.9/3.5.0", "down"], None),
            (["3.7.0/3.0.0", "down"], None),
        ] {
            match (check_joining(&reports(&texts)), refusal) {
                (Ok(()), None) => {}
                (Err(line), Some(start)) if line.starts_with(start) => {}
                (result, _) => panic!("{texts:?}: {result:?}"),
            }
        }
    }
}
