//! What the witnesses say: the answers of the listed members, the callers, and the backup.

use std::collections::BTreeMap;

use base::mutant;
use base::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};
use store::Member;
use store::identity::member_id;

use super::{Archive, Difference, Founders, History, Settings, Status, TokenHash};

/// What a Quorate member adds to its member list. The default stands for etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Testimony {
    /// The history of its data.
    pub history: History,
    /// Its configured token, which may differ from the one that its cluster was founded with.
    pub token: Option<TokenHash>,
}

/// A member of another history whose raft requests this member refuses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The peer URLs that it has sent, separated by commas.
    pub urls: String,
    /// What it has shown.
    pub history: History,
    /// Why it is refused.
    pub difference: Difference,
}

/// A cluster as one of its members knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The members.
    pub members: Vec<Member>,
    /// What the answering member has added.
    pub testimony: Testimony,
}

impl Membership {
    /// Whether `id` is a member.
    pub fn lists(&self, id: MemberId) -> bool {
        self.members.iter().any(|it| it.id == id)
    }
}

/// What one peer URL has answered.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a survey has a few answers")]
pub enum Answer {
    /// There was no usable answer, for this reason.
    Unreachable(String),
    /// The member has answered. A member without `--auto-join` counts as [`Status::HasData`].
    Reached {
        /// The state of its data directory.
        status: Status,
        /// Its response to `/members`, if it is running.
        membership: Option<Membership>,
    },
}

/// The result of asking all witnesses once.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survey {
    /// The answers by peer URL. A missing URL counts as unreachable.
    pub answers: BTreeMap<String, Answer>,
    /// Whether any raft request has arrived at this member's peer port since the previous survey.
    /// Such a request shows that a cluster exists, even if none of its members is listed.
    pub has_raft_traffic: bool,
    /// The members of other histories that have recently called this running member.
    pub callers: Vec<Caller>,
    /// What the backup location holds, once this running member has listed it.
    pub backup: Option<Archive>,
}

impl Survey {
    /// Whether all members report that they have seen these founders too.
    pub(crate) fn is_agreed(&self, founders: &Founders) -> bool {
        let id = founders.cluster;
        let agrees = |it: &Status| matches!(it, Status::Empty { seen, .. } if *seen == id);
        mutant!(FoundBeforeAgreement, return true);
        self.statuses().all(|(_, it)| agrees(it))
    }

    /// Whether at least half of the voters have answered that their data is gone. A voter that does
    /// not answer may return, and an empty founder has yet to start.
    pub(crate) fn is_quorum_lost(&self, cluster: ClusterId) -> bool {
        let is_lost = |url: &String| {
            matches!(self.status(url), Some(Status::Empty { nonce, .. })
                if !self.founders().any(|it| it.nonces.contains(nonce)))
        };
        self.memberships().filter(|(_, it)| it.cluster == cluster).all(|(_, it)| {
            let voters = it.members.iter().filter(|member| !member.is_learner);
            let lost = voters.clone().filter(|voter| voter.peer_urls.iter().any(is_lost));
            2 * lost.count() >= voters.count()
        })
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = (&String, &Status)> {
        self.answers.keys().filter_map(|url| Some((url, self.status(url)?)))
    }

    pub(super) fn founders(&self) -> impl Iterator<Item = &Founders> {
        self.statuses().filter_map(|(_, status)| match status {
            Status::HasData { founders, .. } => founders.as_ref(),
            Status::Empty { .. } => None,
        })
    }

    pub(super) fn status(&self, url: &str) -> Option<&Status> {
        match self.answers.get(url)? {
            Answer::Reached { status, .. } => Some(status),
            Answer::Unreachable(_) => None,
        }
    }

    /// Whether the member at `url` has shown what it holds. One that is opening its data has not.
    pub(crate) fn is_conclusive(&self, url: &str) -> bool {
        self.membership(url).is_some() || matches!(self.status(url), Some(Status::Empty { .. }))
    }

    /// The cluster of the member at `url`, if that member runs and knows any members.
    pub(super) fn membership(&self, url: &str) -> Option<&Membership> {
        match self.answers.get(url)? {
            Answer::Reached { membership: Some(it), .. } if !it.members.is_empty() => Some(it),
            _ => None,
        }
    }

    /// The clusters of all such members, by peer URL.
    pub fn memberships(&self) -> impl Iterator<Item = (&String, &Membership)> {
        self.answers.keys().filter_map(|url| Some((url, self.membership(url)?)))
    }

    /// The history of the member at `url`, if it has data and has said of which cluster.
    pub(super) fn history(&self, url: &str) -> Option<History> {
        match self.answers.get(url)? {
            Answer::Reached { membership: Some(it), .. } => {
                Some(History { cluster: Some(it.cluster.get()), ..it.testimony.history.clone() })
            }
            Answer::Reached { status: Status::HasData { cluster: Some(id), .. }, .. } => {
                Some(History::of_cluster(ClusterId(*id)))
            }
            _ => None,
        }
    }

    /// Names the member with data at `url`, and says what it holds.
    pub(super) fn describe(&self, settings: &Settings, url: &String) -> String {
        let holds = self.history(url).map(|it| it.holds(Difference::Cluster));
        format!("{} {}", settings.describe(url), holds.as_deref().unwrap_or("has data"))
    }

    /// The tokens that the members of `cluster` report for their directories.
    pub(super) fn tokens(&self, cluster: ClusterId) -> impl Iterator<Item = TokenHash> {
        let answering = self.memberships().filter(move |(_, it)| it.cluster == cluster);
        answering.filter_map(|(url, _)| match self.status(url)? {
            Status::HasData { token, .. } | Status::Empty { token, .. } => *token,
        })
    }

    /// Whether `found` is known to have this member's token. etcd reports no token, but derives the
    /// IDs of the cluster and its founders from it.
    pub(super) fn has_token(&self, settings: &Settings, found: &Membership) -> bool {
        self.tokens(found.cluster).any(|token| token == settings.token_hash())
            || found.cluster.get() == settings.fingerprint().0
            || found.members.iter().any(|it| it.id == member_id(&it.peer_urls, &settings.token))
    }

    /// Describes each listed URL that has not answered.
    pub(super) fn silent(&self, settings: &Settings) -> Vec<String> {
        let silent = settings.urls().filter(|url| self.status(url).is_none());
        silent.map(|url| self.failure(url)).collect()
    }

    /// Describes why `url` has not answered.
    pub(super) fn failure(&self, url: &str) -> String {
        match self.answers.get(url) {
            Some(Answer::Unreachable(reason)) => format!("{url}: {reason}"),
            _ => format!("{url}: no answer"),
        }
    }
}
