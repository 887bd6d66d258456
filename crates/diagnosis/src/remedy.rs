//! The commands that several findings share.
//!
//! *Invariants.* A removal is suggested only while the other healthy voters form a quorum.

use proto::quorate::v1::RemedyCommand;

use crate::report::Draft;
use crate::text::{safe, shell_word};
use crate::{Observed, Summary};

/// The timeout of a command whose duration grows with the database.
const LONG_TIMEOUT: &str = "30m";

/// A command for one member.
pub(crate) fn on(cluster: &Summary, member: &Observed, arguments: &str) -> RemedyCommand {
    let endpoint = member.endpoint.as_ref().or(member.member.client_ur_ls.first());
    // The caller's own endpoint certainly reaches a single member.
    let endpoint = endpoint.filter(|_| cluster.members.len() > 1).cloned().unwrap_or_default();
    RemedyCommand { arguments: arguments.to_owned(), endpoint, timeout: String::new() }
}

/// A command for any member that works.
pub(crate) fn anywhere(cluster: &Summary, arguments: &str) -> RemedyCommand {
    match cluster.healthy().first().filter(|_| cluster.healthy_voters < cluster.members.len()) {
        Some(member) => on(cluster, member, arguments),
        None => RemedyCommand { arguments: arguments.to_owned(), ..RemedyCommand::default() },
    }
}

pub(crate) fn long(command: RemedyCommand) -> RemedyCommand {
    RemedyCommand { timeout: LONG_TIMEOUT.to_owned(), ..command }
}

/// The transfer of leadership, if `from` has it.
pub(crate) fn move_leader(
    cluster: &Summary,
    from: &Observed,
    to: &[&Observed],
) -> Option<RemedyCommand> {
    let to = to.iter().find(|it| it.priority() != Some("never"))?;
    let command = on(cluster, from, &format!("move-leader {:x}", to.member.id));
    (cluster.leader == Some(from.member.id) && from.status.is_some()).then_some(command)
}

/// The healthy voters except `faulty`, if they form a quorum.
pub(crate) fn majority_without<'a>(
    cluster: &'a Summary,
    faulty: &[&Observed],
) -> Option<Vec<&'a Observed>> {
    let mut others = cluster.healthy();
    others.retain(|it| faulty.iter().all(|faulty| faulty.member.id != it.member.id));
    (others.len() >= cluster.quorum() && cluster.inspection.list_error.is_none()).then_some(others)
}

/// Adds the steps that replace a member. `majority` is the result of [`majority_without`].
pub(crate) fn replace(
    cluster: &Summary,
    draft: &mut Draft,
    text: &str,
    old: &Observed,
    majority: &[&Observed],
    disarms: bool,
) {
    let member = &old.member;
    let learner = if member.is_learner { " --learner" } else { "" };
    let (urls, name) = (shell_word(&member.peer_ur_ls.join(",")), shell_word(&member.name));
    let mut commands = Vec::from_iter(move_leader(cluster, old, majority));
    commands.push(on(cluster, majority[0], &format!("member remove {:x}", member.id)));
    commands.push(on(
        cluster,
        majority[0],
        &format!("member add{learner} --peer-urls {urls} -- {name}"),
    ));
    if disarms {
        commands.push(on(cluster, majority[0], "alarm disarm"));
    }
    draft.run(text, commands).step(&format!(
        "After these commands, start {} with an empty data directory and the settings that \
         \"member add\" has printed. Keep the old directory until the cluster is healthy.",
        old.name()
    ));
}

/// Adds the steps that remove the history, and that shrink the files of etcd members. Unless the
/// finding is `for_history`, the history stays if shrinking is enough.
pub(crate) fn free_space(cluster: &Summary, draft: &mut Draft, for_history: bool) {
    if let Some(error) = &cluster.inspection.list_error {
        draft.step(&format!("First correct this, and check again: {}.", safe(error)));
    }
    let revision = cluster.members.iter().map(Observed::revision).max().unwrap_or(0);
    let compacted = cluster.members.iter().filter_map(Observed::compact_revision).max();
    let mut etcd = cluster.select(&|it| it.has_leader() && !it.is_quorate && !it.member.is_learner);
    etcd.sort_by_key(|it| it.is_leader());
    // A file that is mostly free pages needs only a defragmentation.
    let is_in_use = |it: &Observed| {
        it.status.as_ref().is_some_and(|status| status.db_size_in_use > status.db_size / 2)
    };
    let is_needed =
        for_history || etcd.len() < cluster.voters || cluster.members.iter().any(is_in_use);
    if is_needed && compacted < Some(revision) {
        let compact = format!("compaction --physical {revision}");
        let first = match etcd.first() {
            Some(member) => on(cluster, member, &compact),
            None => anywhere(cluster, &compact),
        };
        let text = "Remove the history. Earlier revisions can then no longer be read or watched.";
        draft.run(text, vec![long(first)]);
        // --physical waits only for the member that is asked, and a defragmentation before the end
        // of a compaction frees too little. etcd rejects a repeated one after the first has ended.
        let wait = |it: &&Observed| long(on(cluster, it, &format!("{compact} || true")));
        if etcd.len() > 1 {
            let text = "Wait until the other etcd members have removed it too. Each then answers \
                        that the revision has been compacted.";
            draft.run(text, etcd[1..].iter().map(wait).collect());
        }
    }
    if !etcd.is_empty() {
        let text = "Shrink the files. An etcd member serves no requests while it does that.";
        draft.run(text, etcd.iter().map(|it| long(on(cluster, it, "defrag"))).collect());
    }
}
