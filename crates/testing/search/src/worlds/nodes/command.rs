//! The few kinds of entries that the worlds of nodes use, and their encoding.

use base::{LeaseId, RequestId};
use bytes::Bytes;
use prost::Message as _;
use proto::etcdserverpb::{
    InternalRaftRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RequestHeader,
};
use proto::raftpb::{Entry, EntryType};

/// The only lease.
pub(super) const LEASE: LeaseId = LeaseId(7);

/// The TTL of the lease.
pub(super) const TTL_SECONDS: i64 = 4;

/// What an entry does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Command {
    /// An empty entry, or a member's publication.
    Nothing,
    Put,
    AddLearner,
    Grant,
    /// A client revokes the lease.
    Revoke,
    /// The leader revokes the lease.
    Expire,
    /// The remaining seconds of the lease.
    Checkpoint(i64),
}

impl Command {
    /// Encodes a client's put, grant or revocation.
    pub(super) fn encode(self, id: RequestId) -> Bytes {
        let grant = LeaseGrantRequest { id: LEASE.0, ttl: TTL_SECONDS };
        let request = InternalRaftRequest {
            header: Some(RequestHeader { id: id.0, ..RequestHeader::default() }),
            put: (self == Self::Put).then(PutRequest::default),
            lease_grant: (self == Self::Grant).then_some(grant),
            lease_revoke: (self == Self::Revoke).then_some(LeaseRevokeRequest { id: LEASE.0 }),
            ..InternalRaftRequest::default()
        };
        request.encode_to_vec().into()
    }

    /// The command of an entry, and the ID of its request.
    pub(super) fn of(entry: &Entry) -> (Self, Option<RequestId>) {
        if entry.r#type() == EntryType::EntryConfChange {
            let change = proto::raftpb::ConfChange::decode(entry.data()).unwrap_or_default();
            return (Self::AddLearner, change.id.map(RequestId));
        }
        let request = InternalRaftRequest::decode(entry.data()).unwrap_or_default();
        let id = request.header.map(|header| RequestId(header.id));
        let checkpoint = request.lease_checkpoint.and_then(|mut all| all.checkpoints.pop());
        let command = match checkpoint {
            Some(checkpoint) => Self::Checkpoint(checkpoint.remaining_ttl),
            None if request.put.is_some() => Self::Put,
            None if request.lease_grant.is_some() => Self::Grant,
            None if request.lease_revoke.is_none() => Self::Nothing,
            None if id.is_some_and(is_of_client) => Self::Revoke,
            None => Self::Expire,
        };
        (command, id)
    }
}

/// Whether a client chose `id`. The IDs of a member's own requests begin with the member's ID.
pub(super) const fn is_of_client(id: RequestId) -> bool {
    id.0 <= u8::MAX as u64
}
