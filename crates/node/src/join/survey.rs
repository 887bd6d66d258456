//! Evaluates one round of answers from the listed members.

use std::collections::{BTreeMap, BTreeSet};

use base::ClusterId;
use base::mutant::{self, Mutant};
use store::Member;

use super::{Founders, Nonce, Settings, Status, Waiting};

/// A cluster as one of its members knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The members.
    pub members: Vec<Member>,
}

/// What one peer URL has answered.
#[derive(Debug, Clone, PartialEq, Eq)]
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

/// The result of asking all listed members once.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survey {
    /// The answers by peer URL. A missing URL counts as unreachable.
    pub answers: BTreeMap<String, Answer>,
    /// Whether any raft request has arrived at this member's peer port since the previous survey.
    /// Such a request shows that a cluster exists, even if none of its members is listed.
    pub has_raft_traffic: bool,
}

/// What a survey allows an empty member to do.
pub(super) enum Verdict {
    /// Another member has founded the cluster, and counts this data directory as a founder.
    Founded(Founders),
    /// All listed members are empty.
    AllEmpty(Founders),
    /// The cluster exists, and its voters serve clients at these URLs.
    Exists(ClusterId, Vec<String>),
}

impl Survey {
    /// Decides what the member with this nonce may do.
    pub(super) fn evaluate(&self, settings: &Settings, own: Nonce) -> Result<Verdict, Waiting> {
        if let Some(founders) = self.founders_with(settings, own) {
            return Ok(Verdict::Founded(founders.clone()));
        }
        self.check_own_urls(settings, own)?;
        if let Some(verdict) = self.cluster(settings)? {
            return Ok(verdict);
        }
        self.all_empty(settings).map(Verdict::AllEmpty)
    }

    fn status(&self, url: &str) -> Option<&Status> {
        match self.answers.get(url)? {
            Answer::Reached { status, .. } => Some(status),
            Answer::Unreachable(_) => None,
        }
    }

    fn memberships(&self) -> impl Iterator<Item = (&String, &Membership)> {
        self.answers.iter().filter_map(|(url, answer)| match answer {
            Answer::Reached { membership: Some(it), .. } if !it.members.is_empty() => {
                Some((url, it))
            }
            _ => None,
        })
    }

    /// Describes why `url` has not answered.
    fn failure(&self, url: &str) -> String {
        match self.answers.get(url) {
            Some(Answer::Unreachable(reason)) => format!("{url}: {reason}"),
            _ => format!("{url}: no answer"),
        }
    }

    /// Finds founders that include this data directory, unless its member has been removed since.
    fn founders_with(&self, settings: &Settings, own: Nonce) -> Option<&Founders> {
        let (id, fingerprint) = (settings.founder_id(), settings.fingerprint());
        let mut members = self.memberships().flat_map(|(_, it)| &it.members).peekable();
        if members.peek().is_some() && !members.any(|member| member.id == id) {
            return None;
        }
        let mut all = self.answers.keys().filter_map(|url| match self.status(url)? {
            Status::HasData { founders } => founders.as_ref(),
            Status::Empty { .. } => None,
        });
        all.find(|it| {
            it.fingerprint == fingerprint
                && (it.nonces.contains(&own) || mutant::is_on(Mutant::JoinKeepsOldId))
        })
    }

    /// Checks that the advertised peer URLs lead to this process. With a copied configuration they
    /// lead to a live member, which must not be removed.
    fn check_own_urls(&self, settings: &Settings, own: Nonce) -> Result<(), Waiting> {
        let mut is_reached = false;
        for url in settings.own_urls() {
            match self.status(url) {
                Some(Status::Empty { nonce, .. }) if *nonce == own => is_reached = true,
                Some(_) => return Err(Waiting::OwnUrlTaken(url.clone())),
                None => {}
            }
        }
        if is_reached {
            return Ok(());
        }
        Err(Waiting::OwnUrlUnreachable(
            settings.own_urls().iter().map(|url| self.failure(url)).collect(),
        ))
    }

    /// Finds the running cluster. A cluster that has none of the listed peer URLs is foreign: one
    /// of its members merely has an address that a listed member used to have.
    fn cluster(&self, settings: &Settings) -> Result<Option<Verdict>, Waiting> {
        let is_listed = |member: &Member| settings.urls().any(|url| member.peer_urls.contains(url));
        let (ours, foreign): (Vec<_>, Vec<_>) =
            self.memberships().partition(|(_, it)| it.members.iter().any(is_listed));
        let Some(cluster) = ours.first().map(|(_, it)| it.cluster) else {
            return match foreign.first() {
                Some((url, it)) => Err(Waiting::ForeignCluster((*url).clone(), it.cluster)),
                None => Ok(None),
            };
        };
        if ours.iter().any(|(_, it)| it.cluster != cluster) {
            let seen = ours.iter().map(|(url, it)| format!("{url} is in cluster {}", it.cluster));
            return Err(Waiting::SeveralClusters(seen.collect()));
        }
        // A lagging member may still list a voter as a learner, so all lists count.
        let members = ours.iter().flat_map(|(_, it)| &it.members);
        let voters = members.filter(|member| !member.is_learner && !settings.has_own_url(member));
        let endpoints: BTreeSet<_> = voters.flat_map(|voter| voter.client_urls.clone()).collect();
        if endpoints.is_empty() {
            return Err(Waiting::NoClientUrls);
        }
        Ok(Some(Verdict::Exists(cluster, endpoints.into_iter().collect())))
    }

    /// Returns the nonces of the listed members, if all are empty and have this configuration.
    fn all_empty(&self, settings: &Settings) -> Result<Founders, Waiting> {
        let own = settings.fingerprint();
        let (mut nonces, mut unreachable) = (Vec::new(), Vec::new());
        for (name, urls) in &settings.members {
            let mut found = None;
            for status in urls.iter().filter_map(|url| self.status(url)) {
                match *status {
                    Status::HasData { .. } => return Err(Waiting::Starting(name.clone())),
                    Status::Empty { fingerprint, .. } if fingerprint != own => {
                        return Err(Waiting::OtherConfiguration(name.clone()));
                    }
                    Status::Empty { nonce, .. } if nonces.contains(&nonce) => {
                        return Err(Waiting::ListedTwice(name.clone()));
                    }
                    Status::Empty { nonce, .. } => found = found.or(Some(nonce)),
                }
            }
            match found {
                Some(nonce) => nonces.push(nonce),
                None => unreachable
                    .extend(urls.iter().map(|url| format!("{name} at {}", self.failure(url)))),
            }
        }
        if !unreachable.is_empty() && !mutant::is_on(Mutant::FoundWithoutAll) {
            return Err(Waiting::Unreachable(unreachable));
        }
        if self.has_raft_traffic {
            return Err(Waiting::UnlistedCluster);
        }
        Ok(Founders { fingerprint: own, nonces })
    }
}
