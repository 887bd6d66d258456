//! Decides whether a member that has data runs, and what it reports.

use base::ClusterId;
use base::mutant::{self, Mutant};
use store::Member;

use super::{
    Answer, Archive, Data, Decision, Difference, History, Phase, Refusal, Report, Settings, Status,
    Survey, Waiting, Witness,
};

/// A peer URL at which a member of another history answers.
struct Stranger<'a> {
    url: &'a String,
    history: History,
    difference: Difference,
}

/// The inputs of the decision.
struct Case<'a> {
    data: &'a Data,
    settings: &'a Settings,
    survey: &'a Survey,
    /// The peer URLs at which members of the own history answer.
    own: Vec<&'a String>,
    strangers: Vec<Stranger<'a>>,
}

pub(super) fn decide(data: &Data, settings: &Settings, survey: &Survey) -> Decision {
    let mut case = Case { data, settings, survey, own: Vec::new(), strangers: Vec::new() };
    for url in survey.answers.keys().filter(|url| !settings.own_urls().contains(url)) {
        let Some(history) = survey.history(url) else { continue };
        match compare(data, &history) {
            Ok(()) => case.own.push(url),
            Err(difference) => case.strangers.push(Stranger { url, history, difference }),
        }
    }
    if let Some(refusal) = case.voter_as_replica().or_else(|| case.replaced()) {
        return Decision::Refuse(refusal);
    }
    // A peer that was forced first counts too, so that a flag on all machines makes only one fork.
    let forks = case.strangers.iter().filter(|it| it.history.has_evicted(data.member));
    let is_fork = |url: &String| forks.clone().any(|it| it.url == url);
    let own = 1 + case.count_listed(|url| case.own.contains(&url) || is_fork(url));
    let has_majority = own >= case.majority();
    if data.phase == Phase::Asking && !has_majority && case.depends_on_silent(own) {
        return Decision::Wait(Waiting::Unreachable(survey.silent(settings)));
    }
    Decision::Run { reports: case.reports(), has_majority }
}

/// Compares the own history with that of a peer. A peer that has started in its own history, but
/// not in this one, must show the origin, as it would have to if it called.
fn compare(data: &Data, peer: &History) -> Result<(), Difference> {
    let has_started_elsewhere = peer.founding.as_ref().is_some_and(|it| {
        let is_started = |own: &Member| own.id.get() == it.member && !own.client_urls.is_empty();
        it.started.contains(&it.member) && !data.members.iter().any(is_started)
    });
    // A new member does not know yet who has started.
    let is_required = has_started_elsewhere && !data.members.is_empty();
    History { is_required, ..data.history.clone() }.compare(peer)
}

impl Case<'_> {
    /// More than half of the listed members, and at least two.
    fn majority(&self) -> usize {
        (self.settings.others().count().div_ceil(2) + 1).max(2)
    }

    /// The number of other listed members that have such a URL.
    fn count_listed(&self, is_such: impl Fn(&String) -> bool) -> usize {
        self.settings.others().filter(|urls| urls.iter().any(&is_such)).count()
    }

    fn is_listed(&self, url: &String) -> bool {
        self.settings.urls().any(|it| it == url)
    }

    /// Whether the silent members could still give any cluster a majority of the listed members.
    fn depends_on_silent(&self, own: usize) -> bool {
        let is_silent =
            |urls: &&Vec<String>| urls.iter().all(|it| self.survey.status(it).is_none());
        let strangers = self.count_listed(|url| self.strangers.iter().any(|it| it.url == url));
        let silent = self.settings.others().filter(is_silent).count();
        silent > 0 && own.max(strangers) + silent >= self.majority()
    }

    fn voter_as_replica(&self) -> Option<Refusal> {
        let Data { path, member, history, members, .. } = self.data;
        let is_voter = members.iter().any(|it| it.id == *member && !it.is_learner);
        let other = self.strangers.iter().find(|it| self.is_listed(it.url));
        let other = other.filter(|_| self.settings.is_replica && is_voter)?;
        let (path, holds) = (path.clone(), history.holds(other.difference));
        Some(Refusal::VoterAsReplica { path, holds, peer: self.describe(other) })
    }

    /// Finds a cluster that has taken the addresses of this member's quorum. The members of the
    /// two would reject each other forever.
    fn replaced(&self) -> Option<Refusal> {
        if self.data.phase == Phase::Serving || self.may_have_quorum() {
            return None;
        }
        let others = self.strangers.iter().filter(|it| it.difference == Difference::Cluster);
        let other = others.clone().filter(|it| self.is_expected_by(it.url)).find(|one| {
            let same = others.clone().filter(|it| it.history.cluster == one.history.cluster);
            let answers = |url: &String| same.clone().any(|it| it.url == url);
            let members = self.survey.membership(one.url).map_or(&[][..], |it| &it.members);
            self.count_listed(answers) >= self.majority()
                || is_quorum(members, |it| it.peer_urls.iter().any(answers))
        })?;
        Some(Refusal::Replaced {
            path: self.data.path.clone(),
            holds: self.data.history.holds(Difference::Cluster),
            other: ClusterId(other.history.cluster?),
            peer: self.describe_progress(other),
        })
    }

    /// Whether a quorum of this member's voters answers, or is listed and may yet start.
    fn may_have_quorum(&self) -> bool {
        // Voters that are not listed are asked only once the directory is open.
        let is_early =
            self.data.phase == Phase::Asking && !mutant::is_on(Mutant::ExitBeforeAskingVoters);
        let may_answer = |url: &String| {
            let is_silent = self.survey.status(url).is_none();
            self.own.contains(&url) || (is_silent && (is_early || self.is_listed(url)))
        };
        let Data { member, members, .. } = self.data;
        is_quorum(members, |it| it.id == *member || it.peer_urls.iter().any(may_answer))
    }

    /// Whether the cluster at `url` has, or was founded with, a member at this member's address.
    fn is_expected_by(&self, url: &str) -> bool {
        let Some(Answer::Reached { status, membership }) = self.survey.answers.get(url) else {
            return false;
        };
        matches!(status, Status::HasData { founders: Some(it), .. }
            if it.fingerprint == self.settings.fingerprint())
            || membership.iter().flat_map(|it| &it.members).any(|it| self.settings.has_own_url(it))
    }

    fn describe(&self, other: &Stranger<'_>) -> String {
        format!("{} {}", self.settings.describe(other.url), other.history.holds(other.difference))
    }

    /// Like [`Self::describe`], for a text that has named the other cluster already.
    fn describe_progress(&self, other: &Stranger<'_>) -> String {
        let machine = self.settings.describe(other.url);
        match other.history.revision {
            0 => machine,
            revision => format!("{machine} is at revision {revision}"),
        }
    }

    fn reports(&self) -> Vec<Report> {
        let own = &self.data.history;
        let callers = self.survey.callers.iter().map(|caller| {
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
        let calls = |url: &str| {
            self.survey.callers.iter().any(|it| it.urls.split(',').any(|listed| listed == url))
        };
        let listed = self.strangers.iter().filter(|it| !calls(it.url)).map(|other| {
            let is_member = self.data.members.iter().any(|it| it.peer_urls.contains(other.url));
            let is_only_listed = other.difference == Difference::Cluster
                && !is_member
                && !self.is_expected_by(other.url);
            // A restore or a rescue gives the same data a new cluster ID.
            let is_advice = is_only_listed && own.origin.or(other.history.origin).is_none();
            Report {
                witness: Witness::ListedPeer,
                subject: other.url.clone(),
                is_advice,
                finding: format!(
                    "a listed peer is in {}: {}, while this member {}",
                    other.difference,
                    self.describe(other),
                    own.holds(other.difference)
                ),
                remedy: match (is_advice, is_only_listed) {
                    (true, _) => OUTDATED_LIST.to_owned(),
                    (false, true) => format!("{BOTH_SIDES}. {UNRELATED}"),
                    (false, false) => BOTH_SIDES.to_owned(),
                },
            }
        });
        callers.chain(listed).chain(self.survey.backup.iter().flat_map(Archive::reports)).collect()
    }
}

const BOTH_SIDES: &str = "keep the data directories of both sides, and find out which side has \
    the right data and whether clients have written to the other; then stop the wrong members, \
    move their directories aside, remove those that the right cluster lists, and add them again";

const UNRELATED: &str = "If the two are unrelated, remove the address from --initial-cluster";

const OUTDATED_LIST: &str = "if that cluster has replaced this one, stop this one and keep its \
    data; otherwise remove the address from --initial-cluster";

/// Whether more than half of the voters among `members` are such.
fn is_quorum(members: &[Member], is_such: impl Fn(&Member) -> bool) -> bool {
    let voters = members.iter().filter(|it| !it.is_learner);
    2 * voters.clone().filter(|it| is_such(it)).count() > voters.count()
}
