//! Every command that a remedy can have.
//!
//! *Invariants.*
//! 1. An action that discards data needs a [`DiscardPermit`], which only `remedy` can make.
//! 2. A command goes to the endpoint at which a member was examined, if there is one. The caller's
//!    other endpoints may belong to another cluster.

use proto::etcdserverpb::Member;
use proto::quorate::v1::RemedyCommand;

use crate::remedy::DiscardPermit;
use crate::text::shell_word;
use crate::{Observed, Summary};

/// The timeout of a command whose duration grows with the database.
const LONG_TIMEOUT: &str = "30m";

/// A command of `quorate ctl`, without its target.
pub(crate) enum Action<'a> {
    Doctor,
    ShowUsage,
    Defragment,
    Disarm,
    MoveLeader(&'a Member),
    UpdatePeerUrls(&'a Member, &'a str),
    Add(&'a Member),
    /// Saves to a new file, whose name begins with this text.
    Save(String),
    Compact(i64, DiscardPermit),
    /// Waits for a running compaction to end. It asks for revision 1, which has no history.
    AwaitCompaction,
    Remove(&'a Member, DiscardPermit),
}

/// An action with its target.
#[derive(Clone)]
pub(crate) struct Command(RemedyCommand);

impl From<Command> for RemedyCommand {
    fn from(command: Command) -> Self {
        command.0
    }
}

impl Action<'_> {
    /// `TestDoctor` reads these lines, and fails unless it has run each verb.
    fn verb(&self) -> &'static str {
        match self {
            Self::Doctor => "doctor",
            Self::ShowUsage => "du",
            Self::Defragment => "defrag",
            Self::Disarm => "alarm disarm",
            Self::MoveLeader(_) => "move-leader",
            Self::UpdatePeerUrls(..) => "member update",
            Self::Add(_) => "member add",
            Self::Save(_) => "snapshot save",
            Self::Compact(..) | Self::AwaitCompaction => "compaction",
            Self::Remove(..) => "member remove",
        }
    }

    fn operands(&self) -> String {
        match self {
            Self::Doctor | Self::ShowUsage | Self::Defragment | Self::Disarm => String::new(),
            Self::MoveLeader(member) | Self::Remove(member, _) => format!(" {:x}", member.id),
            Self::UpdatePeerUrls(member, urls) => {
                format!(" {:x} --peer-urls {}", member.id, shell_word(urls))
            }
            Self::Add(member) => {
                let learner = if member.is_learner { " --learner" } else { "" };
                let urls = shell_word(&member.peer_ur_ls.join(","));
                format!("{learner} --peer-urls {urls} -- {}", shell_word(&member.name))
            }
            // The shell picks the name, because a command may be pasted twice. The member's own
            // data is wanted, also if it has no quorum.
            Self::Save(name) => {
                format!(" \"$(mktemp -u {}.XXXXXX)\" --consistency s", shell_word(name))
            }
            Self::Compact(revision, _) => format!(" --physical --if-needed {revision}"),
            Self::AwaitCompaction => " --physical --if-needed 1".to_owned(),
        }
    }

    /// The command for one member.
    pub(crate) fn on(self, cluster: &Summary, member: &Observed) -> Command {
        self.on_each(cluster, &[member])
    }

    /// The command for several members, if it goes to all its endpoints in turn.
    pub(crate) fn on_each(self, cluster: &Summary, members: &[&Observed]) -> Command {
        let endpoints = members.iter().filter_map(|it| {
            // The caller's own endpoint certainly reaches a single member.
            let advertised = it.member().client_ur_ls.first().filter(|_| cluster.members.len() > 1);
            it.endpoint.as_ref().or(advertised).cloned()
        });
        let endpoint = Vec::from_iter(endpoints).join(",");
        Command(RemedyCommand { endpoint, ..self.for_caller().0 })
    }

    /// The command for any member that works.
    pub(crate) fn anywhere(self, cluster: &Summary) -> Command {
        let is_degraded = cluster.healthy_voters < cluster.members.len();
        let mut members = cluster.healthy().into_iter().chain(cluster.answering());
        match members.find(|it| it.endpoint.is_some() || is_degraded) {
            Some(member) => self.on(cluster, member),
            None => self.for_caller(),
        }
    }

    /// The command for the caller's own endpoints.
    pub(crate) fn for_caller(self) -> Command {
        let is_long = matches!(
            self,
            Self::Defragment | Self::Save(_) | Self::Compact(..) | Self::AwaitCompaction
        );
        Command(RemedyCommand {
            arguments: format!("{}{}", self.verb(), self.operands()),
            endpoint: String::new(),
            timeout: if is_long { LONG_TIMEOUT } else { "" }.to_owned(),
        })
    }
}
