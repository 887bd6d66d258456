//! Executes what `node::requests::plan` decides: the one way from a request to its response.
//!
//! ```text
//!  request ─► plan ─┬─ refused ─► (alarm) ─► reason
//!                   ├─ log ──────► authorize ─► propose in the caller's name ─► its response
//!                   └─ view ─────► (confirm) ─► authorize ─► read ─► still allowed? ─► response
//! ```
//!
//! *Invariants.*
//! 1. No request is refused because this member lags: before a refusal it waits for the read index.
//! 2. No response is from a state that is newer than the last check of its reader's permissions.
//! 3. A call that streams or waits belongs to the user who began it. Its token is checked once, and
//!    that user's permissions again whenever users or roles change.

use grpc::Status;
use node::requests::plan::{self, Entry, Refusal, Request, Standing, Way};
use node::requests::reclaim::alarm_request;
use node::requests::{Code, Rejected};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{InternalRaftRequest, RequestHeader};
use store::auth::{Need, Right};
use store::{ApplyError, Response};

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

/// A needed permission as text, for the log.
fn describe(need: Need<'_>) -> String {
    match need {
        Need::Nothing => "nothing".to_owned(),
        Need::User => "a user".to_owned(),
        Need::Root => "role root".to_owned(),
        Need::Itself(name) => format!("to be {name}"),
        Need::Role(role) => format!("role {role}"),
        Need::Leased(right, lease) => format!("{} of the keys of lease {lease}", word(right)),
        Need::AllLeased => "read of the keys of all leases".to_owned(),
        Need::Keys(right, key, []) => format!("{} of {}", word(right), key.escape_ascii()),
        Need::Keys(right, key, end) => {
            format!("{} of [{}, {})", word(right), key.escape_ascii(), end.escape_ascii())
        }
    }
}

fn word(right: Right) -> &'static str {
    match right {
        Right::Read => "read",
        Right::Write => "write",
    }
}

impl Api {
    /// How a request is executed. A refusal for lack of space raises the alarm.
    pub(crate) async fn plan(&self, request: &dyn Request) -> Result<Way, Rejected> {
        let standing = Standing { store: &self.store, txn_ops_max: self.options.txn_ops_max };
        match plan::plan(request, &standing) {
            Ok(way) => {
                if let Some(limits) = &self.limits {
                    limits.check(&self.store, request)?;
                }
                Ok(way)
            }
            Err(Refusal::Because(reason)) => Err(reason),
            Err(Refusal::NoSpace) => {
                // This request is refused whether or not the alarm is raised.
                drop(Box::pin(self.raise_no_space()).await);
                Err(Rejected::NoSpace)
            }
        }
    }

    async fn raise_no_space(&self) -> Result<Response, Rejected> {
        self.propose(alarm_request(AlarmAction::Activate, self.member.id())).await
    }

    /// Proposes a request, if its caller may, and waits for its response.
    pub(crate) async fn write<E: Entry>(
        &self,
        caller: &Caller,
        request: E,
    ) -> Result<E::Response, Status> {
        let response = self.carry_out(caller, Box::new(request)).await?;
        self.answer::<E>(response)
    }

    /// The same for a request of any kind; `answer` makes the response of its kind from the result.
    pub(crate) async fn carry_out(
        &self,
        caller: &Caller,
        request: Box<dyn Proposal>,
    ) -> Result<Response, Rejected> {
        self.plan(&*request).await?;
        self.carry_out_planned(caller, request).await
    }

    /// The same for a request that was planned already.
    pub(crate) async fn carry_out_planned(
        &self,
        caller: &Caller,
        request: Box<dyn Proposal>,
    ) -> Result<Response, Rejected> {
        if self.store.auth().is_enabled() {
            return Box::pin(self.propose_as(caller, &*request)).await;
        }
        self.propose(request.into_entry()).await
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

    /// Proposes in the caller's name: permissions are checked again when it is applied.
    async fn propose_as(
        &self,
        caller: &Caller,
        request: &dyn Proposal,
    ) -> Result<Response, Rejected> {
        for _ in 0..STALE_TRIES_MAX {
            let auth_info = self.authorize(caller, request).await?;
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

    /// Finds the caller's user, and checks all permissions that the request needs.
    pub(crate) async fn authorize(
        &self,
        caller: &Caller,
        request: &dyn Request,
    ) -> Result<AuthInfo, Rejected> {
        if !self.store.auth().is_enabled() {
            return Ok(AuthInfo::default());
        }
        let auth_info = self.auth.identify(self, caller).await?;
        if self.judge(&auth_info, request).is_ok() {
            return Ok(auth_info);
        }
        // Permissions may have been granted that are not applied here yet. Without a read index
        // this member's state decides.
        let _newest = self.read_index().await;
        if !self.store.auth().is_enabled() {
            return Ok(AuthInfo::default());
        }
        let auth_info = self.auth.identify(self, caller).await?;
        match self.judge(&auth_info, request) {
            Ok(()) => Ok(auth_info),
            Err((error, need)) => {
                let reason = Rejected::from(error);
                self.auth.log_refusal(&auth_info, &need, &reason);
                Err(reason)
            }
        }
    }

    /// Authorizes a call that streams or waits. The returned caller remains the same user after
    /// the token has expired or become outdated.
    pub(crate) async fn authorize_long_call(
        &self,
        caller: &Caller,
        request: &dyn Request,
    ) -> Result<Caller, Rejected> {
        Ok(caller.admitted_as(self.authorize(caller, request).await?.user))
    }

    /// Runs `work`, and fails if the caller loses the permission for `request` before it is done.
    pub(crate) async fn while_permitted<T>(
        &self,
        caller: &Caller,
        request: &dyn Request,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut rights = self.rights.clone();
        let revoked = async {
            while rights.changed().await.is_ok() {
                if let Err(reason) = self.authorize(caller, request).await {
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
        Box::pin(self.authorize(caller, request)).await?;
        Ok(result)
    }

    fn judge(
        &self,
        auth_info: &AuthInfo,
        request: &dyn Request,
    ) -> Result<(), (ApplyError, String)> {
        let (lessor, mut refused) = (self.store.lessor(), String::new());
        let judged = self.store.auth().read(|auth| {
            plan::rights(request, &mut |need| {
                let judged = auth.judge(auth_info.identity(), need, lessor);
                judged.inspect_err(|_| refused = describe(need))
            })
        });
        judged.map_err(|error| (error, refused))
    }

    /// Whether a caller may send this request by this member's state: the common case, without a
    /// read index.
    fn may_now(&self, caller: &Caller, request: &dyn Request) -> bool {
        self.auth
            .known(self, caller)
            .is_some_and(|auth_info| self.judge(&auth_info, request).is_ok())
    }

    /// Admits a reader with permission for its request. It is checked again before the response is
    /// sent ([`Reader::check`]).
    pub(crate) async fn admit_reader(
        &self,
        caller: &Caller,
        request: &dyn Request,
    ) -> Result<Reader, Rejected> {
        let judged_at = self.store.auth().changes();
        if self.store.auth().is_enabled() && !self.may_now(caller, request) {
            Box::pin(self.authorize(caller, request)).await?;
        }
        Ok(Reader { judged_at })
    }
}

/// A read that was permitted when it was admitted.
#[must_use]
pub(crate) struct Reader {
    judged_at: u64,
}

impl Reader {
    /// Whether it is still permitted, now that the response is ready.
    pub(crate) async fn check(
        self,
        api: &Api,
        caller: &Caller,
        request: &dyn Request,
    ) -> Result<(), Rejected> {
        if api.store.auth().changes() != self.judged_at {
            Box::pin(api.authorize(caller, request)).await?;
        }
        Ok(())
    }
}
