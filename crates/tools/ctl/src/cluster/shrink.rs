//! `cluster shrink`: removes members one at a time, without losing the quorum.
//!
//! *Invariants.*
//! 1. Only members that the arguments name are removed.
//! 2. No voter is removed unless a majority of the voters that stay is healthy, as
//!    [`probe`] defines it.
//! 3. Learners and unhealthy voters go first, and the leader hands over before it goes.

use std::collections::BTreeSet;
use std::slice;

use cli::command::{Call, Command, utf8};
use cli::failure::{Outcome, bad_args};
use diagnosis::Observed;
use net::Url;
use proto::etcdserverpb as pb;

use crate::collect::probe::{self, has_same_members};
use crate::global::Settings;
use crate::print::print;
use crate::unattended::{self, Obstacle, PASSWORD_FILE, Retries, WAIT};

pub(super) static SHRINK: Command = Command {
    name: "shrink",
    usage: "<name or host>...",
    short: "Remove members one at a time, without losing the quorum",
    long: "Remove the members with these names, or with these hosts in a peer URL.\n\n\
           A leader first hands over to the healthy member with the highest --leader-priority\n\
           that stays. No voter is removed unless a majority of the voters that stay is\n\
           healthy, as cluster status shows it. Arguments that match no member are reported\n\
           but are no error, so the command is safe to repeat.",
    example: "{tool} cluster shrink m4 m5 --endpoints 10.0.0.1:2379",
    flags: &[PASSWORD_FILE, WAIT],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// The facts about one member that decide the next step.
struct Member {
    is_leaving: bool,
    is_learner: bool,
    is_leader: bool,
    /// The member's leader priority; `None` for `never`.
    priority: Option<i64>,
    /// The member's commit index, if it is a healthy voter.
    committed: Option<u64>,
}

impl Member {
    fn of(probed: &Observed, leaving: &[String]) -> Self {
        let status = probed.status.as_ref().filter(|_| probed.is_healthy_voter());
        Self {
            is_leaving: is_named(probed.member(), leaving),
            is_learner: probed.is_learner(),
            is_leader: status.is_some() && probed.is_leader(),
            priority: probed.priority().map_or(Some(0), |text| text.parse().ok()),
            committed: status.map(|status| status.raft_index),
        }
    }
}

/// One change. The numbers are positions in the list of members.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    MoveLeader { from: usize, to: usize },
    Remove { member: usize, through: usize },
}

async fn run(call: &mut Call) -> Outcome {
    let leaving = call.args.iter().map(|word| utf8(word)).collect::<Outcome<Vec<_>>>()?;
    // An empty word would match the name of every member that has not started.
    if leaving.is_empty() || leaving.iter().any(String::is_empty) {
        return Err(bad_args("cluster shrink needs the names or hosts of the members to remove"));
    }
    let mut settings = unattended::settings(call)?;
    let mut retries = Retries::new(call);
    let mut matched = BTreeSet::new();
    loop {
        match advance(&mut settings, &leaving, &mut matched).await {
            Ok(Some(line)) => print(line.as_bytes())?,
            Ok(None) => return print(closing_line(&leaving, &matched).as_bytes()),
            Err(obstacle) => retries.pause(&settings, obstacle).await?,
        }
    }
}

/// Names the arguments that never matched a member. The text is empty if all of them did.
fn closing_line(leaving: &[String], matched: &BTreeSet<String>) -> String {
    let unmatched = leaving.iter().filter(|word| !matched.contains(*word));
    let words = unmatched.map(|word| format!("{word:?}")).collect::<Vec<_>>().join(", ");
    if matched.is_empty() {
        format!("None of the named members is in the cluster: {words}\n")
    } else if words.is_empty() {
        words
    } else {
        format!("No member has this name or host: {words}\n")
    }
}

/// Removes one member and describes the removal, or returns `None` if no member is left to remove.
/// Adds the arguments that name a member to `matched`, and replaces the endpoints in `settings`
/// with those of the healthy voters that stay.
async fn advance(
    settings: &mut Settings,
    leaving: &[String],
    matched: &mut BTreeSet<String>,
) -> Result<Option<String>, Obstacle> {
    let client = unattended::connect(settings, &settings.endpoints).await?;
    let request = pb::MemberListRequest { linearizable: true };
    let listed = client.send_repeatable(&rpc::cluster::MEMBER_LIST, &request).await?.members;
    let is_listed = |word: &&String| listed.iter().any(|it| is_named(it, slice::from_ref(*word)));
    if !leaving.iter().any(|word| is_listed(&word)) {
        return Ok(None);
    }
    matched.extend(leaving.iter().filter(is_listed).cloned());

    let mut probed = probe::all(settings, listed).await;
    probed.sort_by_key(|it| it.id());
    let mut current = probed.iter().filter_map(|it| it.confirmed.as_ref());
    if current.any(|list| !has_same_members(list, &probed)) {
        return Err(Obstacle::Temporary("the list of members is changing".to_owned()));
    }
    let staying = || probed.iter().filter(|it| !is_named(it.member(), leaving));
    let healthy = staying().filter(|it| it.is_healthy_voter());
    let endpoints: Vec<_> = healthy.filter_map(|it| it.endpoint.clone()).collect();
    if !endpoints.is_empty() {
        settings.endpoints = endpoints;
    }
    let members: Vec<_> = probed.iter().map(|it| Member::of(it, leaving)).collect();
    match next_step(&members) {
        Ok(None) => Ok(None),
        Ok(Some(step)) => take(settings, &probed, step).await.map(Some),
        Err(Obstacle::Temporary(reason)) => {
            let failed = staying().filter(|it| !it.is_healthy_voter() && !it.is_learner());
            let failed: Vec<_> = failed.map(describe).collect();
            Err(Obstacle::Temporary(format!("{reason}: {}", failed.join(", "))))
        }
        Err(obstacle) => Err(obstacle),
    }
}

/// Names a member that is not healthy, with the cause.
fn describe(probed: &Observed) -> String {
    let state = if probed.status.is_some() { "no leader" } else { "unstarted" };
    let cause = probed.error().unwrap_or(state);
    format!("{:x} {:?} ({cause})", probed.id(), probed.member().name)
}

/// Makes one change, and describes it if it was a removal.
async fn take(settings: &Settings, probed: &[Observed], step: Step) -> Result<String, Obstacle> {
    match step {
        Step::MoveLeader { from, to } => {
            let client = unattended::connect(settings, probed[from].endpoint.as_slice()).await?;
            let request = pb::MoveLeaderRequest { target_id: probed[to].id() };
            client.send(&rpc::maintenance::MOVE_LEADER, &request).await?;
            // This counts as a retry, so that `--wait` ends the command if leadership returns.
            let (from, to) = (&probed[from].member().name, &probed[to].member().name);
            Err(Obstacle::Temporary(format!("leadership is moving from {from:?} to {to:?}")))
        }
        Step::Remove { member, through } => {
            let client = unattended::connect(settings, probed[through].endpoint.as_slice()).await?;
            let pb::Member { id, name, .. } = probed[member].member();
            client.send(&rpc::cluster::MEMBER_REMOVE, &pb::MemberRemoveRequest { id: *id }).await?;
            Ok(format!("Member {id:x} {name:?} removed\n"))
        }
    }
}

fn is_named(member: &pb::Member, words: &[String]) -> bool {
    let mut urls = member.peer_ur_ls.iter().filter_map(|url| Url::parse(url).ok());
    words.contains(&member.name) || urls.any(|url| words.iter().any(|word| word == url.host()))
}

/// Chooses the next change, or returns `None` if no member is leaving.
fn next_step(members: &[Member]) -> Result<Option<Step>, Obstacle> {
    let leaving = members.iter().enumerate().filter(|(_, member)| member.is_leaving);
    let first =
        leaving.min_by_key(|(_, it)| (!it.is_learner, it.committed.is_some(), it.is_leader));
    let Some((position, member)) = first else { return Ok(None) };

    let staying = || members.iter().enumerate().filter(|(_, it)| !it.is_leaving && !it.is_learner);
    let healthy = || staying().filter(|(_, member)| member.committed.is_some());
    let (voters, healthy_voters) = (staying().count(), healthy().count());
    if voters == 0 {
        let reason = "no voting member would be left; name fewer members";
        return Err(Obstacle::Permanent(reason.to_owned()));
    }
    let best = healthy().max_by_key(|(_, it)| (it.is_leader, it.priority, it.committed));
    match best.filter(|_| member.is_learner || healthy_voters > voters / 2) {
        Some((to, _)) if member.is_leader => Ok(Some(Step::MoveLeader { from: position, to })),
        Some((through, _)) => Ok(Some(Step::Remove { member: position, through })),
        None => Err(Obstacle::Temporary(format!(
            "only {healthy_voters} of the {voters} voting members that stay are healthy, so the \
             removal would cost the quorum; repair those members first"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plans for one member per letter: `l`eader, `f`ollower, `d`own, `n`on-voting, or a
    /// follower that is `p`referred or a `w`itness with the priority `never`. Members in upper case
    /// leave. A later member has a higher commit index.
    fn plan(letters: &str) -> String {
        let member = |(id, letter): (u64, char)| Member {
            is_leaving: letter.is_ascii_uppercase(),
            is_learner: "nN".contains(letter),
            is_leader: "lL".contains(letter),
            priority: (letter != 'w').then_some(i64::from(letter == 'p')),
            committed: "lLfFpw".contains(letter).then_some(id),
        };
        match next_step(&(0..).zip(letters.chars()).map(member).collect::<Vec<_>>()) {
            Ok(None) => "done".to_owned(),
            Ok(Some(Step::MoveLeader { from, to })) => format!("move {from} to {to}"),
            Ok(Some(Step::Remove { member, through })) => format!("remove {member} at {through}"),
            Err(Obstacle::Temporary(_)) => "wait".to_owned(),
            Err(Obstacle::Permanent(_) | Obstacle::Request(_)) => "refuse".to_owned(),
        }
    }

    #[test]
    fn members_leave_in_an_order_that_keeps_the_quorum() {
        for (members, expected) in [
            ("lff", "done"),
            ("lffFF", "remove 3 at 0"),
            ("lffFD", "remove 4 at 0"),
            ("lffDN", "remove 4 at 0"),
            ("fffLF", "remove 4 at 2"),
            ("ffdL", "move 3 to 1"),
            ("pfwL", "move 3 to 0"),
            ("fwL", "move 2 to 0"),
            ("wwL", "move 2 to 1"),
            ("lpF", "remove 2 at 0"),
            ("lddFF", "wait"),
            ("ldF", "wait"),
            ("lddFFN", "remove 5 at 0"),
            ("LFFn", "refuse"),
        ] {
            assert_eq!(plan(members), expected, "{members}");
        }
    }

    #[test]
    fn only_arguments_that_matched_nothing_are_reported() {
        let leaving = ["a", "b"].map(str::to_owned);
        let line = |count| closing_line(&leaving, &leaving.iter().take(count).cloned().collect());
        assert_eq!(line(0), "None of the named members is in the cluster: \"a\", \"b\"\n");
        assert_eq!(line(1), "No member has this name or host: \"b\"\n");
        assert_eq!(line(2), "");
    }

    #[test]
    fn a_member_is_named_by_its_full_name_or_host() {
        let peer_ur_ls = vec!["https://m1.example:2380".to_owned()];
        let member = pb::Member { name: "one".to_owned(), peer_ur_ls, ..Default::default() };
        let named = ["one", "m1.example", "on", "m1"].map(|it| is_named(&member, &[it.to_owned()]));
        assert_eq!(named, [true, true, false, false]);
    }
}
