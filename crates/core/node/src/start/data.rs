//! What a member that has data makes of its witnesses.

use base::MemberId;
use store::Member;

use super::{
    Answer, Archive, Difference, History, Refusal, Report, Settings, Status, Survey, Witness,
};

/// A data directory that has a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Data {
    /// The ID of its member.
    pub member: MemberId,
    /// Its history.
    pub history: History,
    /// The members of its cluster. A new member may not know any yet.
    pub members: Vec<Member>,
    /// The members that its cluster has removed.
    pub removed: Vec<MemberId>,
}

impl Data {
    /// Whether most listed members, and not only this one, are in its cluster or in a fork of it.
    /// It then has no reason for `--force-new-cluster`. `None` while silent members can tip that.
    pub fn has_majority(&self, settings: &Settings, survey: &Survey) -> Option<bool> {
        // A peer that was forced first counts too, so that a flag on all machines makes one fork.
        let is_own = |it: History| self.compare(&it).is_ok() || it.has_evicted(self.member);
        let has_data =
            |urls: &&Vec<_>| urls.iter().any(|it: &String| survey.history(it).is_some_and(is_own));
        let is_silent = |urls: &&Vec<_>| urls.iter().all(|it: &String| survey.status(it).is_none());
        let missing = settings.others().count().div_ceil(2).max(1);
        let own = settings.others().filter(has_data).count();
        let is_open = own < missing && own + settings.others().filter(is_silent).count() >= missing;
        (!is_open).then_some(own >= missing)
    }

    /// Whether this member has `--replica`, but votes. It must pass [`Self::check_replica`] before
    /// it serves its first client.
    pub fn is_voter_as_replica(&self, settings: &Settings) -> bool {
        settings.is_replica && self.members.iter().any(|it| it.id == self.member && !it.is_learner)
    }

    /// Fails if a listed member has another history, of which this one was meant to be a replica.
    pub fn check_replica(&self, settings: &Settings, survey: &Survey) -> Result<(), Refusal> {
        let mut strangers = self.strangers(settings, survey);
        match strangers.find(|(url, ..)| settings.urls().any(|it| it == *url)) {
            Some((url, history, difference)) => Err(Refusal::VoterAsReplica {
                holds: self.history.holds(difference),
                peer: format!("{} {}", settings.describe(url), history.holds(difference)),
            }),
            None => Ok(()),
        }
    }

    /// Describes each witness of another history.
    pub fn reports(&self, settings: &Settings, survey: &Survey) -> Vec<Report> {
        let own = &self.history;
        let callers = survey.callers.iter().map(|caller| {
            let (urls, difference) = (&caller.urls, caller.difference);
            Report {
                witness: Witness::Caller,
                subject: urls.clone(),
                is_advice: false,
                finding: format!(
                    "a member of {difference} keeps contacting this one from {urls}: it {}, while \
                     this member {}",
                    caller.history.holds(difference),
                    own.holds(difference)
                ),
                remedy: BOTH_SIDES.to_owned(),
            }
        });
        let calls =
            |url: &str| survey.callers.iter().any(|it| it.urls.split(',').any(|at| at == url));
        let strangers = self.strangers(settings, survey).filter(|(url, ..)| !calls(url));
        let listed = strangers.map(|(url, history, difference)| {
            let is_only_listed = difference == Difference::Cluster
                && !self.members.iter().any(|it| it.peer_urls.contains(url))
                && !is_expected_by(&survey.answers[url], settings);
            // A restore or a rescue gives the same data a new cluster ID.
            let is_advice = is_only_listed && own.origin.or(history.origin).is_none();
            Report {
                witness: Witness::ListedPeer,
                subject: url.clone(),
                is_advice,
                finding: format!(
                    "a listed peer is in {difference}: {} {}, while this member {}",
                    settings.describe(url),
                    history.holds(difference),
                    own.holds(difference)
                ),
                remedy: match (is_advice, is_only_listed) {
                    (true, _) => OUTDATED_LIST.to_owned(),
                    (false, true) => format!("{BOTH_SIDES}. {UNRELATED}"),
                    (false, false) => BOTH_SIDES.to_owned(),
                },
            }
        });
        callers.chain(listed).chain(survey.backup.iter().flat_map(Archive::reports)).collect()
    }

    /// The peer URLs at which members of other histories answer.
    fn strangers<'a>(
        &'a self,
        settings: &'a Settings,
        survey: &'a Survey,
    ) -> impl Iterator<Item = (&'a String, History, Difference)> {
        survey.answers.keys().filter(|url| !settings.own_urls().contains(url)).filter_map(|url| {
            let history = survey.history(url).filter(|it| !self.is_leaving(it, survey, url))?;
            self.compare(&history).err().map(|difference| (url, history, difference))
        })
    }

    /// Whether a peer was removed before a fork, and so is on neither side. It exits when it calls.
    fn is_leaving(&self, peer: &History, survey: &Survey, url: &str) -> bool {
        let id = peer.founding.as_ref().map(|it| MemberId(it.member));
        id.is_some_and(|id| self.removed.contains(&id) && !self.history.has_evicted(id))
            && peer.cluster == self.history.cluster
            && survey.membership(url).is_some_and(|it| it.lists(self.member))
    }

    /// Compares the own history with that of a peer. A peer that has started in its own history,
    /// but not in this one, must show the origin, as it would have to if it called.
    fn compare(&self, peer: &History) -> Result<(), Difference> {
        let has_started_elsewhere = peer.founding.as_ref().is_some_and(|it| {
            let is_started =
                |own: &Member| own.id.get() == it.member && !own.client_urls.is_empty();
            it.started.contains(&it.member) && !self.members.iter().any(is_started)
        });
        // A new member does not know yet who has started.
        let is_required = has_started_elsewhere && !self.members.is_empty();
        History { is_required, ..self.history.clone() }.compare(peer)
    }
}

/// Whether the cluster that has answered has, or was founded with, a member at this address.
fn is_expected_by(answer: &Answer, settings: &Settings) -> bool {
    let Answer::Reached { status, membership } = answer else { return false };
    matches!(status, Status::HasData { founders: Some(it), .. }
        if it.fingerprint == settings.fingerprint())
        || membership.iter().flat_map(|it| &it.members).any(|it| settings.has_own_url(it))
}

const BOTH_SIDES: &str = "keep the data directories of both sides, and find out which side has \
    the right data and whether clients have written to the other; then stop the wrong members, \
    move their directories aside, remove those that the right cluster lists, and add them again";

const UNRELATED: &str = "If the two are unrelated, remove the address from --initial-cluster";

const OUTDATED_LIST: &str = "if that cluster has replaced this one, stop this one and keep its \
    data; otherwise remove the address from --initial-cluster";
