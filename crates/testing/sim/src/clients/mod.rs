//! The simulated clients: callers that read and write, watchers, keepers that renew leases, and
//! lockers.
//!
//! ```text
//!  act ─► (travels) ─► arrive ─► requests::check ─► node ─► done ─► (travels) ─► answer ─► act
//!                                     └────► view ────────────────────┘
//! ```
//!
//! *Invariants.* 1. As in a server, `node::requests` defines the semantics of requests; this module
//! has only the server's steps around it. 2. A client has one call in flight at a time. 3. A client
//! assumes that a call had no effect only if the response proves it.

pub(crate) mod admin;
mod calls;
mod chores;
pub(crate) mod credentials;
mod deferred;
mod keepalive;
mod locks;
mod serve;
mod shared_stream;
pub(crate) mod steps;
mod tree;
mod watch;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use base::{MemberId, Moment, RequestId, Rng};
use node::{Input, Ticket};
use prost::Message as _;
use proto::etcdserverpb::{InternalRaftRequest, RequestHeader};
use proto::raftpb::ConfChange;

use crate::checkers::access::Credentials;
use crate::checkers::rights::Who;
use crate::history::{ClientId, Outcome};
use crate::member::Member;
use crate::plan::Plan;
use admin::Admin;
use keepalive::{Keeper, Renewal};
use tree::TreeClient;
use watch::Watcher;
use workload::Workload;

/// The maximum network delay between a client and a member.
const CLIENT_DELAY_MAX: Duration = Duration::from_micros(800);

/// The id of a call: its position in the history.
pub(crate) type OperationId = usize;

/// The events of clients.
#[derive(Debug)]
pub(crate) enum Event {
    /// A caller or keeper sends its next call.
    Act(ClientId),
    /// A call reaches its member.
    Arrive(OperationId),
    /// The response to a call reaches the client.
    Answer(OperationId, Box<Outcome>),
    /// A call times out.
    GiveUp(OperationId),
    /// A watcher reads its stream.
    Poll(usize),
    /// A renewal reaches a member.
    Renew(Box<Renewal>),
    /// The response to a renewal reaches the keeper.
    Renewed(Box<Renewal>, i64),
    /// A member sends the deferred rows of a response.
    SendRows(MemberId, RequestId),
    /// The members run their background tasks.
    Chores,
    /// The client with several watchers takes a step.
    SharedStream,
    /// A locker or one of its `Lock` calls takes a step.
    Lock(ClientId),
}

/// A client that reads and writes.
#[derive(Debug)]
struct Caller {
    /// The member to which the caller is connected.
    member: Option<MemberId>,
    busy: Option<OperationId>,
    timeout: Duration,
}

/// Identifies the proposal or ticket whose completion a client waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Waits {
    Request(RequestId),
    Ticket(Ticket),
}

/// A call or renewal that waits for a member.
#[derive(Debug)]
enum Waiter {
    /// A call that was proposed.
    Call(OperationId),
    /// A call that waits for a read index.
    Serving(Box<serve::Serving>),
    Login(ClientId),
    Renewal(Box<Renewal>),
    /// A call that was applied, and whose rows have yet to be sent.
    Deferred(OperationId, deferred::Deferred),
    Chore(chores::Chore),
}

/// The state of all simulated clients.
pub(crate) struct Clients {
    callers: BTreeMap<ClientId, Caller>,
    watchers: Vec<Watcher>,
    keepers: BTreeMap<ClientId, Keeper>,
    shared_stream: Option<shared_stream::SharedStream>,
    pub(crate) lockers: locks::Lockers,
    chores: chores::Chores,
    workload: Workload,
    /// The credentials of the clients that do not use a certificate.
    pub(crate) credentials: BTreeMap<ClientId, Credentials>,
    /// When a member last recognized each simple token.
    pub(crate) token_uses: BTreeMap<String, Moment>,
    /// The number of calls that remain to be sent.
    pub(crate) calls_left: u64,
    /// Whether the run is ending: keepers stop renewing, and no more responses are lost.
    pub(crate) is_over: bool,
    /// The newest revision that a client has seen.
    newest: i64,
    waiting: BTreeMap<(MemberId, Waits), Waiter>,
    think: Duration,
    /// The number of renewals that scenarios have sent. Each has its own client ID.
    renewals: u32,
    /// The client that changes users and roles, if the run uses auth.
    admin: Option<Admin>,
    /// The client that changes v2 keys, if the run uses the v2 API.
    tree_client: Option<TreeClient>,
    /// The membership changes that are pending, and whether each concerns a learner.
    pub(crate) changes: BTreeMap<(MemberId, RequestId), (ConfChange, bool)>,
}

impl Clients {
    pub(crate) fn new(plan: &Plan, rng: &mut Rng) -> Self {
        let load = plan.load;
        let caller = |rng: &mut Rng| {
            let millis = *rng.pick(&[700, 3_000, 7_000]);
            Caller { member: None, busy: None, timeout: Duration::from_millis(millis) }
        };
        let callers = (0..load.clients).map(|at| (ClientId(at), caller(rng))).collect();
        let first = load.clients;
        let keepers =
            (0..load.keepers).map(|at| (ClientId(first + at), Keeper::default())).collect();
        let first = first + load.keepers;
        let watchers = (0..load.watchers).map(|at| Watcher::new(ClientId(first + at), rng));
        Self {
            callers,
            watchers: watchers.collect(),
            keepers,
            shared_stream: None,
            lockers: locks::Lockers::new(plan.cases.lockers),
            chores: chores::Chores::default(),
            workload: Workload::new(load.keys, plan.cases),
            credentials: BTreeMap::new(),
            token_uses: BTreeMap::new(),
            calls_left: load.calls,
            is_over: false,
            newest: 0,
            waiting: BTreeMap::new(),
            think: load.think,
            renewals: 0,
            admin: load.has_users.then(|| Admin::new(plan.seed, load.keys)),
            tree_client: load.has_tree.then(|| TreeClient::new(plan.seed)),
            changes: BTreeMap::new(),
        }
    }

    /// Whether all calls have been sent and have finished.
    pub(crate) fn is_idle(&self) -> bool {
        self.calls_left == 0 && self.callers.values().all(|caller| caller.busy.is_none())
    }
}

/// Proposes a request to the node. Returns its id.
pub(crate) fn propose(
    member: &mut Member,
    mut request: InternalRaftRequest,
    who: Who,
) -> RequestId {
    let id = member.ids.next();
    let Who { user: username, revision: auth_revision } = who;
    let author = request.header.take().unwrap_or(RequestHeader { id: 0, username, auth_revision });
    request.header = Some(RequestHeader { id: id.get(), ..author });
    member.shared().prepare_request(&mut request);
    let data = request.encode_to_vec().into();
    member.inbox.push_back(Input::Propose { id, data });
    id
}
