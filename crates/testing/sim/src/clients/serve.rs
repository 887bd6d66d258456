//! Serves the calls of simulated clients.
//!
//! *Contract.* Mirrors the steps that `server::requests::pipeline` takes around `node::requests`.

use base::MemberId;
use node::requests::Rejected;
use node::requests::authorization::{Decision, Grant, Purpose, Waited};
use node::requests::plan::{self, Metadata, Rejection, Standing, Way};
use node::requests::reclaim::alarm_request;
use node::{Input, Ticket};
use prost::Message as _;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use proto::mvccpb::KeyValue;
use store::auth::TokenDigest;
use store::{ApplyError, Counts, ReadError, Response, Shared, read_txn_message};

use super::credentials::auth_version;
use super::workload::TXN_OPS_MAX;
use super::{OperationId, Waiter, Waits, propose};
use crate::checkers::access::{Access, AuthVersion, Credentials};
use crate::checkers::rights::{Named, Who};
use crate::coverage::Mark;
use crate::history::{Call, Operation, Outcome};
use crate::world::{Failure, World};

/// A call that its member has neither answered nor proposed.
#[derive(Debug)]
pub(super) struct Serving {
    pub(super) operation: OperationId,
    credentials: Credentials,
    grant: Option<Grant>,
    waited: Waited,
    /// For the checker: the newest users and roles of any member when the call arrived.
    newest: AuthVersion,
}

impl World {
    /// Begins to serve a call that has reached a running member.
    pub(super) fn serve(&mut self, operation: OperationId) -> Result<(), Failure> {
        let Operation { client, member: id, call, .. } = self.history.operations[operation].clone();
        let credentials = self.credentials(client, id);
        let (newest, is_replica) = (self.newest_auth(), self.is_replica(id));
        let Some(member) = self.member(id) else { return Ok(()) };
        let (request, status, store) = (call.request(), member.status(), member.shared());
        let metadata = Metadata::default();
        let is_learner = status.is_learner && !is_replica;
        let admitted = plan::admit(request.is_for_learners(), &metadata, is_learner, || true);
        let standing = Standing { store: &store, max_txn_ops: TXN_OPS_MAX };
        let way = admitted.map_err(Rejection::from).and_then(|()| plan::plan(request, &standing));
        if way.as_ref().is_err_and(|refusal| refusal.raises_alarm(status.is_learner)) {
            propose(member, alarm_request(AlarmAction::Activate, id), Who::default());
        }
        if way.is_err() {
            self.answer(operation, Outcome::Refused);
            return Ok(());
        }
        self.coverage.add_if(is_replica && way == Ok(Way::ConfirmedView), Mark::ReadAtReplica);
        self.coverage.add_if(is_replica && way == Ok(Way::Propose), Mark::WriteAtReplica);
        // While this is the only member, its view contains every acknowledged write.
        let read_index = status.is_alone.then_some(Ok(()));
        self.coverage.add_if(status.is_alone && way == Ok(Way::ConfirmedView), Mark::ReadAlone);
        let waited = Waited { read_index, has_asked_peers: false };
        self.continue_call(id, Serving { operation, credentials, grant: None, waited, newest })
    }

    /// Continues the call that has waited for a read index.
    pub(crate) fn client_ready(
        &mut self,
        id: MemberId,
        ticket: Ticket,
        is_ready: bool,
    ) -> Result<(), Failure> {
        let waiter = self.clients.waiting.remove(&(id, Waits::Ticket(ticket)));
        let mut serving = match waiter {
            Some(Waiter::Serving(serving)) => serving,
            Some(Waiter::Chore(chore)) => return self.chore_ready(id, chore, is_ready),
            _ => return Ok(()),
        };
        serving.waited.read_index = Some(if is_ready { Ok(()) } else { Err(Rejected::Timeout) });
        let operation = serving.operation;
        self.continue_call(id, *serving)?;
        let is_proposed = self.history.operations[operation].request.is_some();
        if is_proposed { self.after(id) } else { Ok(()) }
    }

    /// Gets a decision if the call needs one, and then proposes, waits or responds.
    fn continue_call(&mut self, id: MemberId, mut serving: Serving) -> Result<(), Failure> {
        let operation = serving.operation;
        let call = self.history.operations[operation].call.clone();
        let Some(store) = self.member(id).map(|member| member.shared()) else { return Ok(()) };
        let (request, read_index) = (call.request(), serving.waited.read_index.as_ref());
        let purpose = if request.way() == Way::Propose { Purpose::Change } else { Purpose::Serve };
        let decision = match serving.grant.take() {
            Some(grant) if grant.holds(&store, request, purpose) => Decision::Allow(grant),
            _ => {
                let principal = self.principal(id, &serving.credentials)?;
                serving.waited.decide(&store, || principal, request, purpose)
            }
        };
        let Some(member) = self.member(id) else { return Ok(()) };
        match (decision, request.way(), read_index) {
            (Decision::CatchUp, ..) => self.catch_up_for(id, serving),
            (Decision::AskPeers, ..) => {
                self.ask_peers(id, serving.credentials.token().map(TokenDigest::of).as_slice());
                serving.waited.has_asked_peers = true;
                return self.continue_call(id, serving);
            }
            (Decision::Deny(..), ..) => {
                self.coverage.add(Mark::DeniedByAuth);
                self.answer(operation, Outcome::Refused);
            }
            (Decision::Allow(grant), Way::ConfirmedView, None) => {
                self.catch_up_for(id, Serving { grant: Some(grant), ..serving });
            }
            (_, Way::ConfirmedView, Some(Err(_))) => self.answer(operation, Outcome::Refused),
            (Decision::Allow(grant), Way::Propose, _) => {
                let header = grant.header().unwrap_or_default();
                let who = Who { user: header.username, revision: header.auth_revision };
                let request = propose(member, call.clone().into(), who);
                self.history.operations[operation].request = Some(request);
                self.clients.waiting.insert((id, Waits::Request(request)), Waiter::Call(operation));
                self.history.accesses.push(serving.into_access(&call, &store));
            }
            (Decision::Allow(_), ..) => {
                self.history.accesses.push(serving.into_access(&call, &store));
                let refuse = |line| self.unreadable(id, line).map(|()| Outcome::Refused);
                let outcome = read(&store, &call).or_else(refuse)?;
                self.answer(operation, outcome);
            }
        }
        Ok(())
    }

    fn catch_up_for(&mut self, id: MemberId, serving: Serving) {
        let Some(member) = self.member(id) else { return };
        let ticket = member.ticket();
        member.inbox.push_back(Input::ReadIndex { ticket });
        let waiter = Waiter::Serving(Box::new(serving));
        self.clients.waiting.insert((id, Waits::Ticket(ticket)), waiter);
    }
}

impl Serving {
    /// Describes the served call for the checker.
    fn into_access(self, call: &Call, store: &Shared) -> Access {
        let (mut named, own @ (_, has_user)) = (Named::default(), auth_version(store));
        named.call(call, std::iter::empty());
        let needs_root = matches!(call, Call::Compact(_));
        // Applying these entries would not notice a revoked token.
        let is_final = needs_root || has_user && matches!(call, Call::LeaseRevoke(_));
        let version = if is_final { own.max(self.newest) } else { own };
        Access { credentials: self.credentials, named, needs_root, version }
    }
}

/// Answers a read from the newest view.
fn read(shared: &Shared, call: &Call) -> Result<Outcome, String> {
    let view = shared.view();
    let refused = |error: ReadError| match error {
        ReadError::Compacted => Ok(Outcome::Failed(ApplyError::Compacted)),
        ReadError::FutureRevision => Ok(Outcome::Failed(ApplyError::FutureRevision)),
        other => Err(other.to_string()),
    };
    match call {
        Call::Range(range) => match range_of(&view, range) {
            Ok(response) => Ok(Outcome::Answered(Response::Range(response))),
            Err(error) => refused(error),
        },
        Call::Txn(txn) => match read_txn_message(&view, txn, &mut Counts::default()) {
            Ok(response) => Ok(Outcome::Answered(Response::Txn(response))),
            Err(store::TxnError::Refused(error)) => Ok(Outcome::Failed(error)),
            Err(store::TxnError::Read(error)) => refused(error),
        },
        _ => Err("a write reached the read path".to_owned()),
    }
}

pub(super) fn range_of(
    view: &store::View,
    range: &RangeRequest,
) -> Result<RangeResponse, ReadError> {
    let mut rows: Vec<Vec<u8>> = Vec::new();
    let summary = view.range(range, &mut |row| rows.push(row.to_vec()))?;
    let kvs = rows
        .iter()
        .map(|row| KeyValue::decode(&row[..]).expect("a row that a view shows is a KeyValue"));
    let header = ResponseHeader { revision: view.revision().get(), ..ResponseHeader::default() };
    Ok(RangeResponse {
        header: Some(header),
        kvs: kvs.collect(),
        more: summary.more,
        count: summary.count,
    })
}
