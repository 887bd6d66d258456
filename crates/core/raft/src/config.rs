//! The parameters of the raft core, and the persisted state that it starts from.

use base::{LogIndex, MemberId, Term};
use proto::raftpb;
use thiserror::Error;

use crate::log::Position;

/// The parameters of the algorithm, fixed for the life of a process.
#[derive(Debug, Clone)]
pub struct Config {
    /// The ID of this member. Must not be [`MemberId::NONE`].
    pub id: MemberId,
    /// Ticks without a leader after which an election starts; the actual number is drawn from
    /// `election_ticks..2 * election_ticks`.
    pub election_ticks: u32,
    /// Ticks between two heartbeats of a leader. Below `election_ticks`.
    pub heartbeat_ticks: u32,
    /// Whether a candidate first checks that it could win, before it increments the term. After two
    /// election timeouts without a leader, it always checks.
    pub pre_vote: bool,
    /// Whether a leader steps down when a quorum has been silent for an election timeout.
    pub check_quorum: bool,
    /// The size limit of the entries in one append message. A single entry may exceed it.
    pub message_bytes_max: u64,
    /// The number of unacknowledged append messages allowed per follower. At least 1.
    pub inflight_messages_max: usize,
    /// How a leader confirms its leadership before it answers a read.
    pub read_mode: ReadMode,
    /// Whether configuration changes enter the log without a check against the current
    /// configuration.
    pub disable_conf_change_validation: bool,
    /// Whether a leader that is removed or becomes a learner steps down at once.
    pub step_down_on_removal: bool,
    /// Whether messages are batched between two calls of [`crate::Raft::ready`]: entries go into as
    /// few appends as possible, one heartbeat serves all reads, and one acknowledgement covers all
    /// appends. A new commit index alone is not acknowledged. Vote requests then wait until the
    /// candidate's own vote is on disk. Without batching each message is sent at once, as in
    /// go.etcd.io/raft. The wire protocol is the same.
    pub gather: bool,
    /// Whether a configuration change is applied only after a commit index that covers it is
    /// synced, and vote messages carry the commit index. go.etcd.io/raft does neither, so its
    /// members can forget a change that they have applied.
    pub durable_changes: bool,
    /// The seed for the randomized election timeouts.
    pub seed: u64,
}

/// How a leader confirms that no other leader has been elected, before it answers a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReadMode {
    /// The leader waits until a quorum has answered a heartbeat.
    #[default]
    Safe,
    /// The leader relies on clocks and on recent activity of a quorum. Needs `check_quorum`.
    Lease,
}

/// The reasons why the parameters or the restored state are invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ConfigError {
    /// The member ID is [`MemberId::NONE`].
    #[error("the member ID must not be 0")]
    NoId,
    /// The election timeout is not longer than the heartbeat interval, or that interval is 0.
    #[error("heartbeat ticks must be greater than 0 and less than election ticks")]
    Ticks,
    /// `inflight_messages_max` is 0, so no append could ever be sent.
    #[error("at least one append message must be allowed in flight")]
    Inflight,
    /// Lease reads are on without `check_quorum`: a leader would never notice that it lost its
    /// lease.
    #[error("lease-based reads require check_quorum")]
    Lease,
    /// The restored log is inconsistent.
    #[error("restored log is inconsistent: {0}")]
    Log(String),
    /// The restored configuration is inconsistent.
    #[error("restored configuration is inconsistent: {0}")]
    Configuration(#[from] crate::confchange::ConfChangeError),
}

impl Config {
    /// Fails when the parameters contradict each other.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.id == MemberId::NONE {
            return Err(ConfigError::NoId);
        }
        if self.heartbeat_ticks == 0 || self.election_ticks <= self.heartbeat_ticks {
            return Err(ConfigError::Ticks);
        }
        if self.inflight_messages_max == 0 {
            return Err(ConfigError::Inflight);
        }
        if self.read_mode == ReadMode::Lease && !self.check_quorum {
            return Err(ConfigError::Lease);
        }
        Ok(())
    }
}

/// The raft state that was read from the member's disk at startup.
#[derive(Debug, Clone, Default)]
pub struct Restored {
    /// The position just before `entries`: that of the snapshot, or 0 without a snapshot.
    pub base: Position,
    /// The voters and learners.
    pub conf_state: raftpb::ConfState,
    /// Term, vote and commit index as last written.
    pub hard_state: raftpb::HardState,
    /// The entries after `base`, without a gap. All of them are on disk.
    pub entries: Vec<raftpb::Entry>,
}

impl Restored {
    /// The last index that counts as applied at startup.
    pub fn applied(&self) -> LogIndex {
        self.base.index
    }

    /// The term of the hard state.
    pub fn term(&self) -> Term {
        Term(self.hard_state.term())
    }
}
