//! Builds remedies from steps whose preconditions are types.
//!
//! ```text
//!  Remedy ── save ──► Saved ── replace (needs a Majority), restore ──► Remedy
//! ```
//!
//! *Invariants.*
//! 1. Only [`Saved`] has steps that discard a copy of the data, and each begins by saving every
//!    copy. A compaction keeps every member's keys, and begins by saving one history. A step's
//!    commands are printed as one `&&` chain, so a failed save ends it.
//! 2. A member is removed only while the other healthy voters form a quorum, and never if it is
//!    known to hold more than they do.
//! 3. A step for all members names those that were not examined.

use proto::quorate::v1::RemedyStep;

use crate::action::{Action, Command};
use crate::record::{holdings, key_count};
use crate::text::names;
use crate::{Observed, Summary};

/// Ends each step that changes a flag of the members.
pub(crate) const IN_THE_FILE: &str =
    "A member with a configuration file ignores flags, so change the setting in that file.";

/// How an added member joins. With a configuration file, it ignores flags and variables.
pub(crate) const JOIN_SETTINGS: &str = "Set \"initial-cluster-state: existing\", and \
    \"initial-cluster\" as \"member add\" has printed it, in its configuration file. If it has \
    none, use the flags or variables of these names.";

const NO_SOURCE: &str = "No voter can serve a snapshot. Start one, and check again.";

/// Steps in the order in which to take them.
#[derive(Default)]
#[must_use]
pub(crate) struct Remedy {
    steps: Vec<RemedyStep>,
    is_last_resort: bool,
}

/// A remedy whose steps so far have saved every copy of the data.
#[must_use]
pub(crate) struct Saved<'a> {
    remedy: Remedy,
    cluster: &'a Summary,
    saves: Vec<Command>,
}

/// Shows that this module has checked the preconditions of an action that discards data.
pub(crate) struct DiscardPermit(());

/// A member, and a quorum of healthy voters that can do without it.
pub(crate) struct Majority<'a> {
    spare: &'a Observed,
    voters: Vec<&'a Observed>,
}

impl<'a> Majority<'a> {
    /// Counts only the voters for which `is_trusted` holds.
    pub(crate) fn without(
        cluster: &'a Summary,
        spare: &'a Observed,
        is_trusted: impl Fn(&Observed) -> bool,
    ) -> Option<Self> {
        let mut voters = cluster.healthy();
        voters.retain(|it| it.id() != spare.id() && is_trusted(it));
        let has_as_much =
            |it: &&Observed| it.revision() >= spare.revision() && key_count(it) >= key_count(spare);
        (voters.len() >= cluster.quorum() && voters.iter().any(has_as_much))
            .then_some(Self { spare, voters })
    }
}

impl Remedy {
    /// A remedy that begins with a step outside of the cluster's API.
    pub(crate) fn new(text: &str) -> Self {
        Self::default().step(text)
    }

    /// Adds a step outside of the cluster's API.
    pub(crate) fn step(self, text: &str) -> Self {
        self.run(text, [])
    }

    /// Adds a step with its commands.
    pub(crate) fn run(mut self, text: &str, commands: impl IntoIterator<Item = Command>) -> Self {
        let (text, commands) = (text.to_owned(), commands.into_iter().map(Into::into).collect());
        self.steps.push(RemedyStep { text, commands, is_last_resort: self.is_last_resort });
        self
    }

    /// Adds a step that helps only if it reaches all members.
    pub(crate) fn everywhere(
        self,
        cluster: &Summary,
        text: &str,
        commands: impl IntoIterator<Item = Command>,
    ) -> Self {
        let missing = cluster.select(&|it| it.status.is_none());
        let mut missing = Vec::from_iter(missing.iter().map(|it| it.name()));
        if cluster.require_list().is_err() {
            missing.push("any member that --endpoints does not name".to_owned());
        }
        if missing.is_empty() {
            return self.run(text, commands);
        }
        let missing = missing.join(", ");
        self.run(&format!("{text} This concerns all members. Not examined: {missing}."), commands)
    }

    /// Makes all further steps depend on a condition that only the operator can check.
    pub(crate) fn last_resort(self, condition: &str) -> Self {
        Self { is_last_resort: true, ..self }.step(condition)
    }

    /// Saves the data of every endpoint, because the copies may differ unnoticed.
    pub(crate) fn save(self, cluster: &Summary) -> Saved<'_> {
        let all = || cluster.members.iter().chain(&cluster.inspection.strangers);
        let sources = Vec::from_iter(all().filter(|it| can_save(cluster, it)));
        let saves =
            Vec::from_iter((1..).zip(&sources).map(|(number, it)| save(cluster, number, it)));
        let mut text = "Save the data, and continue only if that succeeds.".to_owned();
        text.extend(sources.iter().map(|it| format!(" {}", holdings(it))));
        let others = Vec::from_iter(all().filter(|it| !can_save(cluster, it)));
        if !others.is_empty() {
            let others = names(&others);
            text += &format!(
                " No snapshot can be taken of {others}, which may hold more: keep each directory."
            );
        }
        Saved { remedy: self.run(&text, saves.clone()), cluster, saves }
    }

    /// Adds a step that saves the newest history, and then removes it from all members.
    pub(crate) fn compact(self, cluster: &Summary) -> Self {
        let Some((source, save)) = save_newest(cluster) else { return self.step(NO_SOURCE) };
        let compact = Action::Compact(source.revision(), DiscardPermit(())).on(cluster, source);
        let text = "Save the data, and remove the history, which then cannot be read or watched. \
                    Check again.";
        self.everywhere(cluster, text, [save, compact])
    }

    /// Removes a member if it was added and has never run, so that it has no data to save. A
    /// founding member has a name from the start, and may have been restored.
    pub(crate) fn cancel_addition(self, cluster: &Summary, majority: &Majority<'_>) -> Self {
        let member = majority.spare.member();
        if !member.name.is_empty() || !member.client_ur_ls.is_empty() {
            return self;
        }
        let remove = Action::Remove(member, DiscardPermit(())).on(cluster, majority.voters[0]);
        Self { is_last_resort: true, ..self }
            .run("If it was added by mistake, remove it instead.", [remove])
    }

    /// Replaces the steps with `text`, from the first command on.
    pub(crate) fn withhold_commands(&mut self, text: &str) {
        if let Some(first) = self.steps.iter().position(|step| !step.commands.is_empty()) {
            self.steps.truncate(first);
            self.steps.retain(|step| !step.is_last_resort);
            self.steps.push(RemedyStep { text: text.to_owned(), ..RemedyStep::default() });
        }
    }

    pub(crate) fn into_steps(self) -> Vec<RemedyStep> {
        self.steps
    }
}

impl Saved<'_> {
    /// Ends the steps that discard data.
    pub(crate) fn done(self) -> Remedy {
        self.remedy
    }

    /// Adds a step that runs the saves and then `commands`. It absorbs a preceding saving step.
    fn discard(self, text: &str, commands: impl IntoIterator<Item = Command>) -> Remedy {
        let Self { mut remedy, saves, .. } = self;
        if saves.is_empty() {
            return remedy.step(NO_SOURCE);
        }
        let text = match remedy.steps.pop_if(|step| !step.commands.is_empty()) {
            Some(saving) => format!("{} {text}", saving.text),
            None => text.to_owned(),
        };
        remedy.run(&text, saves.into_iter().chain(commands))
    }

    /// Replaces the spare member of `majority` with an empty one.
    pub(crate) fn replace(mut self, majority: &Majority<'_>, disarms: bool) -> Remedy {
        let (cluster, Majority { spare, voters }) = (self.cluster, majority);
        let mut actions =
            vec![Action::Remove(spare.member(), DiscardPermit(())), Action::Add(spare.member())];
        actions.extend(disarms.then_some(Action::Disarm));
        let commands = actions.into_iter().map(|it| it.on(cluster, voters[0]));
        let (name, others) = (spare.name(), names(voters));
        let text =
            format!("Replace {name} only if the data of {others} is right. That needs no restore.");
        self.remedy.is_last_resort = true;
        self.discard(&text, move_leader(cluster, spare, voters).into_iter().chain(commands)).step(
            &format!(
                "After these commands, stop {name}, move its data directory aside, and start it \
                 with an empty one. {JOIN_SETTINGS} With --auto-join, it needs neither setting. \
                 Keep the old directory, and check again."
            ),
        )
    }

    /// Points to the one procedure that gives all members the same data, because a summary of it
    /// would be followed instead. `choice` says which snapshot to use.
    pub(crate) fn restore(self, choice: &str) -> Self {
        let Self { remedy, cluster, saves } = self;
        let text = format!(
            "{choice} Keep every data directory, and follow \"Restore\" in docs/tasks/recovery.md. \
             It uses --restore-from, and links to the steps for etcd."
        );
        Self { remedy: remedy.everywhere(cluster, &text, []), cluster, saves }
    }
}

/// A learner that is no replica serves no snapshot, and a login needs a leader.
fn can_save(cluster: &Summary, member: &Observed) -> bool {
    let has_access = cluster.require_list().is_ok() || cluster.leader.is_some();
    has_access && member.status.is_some() && member.serves_clients()
}

fn save(cluster: &Summary, number: usize, member: &Observed) -> Command {
    Action::Save(format!("saved-{number}-{:x}-r{}.db", member.id(), member.revision()))
        .on(cluster, member)
}

/// The member with the newest data, and the command that saves it.
pub(crate) fn save_newest(cluster: &Summary) -> Option<(&Observed, Command)> {
    let sources = cluster.members.iter().filter(|it| can_save(cluster, it));
    let source = sources.max_by_key(|it| (it.has_leader(), it.revision()))?;
    Some((source, save(cluster, 1, source)))
}

/// The transfer of leadership, if `from` has it.
pub(crate) fn move_leader(cluster: &Summary, from: &Observed, to: &[&Observed]) -> Option<Command> {
    let to = to.iter().find(|it| it.priority() != Some("never"))?;
    let command = Action::MoveLeader(to.member()).on(cluster, from);
    (cluster.leader == Some(from.id()) && from.status.is_some()).then_some(command)
}
