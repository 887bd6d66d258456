//! `cluster shrink`: removes members one at a time, without losing the quorum.
//!
//! *Invariants.*
//! 1. Only members that the arguments name are removed.
//! 2. No voter is removed unless a majority of the voters that stay is healthy.
//! 3. Learners and unhealthy voters go first, and the leader hands over before it goes.

use cli::command::{Call, Command, utf8};
use cli::failure::{Outcome, bad_args};
use net::Url;
use proto::etcdserverpb as pb;

use crate::client::Client;
use crate::global::Settings;
use crate::print::print;
use crate::unattended::{self, Obstacle, PASSWORD_FILE, Retries, WAIT};

pub(super) static SHRINK: Command = Command {
    name: "shrink",
    usage: "<name or host>...",
    short: "Remove members one at a time, without losing the quorum",
    long: "Remove the members with these names, or with these hosts in a peer URL.\n\n\
           A leader first hands over to a member that stays. No voter is removed unless a\n\
           majority of the voters that stay is healthy. Arguments that match no member are\n\
           ignored, so the command is safe to repeat. --endpoints must include a member\n\
           that stays.",
    example: "{tool} cluster shrink m4 m5 --endpoints 10.0.0.1:2379",
    flags: &[PASSWORD_FILE, WAIT],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// The facts about one member that decide the next step.
struct Member {
    id: u64,
    is_leaving: bool,
    is_learner: bool,
    is_leader: bool,
    /// The member's commit index, if the member responds and has a leader.
    committed: Option<u64>,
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
    let settings = unattended::settings(call)?;
    let mut retries = Retries::new(call);
    loop {
        match advance(&settings, &leaving).await {
            Ok(Some(line)) => print(line.as_bytes())?,
            Ok(None) => return print(b"None of the named members is in the cluster\n"),
            Err(obstacle) => retries.pause(obstacle).await?,
        }
    }
}

/// Removes one member and describes the removal, or returns `None` if no member is left to remove.
async fn advance(settings: &Settings, leaving: &[String]) -> Result<Option<String>, Obstacle> {
    let client = unattended::connect(settings, &settings.endpoints).await?;
    let request = pb::MemberListRequest { linearizable: true };
    let listed = client.send_repeatable(&rpc::cluster::MEMBER_LIST, &request).await?.members;
    if !listed.iter().any(|member| is_named(member, leaving)) {
        return Ok(None);
    }
    let (mut members, mut endpoints) = (Vec::new(), Vec::new());
    for member in &listed {
        let (endpoint, status) = probe(settings, member).await.unzip();
        members.push(Member {
            id: member.id,
            is_leaving: is_named(member, leaving),
            is_learner: member.is_learner,
            is_leader: status.as_ref().is_some_and(|status| status.leader == member.id),
            committed: status.map(|status| status.raft_index),
        });
        endpoints.push(endpoint);
    }
    match next_step(&members)? {
        None => Ok(None),
        Some(Step::MoveLeader { from, to }) => {
            let client = unattended::connect(settings, endpoints[from].as_slice()).await?;
            let request = pb::MoveLeaderRequest { target_id: members[to].id };
            client.send(&rpc::maintenance::MOVE_LEADER, &request).await?;
            // This counts as a retry, so that `--wait` ends the command if leadership returns.
            let (from, to) = (&listed[from].name, &listed[to].name);
            Err(Obstacle::Temporary(format!("leadership is moving from {from:?} to {to:?}")))
        }
        Some(Step::Remove { member, through }) => {
            let client = unattended::connect(settings, endpoints[through].as_slice()).await?;
            let pb::Member { id, name, .. } = &listed[member];
            client.send(&rpc::cluster::MEMBER_REMOVE, &pb::MemberRemoveRequest { id: *id }).await?;
            Ok(Some(format!("Member {id:x} {name:?} removed\n")))
        }
    }
}

fn is_named(member: &pb::Member, words: &[String]) -> bool {
    let mut urls = member.peer_ur_ls.iter().filter_map(|url| Url::parse(url).ok());
    words.contains(&member.name) || urls.any(|url| words.iter().any(|word| word == url.host()))
}

/// Returns a client URL of a healthy voter, and the voter's status.
async fn probe(settings: &Settings, member: &pb::Member) -> Option<(String, pb::StatusResponse)> {
    let status_of = async |client: Client| {
        client.send(&rpc::maintenance::STATUS, &pb::StatusRequest {}).await.ok()
    };
    for url in member.client_ur_ls.iter().filter(|_| !member.is_learner) {
        // A member may also advertise a load balancer, behind which another member answers.
        if let Ok(client) = unattended::connect(settings, std::slice::from_ref(url)).await
            && let Some(status) = status_of(client).await
            && status.header.as_ref().is_some_and(|header| header.member_id == member.id)
            && status.leader != 0
        {
            return Some((url.clone(), status));
        }
    }
    None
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
    let best = healthy().max_by_key(|(_, member)| (member.is_leader, member.committed));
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

    /// Plans for one member per letter: `l`eader, `f`ollower, `d`own or `n`on-voting. Members in
    /// upper case leave. A later member has a higher commit index.
    fn plan(letters: &str) -> String {
        let member = |(id, letter): (u64, char)| Member {
            id,
            is_leaving: letter.is_ascii_uppercase(),
            is_learner: "nN".contains(letter),
            is_leader: "lL".contains(letter),
            committed: "lLfF".contains(letter).then_some(id),
        };
        match next_step(&(0..).zip(letters.chars()).map(member).collect::<Vec<_>>()) {
            Ok(None) => "done".to_owned(),
            Ok(Some(Step::MoveLeader { from, to })) => format!("move {from} to {to}"),
            Ok(Some(Step::Remove { member, through })) => format!("remove {member} at {through}"),
            Err(Obstacle::Temporary(_)) => "wait".to_owned(),
            Err(Obstacle::Permanent(_)) => "refuse".to_owned(),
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
            ("lddFF", "wait"),
            ("ldF", "wait"),
            ("lddFFN", "remove 5 at 0"),
            ("LFFn", "refuse"),
        ] {
            assert_eq!(plan(members), expected, "{members}");
        }
    }

    #[test]
    fn a_member_is_named_by_its_full_name_or_host() {
        let peer_ur_ls = vec!["https://m1.example:2380".to_owned()];
        let member = pb::Member { name: "one".to_owned(), peer_ur_ls, ..Default::default() };
        let named = ["one", "m1.example", "on", "m1"].map(|it| is_named(&member, &[it.to_owned()]));
        assert_eq!(named, [true, true, false, false]);
    }
}
