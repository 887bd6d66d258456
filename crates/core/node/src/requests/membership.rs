//! Checks whether a membership change is safe now, and builds its configuration change.
//!
//! ```text
//!  request ─► strict checks (here, on the member that was asked) ─► conf change in the log
//!                                                    ─► validation when it is applied (`store`)
//! ```
//!
//! *Invariants.*
//! 1. The strict checks only keep an operator from losing the quorum; a change that they reject
//!    could still be applied consistently. The validation in `store` keeps the members consistent.
//! 2. A change that etcd members cannot apply never enters the log ([`check`]), because they would
//!    crash on it, and again at every restart.
//! 3. After a promotion, the members that keep up with the leader are a quorum ([`keeps_quorum`]).
//!    etcd has no such check.
//!
//! *Absent.* Computing a new member's ID, which needs the wall clock. The caller does that.
//!
//! *Contract.* `mayAddMember`, `mayRemoveMember`, `mayPromoteMember`, `isLearnerReady` of
//! `server/etcdserver/server.go`, `server/etcdserver/util.go` and `IsReadyTo*` of
//! `server/etcdserver/api/membership/cluster.go`, etcd v3.7.

use std::time::Duration;

use base::url::{Url, UrlError};
use base::{LogIndex, MemberId};
use proto::raftpb::{ConfChange, ConfChangeType};
use serde::Deserialize;
use store::Member;

use super::Rejected;

/// How long a member must have been connected without a break to count as connected.
pub const HEALTH_INTERVAL: Duration = Duration::from_secs(5);

/// A learner has caught up when its log has this many tenths of the leader's log.
const READY_TENTHS: u128 = 9;

/// The cluster as one member sees it.
pub struct Sight<'a> {
    /// All members of the cluster.
    pub members: &'a [Member],
    /// The ID of this member.
    pub own: MemberId,
    /// Returns how long a member has been connected, or `None` if it is disconnected.
    pub connected: &'a dyn Fn(MemberId) -> Option<Duration>,
}

impl Sight<'_> {
    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.is_learner)
    }

    /// The number of voters that have been connected for long enough. This member always counts.
    fn connected_voters(&self) -> usize {
        let is_connected = |member: &&Member| {
            member.id == self.own
                || (self.connected)(member.id).is_some_and(|since| since > HEALTH_INTERVAL)
        };
        self.voters().filter(is_connected).count()
    }
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

fn started<'a>(members: impl Iterator<Item = &'a Member>) -> (usize, usize) {
    members.fold((0, 0), |(all, started), member| {
        (all + 1, started + usize::from(member.is_started()))
    })
}

/// The strict check for adding a member.
pub fn may_add(sight: &Sight<'_>, is_learner: bool) -> Result<(), Rejected> {
    let (voters, started) = started(sight.voters());
    // A single member may add a second voter, although the quorum then needs both.
    let is_restoring = voters == 1 && started == 1;
    if !is_learner && !is_restoring && started < quorum(voters + 1) {
        return Err(Rejected::MemberNotEnoughStarted);
    }
    // The new member counts as disconnected.
    if voters != 1 && sight.connected_voters() < quorum(voters + 1) {
        return Err(Rejected::Unhealthy);
    }
    Ok(())
}

/// The strict check for removing a member. Whether the member exists is checked when the change is
/// applied.
pub fn may_remove(sight: &Sight<'_>, id: MemberId) -> Result<(), Rejected> {
    if sight.members.iter().any(|member| member.id == id && member.is_learner) {
        return Ok(());
    }
    let (left, started) = started(sight.voters().filter(|member| member.id != id));
    if started < quorum(left) {
        return Err(Rejected::MemberNotEnoughStarted);
    }
    // Removing a member that is down cannot cost the quorum.
    if id != sight.own && (sight.connected)(id).is_none() {
        return Ok(());
    }
    let voters = sight.voters().count();
    let active = sight.connected_voters();
    if active < 2 + voters.saturating_sub(1) / 2 {
        return Err(Rejected::Unhealthy);
    }
    Ok(())
}

/// The strict check for promoting a learner.
pub fn may_promote(sight: &Sight<'_>) -> Result<(), Rejected> {
    let (voters, started) = started(sight.voters());
    // The learner counts as a voter that has started.
    if started + 1 < quorum(voters + 1) {
        return Err(Rejected::MemberNotEnoughStarted);
    }
    Ok(())
}

/// Checks that a learner has caught up. `leader` and `learner` are their matched log indexes;
/// `learner` is `None` if the leader does not know that member.
pub fn is_learner_ready(leader: LogIndex, learner: Option<LogIndex>) -> Result<(), Rejected> {
    let learner = learner.ok_or(Rejected::MemberNotFound)?;
    if u128::from(learner.0) * 10 < u128::from(leader.0) * READY_TENTHS {
        return Err(Rejected::LearnerNotReady);
    }
    Ok(())
}

/// The strict check that the voters for which `keeps_up` holds are still a quorum once `id` votes.
/// Whether `id` is a learner is checked when the change is applied.
pub fn keeps_quorum(
    members: &[Member],
    id: MemberId,
    keeps_up: impl Fn(MemberId) -> bool,
) -> Result<(), Rejected> {
    if !members.iter().any(|member| member.id == id && member.is_learner) {
        return Ok(());
    }
    // Other promotions may have passed this check and not be applied yet. Only those of learners
    // that do not keep up can cost the quorum, so all such learners count as promoted together.
    let is_risky = !keeps_up(id);
    let votes = |member: &&Member| {
        !member.is_learner || member.id == id || (is_risky && !keeps_up(member.id))
    };
    let voters = || members.iter().filter(votes);
    if voters().filter(|member| keeps_up(member.id)).count() < quorum(voters().count()) {
        return Err(Rejected::LearnerNotReady);
    }
    Ok(())
}

/// Validates, normalizes and sorts the peer URLs of a member.
pub fn addresses(given: &[String]) -> Result<Vec<String>, Rejected> {
    let mut urls = read(given).map_err(|_| Rejected::MemberBadUrls)?;
    urls.sort();
    Ok(urls.iter().map(Url::to_string).collect())
}

/// Parses URLs. Fails if the list is empty or any URL is invalid.
fn read(urls: &[String]) -> Result<Vec<Url>, UrlError> {
    if urls.is_empty() {
        return Err(UrlError::Empty);
    }
    urls.iter().map(|url| Url::parse(url)).collect()
}

/// The JSON context of a configuration change.
#[derive(Deserialize)]
struct Context {
    #[serde(flatten)]
    member: Member,
    #[serde(rename = "isPromote")]
    is_promote: Option<bool>,
}

/// Fails with the reason if etcd members could not apply `change`. This check is needed even with
/// the strict checks off, and for forwarded changes: etcd proposes updated peer URLs without
/// validating them.
pub fn check(change: &ConfChange) -> Result<(), String> {
    match ConfChangeType::try_from(change.r#type.unwrap_or_default()) {
        Ok(ConfChangeType::ConfChangeRemoveNode) => return Ok(()),
        Ok(_) => {}
        Err(error) => return Err(error.to_string()),
    }
    let Context { member, is_promote } =
        serde_json::from_slice(change.context()).map_err(|error| error.to_string())?;
    if member.id.get() != change.node_id() {
        return Err(format!(
            "the change is for member {:x}, but describes member {}",
            change.node_id(),
            member.id
        ));
    }
    if is_promote == Some(true) {
        return Ok(());
    }
    read(&member.peer_urls).map(drop).map_err(|error| error.to_string())
}

fn change(kind: ConfChangeType, id: MemberId, context: Option<String>) -> ConfChange {
    ConfChange {
        // The proposer assigns the request ID later.
        id: None,
        r#type: Some(kind.into()),
        node_id: Some(id.get()),
        context: context.map(Into::into),
    }
}

/// The change that adds `member`.
pub fn add(member: &Member) -> ConfChange {
    let kind = match member.is_learner {
        true => ConfChangeType::ConfChangeAddLearnerNode,
        false => ConfChangeType::ConfChangeAddNode,
    };
    change(kind, member.id, Some(member.to_json()))
}

/// The change that removes a member.
pub fn remove(id: MemberId) -> ConfChange {
    change(ConfChangeType::ConfChangeRemoveNode, id, None)
}

/// The change that replaces a member's peer URLs.
pub fn update(id: MemberId, peer_urls: Vec<String>) -> ConfChange {
    let member = Member { id, peer_urls, ..Member::default() };
    change(ConfChangeType::ConfChangeUpdateNode, id, Some(member.to_json()))
}

/// The change that promotes a learner to a voter.
pub fn promote(id: MemberId) -> ConfChange {
    let context = format!(r#"{{"id":{},"peerURLs":null,"isPromote":true}}"#, id.get());
    change(ConfChangeType::ConfChangeAddNode, id, Some(context))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(6);

    /// Runs `ask` on a cluster with one member per letter: `s`tarted, `u`nstarted or `l`earner. IDs
    /// start at 1, which is this member. The members in `connected` have long been connected.
    fn check(
        members: &str,
        connected: &[u64],
        ask: impl Fn(&Sight<'_>) -> Result<(), Rejected>,
    ) -> Result<(), Rejected> {
        let member = |(at, kind): (usize, char)| Member {
            id: MemberId(at as u64 + 1),
            name: if kind == 'u' { String::new() } else { "m".to_owned() },
            is_learner: kind == 'l',
            ..Member::default()
        };
        let members: Vec<_> = members.chars().enumerate().map(member).collect();
        let connected = |id: MemberId| connected.contains(&id.0).then_some(LONG);
        ask(&Sight { members: &members, own: MemberId(1), connected: &connected })
    }

    #[test]
    fn voters_are_added_while_a_quorum_is_started_and_connected() {
        use Rejected::{MemberNotEnoughStarted, Unhealthy};
        for (members, connected, expected) in [
            ("s", &[][..], Ok(())),
            ("u", &[], Err(MemberNotEnoughStarted)),
            ("su", &[], Err(MemberNotEnoughStarted)),
            ("ss", &[2], Ok(())),
            ("ss", &[], Err(Unhealthy)),
            ("sss", &[2, 3], Ok(())),
            ("sss", &[2], Err(Unhealthy)),
            ("ssu", &[2], Err(MemberNotEnoughStarted)),
            ("sssu", &[2, 3], Ok(())),
            ("ssss", &[2, 3], Ok(())),
            ("ssss", &[2], Err(Unhealthy)),
            ("sl", &[], Ok(())),
        ] {
            let added = check(members, connected, |sight| may_add(sight, false));
            assert_eq!(added, expected, "{members} {connected:?}");
        }
    }

    #[test]
    fn learners_are_added_however_few_members_are_started() {
        let add = |members: &str, connected: &[u64]| {
            check(members, connected, |sight| may_add(sight, true))
        };
        assert_eq!(add("su", &[2]), Ok(()));
        assert_eq!(add("su", &[]), Err(Rejected::Unhealthy));
        assert_eq!(add("u", &[]), Ok(()));
    }

    #[test]
    fn a_short_connection_does_not_count() {
        let members =
            [1, 2].map(|id| Member { id: MemberId(id), name: "m".to_owned(), ..Member::default() });
        let connected = |_| Some(HEALTH_INTERVAL);
        let sight = Sight { members: &members, own: MemberId(1), connected: &connected };
        assert_eq!(may_add(&sight, false), Err(Rejected::Unhealthy));
    }

    #[test]
    fn members_are_removed_while_a_quorum_is_left() {
        use Rejected::{MemberNotEnoughStarted, Unhealthy};
        for (members, connected, id, expected) in [
            ("s", &[][..], 1, Err(MemberNotEnoughStarted)),
            // An unknown member is rejected later, when the change is applied.
            ("s", &[], 9, Ok(())),
            ("ss", &[2], 2, Ok(())),
            ("ss", &[], 2, Ok(())),
            ("su", &[], 1, Err(MemberNotEnoughStarted)),
            ("su", &[], 2, Ok(())),
            ("sss", &[2, 3], 3, Ok(())),
            ("sss", &[2, 3], 1, Ok(())),
            // With two of three members up, only the member that is down may be removed.
            ("sss", &[2], 3, Ok(())),
            ("sss", &[2], 2, Err(Unhealthy)),
            ("sss", &[2], 1, Err(Unhealthy)),
            ("ssu", &[2], 2, Err(MemberNotEnoughStarted)),
            ("ssl", &[], 3, Ok(())),
            ("sssss", &[2, 3], 3, Err(Unhealthy)),
            ("sssss", &[2, 3, 4], 3, Ok(())),
        ] {
            let removed = check(members, connected, |sight| may_remove(sight, MemberId(id)));
            assert_eq!(removed, expected, "{members} {connected:?} {id}");
        }
    }

    #[test]
    fn learners_are_promoted_while_a_quorum_is_started() {
        for (members, expected) in [
            ("sl", Ok(())),
            ("ssl", Ok(())),
            ("sul", Ok(())),
            ("suul", Err(Rejected::MemberNotEnoughStarted)),
            ("uul", Err(Rejected::MemberNotEnoughStarted)),
        ] {
            assert_eq!(check(members, &[], may_promote), expected, "{members}");
        }
    }

    #[test]
    fn a_promotion_needs_a_quorum_of_the_new_voters() {
        let not_ready = Err(Rejected::LearnerNotReady);
        for (members, keeping_up, id, expected) in [
            ("sl", &[1, 2][..], 2, Ok(())),
            ("sl", &[1], 2, not_ready.clone()),
            ("ssl", &[1, 2], 3, Ok(())),
            ("sssl", &[1, 2, 3], 4, Ok(())),
            ("sssl", &[1, 2, 4], 4, Ok(())),
            ("sssl", &[1, 2], 4, not_ready.clone()),
            // Either promotion alone would be safe, but they can be requested at the same time.
            ("ssll", &[1, 2], 3, not_ready.clone()),
            ("ssll", &[1, 2, 4], 3, Ok(())),
            ("sll", &[1, 2], 2, Ok(())),
            ("sll", &[1, 2], 3, not_ready),
            // Voters and unknown members are rejected later, with etcd's errors.
            ("ss", &[1], 2, Ok(())),
            ("s", &[1], 9, Ok(())),
        ] {
            let promoted = check(members, keeping_up, |sight| {
                keeps_quorum(sight.members, MemberId(id), |id| (sight.connected)(id).is_some())
            });
            assert_eq!(promoted, expected, "{members} {keeping_up:?} {id}");
        }
    }

    #[test]
    fn a_learner_is_ready_with_nine_tenths_of_the_log() {
        let ready = |leader, learner: Option<u64>| {
            is_learner_ready(LogIndex(leader), learner.map(LogIndex))
        };
        assert_eq!(ready(10, Some(9)), Ok(()));
        assert_eq!(ready(10, Some(8)), Err(Rejected::LearnerNotReady));
        assert_eq!(ready(1_000_001, Some(900_000)), Err(Rejected::LearnerNotReady));
        assert_eq!(ready(10, None), Err(Rejected::MemberNotFound));
        assert_eq!(ready(0, Some(0)), Ok(()));
    }

    #[test]
    fn addresses_are_sorted_and_checked() {
        let read = |urls: &[&str]| {
            let urls: Vec<_> = urls.iter().map(|url| (*url).to_owned()).collect();
            addresses(&urls)
        };
        assert_eq!(read(&["HTTP://b:1", " http://a:1 "]).unwrap(), ["http://a:1", "http://b:1"]);
        for urls in [
            &[][..],
            &["zzz"],
            &["http://a"],
            &["http://a:1/x"],
            &["ftp://a:1"],
            &[""],
            &["http://a:1", "http://${NODE_IP}:2380"],
        ] {
            assert_eq!(read(urls), Err(Rejected::MemberBadUrls), "{urls:?}");
        }
    }

    #[test]
    fn changes_that_crash_etcd_are_rejected() {
        const ID: MemberId = MemberId(5);
        let with =
            |url: &str| Member { id: ID, peer_urls: vec![url.to_owned()], ..Member::default() };
        let updated = |url: &str| update(ID, vec![url.to_owned()]);
        let (good, bad) = ("http://a:1", "http://{a}:1");
        for fine in [add(&with(good)), updated(good), remove(ID), promote(ID)] {
            assert_eq!(super::check(&fine), Ok(()), "{fine:?}");
        }
        let learner = Member { is_learner: true, ..with(bad) };
        let host = "parse \"http://{a}:1\": invalid character \"{\" in host name";
        for (change, why) in [
            (add(&with(bad)), host),
            (add(&learner), host),
            (updated(bad), host),
            (update(ID, Vec::new()), "no valid URLs given"),
            (ConfChange { node_id: Some(6), ..updated(good) }, "the change is for member 6"),
            (ConfChange { context: None, ..updated(good) }, "EOF while parsing"),
            (ConfChange { r#type: Some(9), ..updated(good) }, "unknown enumeration value 9"),
        ] {
            let error = super::check(&change).expect_err(why);
            assert!(error.starts_with(why), "{error}");
        }
    }

    #[test]
    fn changes_are_encoded_as_in_etcd() {
        let text = |change: ConfChange| {
            let context = String::from_utf8(change.context().to_vec()).unwrap();
            (change.r#type.unwrap(), change.node_id(), context)
        };
        let peer_urls = vec!["http://a:1".to_owned()];
        let member = Member { id: MemberId(5), peer_urls, ..Member::default() };
        let json = r#"{"id":5,"peerURLs":["http://a:1"]}"#;
        assert_eq!(text(add(&member)), (0, 5, json.to_owned()));
        let learner = Member { is_learner: true, ..member };
        let json = r#"{"id":5,"peerURLs":["http://a:1"],"isLearner":true}"#;
        assert_eq!(text(add(&learner)), (3, 5, json.to_owned()));
        assert_eq!(remove(MemberId(5)).context, None);
        let json = r#"{"id":5,"peerURLs":["zzz"]}"#;
        assert_eq!(text(update(MemberId(5), vec!["zzz".to_owned()])), (2, 5, json.to_owned()));
        let json = r#"{"id":5,"peerURLs":null,"isPromote":true}"#;
        assert_eq!(text(promote(MemberId(5))), (0, 5, json.to_owned()));
    }
}
