//! Observes the traffic of a cluster.
//!
//! ```text
//!  the Top stream of each member ─┐
//!  the Top stream of the endpoint ├─► one report from each ─► merge ─► response
//!  a watch, if a member is etcd ──┘
//! ```
//!
//! The stream of the caller's own endpoint stands in for a member whose advertised URLs cannot be
//! reached, for example through a tunnel.
//!
//! *Invariants.* No member is counted twice. A source that fails delays at most one response, and
//! is retried until it works again.

mod hosts;
mod merge;
mod source;
mod writes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use keyspace::Grouping;
use proto::Rejected;
use proto::etcdserverpb::{Member, MemberListRequest, MemberListResponse};
use proto::quorate::v1::{TopRequest, TopResponse};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;

use crate::{Cluster, is_refusal, is_unimplemented};
use hosts::Hosts;
use source::Source;

/// How late a report may be before its source counts as missing.
const GRACE: Duration = Duration::from_secs(2);
/// How often the member list is read again.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(15);

/// An endless series of traffic reports. Dropping it ends the observation.
pub struct Top {
    cluster: Arc<dyn Cluster>,
    request: TopRequest,
    /// The sources add the members that lack the Top call.
    hosts: Arc<Hosts>,
    endpoint: Source,
    watch: Source,
    members: BTreeMap<u64, (Member, Source)>,
    listed_at: Instant,
    has_reported: bool,
}

impl Top {
    pub(crate) async fn start(
        cluster: Arc<dyn Cluster>,
        request: &TopRequest,
    ) -> Result<Top, Status> {
        let list = match member_list(&*cluster).await {
            // A learner does not list the members, so only its own clients can be observed.
            Err(status) if Rejected::NotSupportedForLearner.is(status.message()) => {
                MemberListResponse::default()
            }
            result => result?,
        };
        let (hosts, cluster_id) = (Arc::default(), list.header.unwrap_or_default().cluster_id);
        let mut top = Top {
            endpoint: Source::member(Ok(Arc::clone(&cluster)), false, request, &hosts),
            watch: Source::watch(cluster_id, request, &hosts),
            cluster,
            request: request.clone(),
            hosts,
            members: BTreeMap::new(),
            listed_at: Instant::now(),
            has_reported: false,
        };
        top.observe(list.members);
        Ok(top)
    }

    /// Makes `members` the observed members. One that has never started has no clients.
    fn observe(&mut self, members: Vec<Member>) {
        self.members.retain(|_, (member, _)| members.contains(member));
        for member in members.into_iter().filter(|member| !member.client_ur_ls.is_empty()) {
            self.members.entry(member.id).or_insert_with(|| {
                let connection = self.cluster.member(&member.client_ur_ls);
                (member, Source::member(connection, true, &self.request, &self.hosts))
            });
        }
    }

    /// Waits for the end of the next interval, and returns its traffic. Fails if the request is
    /// refused, or if nothing can be observed in the first interval.
    pub async fn next(&mut self) -> Result<TopResponse, Status> {
        if self.listed_at.elapsed() >= MEMBERS_INTERVAL {
            self.listed_at = Instant::now();
            if let Ok(Ok(list)) = timeout(GRACE, member_list(&*self.cluster)).await {
                self.observe(list.members);
            }
        }
        let Grouping { interval, limit, .. } = Grouping::of(&self.request);
        let end = Instant::now() + interval;
        let mut round = self.collect(end + GRACE).await;
        if round.reports.is_empty() && round.writes.is_none() {
            let is_final = |status: &&Status| {
                is_refusal(status)
                    || !self.has_reported && !Rejected::TooManyRequests.is(status.message())
            };
            if let Some(status) = round.errors.iter().find(is_final) {
                return Err(status.clone());
            }
            sleep_until(end).await;
        } else if round.reports.is_empty() {
            // The watch shows the writes of all members, including those that cannot be reached.
            round.warnings.clear();
        }
        self.has_reported = true;
        let reports = round.reports.into_values().collect();
        let mut merged = merge::merge(reports, round.writes, limit);
        if merged.interval_ms == 0 {
            merged.interval_ms = interval.as_millis() as i64;
        }
        Ok(TopResponse { warnings: round.warnings, ..merged })
    }

    /// Takes one report from each source.
    async fn collect(&mut self, deadline: Instant) -> Round {
        let mut round = Round::default();
        let endpoint = self.endpoint.next(deadline).await;
        let mut has_etcd = endpoint.as_ref().is_err_and(is_unimplemented);
        round.add(endpoint);
        for (id, (member, source)) in &mut self.members {
            let name = member.name.escape_debug();
            let result = source.next(deadline).await;
            match &result {
                Err(status) if is_unimplemented(status) => {
                    has_etcd = true;
                    round.warnings.push(format!(
                        "member {name} runs etcd: of its clients' traffic, only the writes by \
                         prefix are counted"
                    ));
                }
                Err(status) if !round.reports.contains_key(id) => {
                    round.warnings.push(format!("member {name} is missing: {}", status.message()));
                }
                _ => {}
            }
            round.add(result);
        }
        if has_etcd {
            match self.watch.next(deadline).await {
                Ok(report) => round.writes = Some(report),
                Err(status) => {
                    round.warnings.push(format!("cannot watch the writes: {}", status.message()));
                    round.errors.insert(0, status);
                }
            }
        }
        round
    }
}

/// The reports and errors of one interval.
#[derive(Default)]
struct Round {
    /// The reports of Quorate members, by member ID.
    reports: BTreeMap<u64, TopResponse>,
    /// The report of the watch.
    writes: Option<TopResponse>,
    errors: Vec<Status>,
    warnings: Vec<String>,
}

impl Round {
    fn add(&mut self, result: Result<TopResponse, Status>) {
        match result {
            Ok(report) => {
                self.reports.insert(report.header.unwrap_or_default().member_id, report);
            }
            Err(status) if is_unimplemented(&status) => {}
            Err(status) => self.errors.push(status),
        }
    }
}

async fn member_list(cluster: &dyn Cluster) -> Result<MemberListResponse, Status> {
    let request = MemberListRequest { linearizable: false };
    cluster.call(&rpc::cluster::MEMBER_LIST, &request).await
}
