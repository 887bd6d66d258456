//! Tells other members that this member is about to stop, so that leadership does not move between
//! members that stop at the same time.
//!
//! An announcement is the field `reject` in a heartbeat response or in `MsgTimeoutNow`. etcd
//! neither sets nor reads that field in these messages.
//!
//! *Invariants.* A member declines a transfer only if the leader does not know of its stop yet.
//! The leader then chooses again, so a stopping member can still be the last possible successor.
//!
//! *Contract.* None; see decision 073.

use base::MemberId;
use proto::raftpb::{Message, MessageType};

use super::Node;

impl Node {
    pub(super) fn is_about_to_stop(&self) -> bool {
        self.about_to_stop.contains(&self.config.member)
    }

    /// Adds the announcement to a heartbeat response or a `MsgTimeoutNow`, if this member stops.
    pub(super) fn announce_stop(&self, message: &mut Message) {
        let must_be_accepted = message.r#type() == MessageType::MsgTimeoutNow
            && self.about_to_stop.contains(&MemberId(message.to()));
        if self.is_about_to_stop() && !must_be_accepted {
            message.reject = Some(true);
        }
    }

    /// Records whether the sender of a heartbeat response is about to stop.
    pub(super) fn note_stop_announcement(&mut self, response: &Message) {
        let from = MemberId(response.from());
        if !response.reject() {
            self.about_to_stop.remove(&from);
            return;
        }
        self.priorities.note_stop(from);
        if self.add_stopping_member(from)
            && self.is_about_to_stop()
            && self.raft.transferee() == Some(from)
        {
            self.reconsider_successor();
        }
    }

    /// Handles the announcement in a `MsgTimeoutNow`. If this member is about to stop too, it
    /// responds with its own announcement and returns true. The caller must then drop the request.
    pub(super) fn try_decline_transfer(&mut self, request: &Message) -> bool {
        if !request.reject() || request.term() != self.raft.status().term.0 {
            return false;
        }
        self.add_stopping_member(MemberId(request.from()));
        if !self.is_about_to_stop() {
            return false;
        }
        self.effects.send.push(Message {
            r#type: Some(MessageType::MsgHeartbeatResp.into()),
            to: request.from,
            from: request.to,
            term: request.term,
            reject: Some(true),
            ..Message::default()
        });
        true
    }

    /// Returns true if the stop of `member` was not known before. Also forgets removed members.
    fn add_stopping_member(&mut self, member: MemberId) -> bool {
        let is_new = self.about_to_stop.insert(member);
        let tracker = self.raft.tracker();
        self.about_to_stop.retain(|id| tracker.progress(*id).is_some());
        is_new
    }
}
