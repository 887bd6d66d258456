//! Prepares a member to start although its database is damaged.
//!
//! The list of members is stored in the database. Without it this member could neither reach the
//! others nor win an election, although it may have the only complete log. So the list is rebuilt
//! from the last snapshot file and the committed changes in the log.
//!
//! *Invariant.* Raft starts with the configuration as of the commit index of the log.
//!
//! *Absent.* The repair itself (crate `node`).

use base::LogIndex;
use proto::raftpb::{ConfState, EntryType};
use store::membership::Membership;
use store::schema::ConfStateRow;

use crate::bootstrap::{Role, StartError};
use crate::inspect::Found;
use crate::recorded::Recorded;

/// The state that a member starts with when its database is damaged.
pub(crate) struct Damaged {
    /// The error that the member exits with if the repair fails.
    pub(crate) line: String,
    /// The members with their URLs; empty when only their ids are known.
    pub(crate) members: Membership,
    /// The voters and learners.
    pub(crate) conf_state: ConfStateRow,
}

/// Fails on a damaged database, unless the cluster has other members that could send a copy.
pub(crate) fn check_repairable(
    found: Found,
    role: Role,
    recorded: Recorded<'_>,
    max_learners: usize,
) -> Result<(Found, Option<Damaged>), StartError> {
    let Found::Damaged(error) = found else { return Ok((found, None)) };
    match rebuild_members(recorded, max_learners) {
        Some((members, conf_state))
            if role == Role::Member && conf_state.voters.len() + conf_state.learners.len() > 1 =>
        {
            let damaged = Damaged { line: error.to_string(), members, conf_state };
            Ok((Found::Damaged(error), Some(damaged)))
        }
        _ => Err(*error),
    }
}

/// The members as of the commit index of the log; `None` when they cannot be known.
fn rebuild_members(
    recorded: Recorded<'_>,
    max_learners: usize,
) -> Option<(Membership, ConfStateRow)> {
    let log = recorded.log;
    let commit = raft::proven_commit(LogIndex(log.hard_state.commit()), &log.entries).get();
    let mut committed = log.entries.iter().take_while(|entry| entry.index() <= commit);
    let in_record = log.start.conf_state.as_ref().map(row_of);
    let in_file = recorded.snapshot().ok().filter(|snapshot| {
        // Cross-check with the log's snapshot record, which lists the members since etcd 3.5.
        in_record.as_ref().is_none_or(|row| *row == snapshot.membership().conf_state())
    });
    match in_file {
        Some(snapshot) => {
            let members = recorded.members_at(&snapshot, commit, max_learners);
            let conf_state = members.conf_state();
            Some((members.without_version(), conf_state))
        }
        // Whether a change was rejected depends on the members' URLs, which only the file has.
        None if committed.any(|entry| entry.r#type() == EntryType::EntryConfChange) => None,
        None => Some((Membership::default(), in_record?)),
    }
}

fn row_of(state: &ConfState) -> ConfStateRow {
    let (mut voters, mut learners) = (state.voters.clone(), state.learners.clone());
    voters.sort_unstable();
    learners.sort_unstable();
    ConfStateRow { voters, learners, auto_leave: false }
}
