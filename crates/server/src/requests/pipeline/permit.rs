//! A permit proves that a request was admitted, and is a handler's only way to the member's state.
//!
//! *Invariants.* Each method that lends that state checks the caller: `read` and `view` afterwards,
//! `act` before, and `stream` throughout. `request` is the admitted request, or a step of a long
//! call.

use std::pin::pin;
use std::sync::Arc;

use grpc::Status;
use node::requests::Rejected;
use node::requests::authorization::{Decision, Grant, Principal, Purpose, Waited};
use node::requests::plan::{Request, Way};
use peer::BoxFuture;
use store::auth::Readable;

use super::Pipeline;
use crate::access::auth::Caller;
use crate::features::top::access::Access;
use crate::features::top::{Client, Scope};
use crate::requests::api::Api;

/// Checks that a v2 user still has the permission for an admitted request.
pub(crate) type V2Check = Arc<dyn Fn(&Api) -> bool + Send + Sync>;

type Decided = Result<Grant, Rejected>;

/// What a decision must wait for.
pub(super) enum Wait {
    ReadIndex,
    Peers,
}

/// Access to the store and the member on behalf of an admitted caller.
#[derive(Clone)]
pub(crate) struct Permit {
    pub(crate) pipeline: Pipeline,
    pub(crate) caller: Caller,
    pub(super) method: grpc::method::Method,
    pub(super) grant: Grant,
    pub(super) v2_check: Option<V2Check>,
}

impl Permit {
    /// Returns a permit for a streaming or waiting call, which outlives its token.
    pub(crate) fn for_long_call(&self) -> Self {
        Self { grant: self.grant.for_long_call(), ..self.clone() }
    }

    /// Returns a permit with which a call that has ended can undo its own write.
    pub(crate) fn for_cleanup(&self) -> Self {
        Self { grant: self.grant.for_cleanup(), ..self.clone() }
    }

    /// Reads from a state that is as new as the request's plan requires.
    pub(crate) async fn read<'a, T, E: From<Rejected>, F: Future<Output = Result<T, E>>>(
        &'a self,
        request: &dyn Request,
        read: impl FnOnce(&'a Arc<Api>) -> F,
    ) -> Result<T, E> {
        if request.way() == Way::ConfirmedView {
            self.pipeline.0.read_index().await?;
        }
        let result = read(&self.pipeline.0).await;
        if !self.holds(request, Purpose::Serve) {
            self.authorize(request, Purpose::Serve).await?;
        }
        result
    }

    /// Like [`Self::read`], for a read that does not wait.
    pub(crate) async fn view<T>(
        &self,
        request: &dyn Request,
        read: impl FnOnce(&Api) -> T,
    ) -> Result<T, Rejected> {
        self.read(request, |api| std::future::ready(Ok(read(api)))).await
    }

    /// Makes a change for which no log entry names the user.
    pub(crate) async fn act<'a, T, E: From<Rejected>, F: Future<Output = Result<T, E>>>(
        &'a self,
        request: &dyn Request,
        change: impl FnOnce(&'a Arc<Api>) -> F,
    ) -> Result<T, E> {
        if !self.holds(request, Purpose::Change) {
            self.authorize(request, Purpose::Change).await?;
        }
        change(&self.pipeline.0).await
    }

    /// Runs work that waits or sends data. It pauses for a check whenever users or roles change.
    pub(crate) async fn stream<'a, T, F: Future<Output = Result<T, Status>>>(
        &'a self,
        request: &dyn Request,
        work: impl FnOnce(&'a Arc<Api>) -> F,
    ) -> Result<T, Status> {
        let (mut rights, mut work) = (self.pipeline.0.rights.clone(), pin!(work(&self.pipeline.0)));
        let mut permit = self.clone();
        loop {
            let result = tokio::select! {
                biased;
                Ok(()) = rights.changed() => None,
                result = &mut work => Some(result?),
            };
            let grant = permit.authorize(request, Purpose::Serve).await?;
            // A call from before `auth enable` gets its user here.
            if permit.user_name().is_empty() {
                permit.grant = grant.for_long_call();
            }
            if let Some(result) = result {
                return Ok(result);
            }
        }
    }

    /// Checks a request that filters keys, and returns the keys that the caller may read now.
    pub(crate) async fn readable(&self, request: &dyn Request) -> Result<Readable, Rejected> {
        let principal = self.authorize(request, Purpose::Serve).await?.principal;
        let auth = self.pipeline.0.store.auth();
        auth.read(|auth| Ok(auth.readable(principal.identity(auth, request)?)?))
    }

    pub(super) fn holds(&self, request: &dyn Request, purpose: Purpose) -> bool {
        self.v2_check.is_none() && self.grant.holds(&self.pipeline.0.store, request, purpose)
    }

    /// Checks a request. The future is boxed, so that those of frequent calls stay small.
    pub(super) fn authorize<'a>(
        &'a self,
        request: &'a dyn Request,
        purpose: Purpose,
    ) -> BoxFuture<'a, Decided> {
        Box::pin(async move { self.authorize_with(request, purpose, &mut Waited::default()).await })
    }

    /// Asks for a decision, and catches up with the cluster if the decision requires that.
    pub(super) async fn authorize_with(
        &self,
        request: &dyn Request,
        purpose: Purpose,
        waited: &mut Waited,
    ) -> Decided {
        let api = &self.pipeline.0;
        loop {
            match self.decide(request, purpose, waited) {
                Ok(result) => return result,
                Err(Wait::Peers) => {
                    api.auth.ask_peers(&self.caller).await;
                    waited.has_asked_peers = true;
                }
                Err(Wait::ReadIndex) => {
                    let result = api.bounded_read_index().await.map_err(|error| match error {
                        // The error of a proposal without a leader, which is safe to retry.
                        Rejected::Timeout if request.way() == Way::Propose => {
                            Rejected::DeadlineExceeded
                        }
                        error => error,
                    });
                    waited.read_index = Some(result);
                }
            }
        }
    }

    /// Decides without waiting, or says what to wait for.
    pub(super) fn decide(
        &self,
        request: &dyn Request,
        purpose: Purpose,
        waited: &Waited,
    ) -> Result<Decided, Wait> {
        let api = &self.pipeline.0;
        if self.v2_check.as_ref().is_some_and(|permits| !permits(api)) {
            return Ok(Err(Rejected::V2PermissionDenied));
        }
        match waited.decide(&api.store, || self.principal(), request, purpose) {
            Decision::Allow(grant) => Ok(Ok(grant)),
            Decision::CatchUp => Err(Wait::ReadIndex),
            Decision::AskPeers => Err(Wait::Peers),
            Decision::Deny(reason, need) => {
                let (user, now) = (self.presented_user(), api.clock.unix_ms() / 1_000);
                api.auth.log_denial(&self.caller, self.method, &user, &reason, need.as_ref(), now);
                Ok(Err(reason))
            }
        }
    }

    /// The principal of the admission. Without one, the credentials have not been verified yet.
    fn principal(&self) -> Principal {
        match &self.grant.principal {
            Principal::Anonymous => self.pipeline.0.auth.verify(&self.pipeline.0, &self.caller),
            admitted => admitted.clone(),
        }
    }

    /// The user that the caller's valid credentials name, for the logs and the limits.
    pub(super) fn presented_user(&self) -> Arc<str> {
        let auth = self.pipeline.0.store.auth();
        let principal = auth.is_enabled().then(|| self.principal());
        // The signature of an outdated JWT still proves who has sent it.
        let valid = principal.filter(|it| {
            matches!(it, Principal::Signed(..)) || !auth.read(|auth| it.has_ended(auth))
        });
        valid.and_then(|it| it.user().cloned()).unwrap_or_default()
    }
}

/// What `top` needs: who sent a request, and what a viewer may see.
impl Permit {
    /// The sender of the request, as authorization identified it.
    pub(super) fn client(&self) -> Client<'_> {
        Client { user: self.grant.principal.user().map(|user| &**user), caller: &self.caller }
    }

    /// Counts the caller's traffic. Call this only if `top` is active.
    pub(crate) fn record_traffic(&self, accesses: &[Access<'_>]) {
        self.pipeline.0.top.record(self.client(), accesses);
    }

    /// The caller's user name. Empty while authentication is disabled.
    pub(crate) fn user_name(&self) -> &str {
        self.client().user.unwrap_or_default()
    }

    /// The traffic that the user of a long call may see now.
    pub(crate) async fn traffic_scope(&self, request: &dyn Request) -> Result<Scope, Rejected> {
        let readable = self.readable(request).await?;
        Ok(match readable.is_all() {
            true => Scope::Root,
            false => Scope::User(self.user_name().into(), readable),
        })
    }
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::{
        AuthDisableRequest, AuthEnableRequest, AuthRoleGetRequest, AuthUserGetRequest,
        SnapshotRequest,
    };

    use super::*;
    use crate::access::auth::CallOrigin;
    use crate::tests::{apply, enable_auth, poll_once, put, with_member};

    impl Permit {
        /// A permit for a long call of `user`, who is anonymous if the name is empty.
        pub(crate) fn of(api: &Arc<Api>, user: &str) -> Self {
            let origin = CallOrigin::new(net::RemoteAddress::Unix, None);
            let (caller, mut grant) = (Caller::new(origin, &<_>::default()), Grant::default());
            if !user.is_empty() {
                grant.principal = Principal::named(&api.store, user.into());
            }
            Self {
                pipeline: Pipeline::new(Arc::clone(api)),
                caller,
                method: grpc::method::Method::Range,
                grant,
                v2_check: None,
            }
        }
    }

    #[tokio::test]
    async fn users_and_roles_are_not_shown_if_the_permission_ends_before_they_are_read() {
        with_member(<_>::default(), async |api| {
            enable_auth(api).await;
            let (user, role) = (AuthUserGetRequest::default(), AuthRoleGetRequest::default());
            for request in [&user as &dyn Request, &role] {
                apply(api, AuthDisableRequest {}).await;
                let grant = Grant::while_disabled(&api.store).unwrap();
                let permit = Permit { grant, ..Permit::of(api, "") };
                let read = permit.read(request, |api| async move {
                    apply(api, AuthEnableRequest {}).await;
                    Ok(api.store.auth().read(store::auth::Auth::users))
                });
                assert_eq!(read.await, Err(Rejected::UserEmpty));
            }
        })
        .await;
    }

    #[tokio::test]
    async fn a_refusal_names_the_user_of_an_old_jwt_and_spares_a_token_that_may_be_valid() {
        with_member(<_>::default(), async |api| {
            enable_auth(api).await;
            let mut permit = Permit::of(api, "");
            permit.grant.principal = Principal::Signed("root".into(), 1);
            assert_eq!(&*permit.presented_user(), "root");
            permit.grant.principal = Principal::Unapplied;
            let refusal = |read_index| {
                let waited = Waited { read_index: Some(read_index), has_asked_peers: false };
                permit.decide(&SnapshotRequest {}, Purpose::Serve, &waited).ok()?.err()
            };
            assert_eq!(refusal(Err(Rejected::Timeout)), Some(Rejected::Timeout));
            assert_eq!(refusal(Ok(())), Some(Rejected::InvalidAuthToken));
        })
        .await;
    }

    #[tokio::test]
    async fn a_stream_sends_nothing_after_its_permission_has_ended() {
        with_member(<_>::default(), async |api| {
            let (permit, (resume, paused)) = (Permit::of(api, ""), tokio::sync::oneshot::channel());
            let mut stream = pin!(permit.stream(&SnapshotRequest {}, |_| async {
                assert!(paused.await.is_err(), "the stream has continued");
                Ok(())
            }));
            assert!(poll_once(stream.as_mut()).is_pending());
            enable_auth(api).await;
            apply(api, put("secret")).await;
            resume.send(()).unwrap();
            assert_eq!(stream.await, Err(Rejected::UserEmpty.into()));
        })
        .await;
    }
}
