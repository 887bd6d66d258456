//! Proposes the writes of an admitted caller, within the quota and the limits.

use std::sync::Arc;

use grpc::Status;
use node::requests::authorization::Purpose;
use node::requests::plan::{self, Entry, Rejection, Request, Standing, Way};
use node::requests::reclaim::alarm_request;
use node::requests::{Code, Rejected};
use proto::etcdserverpb::InternalRaftRequest;
use proto::etcdserverpb::alarm_request::AlarmAction;
use store::Response;

use super::Permit;
use crate::features::top::access;
use crate::requests::api::Api;

/// How often a request is proposed again because users or roles changed meanwhile.
const STALE_TRIES_MAX: usize = 8;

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

impl Permit {
    /// Checks and proposes one step of the admitted request, such as creating a lock's key.
    pub(crate) async fn write_step<E: Entry>(&self, request: E) -> Result<E::Response, Status> {
        let grant = self.authorize(&request, Purpose::Serve).await?;
        check_plan(&self.pipeline.0, &request).await?;
        Self { grant, ..self.clone() }.write(request).await
    }

    /// Proposes the admitted request, and waits for its response.
    pub(crate) async fn write<E: Entry>(&self, request: E) -> Result<E::Response, Status> {
        self.execute(Box::new(request), |api, response| answer::<E>(api, response)).await
    }

    /// Proposes the admitted request, and passes its result to `encode`.
    pub(crate) async fn execute<T>(
        &self,
        request: Box<dyn Proposal>,
        encode: impl FnOnce(&Arc<Api>, Response) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let api = &self.pipeline.0;
        let is_guarded =
            api.limits.is_some() || api.top.is_active() || api.store.auth().is_enabled();
        let response = match is_guarded || !request.tolerates_lag(false) {
            true => Box::pin(self.propose_and_count(&*request)).await,
            false => api.propose(request.into_entry()).await,
        };
        encode(api, response?)
    }

    async fn propose_and_count(&self, request: &dyn Proposal) -> Result<Response, Rejected> {
        let api = &self.pipeline.0;
        let response = if let Some(limits) = &api.limits {
            let reservation = limits.reserve_space(api, request).await?;
            let result = self.propose_as_user(request).await;
            reservation.finish();
            result?
        } else {
            self.propose_as_user(request).await?
        };
        if api.top.is_active() {
            self.record_traffic(&access::of_entry(&request.entry(), &response));
        }
        Ok(response)
    }

    async fn propose_as_user(&self, request: &dyn Proposal) -> Result<Response, Rejected> {
        for _ in 0..STALE_TRIES_MAX {
            let header = match self.holds(request, Purpose::Change) {
                true => self.grant.header(),
                false => self.authorize(request, Purpose::Change).await?.header(),
            };
            match self.pipeline.0.propose(InternalRaftRequest { header, ..request.entry() }).await {
                // A change of users or roles came first, so the entry had no effect.
                Err(Rejected::AuthOldRevision) => {}
                result => return result,
            }
        }
        Err(Rejected::AuthOldRevision)
    }
}

/// Validates a request and checks the space quota.
pub(super) fn plan(api: &Api, request: &dyn Request) -> Result<Way, Rejection> {
    plan::plan(request, &Standing { store: &api.store, max_txn_ops: api.options.max_txn_ops })
}

/// Like [`plan()`], but exceeding the quota of a voter also raises the `NOSPACE` alarm.
pub(crate) async fn check_plan(api: &Api, request: &dyn Request) -> Result<(), Rejected> {
    match plan(api, request) {
        Ok(_) => Ok(()),
        Err(Rejection::Because(reason)) => Err(reason),
        Err(refusal @ Rejection::NoSpace) => {
            if refusal.raises_alarm(api.member.is_learner()) {
                // The request is rejected even if raising the alarm fails.
                drop(api.propose(alarm_request(AlarmAction::Activate, api.member.id())).await);
            }
            Err(Rejected::NoSpace)
        }
    }
}

/// Extracts the response for a request of type `E`, and fills in its header.
pub(crate) fn answer<E: Entry>(api: &Api, response: Response) -> Result<E::Response, Status> {
    let kind = response.kind();
    let Some(mut own) = E::answer(response) else {
        // The store returned the wrong response type, which is a bug.
        let text = format!("internal error: unexpected response type {kind}");
        return Err(Status::new(Code::Internal, text));
    };
    api.fill(E::header(&mut own));
    Ok(own)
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
