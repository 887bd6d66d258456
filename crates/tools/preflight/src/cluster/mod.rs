//! Checks the health of a running cluster through its client ports.
//!
//! *Invariants.* Only a login and the list of alarms add an entry to the cluster's log. Neither
//! changes a key or the revision.

mod data;

use std::collections::BTreeMap;

use base::MemberId;
use ctl::Connection;
use net::Url;
use peer::Version;
use proto::etcdserverpb as pb;
use rpc::status::LEARNER;
use rpc::{Client, Login, Target};
use tonic::{Code, Status};

use crate::procedure::Observed;
use crate::release::Line;
use crate::report::{Level, Report, Topic};

/// A member lags if it has not applied the entries that were committed a moment ago, except for
/// this many.
const LAG_ENTRIES_MAX: u64 = 1000;

/// The first release whose status has the alarms and the applied index.
const FIRST_WITH_FULL_STATUS: Line = (3, 4);

const LOG_IN_AS_ROOT: &str = "Log in as root with --user or ETCDCTL_USER.";

/// Why a member gave no response.
enum Failure {
    /// The member is down or out of reach.
    Unreachable(String),
    /// The member runs, but it and this command do not accept each other's credentials.
    Denied(String),
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let text = status.message().to_owned();
        match status.code() {
            Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument => {
                Self::Denied(text)
            }
            _ => Self::Unreachable(text),
        }
    }
}

/// A member that has responded.
struct Reached {
    url: Option<Url>,
    client: Client,
    status: pb::StatusResponse,
}

/// The settings and the login that all requests share.
struct Session<'a> {
    connection: &'a Connection,
    login: Option<Login>,
}

impl Session<'_> {
    async fn within<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, Failure> {
        match tokio::time::timeout(self.connection.command_timeout, call).await {
            Ok(result) => Ok(result?),
            Err(_) => Err(Failure::Unreachable("the request timed out".to_owned())),
        }
    }

    async fn reach(&self, endpoint: &str) -> Result<Reached, Failure> {
        let dialer = self.connection.tls.dialer(&[endpoint.to_owned()]);
        let dialer = dialer.map_err(|error| Failure::Denied(error.to_string()))?;
        let (target, timeout) = (Target::new(endpoint, dialer), self.connection.dial_timeout);
        let opened = rpc::Connection::open(&target, &rpc::http2(None, timeout), timeout).await;
        let (connection, _task) = opened.map_err(|error| match &error {
            rpc::ConnectError::Dial(cause) if net::tls::HandshakeError::of(cause).is_some() => {
                Failure::Denied(error.to_string())
            }
            _ => Failure::Unreachable(error.to_string()),
        })?;
        let mut client = connection.into_client();
        if let Some(login) = &self.login {
            // One token is valid on all members, including etcd's learners, which refuse a login.
            if !login.has_token() {
                self.within(login.refresh(&client)).await?;
            }
            client = login.authorize(client);
        }
        Ok(Reached { url: target.url().cloned(), status: self.status(&client).await?, client })
    }

    async fn status(&self, client: &Client) -> Result<pb::StatusResponse, Failure> {
        self.within(client.unary(&rpc::maintenance::STATUS, &pb::StatusRequest::default())).await
    }

    /// Connects to a member at one of the client URLs that it advertises.
    async fn reach_member(&self, member: &pb::Member) -> Result<Reached, Failure> {
        let mut failure = Failure::Unreachable("it was added, but has never started".to_owned());
        for url in &member.client_ur_ls {
            failure = match self.reach(url).await {
                Ok(reached) if member_id(&reached.status) == member.id => return Ok(reached),
                Ok(_) => Failure::Denied(format!("{url} leads to another member")),
                Err(Failure::Denied(why)) => Failure::Denied(format!("{url}: {why}")),
                Err(Failure::Unreachable(why)) => Failure::Unreachable(format!("{url}: {why}")),
            };
        }
        Err(failure)
    }
}

fn member_id(status: &pb::StatusResponse) -> u64 {
    status.header.as_ref().map_or(0, |header| header.member_id)
}

fn release(status: &pb::StatusResponse) -> Option<Line> {
    status.version.parse::<Version>().ok().map(|version| (version.major, version.minor))
}

/// Checks all members of the cluster to which the endpoints belong.
pub(crate) async fn check(connection: &Connection, observed: &mut Observed, report: &mut Report) {
    let session = Session { connection, login: connection.credentials.clone().map(Login::new) };
    let mut reached = BTreeMap::new();
    let Some(members) = list_members(&session, &mut reached, report).await else { return };
    if let Some(own) = observed.own.filter(|own| members.iter().all(|it| it.id != own.get())) {
        let message = format!("the cluster at the endpoints has no member {own}");
        return report.unchecked(Topic::Cluster, message, "Name the endpoints of its cluster.");
    }
    observed.members = members.iter().map(|member| MemberId(member.id)).collect();
    let learners = members.iter().filter(|member| member.is_learner);
    observed.learners = learners.map(|member| MemberId(member.id)).collect();
    let mut failures = BTreeMap::new();
    for member in &members {
        if reached.contains_key(&member.id) {
            continue;
        }
        match session.reach_member(member).await {
            Ok(found) => drop(reached.insert(member.id, found)),
            Err(failure) => drop(failures.insert(member.id, failure)),
        }
    }
    for (id, found) in &reached {
        observed.client_urls.insert(MemberId(*id), Vec::from_iter(found.url.clone()));
    }
    // Ask each member again, so that writes between the responses do not look like lag.
    let committed = reached.values().map(|it| it.status.raft_index).max().unwrap_or(0);
    for member in &members {
        let status = match (reached.get(&member.id), failures.remove(&member.id)) {
            (Some(found), _) => session.status(&found.client).await,
            (None, Some(failure)) => Err(failure),
            (None, None) => continue,
        };
        check_member(member, status, committed, observed, report);
    }
    let is_voter = |id: &u64| !observed.learners.contains(&MemberId(*id));
    let voters: Vec<_> = reached.iter().filter(|(id, _)| is_voter(id)).map(|(_, it)| it).collect();
    for voter in voters.iter().filter(|voter| voter.status.leader != 0) {
        check_progress(&session, voter, report).await;
    }
    data::check(&session, &voters, report).await;
}

/// Connects to the given endpoints, and asks one of them for the members.
async fn list_members(
    session: &Session<'_>,
    reached: &mut BTreeMap<u64, Reached>,
    report: &mut Report,
) -> Option<Vec<pb::Member>> {
    let (mut members, mut failures) = (None, Vec::new());
    for endpoint in &session.connection.endpoints {
        let visit = async {
            let found = session.reach(endpoint).await?;
            let client = found.client.clone();
            reached.insert(member_id(&found.status), found);
            if members.is_none() {
                let request = pb::MemberListRequest { linearizable: false };
                let listed = session.within(client.unary(&rpc::cluster::MEMBER_LIST, &request));
                members = Some(listed.await?.members);
            }
            Ok(())
        };
        if let Err(Failure::Denied(why) | Failure::Unreachable(why)) = visit.await {
            failures.push(format!("{endpoint}: {why}"));
        }
    }
    if members.is_none() {
        let remedy = if failures.iter().any(|why| why.ends_with(LEARNER)) {
            "A learner does not list the members; name a voter in --endpoints."
        } else {
            "Check --endpoints and their scheme, and --cacert, --cert, --key and --user, as for \
             etcdctl. If you have stopped all members, omit --endpoints and unset \
             ETCDCTL_ENDPOINTS."
        };
        report.unchecked(Topic::Cluster, failures.join("; "), remedy);
    }
    members
}

fn check_member(
    member: &pb::Member,
    status: Result<pb::StatusResponse, Failure>,
    committed: u64,
    observed: &mut Observed,
    report: &mut Report,
) {
    let id = MemberId(member.id);
    let role = if member.is_learner { "learner" } else { "member" };
    let name = if member.name.is_empty() { String::new() } else { format!(" ({})", member.name) };
    let subject = format!("{role} {id}{name}");
    // Stopping a member while a voter is unhealthy may cost the quorum. A learner has no vote.
    let level = if member.is_learner { Level::Warning } else { Level::Blocked };
    let status = match status {
        Ok(status) => status,
        Err(Failure::Denied(why)) => {
            let remedy = "Add an address of this member to --endpoints or ETCDCTL_ENDPOINTS, and \
                          check the credentials.";
            return report.unchecked(Topic::Cluster, format!("{subject}: {why}"), remedy);
        }
        Err(Failure::Unreachable(_)) if observed.own == Some(id) && observed.is_own_stopped => {
            return report.info(Topic::Cluster, format!("{subject} is stopped"));
        }
        Err(Failure::Unreachable(why)) => {
            let remedy = "If it is down, start or remove it. If it runs, add its address to the \
                          endpoints, or check again from a member's container or network.";
            let message = format!("{subject} does not respond: {why}");
            return report.add(level, Topic::Cluster, message, remedy);
        }
    };
    observed.running.extend(release(&status).map(|line| (id, line)));
    let leads = if status.leader == member.id { ", and is the leader" } else { "" };
    report.info(Topic::Cluster, format!("{subject} reports version {}{leads}", status.version));

    let has_applied = release(&status) >= Some(FIRST_WITH_FULL_STATUS);
    let applied = if has_applied { status.raft_applied_index } else { status.raft_index };
    let lag = committed.saturating_sub(applied);
    if status.leader == 0 {
        let remedy = "Check the connections between the members, and then check again.";
        report.add(level, Topic::Cluster, format!("{subject} has no leader"), remedy);
    } else if lag > LAG_ENTRIES_MAX {
        let message = format!("{subject} is {lag} entries behind");
        report.add(level, Topic::Cluster, message, "Wait until it has caught up.");
    }
    if member.is_learner {
        let message = format!("{subject} has no vote, so it cannot stand in for a stopped member");
        report.warning(Topic::Cluster, message, "Promote or remove it, unless it should stay one.");
    }
    // An alarm is listed among the errors as `memberID:1 alarm:NOSPACE`.
    let alarms = status.errors.iter().filter_map(|error| error.split_once("alarm:"));
    alarms.for_each(|(_, name)| report.alarm(name.trim()));
    if let Some(downgrade) = status.downgrade_info.filter(|downgrade| downgrade.enabled) {
        report.downgrade(&downgrade.target_version);
        let target = downgrade.target_version.parse::<Version>().ok();
        observed.cluster_version = target.map(|target| (target.major, target.minor));
    }
}

/// Lists the alarms on a voter. The response shows that it applies new entries, because the request
/// goes through the log. A member whose disk has stalled still reports its status and its leader.
async fn check_progress(session: &Session<'_>, voter: &Reached, report: &mut Report) {
    let (id, request) = (MemberId(member_id(&voter.status)), pb::AlarmRequest::default());
    match session.within(voter.client.unary(&rpc::maintenance::ALARM, &request)).await {
        Ok(response) => {
            response.alarms.iter().for_each(|alarm| report.alarm(alarm.alarm().as_str_name()));
        }
        Err(Failure::Denied(why)) => {
            let message = format!("member {id} was not asked to apply a new log entry: {why}");
            report.unchecked(Topic::Cluster, message, LOG_IN_AS_ROOT);
        }
        Err(Failure::Unreachable(why)) => {
            let message = format!("member {id} does not apply new log entries: {why}");
            report.blocked(Topic::Cluster, message, "Check its disk and its log.");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Verdict::{Blocked, Ready};

    #[test]
    fn only_a_voter_that_lags_blocks() {
        // etcd 3.3 reports no applied index, so its commit index counts.
        for (version, is_learner, applied, verdict) in [
            ("3.5.0", false, 4000, Ready),
            ("3.5.0", false, 3999, Blocked),
            ("3.5.0", true, 0, Ready),
            ("3.3.0", false, 0, Ready),
        ] {
            let member = pb::Member { id: 1, is_learner, ..pb::Member::default() };
            let status = pb::StatusResponse {
                version: version.to_owned(),
                leader: 2,
                raft_index: 5000,
                raft_applied_index: applied,
                ..pb::StatusResponse::default()
            };
            let mut report = Report::default();
            check_member(&member, Ok(status), 5000, &mut Observed::default(), &mut report);
            assert_eq!(report.verdict(), verdict, "{version} {is_learner} {applied}");
        }
    }
}
