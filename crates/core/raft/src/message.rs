//! Constructors and accessors of raft messages.

use base::{LogIndex, MemberId, Term};
use proto::raftpb::{Entry, EntryType, Message, MessageType};

/// The context that marks a vote request of a leadership transfer.
pub(crate) const TRANSFER: &[u8] = b"CampaignTransfer";

/// A message of `kind` for `to`.
pub(crate) fn to(to: MemberId, kind: MessageType) -> Message {
    Message { r#type: Some(kind.into()), to: Some(to.0), ..Message::default() }
}

/// A rejection of type `kind` for `recipient`.
pub(crate) fn rejection(recipient: MemberId, kind: MessageType, term: Term) -> Message {
    Message { reject: Some(true), term: Some(term.0), ..to(recipient, kind) }
}

/// The response type for a vote or pre-vote request.
pub(crate) fn vote_response(kind: MessageType) -> MessageType {
    match kind {
        MessageType::MsgPreVote => MessageType::MsgPreVoteResp,
        _ => MessageType::MsgVoteResp,
    }
}

/// Whether messages of this type request or answer a vote or a pre-vote.
pub(crate) fn is_about_votes(kind: MessageType) -> bool {
    use MessageType::{MsgPreVote, MsgPreVoteResp, MsgVote, MsgVoteResp};
    matches!(kind, MsgVote | MsgVoteResp | MsgPreVote | MsgPreVoteResp)
}

/// Whether a message of this type promises something that must be on disk before it is sent.
pub(crate) fn waits_for_disk(kind: MessageType) -> bool {
    matches!(kind, MessageType::MsgAppResp | MessageType::MsgVoteResp | MessageType::MsgPreVoteResp)
}

/// Whether messages of this type are internal to a member and never valid from the network.
pub(crate) fn is_local(kind: MessageType) -> bool {
    matches!(
        kind,
        MessageType::MsgHup
            | MessageType::MsgBeat
            | MessageType::MsgCheckQuorum
            | MessageType::MsgStorageAppend
            | MessageType::MsgStorageAppendResp
            | MessageType::MsgStorageApply
            | MessageType::MsgStorageApplyResp
            | MessageType::MsgUnreachable
            | MessageType::MsgSnapStatus
            | MessageType::MsgForgetLeader
    )
}

/// Whether messages of this type are responses.
pub(crate) fn is_response(kind: MessageType) -> bool {
    matches!(
        kind,
        MessageType::MsgAppResp
            | MessageType::MsgVoteResp
            | MessageType::MsgHeartbeatResp
            | MessageType::MsgReadIndexResp
            | MessageType::MsgPreVoteResp
    )
}

pub(crate) fn index(entry: &Entry) -> LogIndex {
    LogIndex(entry.index())
}

pub(crate) fn term(entry: &Entry) -> Term {
    Term(entry.term())
}

pub(crate) fn is_conf_change(entry: &Entry) -> bool {
    entry.r#type() != EntryType::EntryNormal
}
