//! Confirms the leader after this member was out of touch: its process was paused, or it had no
//! leader for an election timeout.
//!
//! Messages that wait in the sockets predate a pause and prove nothing. After a partition, messages
//! from the leader do not prove that the opposite direction has recovered. A read index needs a new
//! round trip, so the member requests one.
//!
//! *Invariants.* These restrictions end when that read index arrives or the leader changes:
//! 1. After a pause of an election timeout, any member holds proposals, for at most another
//!    election timeout.
//! 2. A follower that finds a leader after an election timeout without one holds proposals, for at
//!    most [`RECONNECT_WAIT_MAX`].

use std::sync::Arc;
use std::time::Duration;

use base::{MemberId, Moment, RequestIds};
use bytes::Bytes;
use raft::{Raft, Role};

/// How long proposals wait for a working connection to a leader that was found again. A dead stream
/// is replaced within about two seconds of the end of a partition (decision 076).
const RECONNECT_WAIT_MAX: Duration = Duration::from_secs(3);

/// The restrictions that apply until the leader is confirmed.
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Pause {
    ids: Arc<RequestIds>,
    election: Duration,
    /// The contexts of the read requests that count as a confirmation: at most one for each tick
    /// in which proposals were held.
    contexts: Vec<[u8; 8]>,
    proposals_until: Option<Moment>,
    /// When this member lost its leader, if it has none now.
    leaderless_since: Option<Moment>,
}

impl Pause {
    pub(crate) fn new(ids: Arc<RequestIds>, election: Duration) -> Self {
        Self { ids, election, contexts: Vec::new(), proposals_until: None, leaderless_since: None }
    }

    /// Whether proposals must wait.
    pub(crate) fn holds_proposals(&self) -> bool {
        self.proposals_until.is_some()
    }

    /// Detects a pause from the delay of the tick that was `due`, and ends expired restrictions.
    pub(crate) fn tick(&mut self, raft: &mut Raft, due: Moment, now: Moment) {
        self.proposals_until.take_if(|until| *until <= now);
        if now < due || raft.is_sole_voter() {
            return;
        }
        if now >= due + self.election {
            self.proposals_until = Some(now + self.election);
            self.contexts.clear();
            self.request_read(raft);
        } else if self.holds_proposals() && !raft.is_leader() {
            // The earlier requests may have gone into a dead stream.
            self.request_read(raft);
        }
    }

    /// Notes that a quorum has confirmed the read index with this context.
    pub(crate) fn note_read(&mut self, context: &[u8]) {
        if self.contexts.iter().any(|own| own == context) {
            self.end();
        }
    }

    /// Ends the restrictions, unless this follower has long been without a leader.
    pub(crate) fn leader_changed(&mut self, raft: &mut Raft, now: Moment) {
        self.end();
        let status = raft.status();
        if status.leader == MemberId::NONE {
            self.leaderless_since = Some(now);
        } else if self.leaderless_since.take().is_some_and(|since| now >= since + self.election)
            && status.role != Role::Leader
        {
            self.proposals_until = Some(now + RECONNECT_WAIT_MAX);
            self.request_read(raft);
        }
    }

    fn end(&mut self) {
        self.proposals_until = None;
        self.contexts.clear();
    }

    /// Each request has a new context, because etcd's leader tells reads apart by their contexts.
    fn request_read(&mut self, raft: &mut Raft) {
        let context = self.ids.next().0.to_be_bytes();
        self.contexts.push(context);
        raft.read_index(Bytes::copy_from_slice(&context));
    }
}
