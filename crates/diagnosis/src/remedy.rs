//! The commands that several findings share.
//!
//! *Invariants.*
//! 1. A removal is suggested only while the other healthy voters form a quorum.
//! 2. A command goes to the endpoint at which a member was examined, if there is one. The caller's
//!    other endpoints may belong to another cluster.

use proto::quorate::v1::RemedyCommand;

use crate::report::Draft;
use crate::text::shell_word;
use crate::{Observed, Summary};

/// The timeout of a command whose duration grows with the database.
const LONG_TIMEOUT: &str = "30m";

/// Ends each step that changes a flag of the members.
pub(crate) const IN_THE_FILE: &str =
    "A member with a configuration file ignores flags, so change the setting in that file.";

/// How an added member joins. With a configuration file, it ignores flags and variables.
pub(crate) const JOIN_SETTINGS: &str = "Set \"initial-cluster-state: existing\", and \
    \"initial-cluster\" as \"member add\" has printed it, in its configuration file. If it has \
    none, use the flags or variables of these names.";

/// A command for one member.
pub(crate) fn on(cluster: &Summary, member: &Observed, arguments: &str) -> RemedyCommand {
    // The caller's own endpoint certainly reaches a single member.
    let advertised = member.member.client_ur_ls.first().filter(|_| cluster.members.len() > 1);
    let endpoint = member.endpoint.as_ref().or(advertised).cloned().unwrap_or_default();
    RemedyCommand { arguments: arguments.to_owned(), endpoint, timeout: String::new() }
}

/// A command for any member that works.
pub(crate) fn anywhere(cluster: &Summary, arguments: &str) -> RemedyCommand {
    let is_degraded = cluster.healthy_voters < cluster.members.len();
    let answering = cluster.select(&|it| it.status.is_some());
    let mut members = cluster.healthy().into_iter().chain(answering);
    match members.find(|it| it.endpoint.is_some() || is_degraded) {
        Some(member) => on(cluster, member, arguments),
        None => as_called(arguments),
    }
}

/// A command for the caller's own endpoints.
pub(crate) fn as_called(arguments: &str) -> RemedyCommand {
    RemedyCommand { arguments: arguments.to_owned(), ..RemedyCommand::default() }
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
    (others.len() >= cluster.quorum()).then_some(others)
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
        "After these commands, start {} with an empty data directory. {JOIN_SETTINGS} Keep the \
         old directory until the cluster is healthy.",
        old.name()
    ));
}
