//! Decides what an empty member does that has `--auto-join` or `--restore-from`.
//!
//! *Absent.* The order of its steps, and the invariants that rest on it: see [`crate::join`].

use std::collections::BTreeSet;

use base::mutant::{Mutant, is_on};
use base::{ClusterId, mutant};

use super::{Content, Founders, Membership, Nonce, Record, Settings, Status, Survey, Waiting};

/// What such a member does, unless it waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Course {
    /// It adds itself to this cluster, whose voters serve clients at these URLs.
    Join(ClusterId, Vec<String>),
    /// It founds a cluster with these empty directories, once all of them have seen the same.
    Agree(Founders),
    /// It founds a cluster with these directories, of which another has already done so.
    Found(Founders),
}

pub(crate) fn decide(
    record: &Record,
    settings: &Settings,
    survey: &Survey,
) -> Result<Course, Waiting> {
    let Some(own) = record.nonce else { return Err(Waiting::NoAgreement) };
    if let Some(founders) = survey.founders_with(settings, own, record) {
        return Ok(Course::Found(founders.clone()));
    }
    survey.check_own_urls(settings, own)?;
    if record.restore.is_some() {
        survey.check_no_data(settings)?;
    } else if let Some(join) = survey.cluster(settings, record.joining.map(ClusterId))? {
        return Ok(join);
    }
    if settings.is_replica {
        return Err(Waiting::NoVoters(survey.silent(settings)));
    }
    let founders = survey.all_empty(settings, record.content())?;
    if let (Some(nesting), None) = (&settings.nesting, &record.restore) {
        return Err(Waiting::Nested(nesting.clone()));
    }
    record.check_not_removed(settings).map(|()| Course::Agree(founders))
}

impl Survey {
    /// Fails if a listed member belongs to a cluster, which rules out a restore.
    pub(crate) fn check_no_data(&self, settings: &Settings) -> Result<(), Waiting> {
        let has_data = |url: &&String| matches!(self.status(url), Some(Status::HasData { .. }));
        let mut members = settings.members.iter();
        match members.find_map(|(name, urls)| Some((name, urls.iter().find(has_data)?))) {
            Some((name, url)) => {
                Err(Waiting::RestoreBesideCluster(name.clone(), self.describe(settings, url)))
            }
            None => Ok(()),
        }
    }

    /// Finds founders that include this data directory, unless its member has been removed since.
    fn founders_with(&self, settings: &Settings, own: Nonce, record: &Record) -> Option<&Founders> {
        let founders = self.founders().find(|it| {
            it.fingerprint == settings.fingerprint()
                && (it.nonces.contains(&own) || is_on(Mutant::JoinKeepsOldId))
        })?;
        let id = settings.founder_id(founders, record);
        let mut members = self.memberships().flat_map(|(_, it)| &it.members).peekable();
        (members.peek().is_none() || members.any(|member| member.id == id)).then_some(founders)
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

    /// Checks that `found`, the cluster at `url`, is the one that this member is configured for.
    fn check_cluster(
        &self,
        settings: &Settings,
        joining: Option<ClusterId>,
        (url, found): (&String, &Membership),
    ) -> Result<(), Waiting> {
        let (cluster, members) = (found.cluster, &found.members);
        if !members.iter().any(|it| settings.urls().any(|url| it.peer_urls.contains(url))) {
            // One of its members merely has an address that a listed member used to have.
            return Err(Waiting::ForeignCluster(url.clone(), cluster));
        }
        mutant!(JoinAnyToken, return Ok(()));
        if self.has_token(settings, found) {
            return Ok(());
        }
        if self.tokens(cluster).next().is_some() {
            return Err(Waiting::OtherToken(url.clone(), cluster));
        }
        let is_expected =
            joining == Some(cluster) || members.iter().any(|it| settings.has_own_url(it));
        if is_expected { Ok(()) } else { Err(Waiting::UnknownToken(url.clone(), cluster)) }
    }

    /// Finds the running cluster.
    fn cluster(
        &self,
        settings: &Settings,
        joining: Option<ClusterId>,
    ) -> Result<Option<Course>, Waiting> {
        let check = |found| self.check_cluster(settings, joining, found);
        let ours: Vec<_> = self.memberships().filter(|found| check(*found).is_ok()).collect();
        let Some(cluster) = ours.first().map(|(_, it)| it.cluster) else {
            return self.memberships().try_for_each(check).map(|()| None);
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
            let is_lost = self.is_quorum_lost(cluster);
            return Err(if is_lost { Waiting::QuorumLost } else { Waiting::NoClientUrls });
        }
        Ok(Some(Course::Join(cluster, endpoints.into_iter().collect())))
    }

    /// Returns the nonces of the listed members, if all are empty and have this configuration.
    fn all_empty(
        &self,
        settings: &Settings,
        content: Option<Content>,
    ) -> Result<Founders, Waiting> {
        let own = settings.fingerprint();
        let (mut nonces, mut unreachable, mut raised) = (Vec::new(), Vec::new(), None);
        for (name, urls) in &settings.members {
            let mut found = None;
            for status in urls.iter().filter_map(|url| self.status(url)) {
                match *status {
                    Status::HasData { .. } => return Err(Waiting::Starting(name.clone())),
                    Status::Empty { fingerprint, .. } if fingerprint != own => {
                        return Err(Waiting::OtherConfiguration(name.clone()));
                    }
                    Status::Empty { restore, .. } if restore != content => {
                        return Err(Waiting::OtherContent {
                            name: name.clone(),
                            theirs: restore,
                            own: content,
                        });
                    }
                    Status::Empty { nonce, .. } if nonces.contains(&nonce) => {
                        return Err(Waiting::ListedTwice(name.clone()));
                    }
                    Status::Empty { nonce, raised, .. } => found = found.or(Some((nonce, raised))),
                }
            }
            match found {
                Some((nonce, proposed)) => {
                    nonces.push(nonce);
                    raised = raised.max(proposed);
                }
                None => unreachable
                    .extend(urls.iter().map(|url| format!("{name} at {}", self.failure(url)))),
            }
        }
        if !unreachable.is_empty() && !is_on(Mutant::FoundWithoutAll) {
            return Err(match content {
                Some(_) => Waiting::NotStaged(unreachable),
                None => Waiting::Unreachable(unreachable),
            });
        }
        if self.has_raft_traffic {
            return Err(Waiting::UnlistedCluster);
        }
        let cluster = Some(nonces.iter().fold(own.0, |id, nonce| id ^ nonce.0));
        mutant!(FoundWithSameId, let cluster = None);
        Ok(Founders { fingerprint: own, nonces, cluster, raised })
    }
}
