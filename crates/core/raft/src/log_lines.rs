//! Log messages of the raft core, and what a member does when it or another has lost acknowledged
//! entries. Messages about elections use etcd's wording, because operators search for it.
//!
//! *Invariants.* The buffer is bounded: when it is full, new lines are dropped.
//!
//! *Contract.* The lines of `raft.go` and `node.go` of go.etcd.io/raft v3.7.0.

use std::fmt;

use base::{LogIndex, MemberId};
use proto::raftpb::{Message, MessageType};

use crate::core::Raft;
use crate::log::Position;

/// The maximum number of buffered log lines.
const LOG_LINES_MAX: usize = 256;

/// Consecutive heartbeats that must refer to a missing entry before a loss is reported. A single
/// heartbeat could be forged or meant for another member.
const LOST_HEARTBEATS: u32 = 10;

/// Consecutive heartbeat rounds in which a follower must reject entries that it had acknowledged,
/// before a loss is reported. Rejections alone prove little: one delayed message causes a burst of
/// rejections, and some of those may arrive after the acknowledgement.
const LOST_REJECTIONS: u32 = 5;

/// The rounds of such rejections after which the follower no longer counts as active.
const INACTIVE_REJECTIONS: u32 = 2;

/// A line for the process log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// Whether the line is a warning rather than information.
    pub is_warning: bool,
    /// Whether the line describes a step of an election, which a failed pre-vote repeats.
    pub is_election_step: bool,
    /// The text of the line.
    pub text: String,
}

/// Reports a member whose log lacks entries that it has acknowledged, because its disk was lost or
/// replaced by an old copy. The other members rely on those entries being stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct Lost {
    /// The member that lost entries.
    pub member: MemberId,
    /// The last index that the member has acknowledged.
    pub acknowledged: LogIndex,
    /// An upper bound on the last index that the member still has.
    pub last: LogIndex,
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { member, acknowledged, last } = self;
        // The first two sentences are etcd's panic message, which operators search for.
        write!(
            f,
            "tocommit({acknowledged}) is out of range [lastIndex({last})]. Was the raft log \
             corrupted, truncated, or lost? Member {member} has acknowledged entries that are not \
             in its data directory: remove it from the cluster (member remove {member}), and add \
             it again with a new data directory; keep the old one until the cluster is healthy"
        )
    }
}

impl Raft {
    pub(crate) fn log_info(&mut self, text: fmt::Arguments<'_>) {
        self.log_line(false, text);
    }

    pub(crate) fn warn(&mut self, text: fmt::Arguments<'_>) {
        self.log_line(true, text);
    }

    fn log_line(&mut self, is_warning: bool, text: fmt::Arguments<'_>) {
        let text = format!("{:x} {text}", self.config.id.0);
        self.push_line(LogLine { is_warning, is_election_step: true, text });
    }

    /// Logs a change of the leader or the members, without the usual member ID prefix.
    pub(crate) fn log_change(&mut self, text: String) {
        self.push_line(LogLine { is_warning: false, is_election_step: false, text });
    }

    pub(crate) fn push_line(&mut self, line: LogLine) {
        if self.log_lines.len() < LOG_LINES_MAX {
            self.log_lines.push(line);
        }
    }

    /// Takes the log lines produced since the last call.
    pub fn take_log_lines(&mut self) -> Vec<LogLine> {
        std::mem::take(&mut self.log_lines)
    }

    /// Takes the report about a member that lost acknowledged entries, if there is one.
    pub fn take_lost(&mut self) -> Option<Lost> {
        self.lost.take()
    }

    /// Logs the outcome of a request for a vote.
    pub(crate) fn log_vote_request(&mut self, done: &str, message: &Message, after: &str) {
        let Position { index, term } = self.log.last();
        let (kind, vote, now) = (message.r#type(), self.vote.0, self.term);
        let preposition = if done == "cast" { "for" } else { "from" };
        self.log_info(format_args!(
            "[logterm: {term}, index: {index}, vote: {vote:x}] {done} {kind:?} {preposition} {:x} \
             [logterm: {}, index: {}] at term {now}{after}",
            message.from(),
            message.log_term(),
            message.index(),
        ));
    }

    /// Logs the votes received so far.
    pub(crate) fn log_votes(&mut self, kind: MessageType, from: MemberId, is_granted: bool) {
        let rejection = if is_granted { "" } else { " rejection" };
        let term = self.term;
        self.log_info(format_args!(
            "received {kind:?}{rejection} from {:x} at term {term}",
            from.0
        ));
        let (granted, refused) = self.tracker.votes();
        self.log_info(format_args!(
            "has received {granted} {kind:?} votes and {refused} vote rejections"
        ));
    }

    /// Logs the voters and learners.
    pub(crate) fn log_configuration(&mut self) {
        let configuration = self.tracker.configuration();
        let list = |ids: &mut dyn Iterator<Item = MemberId>| {
            ids.map(|id| format!("{:x}", id.0)).collect::<Vec<_>>().join(" ")
        };
        let voters = list(&mut configuration.voters.ids().into_iter());
        let learners = list(&mut configuration.learners.iter().copied());
        let learners = match learners.is_empty() {
            true => String::new(),
            false => format!(" learners=({learners})"),
        };
        let id = self.config.id.0;
        self.log_change(format!("{id:x} switched to configuration voters=({voters}){learners}"));
    }

    /// Counts a heartbeat whose commit index is past the end of this member's log, and reports a
    /// loss when that keeps happening.
    pub(crate) fn count_heartbeat_past_log_end(&mut self, commit: LogIndex) {
        self.heartbeats_past_log_end = self.heartbeats_past_log_end.saturating_add(1);
        if self.heartbeats_past_log_end == LOST_HEARTBEATS {
            let last = self.log.last().index;
            self.lost = Some(Lost { member: self.config.id, acknowledged: commit, last });
        }
    }

    /// Handles the acknowledgement of an entry that this leader never had. A quorum may have gone
    /// back to older copies, and then uses this term for the second time. Once the log had grown
    /// past that entry, the two logs would seem to match. In the next term they cannot.
    pub(crate) fn leave_reused_term(&mut self, from: MemberId, acknowledged: LogIndex) {
        // Once is enough, although an etcd follower gives the same answer in the next term.
        if std::mem::replace(&mut self.has_left_reused_term, true) {
            return;
        }
        let last = self.log.last().index;
        self.warn(format_args!(
            "has a log that ends at {last}, but {from} has committed {acknowledged}: a quorum may \
             run on older copies of its directories. If it does, {from} exits: keep its \
             directory, which has later writes"
        ));
        self.become_follower(self.term, MemberId::NONE);
        // An ordinary election could be won by that follower, whose log is longer.
        if self.can_campaign() {
            self.run_for_leader(MessageType::MsgVote, true);
        }
    }

    /// Whether a rejection shows that the sender's log ends before an index that it has
    /// acknowledged. Reports a loss when that keeps happening.
    pub(crate) fn detect_lost_entries(&mut self, from: MemberId, last: LogIndex) -> bool {
        let Some(progress) = self.tracker.progress_mut(from) else { return false };
        if last >= progress.matched {
            return false;
        }
        if progress.loss_reports >= INACTIVE_REJECTIONS {
            // Otherwise a leader that needs this follower would stay, and commit nothing.
            progress.mark_inactive();
        }
        if !std::mem::take(&mut progress.has_answered_heartbeat) {
            return true;
        }
        progress.loss_reports = progress.loss_reports.saturating_add(1);
        if progress.loss_reports != LOST_REJECTIONS {
            return true;
        }
        let acknowledged = progress.matched;
        if self.is_only_partner(from) {
            // Two voters cannot replace one of them. But this member has every committed entry,
            // and refills the other after an election, which resets the leader's records.
            let text = format_args!("steps down, because {:x} has lost entries", from.0);
            self.log_line(true, text);
            self.become_follower(self.term, MemberId::NONE);
        } else {
            self.lost = Some(Lost { member: from, acknowledged, last });
        }
        true
    }
}
