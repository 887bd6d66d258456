//! The proof that a request was admitted, and the way to execute it.
//!
//! *Invariants.*
//! 1. No response is from a state that is newer than the last check of its reader's permissions.
//! 2. A call that streams or waits belongs to the user who began it. Its token is checked once, and
//!    that user's permissions again whenever users or roles change.

use std::ops::Deref;
use std::sync::Arc;

use grpc::Status;
use node::requests::plan::{self, Entry, Refusal, Request, Standing, Way};
use node::requests::reclaim::alarm_request;
use node::requests::{Code, Rejected};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{InternalRaftRequest, RequestHeader};
use store::Response;

use super::Pipeline;
use super::authorize::authorize;
use crate::api::Api;
use crate::auth::{AuthInfo, Caller};

/// A request for the log, of any kind: what waits for its result is compiled once and not once a
/// kind, which a first build would feel.
pub(crate) trait Proposal: Request + Send {
    /// What is proposed.
    fn entry(&self) -> InternalRaftRequest;

    /// The same without a copy.
    fn into_entry(self: Box<Self>) -> InternalRaftRequest;
}

impl<E: Entry> Proposal for E {
    fn entry(&self) -> InternalRaftRequest {
        self.clone().into_entry()
    }

    fn into_entry(self: Box<Self>) -> InternalRaftRequest {
        Entry::into_entry(*self)
    }
}

/// How often a request is proposed again because users or roles have changed on its way.
const STALE_TRIES_MAX: usize = 8;

/// Access to the store and the member on behalf of an admitted caller.
#[derive(Clone)]
pub(crate) struct Permit {
    pub(super) pipeline: Pipeline,
    pub(super) caller: Caller,
    /// The user that was authorized; `None` while authentication is disabled.
    pub(super) auth_info: Option<AuthInfo>,
    /// The number of changes of users and roles before that.
    pub(super) checked_at: u64,
}

impl Deref for Permit {
    type Target = Arc<Api>;

    fn deref(&self) -> &Arc<Api> {
        &self.pipeline.0
    }
}

impl Permit {
    /// The caller's token, to be forwarded to the leader.
    pub(crate) fn token(&self) -> Option<&str> {
        self.caller.token()
    }

    /// A permit for a call that streams or waits. It remains the same user's after the token has
    /// expired or become outdated.
    pub(crate) fn for_long_call(&self) -> Self {
        let caller = match &self.auth_info {
            Some(auth_info) => self.caller.admitted_as(&auth_info.user),
            None => self.caller.clone(),
        };
        Self {
            pipeline: self.pipeline.clone(),
            caller,
            auth_info: None,
            checked_at: self.checked_at,
        }
    }

    /// Checks the caller's current permissions for a request.
    pub(crate) async fn authorize(&self, request: &dyn Request) -> Result<(), Rejected> {
        Box::pin(authorize(self, &self.caller, request)).await.result.map(drop)
    }

    /// Checks the admitted request again if users or roles have changed since.
    pub(crate) async fn recheck(&self, request: &dyn Request) -> Result<(), Rejected> {
        if self.is_current() { Ok(()) } else { self.authorize(request).await }
    }

    /// Whether users and roles are unchanged since the admission.
    pub(crate) fn is_current(&self) -> bool {
        self.store.auth().changes() == self.checked_at
    }

    /// Waits until this member's state is new enough for the admitted request.
    pub(crate) async fn catch_up(&self, request: &dyn Request) -> Result<(), Rejected> {
        if request.way() == Way::ConfirmedView {
            self.read_index().await?;
        }
        self.recheck(request).await
    }

    /// Runs `work`, and fails if the caller loses the permission for `request` before it is done.
    pub(crate) async fn while_permitted<T>(
        &self,
        request: &dyn Request,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut rights = self.rights.clone();
        let revoked = async {
            while rights.changed().await.is_ok() {
                if let Err(reason) = self.authorize(request).await {
                    return Some(reason);
                }
            }
            None
        };
        let result = tokio::select! {
            biased;
            result = work => result?,
            Some(reason) = Box::pin(revoked) => return Err(reason.into()),
        };
        self.authorize(request).await?;
        Ok(result)
    }

    /// Checks the quota and the form of a request.
    pub(super) fn plan(&self, request: &dyn Request) -> Result<Way, Refusal> {
        plan::plan(request, &Standing { store: &self.store, txn_ops_max: self.options.txn_ops_max })
    }

    /// The reason of a refusal. A refusal for lack of space raises the alarm.
    pub(super) async fn refuse(&self, refusal: Refusal) -> Rejected {
        match refusal {
            Refusal::Because(reason) => reason,
            Refusal::NoSpace => {
                // This request is refused whether or not the alarm is raised.
                drop(self.propose(alarm_request(AlarmAction::Activate, self.member.id())).await);
                Rejected::NoSpace
            }
        }
    }

    /// Checks the quota and the form of a request that the admitted one consists of.
    pub(crate) async fn check_step(&self, request: &dyn Request) -> Result<(), Rejected> {
        match self.plan(request) {
            Ok(_) => Ok(()),
            Err(refusal) => Err(Box::pin(self.refuse(refusal)).await),
        }
    }

    /// Checks and proposes a write that the admitted request consists of, as a lock does.
    pub(crate) async fn write_step<E: Entry>(&self, request: E) -> Result<E::Response, Status> {
        self.authorize(&request).await?;
        self.check_step(&request).await?;
        self.write(request).await
    }

    /// Proposes the admitted request, and waits for its response.
    pub(crate) async fn write<E: Entry>(&self, request: E) -> Result<E::Response, Status> {
        let response = self.carry_out(Box::new(request)).await?;
        self.answer::<E>(response)
    }

    /// The same for a request of any kind; `answer` makes the response of its kind from the result.
    pub(crate) async fn carry_out(&self, request: Box<dyn Proposal>) -> Result<Response, Rejected> {
        if self.limits.is_some() || self.store.auth().is_enabled() {
            return Box::pin(self.propose_within_limits(&*request)).await;
        }
        self.propose(request.into_entry()).await
    }

    async fn propose_within_limits(&self, request: &dyn Proposal) -> Result<Response, Rejected> {
        let Some(limits) = &self.limits else { return self.propose_as_user(request).await };
        let reservation = limits.reserve_space(self, request).await?;
        let result = self.propose_as_user(request).await;
        reservation.finish();
        result
    }

    /// Proposes in the caller's name: permissions are checked again when it is applied.
    async fn propose_as_user(&self, request: &dyn Proposal) -> Result<Response, Rejected> {
        let mut admitted = self.auth_info.clone().filter(|_| self.is_current());
        for _ in 0..STALE_TRIES_MAX {
            let auth_info = match admitted.take() {
                None => authorize(self, &self.caller, request).await.result?,
                admitted => admitted,
            };
            let Some(auth_info) = auth_info else { return self.propose(request.entry()).await };
            let header = RequestHeader {
                username: auth_info.user.to_string(),
                auth_revision: auth_info.revision,
                ..RequestHeader::default()
            };
            let entry = InternalRaftRequest { header: Some(header), ..request.entry() };
            match self.propose(entry).await {
                // It had no effect, and the revision is not the caller's.
                Err(Rejected::AuthOldRevision) if !auth_info.is_signed => {}
                result => return result,
            }
        }
        Err(Rejected::AuthOldRevision)
    }

    /// The response to a request of this kind, with its header.
    pub(crate) fn answer<E: Entry>(&self, response: Response) -> Result<E::Response, Status> {
        let kind = response.kind();
        let Some(mut own) = E::answer(response) else {
            // The member and the store disagree.
            return Err(Status::new(Code::Internal, format!("answered with a {kind}")));
        };
        self.fill(E::header(&mut own));
        Ok(own)
    }
}
