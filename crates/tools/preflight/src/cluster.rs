//! Judges whether a running cluster can spare a member, from what [`Collector`] has observed.
//!
//! *Invariants.* Only logins and the list of alarms add entries to the cluster's log. Neither
//! changes a key or the revision.

use base::MemberId;
use ctl::{Collector, Connection};
use diagnosis::{Condition, NotChecked, Silence, Summary};
use peer::Version;
use rpc::Target;

use crate::procedure::Observed;
use crate::release::Line;
use crate::report::{Level, Report, Topic};

/// A member that does not keep up is said to be behind if it lacks more entries than this.
const LAG_ENTRIES_MAX: u64 = 1000;

const LOG_IN_AS_ROOT: &str = "Log in as root with --user or ETCDCTL_USER.";

const COMPARE: &str = "Compare the members with `etcdctl endpoint hashkv --cluster --rev=REVISION`";

fn release(version: &str) -> Option<Line> {
    version.parse::<Version>().ok().map(|version| (version.major, version.minor))
}

/// Checks all members of the cluster to which the endpoints belong.
pub(crate) async fn check(connection: &Connection, observed: &mut Observed, report: &mut Report) {
    let cluster = match connection.collector.survey_with_hashes().await {
        Ok(cluster) => cluster,
        Err(failure) => {
            let remedy = if failure.reason().contains("a learner") {
                "A learner does not list the members; name a voter in --endpoints."
            } else {
                "Check --endpoints and their scheme, and --cacert, --cert, --key and --user, as \
                 for etcdctl. If you have stopped all members, omit --endpoints and unset \
                 ETCDCTL_ENDPOINTS."
            };
            return report.unchecked(Topic::Cluster, failure.reason(), remedy);
        }
    };
    let listed = || cluster.members.iter().map(diagnosis::Observed::member);
    if let Some(own) = observed.own.filter(|own| listed().all(|it| it.id != own.get())) {
        let message = format!("the cluster at the endpoints has no member {own}");
        return report.unchecked(Topic::Cluster, message, "Name the endpoints of its cluster.");
    }
    observed.members = listed().map(|it| MemberId(it.id)).collect();
    observed.learners = listed().filter(|it| it.is_learner).map(|it| MemberId(it.id)).collect();
    for member in &cluster.members {
        if let Some(endpoint) = &member.endpoint {
            let dialer = connection.tls.dialer(std::slice::from_ref(endpoint)).ok().flatten();
            let url = Target::new(endpoint, dialer).url().cloned();
            observed.client_urls.insert(MemberId(member.id()), Vec::from_iter(url));
        }
        check_member(&cluster, member, observed, report);
    }
    cluster.alarms.iter().for_each(|(_, name)| report.alarm(name));
    check_data(&cluster, report);
}

fn check_member(
    cluster: &Summary,
    probed: &diagnosis::Observed,
    observed: &mut Observed,
    report: &mut Report,
) {
    let (member, id) = (probed.member(), MemberId(probed.id()));
    let role = if member.is_learner { "learner" } else { "member" };
    let name = if member.name.is_empty() { String::new() } else { format!(" ({})", member.name) };
    let subject = format!("{role} {id}{name}");
    // Stopping a member while a voter is unhealthy may cost the quorum. A learner has no vote.
    let level = if member.is_learner { Level::Warning } else { Level::Blocked };
    if let Some(status) = &probed.status {
        observed.running.extend(release(&status.version).map(|line| (id, line)));
        let leads = if probed.is_leader() { ", and is the leader" } else { "" };
        report.info(Topic::Cluster, format!("{subject} reports version {}{leads}", status.version));
        if member.is_learner {
            let message =
                format!("{subject} has no vote, so it cannot stand in for a stopped member");
            let remedy = "Promote or remove it, unless it should stay one.";
            report.warning(Topic::Cluster, message, remedy);
        }
        if let Some(downgrade) = status.downgrade_info.as_ref().filter(|it| it.enabled) {
            report.downgrade(&downgrade.target_version);
            observed.cluster_version = release(&downgrade.target_version);
        }
    }
    let why = probed.error().unwrap_or(match probed.status {
        Some(_) => "it had no leader when it was asked",
        None => "it was added, but has never started",
    });
    let lag = cluster.lag(probed).unwrap_or(0);
    match cluster.condition(probed) {
        Condition::NoLeader => {
            let remedy = "Check the connections between the members, and then check again.";
            report.add(level, Topic::Cluster, format!("{subject} has no leader"), remedy);
        }
        _ if Collector::is_denial(why) => {
            let message = format!("{subject} was not asked to apply a new log entry: {why}");
            report.unchecked(Topic::Cluster, message, LOG_IN_AS_ROOT);
        }
        // The member may well be healthy.
        _ if matches!(Silence::of_error(why), Some(Silence::Tls | Silence::OtherServer)) => {
            let remedy = "Add an address of this member to --endpoints or ETCDCTL_ENDPOINTS, and \
                          check the credentials.";
            report.unchecked(Topic::Cluster, format!("{subject}: {why}"), remedy);
        }
        _ if probed.status.is_none() && observed.own == Some(id) && observed.is_own_stopped => {
            report.info(Topic::Cluster, format!("{subject} is stopped"));
        }
        Condition::Unstarted | Condition::Unreachable | Condition::Unknown => {
            let remedy = "If it is down, start or remove it. If it runs, add its address to the \
                          endpoints, or check again from a member's container or network.";
            report.add(level, Topic::Cluster, format!("{subject} does not respond: {why}"), remedy);
        }
        Condition::NotServing if lag > LAG_ENTRIES_MAX => {
            let message = format!("{subject} is {lag} entries behind");
            report.add(level, Topic::Cluster, message, "Wait until it has caught up.");
        }
        // A member whose disk has stalled still reports its status and its leader.
        _ if !member.is_learner && !probed.is_healthy_voter() => {
            let message = format!("member {id} does not apply new log entries: {why}");
            report.blocked(Topic::Cluster, message, "Check its disk and its log.");
        }
        _ => {}
    }
}

/// With the initial corruption check, neither etcd nor Quorate starts again on a member whose data
/// differs from that of the others.
fn check_data(cluster: &Summary, report: &mut Report) {
    if let Some(differing) = cluster.members.iter().find(|it| cluster.is_diverged(it)) {
        let id = MemberId(differing.id());
        let message = format!("the members have different data: member {id} and another differ");
        let remedy = format!("{COMPARE}, and replace the one that differs.");
        return report.blocked(Topic::Cluster, message, &remedy);
    }
    let voters = Vec::from_iter(cluster.members.iter().filter(|it| it.is_healthy_voter()));
    match voters.iter().find_map(|it| cluster.require_hash(it).err()).filter(|_| voters.len() > 1) {
        None => {}
        Some(NotChecked(why)) if Collector::is_denial(&why) => {
            let message = format!("this user may not compare the data of the members: {why}");
            report.unchecked(Topic::Cluster, message, LOG_IN_AS_ROOT);
        }
        Some(NotChecked(why)) => {
            let message = format!("the data of the members could not be compared: {why}");
            report.warning(Topic::Cluster, message, &format!("{COMPARE}."));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use diagnosis::{Contents, Inspection};
    use proto::etcdserverpb as pb;

    use super::*;
    use crate::report::Verdict::{Blocked, Ready, Unchecked};

    #[test]
    fn only_a_voter_that_is_known_to_be_unhealthy_or_different_blocks() {
        fn fails(member: &mut diagnosis::Observed, error: &str) {
            (member.confirmed, member.error) = (None, error.to_owned());
        }
        fn lags(member: &mut diagnosis::Observed) {
            fails(member, "context deadline exceeded");
            member.status.as_mut().unwrap().raft_applied_index = 3999;
        }
        let healthy = |id| {
            let mut it = diagnosis::Observed::of(pb::Member {
                id,
                client_ur_ls: vec!["a".into()],
                ..pb::Member::default()
            });
            it.status = Some(pb::StatusResponse {
                leader: 1,
                raft_term: 2,
                raft_index: 5000,
                raft_applied_index: 5000,
                ..pb::StatusResponse::default()
            });
            let contents = Some(Ok(Contents { revision: 14, ..Contents::default() }));
            diagnosis::Observed { is_tested: true, confirmed: Some(Vec::new()), contents, ..it }
        };
        let cases: [(fn(&mut diagnosis::Observed), _, _); 6] = [
            (|_| {}, Ready, "is the leader"),
            (lags, Blocked, "1001 entries behind"),
            (
                |it| {
                    lags(it);
                    it.member.as_mut().unwrap().is_learner = true;
                },
                Ready,
                "1001 entries behind",
            ),
            (|it| fails(it, "member 1 answers at this address"), Unchecked, "answers at"),
            (|it| fails(it, "etcdserver: permission denied"), Unchecked, "was not asked"),
            (|it| it.contents = Some(Ok(Contents::default())), Blocked, "different data"),
        ];
        for (change, verdict, words) in cases {
            let (mut members, mut report) = (vec![healthy(1), healthy(2)], Report::default());
            change(&mut members[1]);
            let cluster = Summary::of(members, Inspection::default(), Duration::ZERO);
            for member in &cluster.members {
                check_member(&cluster, member, &mut Observed::default(), &mut report);
            }
            check_data(&cluster, &mut report);
            assert_eq!(report.verdict(), verdict, "{report}");
            assert!(report.findings.iter().any(|it| it.message.contains(words)), "{report}");
        }
    }
}
