//! Derives the state of the cluster from the answers of its members.

use std::collections::BTreeSet;

use super::metrics::Latency;
use super::probe::Probed;

/// The state of the cluster.
pub(super) struct Summary {
    /// The members, sorted by name.
    pub(super) members: Vec<Probed>,
    /// Whether any voter is healthy, which proves that the cluster has committed an entry.
    pub(super) has_quorum: bool,
    pub(super) leader: Option<u64>,
    pub(super) voters: usize,
    pub(super) healthy_voters: usize,
    /// The active alarms, each with the ID of the member that raised it.
    pub(super) alarms: BTreeSet<(u64, String)>,
    /// The highest commit index that any member reports.
    committed: u64,
}

impl Summary {
    pub(super) fn of(mut members: Vec<Probed>) -> Self {
        members.sort_by_key(|it| (it.member.name.clone(), it.member.id));
        let healthy_voters =
            members.iter().filter(|it| it.is_healthy_voter() && !it.is_diverged).count();
        let has_quorum = members.iter().any(Probed::is_healthy_voter);
        // A member that is cut off may still name a former leader, or alarms that were cleared.
        let current = members.iter().filter(|it| it.is_healthy_voter() || !has_quorum);
        let current: Vec<_> = current.filter_map(|it| it.status.as_ref()).collect();
        let leader = current.iter().filter_map(|it| it.leader).max_by_key(|(_, term)| *term);
        let errors = current.iter().flat_map(|status| &status.errors);
        let statuses = members.iter().filter_map(|it| it.status.as_ref());
        Self {
            has_quorum,
            leader: leader.filter(|_| has_quorum).map(|(id, _)| id),
            voters: members.iter().filter(|it| !it.member.is_learner).count(),
            healthy_voters,
            alarms: errors.filter_map(|text| parse_alarm(text)).collect(),
            committed: statuses.map(|status| status.committed).max().unwrap_or(0),
            members,
        }
    }

    /// The number of voters that form a quorum.
    pub(super) fn quorum(&self) -> usize {
        self.voters / 2 + 1
    }

    /// How many more voters may fail. Voters that cannot be reached count as failed.
    pub(super) fn may_fail(&self) -> usize {
        self.healthy_voters.saturating_sub(self.quorum())
    }

    pub(super) fn role(&self, probed: &Probed) -> &'static str {
        match &probed.status {
            _ if probed.member.is_learner => "learner",
            _ if self.leader == Some(probed.member.id) => "leader",
            Some(status) if status.has_leader && !status.is_leader => "follower",
            _ => "voter",
        }
    }

    /// The number of committed entries that the member has not applied.
    pub(super) fn lag(&self, probed: &Probed) -> Option<u64> {
        probed.status.as_ref().map(|status| self.committed.saturating_sub(status.applied))
    }

    /// The lower median of the member's round trips to the other voters. One slow member therefore
    /// does not raise the value of the others.
    pub(super) fn network(&self, probed: &Probed) -> Option<Latency> {
        let is_voter =
            |id| self.members.iter().any(|it| it.member.id == id && !it.member.is_learner);
        let to_voters = probed.round_trips.iter().filter(|(id, _)| is_voter(*id));
        let mut times: Vec<_> = to_voters.map(|(_, latency)| *latency).collect();
        times.sort_unstable();
        times.get(times.len().checked_sub(1)? / 2).copied()
    }
}

/// The condition of a member, in one or two words.
pub(super) fn state(probed: &Probed) -> &'static str {
    match &probed.status {
        None if probed.member.client_ur_ls.is_empty() => "unstarted",
        None => "unreachable",
        Some(status) if !status.has_leader => "no leader",
        Some(_) if probed.is_diverged => "diverged",
        Some(_) if probed.is_healthy_voter() || probed.member.is_learner => "healthy",
        Some(_) => "not serving",
    }
}

/// Parses an error text such as `memberID:42 alarm:NOSPACE`.
pub(super) fn parse_alarm(text: &str) -> Option<(u64, String)> {
    let field = |name| text.split_whitespace().find_map(|word| word.strip_prefix(name));
    let member = field("memberID:").and_then(|id| id.parse().ok()).unwrap_or(0);
    Some((member, field("alarm:")?.to_owned()))
}
