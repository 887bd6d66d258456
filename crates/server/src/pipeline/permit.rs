//! A permit proves that a request was admitted, and provides the methods to execute the request.
//!
//! *Invariants.*
//! 1. A response never comes from a state that is newer than the last check of the reader's
//!    permissions.
//! 2. A streaming or waiting call belongs to the user who started it. The token is checked once,
//!    and the user's permissions are checked again whenever users or roles change.
//! 3. A change that needs root or access to keys is never permitted just because this member lags.
//!    If applying its entry could overlook a missing permission, the member waits for a read index
//!    and checks again before it proposes.

use std::ops::Deref;
use std::sync::Arc;

use grpc::Status;
use node::requests::plan::{self, Entry, Refusal, Request, Standing, Way};
use node::requests::reclaim::alarm_request;
use node::requests::{Code, Rejected};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{InternalRaftRequest, RequestHeader};
use store::auth::need::Judge;
use store::auth::{Need, Readable};
use store::{ApplyError, Response};

use super::Pipeline;
use super::authorize::authorize;
use crate::api::Api;
use crate::auth::{AuthInfo, Caller};
use crate::top::access;

/// A type-erased request for the raft log. The code that waits for the result is then compiled once
/// instead of once per request type, which shortens the build.
pub(crate) trait Proposal: Request + Send {
    /// Builds the log entry from a copy of the request.
    fn entry(&self) -> InternalRaftRequest;

    /// Builds the log entry without copying the request.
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

/// Any change of members, whichever API it came through.
struct MemberChange;

impl Request for MemberChange {
    fn way(&self) -> Way {
        Way::Propose
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(Need::Root)
    }
}

/// Whether applying the entry of a request could overlook a missing permission. As in etcd,
/// applying notices a revoked token only when it checks a permission for keys, and it does not
/// check compactions and alarms at all.
fn is_decided_here(request: &dyn Request, has_user: bool) -> bool {
    let mut is_decided = false;
    let needs_no_keys = request.needs(&mut |need| {
        match need {
            Need::Keys(..) => return Err(ApplyError::PermissionDenied),
            Need::Root => is_decided = true,
            Need::Leased(..) => is_decided |= has_user,
            _ => {}
        }
        Ok(())
    });
    needs_no_keys.is_ok() && is_decided
}

/// How often a request is checked or proposed again because users or roles changed meanwhile.
const STALE_TRIES_MAX: usize = 8;

/// Access to the store and the member on behalf of an admitted caller.
#[derive(Clone)]
pub(crate) struct Permit {
    pub(super) pipeline: Pipeline,
    pub(super) caller: Caller,
    /// The authorized user, or `None` while authentication is disabled.
    pub(super) auth_info: Option<AuthInfo>,
    /// The count of user and role changes, read just before the permission check.
    pub(super) checked_at: u64,
}

impl Deref for Permit {
    type Target = Arc<Api>;

    fn deref(&self) -> &Arc<Api> {
        &self.pipeline.0
    }
}

impl Permit {
    /// A permit for a long call of `user`, who is anonymous if the name is empty.
    #[cfg(test)]
    pub(crate) fn of(api: &Arc<Api>, user: &str) -> Self {
        let origin = crate::auth::Origin::new(net::RemoteAddress::Unix, None);
        let user = AuthInfo { user: user.into(), revision: u64::MAX, ..AuthInfo::default() };
        let caller = Caller::new(origin, &http::HeaderMap::new()).admitted_as(&user);
        Self { pipeline: Pipeline::new(Arc::clone(api)), caller, auth_info: None, checked_at: 0 }
    }

    /// The caller's token, to be forwarded to the leader.
    pub(crate) fn token(&self) -> Option<&str> {
        self.caller.token()
    }

    /// Returns a permit for a streaming or waiting call. The permit stays bound to the same user
    /// after the token expires or becomes stale.
    pub(crate) fn for_long_call(&self) -> Self {
        let caller = match &self.auth_info {
            Some(auth_info) => self.caller.admitted_as(auth_info),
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

    /// Checks the caller's current permissions for a request, and returns the keys that the caller
    /// may read.
    pub(crate) async fn readable(&self, request: &dyn Request) -> Result<Readable, Rejected> {
        for _ in 0..STALE_TRIES_MAX {
            let auth_info = Box::pin(authorize(self, &self.caller, request)).await.result?;
            let Some(auth_info) = auth_info else { return Ok(Readable::ALL) };
            match self.store.auth().read(|auth| auth.readable(auth_info.identity())) {
                // Users or roles have just changed. A JWT would fail again.
                Err(ApplyError::AuthOldRevision) if !auth_info.is_signed => {}
                result => return Ok(result?),
            }
        }
        Err(Rejected::AuthOldRevision)
    }

    /// Checks the admitted request again if users or roles have changed since the admission.
    pub(crate) async fn recheck(&self, request: &dyn Request) -> Result<(), Rejected> {
        if self.is_current() { Ok(()) } else { self.authorize(request).await }
    }

    /// The count of user and role changes that the admission took into account.
    pub(crate) fn checked_at(&self) -> u64 {
        self.checked_at
    }

    /// Whether a permit for a long call has no user, because authentication was disabled.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.caller.admitted_user().is_none()
    }

    /// Whether the user of a long call may have lost permissions after this count of changes.
    pub(crate) fn has_changed_since(&self, changes: u64) -> bool {
        let user = self.caller.admitted_user().map_or("", |user| user);
        self.store.auth().read(|auth| auth.has_changed_for(user, changes))
    }

    /// Whether users and roles are unchanged since the admission.
    fn is_current(&self) -> bool {
        self.store.auth().changes() == self.checked_at
    }

    /// Waits until this member's state is recent enough for the admitted request, then rechecks
    /// permissions.
    pub(crate) async fn catch_up(&self, request: &dyn Request) -> Result<(), Rejected> {
        if request.way() == Way::ConfirmedView {
            self.read_index().await?;
        }
        self.recheck(request).await
    }

    /// Runs `work`, and fails if the caller loses permission for `request` before the work is done.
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

    /// Validates a request and checks the space quota.
    pub(super) fn plan(&self, request: &dyn Request) -> Result<Way, Refusal> {
        plan::plan(request, &Standing { store: &self.store, txn_ops_max: self.options.txn_ops_max })
    }

    /// Converts a refusal to the error for the client. Exceeding the quota also raises the
    /// `NOSPACE` alarm.
    pub(super) async fn refuse(&self, refusal: Refusal) -> Rejected {
        match refusal {
            Refusal::Because(reason) => reason,
            Refusal::NoSpace => {
                // The request is rejected even if raising the alarm fails.
                drop(self.propose(alarm_request(AlarmAction::Activate, self.member.id())).await);
                Rejected::NoSpace
            }
        }
    }

    /// Validates one step of the admitted request and checks the space quota for that step.
    pub(crate) async fn check_step(&self, request: &dyn Request) -> Result<(), Rejected> {
        match self.plan(request) {
            Ok(_) => Ok(()),
            Err(refusal) => Err(Box::pin(self.refuse(refusal)).await),
        }
    }

    /// Checks and proposes a write that is one step of the admitted request, such as creating a
    /// lock's key.
    pub(crate) async fn write_step<E: Entry>(&self, request: E) -> Result<E::Response, Status> {
        self.authorize(&request).await?;
        self.check_step(&request).await?;
        self.write(request).await
    }

    /// Proposes the admitted request, and waits for its response.
    pub(crate) async fn write<E: Entry>(&self, request: E) -> Result<E::Response, Status> {
        let response = self.execute(Box::new(request)).await?;
        self.answer::<E>(response)
    }

    /// Proposes a request of any type. [`Self::answer`] converts the result to the matching
    /// response type.
    pub(crate) async fn execute(&self, request: Box<dyn Proposal>) -> Result<Response, Rejected> {
        let is_guarded = self.limits.is_some() || self.store.auth().is_enabled();
        if is_guarded || self.top.is_active() || is_decided_here(&*request, false) {
            return Box::pin(self.propose_and_count(&*request)).await;
        }
        self.propose(request.into_entry()).await
    }

    async fn propose_and_count(&self, request: &dyn Proposal) -> Result<Response, Rejected> {
        let response = self.propose_within_limits(request).await?;
        if self.top.is_active() {
            self.record_traffic(&access::of_entry(&request.entry(), &response));
        }
        Ok(response)
    }

    async fn propose_within_limits(&self, request: &dyn Proposal) -> Result<Response, Rejected> {
        let Some(limits) = &self.limits else { return self.propose_as_user(request).await };
        let reservation = limits.reserve_space(self, request).await?;
        let result = self.propose_as_user(request).await;
        reservation.finish();
        result
    }

    /// Proposes with the caller's identity, so that permissions are checked again when the entry is
    /// applied.
    async fn propose_as_user(&self, request: &dyn Proposal) -> Result<Response, Rejected> {
        let mut admitted = self.auth_info.clone().filter(|_| self.is_current());
        let mut has_caught_up = false;
        for _ in 0..STALE_TRIES_MAX {
            let auth_info = match admitted.take() {
                None => authorize(self, &self.caller, request).await.result?,
                admitted => admitted,
            };
            if !has_caught_up && is_decided_here(request, auth_info.is_some()) {
                self.catch_up_for_proposal().await?;
                has_caught_up = true;
                continue;
            }
            let Some(auth_info) = auth_info else { return self.propose(request.entry()).await };
            let header = RequestHeader {
                username: auth_info.user.to_string(),
                auth_revision: auth_info.revision,
                ..RequestHeader::default()
            };
            let entry = InternalRaftRequest { header: Some(header), ..request.entry() };
            match self.propose(entry).await {
                // The entry had no effect, so retry. A JWT contains its auth revision and would
                // fail again.
                Err(Rejected::AuthOldRevision) if !auth_info.is_signed => {}
                result => return result,
            }
        }
        Err(Rejected::AuthOldRevision)
    }

    /// Catches up with the cluster, and checks that the caller may still change members. The entry
    /// of such a change names no user.
    pub(crate) async fn confirm_member_change(&self) -> Result<(), Rejected> {
        self.catch_up_for_proposal().await?;
        self.recheck(&MemberChange).await
    }

    /// Waits for a read index. A timeout gives the error of a proposal that has found no leader,
    /// which tells the client that it is safe to retry.
    async fn catch_up_for_proposal(&self) -> Result<(), Rejected> {
        match self.bounded_read_index().await {
            Err(Rejected::Timeout) => Err(Rejected::DeadlineExceeded),
            result => result,
        }
    }

    /// Extracts the response for a request of type `E`, and fills in its header.
    pub(crate) fn answer<E: Entry>(&self, response: Response) -> Result<E::Response, Status> {
        let kind = response.kind();
        let Some(mut own) = E::answer(response) else {
            // The store returned the wrong response type, which is a bug.
            let text = format!("internal error: unexpected response type {kind}");
            return Err(Status::new(Code::Internal, text));
        };
        self.fill(E::header(&mut own));
        Ok(own)
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::tests::{enable_auth, put, while_roles_change, with_member};

    #[tokio::test]
    async fn a_write_fails_only_while_roles_keep_changing() {
        with_member(<_>::default(), async |api| {
            enable_auth(api).await;
            let permit = Permit::of(api, "root");
            let ended = while_roles_change(api, permit.write(put("a"))).await;
            assert_eq!(ended, (Err(Rejected::AuthOldRevision.into()), STALE_TRIES_MAX));
            permit.write(put("a")).await.unwrap();
        })
        .await;
    }
}
