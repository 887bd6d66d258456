//! Confirms the leader after this member's process was paused, because it may have changed.
//!
//! Responses that wait in the sockets predate the pause and prove nothing. A read index needs new
//! responses, so the member requests one.
//!
//! *Invariants.* These restrictions end when that read index arrives:
//! 1. After a pause of [`UNCONFIRMED_TICKS`], a leader needs a read index for lease requests, for
//!    as long as it leads.
//! 2. After a pause of an election timeout, any member holds its clients' proposals, until the
//!    leader changes or another election timeout has passed.

use std::time::Duration;

use base::Moment;
use bytes::Bytes;
use raft::{Raft, Role};

use crate::doubt::UNCONFIRMED_TICKS;

/// The read contexts of pauses are counted from this number.
const FIRST_CONTEXT: u64 = u64::from_be_bytes(*b"lead\0\0\0\0");

/// The restrictions after a pause.
#[derive(Default)]
pub(crate) struct Pause {
    heartbeat: Duration,
    election: Duration,
    /// The number of pauses so far. Only the read index of the last one is a confirmation.
    count: u64,
    restricts_leases: bool,
    proposals_until: Option<Moment>,
}

impl Pause {
    pub(crate) fn new(heartbeat: Duration, election_ticks: u32) -> Self {
        Self { heartbeat, election: heartbeat * election_ticks, ..Self::default() }
    }

    /// Whether lease requests must confirm the leadership first.
    pub(crate) fn restricts_leases(&self) -> bool {
        self.restricts_leases
    }

    /// Whether proposals must wait.
    pub(crate) fn holds_proposals(&self) -> bool {
        self.proposals_until.is_some()
    }

    /// Detects a pause from the delay of the tick that was `due`, and ends expired restrictions.
    pub(crate) fn tick(&mut self, raft: &mut Raft, due: Moment, now: Moment) {
        self.proposals_until.take_if(|until| *until <= now);
        let affects_proposals = now >= due + self.election;
        let affects_leases = now >= due + self.heartbeat * (UNCONFIRMED_TICKS - 1)
            && raft.status().role == Role::Leader;
        if !(affects_proposals || affects_leases) || raft.is_sole_voter() {
            return;
        }
        if affects_proposals {
            self.proposals_until = Some(now + self.election);
        }
        self.restricts_leases |= affects_leases;
        self.count += 1;
        raft.read_index(Bytes::copy_from_slice(&self.context()));
    }

    /// Notes that a quorum has confirmed the read index with this context.
    pub(crate) fn note_read(&mut self, context: &[u8]) {
        if context == self.context() {
            self.end();
        }
    }

    /// Ends the restrictions, because the leader is confirmed or has changed.
    pub(crate) fn end(&mut self) {
        (self.restricts_leases, self.proposals_until) = (false, None);
    }

    fn context(&self) -> [u8; 8] {
        (FIRST_CONTEXT + self.count).to_be_bytes()
    }
}
