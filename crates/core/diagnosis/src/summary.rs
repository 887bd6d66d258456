//! Derives the state of the cluster from the answers of its members.

use std::collections::BTreeSet;
use std::time::Duration;

use base::Comparison::Incomparable;

use crate::NotChecked;
use crate::metrics::{self, Latency};
use crate::observed::{Inspection, Observed};
use crate::record::{self, data_differs};
use crate::text::safe;

/// A disk operation that takes longer has stalled. The alert `quorateDiskStalled` agrees.
const STALL_SECONDS: f64 = 2.0;

/// The state of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// It follows the leader and applies new entries.
    Healthy,
    /// It was added, but has never run.
    Unstarted,
    /// It does not answer.
    Unreachable,
    /// It answers, but does not report its status.
    Unknown,
    /// It knows no leader.
    NoLeader,
    /// It has a leader, but does not apply new entries in time.
    NotServing,
    /// Its data differs from that of other members.
    Diverged,
}

impl Condition {
    /// The condition in one or two words.
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Unstarted => "unstarted",
            Self::Unreachable => "unreachable",
            Self::Unknown => "unknown",
            Self::NoLeader => "no leader",
            Self::NotServing => "not serving",
            Self::Diverged => "diverged",
        }
    }
}

/// The state of the cluster.
pub struct Summary {
    /// The members, sorted by name.
    pub members: Vec<Observed>,
    /// What else was measured.
    pub inspection: Inspection,
    /// Whether any voter serves, which it can only do with a quorum.
    pub has_quorum: bool,
    /// `None` without a quorum.
    pub leader: Option<u64>,
    /// The number of voters.
    pub voters: usize,
    /// The number of voters whose condition is [`Condition::Healthy`].
    pub healthy_voters: usize,
    /// The active alarms, each with the ID of the member that raised it.
    pub alarms: BTreeSet<(u64, String)>,
    /// The time since the Unix epoch.
    pub(crate) now: Duration,
    /// The members whose data differs.
    diverged: Vec<u64>,
    /// The members that apply new entries.
    serving: Vec<u64>,
    /// The highest commit index that any member reports.
    committed: u64,
}

impl Summary {
    /// Judges the members. `now` is the time since the Unix epoch.
    pub fn of(mut members: Vec<Observed>, inspection: Inspection, now: Duration) -> Self {
        members.sort_by_key(|it| (it.member().name.clone(), it.id()));
        for member in &mut members {
            member.add_certificate("the client port", member.readings().certificate_expires_at);
        }
        let statuses = || members.iter().filter_map(|it| it.status.as_ref());
        // A member that is cut off may still name a former leader, or alarms that were cleared.
        let claim = statuses().filter(|it| it.leader != 0).max_by_key(|it| it.raft_term);
        let (leader, term) = claim.map_or((None, 0), |it| (Some(it.leader), it.raft_term));
        let committed = statuses().map(|status| status.raft_index).max().unwrap_or(0);
        let earlier = |it: &Observed| it.earlier().number("etcd_server_proposals_committed_total");
        let due = committed.min(members.iter().filter_map(earlier).fold(0.0, f64::max) as u64);
        let mut serving: Vec<_> = members.iter().filter(|it| is_serving(it, term, due)).collect();
        let has_quorum = serving.iter().any(|it| !it.is_learner());
        // A learner never campaigns, so it goes on naming a leader that is gone.
        serving.retain(|_| has_quorum);
        let mut summary = Self {
            has_quorum,
            leader: leader.filter(|_| has_quorum),
            voters: members.iter().filter(|it| !it.is_learner()).count(),
            healthy_voters: 0,
            alarms: alarms(&members),
            serving: serving.iter().map(|it| it.id()).collect(),
            committed,
            now,
            diverged: Vec::new(),
            members,
            inspection,
        };
        let diverged = summary.select(&|it| summary.stands_apart(it));
        summary.diverged = diverged.iter().map(|it| it.id()).collect();
        summary.healthy_voters = summary.healthy().len();
        summary
    }

    /// Whether a test has proved the quorum. [`Self::has_quorum`] may rest on the members' reports.
    pub fn has_committed(&self) -> bool {
        self.members.iter().any(Observed::is_healthy_voter)
    }

    /// The healthy voters.
    pub(crate) fn healthy(&self) -> Vec<&Observed> {
        self.select(&|it| !it.is_learner() && self.condition(it) == Condition::Healthy)
    }

    pub(crate) fn select(&self, is_wanted: &dyn Fn(&Observed) -> bool) -> Vec<&Observed> {
        self.members.iter().filter(|it| is_wanted(it)).collect()
    }

    /// The state of a member.
    pub fn condition(&self, member: &Observed) -> Condition {
        match &member.status {
            None if member.member().client_ur_ls.is_empty() => Condition::Unstarted,
            None if member.is_reachable => Condition::Unknown,
            None => Condition::Unreachable,
            Some(_) if !member.has_leader() => Condition::NoLeader,
            Some(_) if self.is_diverged(member) => Condition::Diverged,
            Some(_) if self.serving.contains(&member.id()) => Condition::Healthy,
            Some(_) => Condition::NotServing,
        }
    }

    /// Whether a member reports that this one differs, or this one differs from another and no
    /// quorum agrees with it. That does not show whose data is right.
    fn stands_apart(&self, member: &Observed) -> bool {
        let id = format!("{:x}", member.id());
        let differing = self.select(&|it| data_differs(it, member));
        // A member that was not compared differs from neither side.
        let agreeing = self.select(&|it| {
            !data_differs(it, member) && differing.iter().any(|other| data_differs(it, other))
        });
        let voters = agreeing.iter().filter(|it| !it.is_learner()).count();
        (!differing.is_empty() && voters < self.quorum())
            || self.members.iter().any(|it| it.diverged.contains(&id))
    }

    /// Whether the member's data is known to differ from that of the others.
    pub fn is_diverged(&self, member: &Observed) -> bool {
        self.diverged.contains(&member.id())
    }

    /// Fails unless the member's hash is comparable with those of all that have not diverged.
    pub fn require_hash(&self, member: &Observed) -> Result<(), NotChecked> {
        let own = member.contents()?;
        let others = self.select(&|it| !self.is_diverged(it));
        if others.iter().flat_map(|it| it.contents()).any(|it| it.compare(own) == Incomparable) {
            return Err(
                "the hashes are not comparable after a compaction; try after the next put".into()
            );
        }
        Ok(())
    }

    /// A sentence for each sign that the endpoints are not one cluster.
    pub fn splits(&self) -> Vec<String> {
        let ids = record::compare(self, |it| it.cluster_id().map(|id| format!("{id:x}")));
        let mut signs = Vec::from_iter(ids.map(|ids| format!("The cluster ID is {ids}.")));
        let own = self.members.iter().find_map(|it| Some((it.name(), it.cluster_id()?)));
        let (one, own_id) = own.unwrap_or(("the examined cluster".to_owned(), 0));
        for stranger in &self.inspection.strangers {
            let (name, at) = (stranger.name(), safe(stranger.endpoint.as_deref().unwrap_or("")));
            let twin = self.members.iter().find(|it| it.id() == stranger.id());
            signs.push(match (stranger.cluster_id().filter(|id| *id != own_id), twin) {
                (Some(id), _) => format!("{at} is in cluster {id:x}, but {one} is in {own_id:x}."),
                (None, Some(twin)) => format!(
                    "{at} has the IDs of {}, but another log, as after separate restores or a \
                     copy of a data directory.",
                    twin.name()
                ),
                (None, None) => format!("{name} runs, but {one} does not list it."),
            });
        }
        // A member that was started with --force-new-cluster keeps the cluster ID.
        for one in &self.members {
            let Ok(list) = record::stable_list(one) else { continue };
            let mut unlisted = self.answering();
            unlisted.retain(|it| list.iter().all(|listed| listed.id != it.id()));
            let describe =
                |it: &Observed| format!("{} runs, but {} does not list it.", it.name(), one.name());
            signs.extend(unlisted.into_iter().map(describe));
        }
        signs
    }

    /// Fails if the members are only those of the given endpoints.
    pub(crate) fn require_list(&self) -> Result<(), NotChecked> {
        self.inspection.list_error.as_ref().map_or(Ok(()), |error| Err(NotChecked(safe(error))))
    }

    /// The members whose status is known.
    pub(crate) fn answering(&self) -> Vec<&Observed> {
        self.select(&|it| it.status.is_some())
    }

    /// The IDs for which this alarm is active.
    pub(crate) fn alarmed(&self, alarm: &str) -> Vec<u64> {
        self.alarms.iter().filter(|(_, name)| name == alarm).map(|(id, _)| *id).collect()
    }

    /// Whether the database is so large that it is worth finding the prefix that fills it.
    pub fn is_short_of_space(&self) -> bool {
        !self.alarmed("NOSPACE").is_empty()
            || self.members.iter().any(|it| it.quota_fraction() > crate::rules::QUOTA_WARNING)
    }

    /// The number of voters that form a quorum.
    pub fn quorum(&self) -> usize {
        self.voters / 2 + 1
    }

    /// How many more voters may fail. Voters that cannot be reached count as failed.
    pub fn may_fail(&self) -> usize {
        self.healthy_voters.saturating_sub(self.quorum())
    }

    /// The role of a member. It is "voter" if no more is known.
    pub fn role(&self, member: &Observed) -> &'static str {
        match &member.status {
            _ if member.is_replica() => "replica",
            _ if member.is_learner() => "learner",
            _ if self.leader == Some(member.id()) => "leader",
            Some(_) if member.has_leader() && !member.is_leader() => "follower",
            _ => "voter",
        }
    }

    /// The number of committed entries that the member has not applied.
    pub fn lag(&self, member: &Observed) -> Option<u64> {
        member
            .status
            .as_ref()
            .map(|status| self.committed.saturating_sub(status.raft_applied_index))
    }

    /// The lower median of the member's round trips to the other voters. One slow member therefore
    /// does not raise the value of the others.
    pub fn network(&self, member: &Observed) -> Option<Latency> {
        let is_voter = |id| self.members.iter().any(|it| it.id() == id && !it.is_learner());
        let to_voters =
            metrics::round_trips(member.metrics()).into_iter().filter(|(id, _)| is_voter(*id));
        let mut times: Vec<_> = to_voters.map(|(_, latency)| latency).collect();
        times.sort_unstable();
        times.get(times.len().checked_sub(1)? / 2).copied()
    }
}

/// A test decides if there was one. Otherwise the member must follow the leader of the latest
/// `term`, and have applied the entry `due`, which was committed at the earlier reading.
fn is_serving(member: &Observed, term: u64, due: u64) -> bool {
    let Some(status) = &member.status else { return false };
    if member.is_tested {
        return member.confirmed.is_some();
    }
    member.has_leader()
        && !(1..term).contains(&status.raft_term)
        && status.raft_applied_index >= due
        && stalled_seconds(member).is_none()
}

/// For how long a disk operation of a Quorate member has been stuck.
pub(crate) fn stalled_seconds(member: &Observed) -> Option<f64> {
    member.metrics().number("quorate_disk_stalled_seconds").filter(|time| *time > STALL_SECONDS)
}

/// The alarms of the member that has applied most. Metrics are the last resort, because etcd's
/// gauge counts requests rather than alarms.
fn alarms(members: &[Observed]) -> BTreeSet<(u64, String)> {
    let answered = members.iter().filter_map(|it| Some((it, it.status.as_ref()?)));
    match answered.max_by_key(|(_, status)| (status.raft_term > 0, status.raft_applied_index)) {
        None => BTreeSet::new(),
        Some((_, status)) if status.raft_term > 0 => {
            status.errors.iter().filter_map(|text| parse_alarm(text)).collect()
        }
        Some((member, _)) => member
            .metrics()
            .samples("etcd_debugging_server_alarms")
            .iter()
            .filter(|it| it.value > 0.0)
            .map(|it| (u64::from_str_radix(it.label("server_id"), 16), it.label("alarm_type")))
            .map(|(id, name)| (id.unwrap_or(0), name.to_owned()))
            .collect(),
    }
}

/// Parses an error text such as `memberID:42 alarm:NOSPACE`.
fn parse_alarm(text: &str) -> Option<(u64, String)> {
    let field = |name| text.split_whitespace().find_map(|word| word.strip_prefix(name));
    let member = field("memberID:").and_then(|id| id.parse().ok()).unwrap_or(0);
    Some((member, field("alarm:")?.to_owned()))
}
