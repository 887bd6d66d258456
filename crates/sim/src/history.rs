//! The history of a run: as clients saw it, and as an observer of all members' logs did.
//!
//! *Invariants.* 1. Clients' parts have nothing that a real client could not know, but for the
//! request's id, by which the observer finds it in the log. 2. Moments are those of the
//! simulation's own clock, not of a member's.
//!
//! *Absent.* Any check: see `checkers`.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{LeaseId, LogIndex, MemberId, Moment, RequestId, Revision};
use proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, InternalRaftRequest, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest, RangeRequest, TxnRequest, WatchCreateRequest, WatchResponse,
};
use proto::raftpb::Entry;
use store::{ApplyError, Response};

/// The id of a client of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u32);

/// A call of a client.
#[derive(Debug, Clone, PartialEq)]
pub enum Call {
    /// A range, linearizable or (by its own field) serializable.
    Range(RangeRequest),
    /// A put.
    Put(PutRequest),
    /// A delete.
    DeleteRange(DeleteRangeRequest),
    /// A transaction; one that only reads does not go through the log.
    Txn(TxnRequest),
    /// A compaction.
    Compact(CompactionRequest),
    /// A lease.
    LeaseGrant(LeaseGrantRequest),
    /// The end of a lease.
    LeaseRevoke(LeaseRevokeRequest),
}

impl From<Call> for InternalRaftRequest {
    fn from(call: Call) -> Self {
        let mut request = Self::default();
        match call {
            Call::Range(range) => request.range = Some(range),
            Call::Put(put) => request.put = Some(put),
            Call::DeleteRange(delete) => request.delete_range = Some(delete),
            Call::Txn(txn) => request.txn = Some(txn),
            Call::Compact(compaction) => request.compaction = Some(compaction),
            Call::LeaseGrant(grant) => request.lease_grant = Some(grant),
            Call::LeaseRevoke(revoke) => request.lease_revoke = Some(revoke),
        }
        request
    }
}

/// The outcome of a call for its client.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// It was answered. Of headers, only the revision is filled in.
    Answered(Response),
    /// The state refused it: it was applied without an effect.
    Failed(ApplyError),
    /// The answer proves that the call has no effect, now and in the future.
    Refused,
    /// There was no answer, or the client gave up: the call may have an effect, even later.
    Unknown,
}

/// One call of one client. A client has one call under way at a time.
#[derive(Debug, Clone)]
pub struct Operation {
    /// The client.
    pub client: ClientId,
    /// The member.
    pub member: MemberId,
    /// When it was sent.
    pub invoked: Moment,
    /// When the client knew its outcome, or gave up.
    pub returned: Moment,
    /// The request.
    pub call: Call,
    /// The outcome.
    pub outcome: Outcome,
    /// The id of its entry in the log. `None` for what does not go through the log.
    pub request: Option<RequestId>,
}

/// One watcher on a stream of its own, from its creation until its stream or its member ended. A
/// resumed watch is another stream.
#[derive(Debug, Clone)]
pub struct Stream {
    /// The client.
    pub client: ClientId,
    /// The member.
    pub member: MemberId,
    /// The request.
    pub create: WatchCreateRequest,
    /// Whether it resumes the stream before it of the same client: then its start is that one's
    /// last revision and one more, and the two must fit without a gap.
    pub resumes: bool,
    /// The responses, and when they came; fragments one by one.
    pub responses: Vec<(Moment, WatchResponse)>,
    /// Up to which revision everything must have come: the stream was alive at the end of a run,
    /// after a time in which nothing failed.
    pub complete_to: Option<Revision>,
}

/// One answered keepalive.
#[derive(Debug, Clone, Copy)]
pub struct KeepAlive {
    /// The client.
    pub client: ClientId,
    /// The member whose lessor answered.
    pub answered_by: MemberId,
    /// The lease.
    pub lease: LeaseId,
    /// When it was sent.
    pub invoked: Moment,
    /// When the answer was there.
    pub returned: Moment,
    /// Seconds; 0 when there is no such lease.
    pub ttl: i64,
    /// The feature gate `FastLeaseKeepAlive` is on: the answering member need not have applied
    /// everything that is committed.
    pub is_fast: bool,
}

/// The observer's part.
#[derive(Debug, Clone, Default)]
pub struct Log {
    /// Every entry that any member has applied: all apply the same.
    pub entries: BTreeMap<LogIndex, Entry>,
    /// The outcome of every request that was applied: the same on all members.
    pub outcomes: BTreeMap<RequestId, Result<Response, ApplyError>>,
    /// When each member had applied an entry.
    pub applied: BTreeMap<(LogIndex, MemberId), Moment>,
}

/// The bounds of the members' clock errors.
#[derive(Debug, Clone, Copy, Default)]
pub struct ClockBounds {
    /// Parts in a million by which a second of a member may be shorter or longer.
    pub drift_ppm: u64,
    /// The sum of all jumps ahead, of all members.
    pub jumps: Duration,
}

/// Everything that is recorded of a run.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// Calls, in the order in which they were sent.
    pub operations: Vec<Operation>,
    /// Watchers, in the order of their creation; those of one client one after another.
    pub streams: Vec<Stream>,
    /// Keepalives, in the order of their answers.
    pub keep_alives: Vec<KeepAlive>,
    /// The observer's part.
    pub log: Log,
    /// The bounds of clock errors.
    pub clocks: ClockBounds,
}
