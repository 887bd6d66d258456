//! The history of a run, as seen by the clients and by an observer of all members' logs.
//!
//! *Invariants.* 1. The clients' records contain only what a real client could know, plus the
//! request ID that links a call to the log. 2. All times are true simulation times, not those of a
//! member's clock.
//!
//! *Absent.* Any check: see `checkers`.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{LeaseId, LogIndex, MemberId, Moment, RequestId, Revision, Term};
use node::requests::plan::Request;
use proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, InternalRaftRequest, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest, RangeRequest, TxnRequest, WatchCreateRequest, WatchResponse,
};
use proto::raftpb::Entry;
use store::{ApplyError, Response};

use crate::checkers::access::Access;
use crate::checkers::locks::Hold;

/// The id of a client of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u32);

/// A call of a client.
#[derive(Debug, Clone, PartialEq)]
pub enum Call {
    /// A range request, either linearizable or serializable.
    Range(RangeRequest),
    /// A put request.
    Put(PutRequest),
    /// A delete request.
    DeleteRange(DeleteRangeRequest),
    /// A transaction; one that only reads does not go through the log.
    Txn(TxnRequest),
    /// A compaction request.
    Compact(CompactionRequest),
    /// A lease grant.
    LeaseGrant(LeaseGrantRequest),
    /// A lease revocation.
    LeaseRevoke(LeaseRevokeRequest),
}

impl Call {
    /// The request of the call.
    pub fn request(&self) -> &dyn Request {
        match self {
            Self::Range(request) => request,
            Self::Put(request) => request,
            Self::DeleteRange(request) => request,
            Self::Txn(request) => request,
            Self::Compact(request) => request,
            Self::LeaseGrant(request) => request,
            Self::LeaseRevoke(request) => request,
        }
    }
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
    /// The call succeeded. Only the revision is set in the response headers.
    Answered(Response),
    /// The call was applied and failed, without an effect.
    Failed(ApplyError),
    /// The response proves that the call has no effect, now or later.
    Refused,
    /// There was no answer, or the client gave up: the call may have an effect, even later.
    Unknown,
}

/// One call of one client. A client has one call in flight at a time.
#[derive(Debug, Clone)]
pub struct Operation {
    /// The client that sent the call.
    pub client: ClientId,
    /// The member that received the call.
    pub member: MemberId,
    /// When the call was sent.
    pub invoked: Moment,
    /// When the client learned the outcome or gave up.
    pub returned: Moment,
    /// The request.
    pub call: Call,
    /// The outcome that the client saw.
    pub outcome: Outcome,
    /// The request ID in the log; `None` if the call does not go through the log.
    pub request: Option<RequestId>,
}

/// One watcher, from its creation until it, its stream or its member ended. A resumed watch is a
/// new stream.
#[derive(Debug, Clone)]
pub struct Stream {
    /// The watching client.
    pub client: ClientId,
    /// The member that served the stream.
    pub member: MemberId,
    /// The request that created the watcher.
    pub create: WatchCreateRequest,
    /// Whether this stream resumes the same client's previous stream. If so, it starts one revision
    /// after that stream's last, and there must be no gap between them.
    pub resumes: bool,
    /// The responses with their arrival times. Each fragment is a separate response.
    pub responses: Vec<(Moment, WatchResponse)>,
    /// The revision up to which all events must have arrived. It is set if the stream was open at
    /// the end of a run, after a period without faults.
    pub complete_to: Option<Revision>,
    /// When the client asked to cancel the watcher.
    pub cancel_sent: Option<Moment>,
    /// Whether an earlier progress request on the same stream was open when the watcher began.
    pub follows_request: bool,
}

impl Stream {
    /// A new watcher that has had no response.
    pub fn new(client: ClientId, member: MemberId, create: WatchCreateRequest) -> Self {
        let (responses, complete_to, cancel_sent) = (Vec::new(), None, None);
        let (resumes, follows_request) = (false, false);
        Self {
            client,
            member,
            create,
            resumes,
            responses,
            complete_to,
            cancel_sent,
            follows_request,
        }
    }
}

/// One answered keepalive or TTL query.
#[derive(Debug, Clone, Copy)]
pub struct KeepAlive {
    /// The client that sent the keepalive.
    pub client: ClientId,
    /// The member whose lessor answered.
    pub answered_by: MemberId,
    /// The lease that was renewed.
    pub lease: LeaseId,
    /// When the keepalive was sent.
    pub invoked: Moment,
    /// When the response arrived.
    pub returned: Moment,
    /// The TTL in the response, in seconds; 0 if the lease was not found.
    pub ttl: i64,
    /// Whether the client only asked for the TTL. `ttl` is then the granted TTL.
    pub is_query: bool,
}

/// The replicated log, as recorded by the observer of all members.
#[derive(Debug, Clone, Default)]
pub struct Log {
    /// Every entry that any member has applied: all apply the same.
    pub entries: BTreeMap<LogIndex, Entry>,
    /// The outcome of every request that was applied: the same on all members. The ranges of a
    /// transaction are blank if no member has computed them for a caller.
    pub outcomes: BTreeMap<RequestId, Result<Response, ApplyError>>,
    /// When each member had applied an entry.
    pub applied: BTreeMap<(LogIndex, MemberId), Moment>,
}

/// A forward jump of a leader's monotonic clock.
#[derive(Debug, Clone, Copy)]
pub struct Jump {
    /// The true time of the jump.
    pub at: Moment,
    /// How far the clock jumped.
    pub ahead: Duration,
    /// The leader's term.
    pub term: Term,
    /// The end of the leader's log at that time.
    pub last: LogIndex,
}

/// The errors of the members' clocks.
#[derive(Debug, Clone, Default)]
pub struct ClockBounds {
    /// The maximum drift of a member's clock, in parts per million.
    pub drift_ppm: u64,
    /// How much too fast the clock of each term's leader runs, in parts per million.
    pub leader_gain_ppm: BTreeMap<Term, u64>,
    /// The jumps of the clocks of leaders that were timing leases.
    pub jumps: Vec<Jump>,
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
    /// What members have done for callers, as the observer saw it.
    pub accesses: Vec<Access>,
    /// The locks that clients got, in order.
    pub holds: Vec<Hold>,
    /// The replicated log and the outcomes of its requests.
    pub log: Log,
    /// The bounds of clock errors.
    pub clocks: ClockBounds,
}
