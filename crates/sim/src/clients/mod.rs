//! The clients of the cluster: callers, watchers, keepers of leases.
//!
//! ```text
//!  act ─► (travels) ─► arrive ─► requests::check ─► node ─► done ─► (travels) ─► answer ─► act
//!                                     └────► view ────────────────────┘
//! ```
//!
//! *Invariants.* 1. The semantics of requests are those of `node::requests`, as in a server; here
//! are only the steps of a server around it. 2. A client has one call under way at a time. 3. A
//! client takes a call for one without effect only when the answer proves it.

mod admin;
mod calls;
mod keep;
pub(crate) mod steps;
mod tree;
mod watch;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use base::{MemberId, RequestId, Rng};
use node::{Input, Ticket};
use prost::Message as _;
use proto::etcdserverpb::{InternalRaftRequest, RequestHeader};
use proto::raftpb::ConfChange;
use store::auth::ROOT;

use crate::checkers::rights::Who;
use crate::history::{ClientId, Outcome};
use crate::member::Member;
use crate::plan::Plan;
use admin::Admin;
use keep::{Keeper, Renewal};
use tree::TreeClient;
use watch::Watcher;
use workload::Workload;

/// The longest way between a client and a member.
const WAY_MAX: Duration = Duration::from_micros(800);

/// The id of a call: its position in the history.
pub(crate) type OperationId = usize;

/// The events of clients.
#[derive(Debug)]
pub(crate) enum Event {
    /// A caller or keeper sends its next call.
    Act(ClientId),
    /// A call reaches its member.
    Arrive(OperationId),
    /// Its answer reaches the client.
    Answer(OperationId, Box<Outcome>),
    /// The client gives up.
    GiveUp(OperationId),
    /// A watcher reads its stream.
    Poll(usize),
    /// A renewal is at a member.
    Renew(Box<Renewal>),
    /// Its answer reaches the keeper.
    Renewed(Box<Renewal>, i64),
}

/// A client that reads and writes.
#[derive(Debug)]
struct Caller {
    /// Where it is connected.
    member: Option<MemberId>,
    busy: Option<OperationId>,
    timeout: Duration,
    /// The revision of users and roles at which it was authenticated; it uses that until it is
    /// refused.
    known_at: Option<u64>,
}

/// The purpose of a member's answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Waits {
    Request(RequestId),
    Ticket(Ticket),
}

/// The waiter for it.
#[derive(Debug)]
enum Waiter {
    Call(OperationId),
    Renewal(Box<Renewal>),
}

/// All clients.
pub(crate) struct Clients {
    callers: BTreeMap<ClientId, Caller>,
    watchers: Vec<Watcher>,
    keepers: BTreeMap<ClientId, Keeper>,
    workload: Workload,
    /// Calls that are still to be made.
    pub(crate) calls_left: u64,
    /// Keepers let their leases end.
    pub(crate) is_over: bool,
    /// The newest revision that a client has seen.
    newest: i64,
    waiting: BTreeMap<(MemberId, Waits), Waiter>,
    think: Duration,
    /// Renewals of scenarios: each is a client.
    renewals: u32,
    is_fast: bool,
    /// Changes users and roles, if the run has them.
    admin: Option<Admin>,
    /// Changes the tree of the v2 API, if the run has one.
    tree_client: Option<TreeClient>,
    /// Changes of the members that were proposed.
    pub(crate) changes: BTreeMap<(MemberId, RequestId), ConfChange>,
}

impl Clients {
    pub(crate) fn new(plan: &Plan, rng: &mut Rng) -> Self {
        let load = plan.load;
        let caller = |rng: &mut Rng| {
            let millis = *rng.pick(&[700, 3_000, 7_000]);
            Caller {
                member: None,
                busy: None,
                timeout: Duration::from_millis(millis),
                known_at: None,
            }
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
            workload: Workload::new(load.keys),
            calls_left: load.calls,
            is_over: false,
            newest: 0,
            waiting: BTreeMap::new(),
            think: load.think,
            renewals: 0,
            is_fast: rng.one_in(2),
            admin: load.has_users.then(|| Admin::new(plan.seed, load.keys)),
            tree_client: load.has_tree.then(|| TreeClient::new(plan.seed)),
            changes: BTreeMap::new(),
        }
    }

    /// The user of a client, and since when it is authenticated: every other caller has not all
    /// rights.
    fn name_of(&self, client: ClientId) -> (&'static str, Option<u64>) {
        match self.callers.get(&client) {
            Some(caller) if client.0 % 2 == 1 => (admin::ANN, caller.known_at),
            Some(caller) => (ROOT, caller.known_at),
            None => (ROOT, None),
        }
    }

    /// Whether no call has a waiting client, and none is to be made.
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
    request.header = Some(RequestHeader { id: id.get(), username, auth_revision });
    let data = request.encode_to_vec().into();
    member.inbox.push_back(Input::Propose { id, data });
    id
}
