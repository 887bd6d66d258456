//! Decides whether a principal may make a request. Servers and the simulator only carry out the
//! decision.
//!
//! *Invariants.* Data leaves a member, or a change is proposed, only after [`decide`] has accepted
//! its principal against users and roles that are at least as new as that data. A read index
//! precedes a denial that lag could explain, and a change that does not tolerate lag.

mod principal;

use std::sync::Arc;

use base::mutant::{Mutant, is_on};
use proto::etcdserverpb::RequestHeader;
use store::auth::{Identity, Need, ROOT};
use store::{ApplyError, Shared};

use super::Rejected;
use super::plan::{self, Request, Way};
pub use principal::Principal;

/// What the member will do if the request is allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Admit the request, or send data that has already been read.
    Serve,
    /// Make the request's change.
    Change,
}

/// The result of [`decide`].
#[derive(Debug)]
pub enum Decision {
    /// The request is allowed.
    Allow(Grant),
    /// The request fails. The missing permission, if there is one, is for the log.
    Deny(Rejected, Option<Missing>),
    /// Wait for a read index, verify the credentials again, and ask again.
    CatchUp,
    /// Ask the other members for the token, and ask again with [`Principal::after_asking`].
    AskPeers,
}

/// A permission that a caller lacks.
#[derive(Debug)]
pub struct Missing {
    /// The permission in words.
    pub text: String,
    /// Whether only the role root has it, so that it cannot be granted to another role.
    pub is_root_only: bool,
}

impl From<Need<'_>> for Missing {
    fn from(need: Need<'_>) -> Self {
        let is_root_only = matches!(need, Need::Root | Need::Role(ROOT));
        Self { text: need.to_string(), is_root_only }
    }
}

/// The record of an allowed request. The default allows nothing.
#[derive(Debug, Clone, Default)]
pub struct Grant {
    /// The caller, who is anonymous while authentication is off.
    pub principal: Principal,
    /// The auth revision at which the caller acts.
    revision: u64,
    /// The count of auth changes, read before the decision.
    changes: Option<u64>,
}

impl Grant {
    /// The grant for any request, if authentication is off. It takes no lock.
    #[inline]
    pub fn while_disabled(store: &Shared) -> Option<Self> {
        let changes = Some(store.auth().changes());
        (!store.auth().is_enabled()).then(|| Self { changes, ..Self::default() })
    }

    /// Whether the request that got this grant needs no new decision for `purpose`.
    #[inline]
    pub fn holds(&self, store: &Shared, request: &dyn Request, purpose: Purpose) -> bool {
        (self.changes == Some(store.auth().changes()) || is_on(Mutant::RespondWithoutRecheck))
            && (purpose == Purpose::Serve || self.tolerates_lag(request))
    }

    fn tolerates_lag(&self, request: &dyn Request) -> bool {
        match self.principal {
            Principal::Anonymous => {
                request.tolerates_lag(false) || is_on(Mutant::ProposeBeforeAuthEnable)
            }
            _ => request.tolerates_lag(true) || is_on(Mutant::ProposeForRevokedToken),
        }
    }

    /// Binds a streaming or waiting call to its user and password, because it outlives its token,
    /// as in etcd. Each step of that call needs a new decision.
    pub fn for_long_call(&self) -> Self {
        match self.principal {
            Principal::User(..) => self.bound(Principal::User),
            _ => self.bound(Principal::Running),
        }
    }

    /// Binds a call to its user alone, so that it can undo its own write after a new password.
    pub fn for_cleanup(&self) -> Self {
        self.bound(Principal::User)
    }

    fn bound(&self, principal: fn(Arc<str>, u64) -> Principal) -> Self {
        let user = self.principal.user().cloned();
        let principal = user.map(|user| principal(user, self.revision)).unwrap_or_default();
        Self { principal, revision: self.revision, changes: None }
    }

    /// The header of a log entry, by which applying checks the permissions again.
    pub fn header(&self) -> Option<RequestHeader> {
        let username = self.principal.user()?.to_string();
        Some(RequestHeader { id: 0, username, auth_revision: self.revision })
    }
}

/// The waits that have ended. Several decisions for one caller may share them.
#[derive(Debug, Default)]
pub struct Waited {
    /// The result of the wait after [`Decision::CatchUp`].
    pub read_index: Option<Result<(), Rejected>>,
    /// Whether the wait after [`Decision::AskPeers`] has ended.
    pub has_asked_peers: bool,
}

impl Waited {
    /// Decides after these waits. `verify` checks the caller's credentials, unless they do not
    /// matter because authentication is off.
    #[inline]
    pub fn decide(
        &self,
        store: &Shared,
        verify: impl FnOnce() -> Principal,
        request: &dyn Request,
        purpose: Purpose,
    ) -> Decision {
        let open = Grant::while_disabled(store);
        if let Some(grant) = open.filter(|grant| grant.holds(store, request, purpose)) {
            return Decision::Allow(grant);
        }
        let principal = if self.has_asked_peers { verify().after_asking() } else { verify() };
        decide(store, principal, request, purpose, self.read_index.as_ref())
    }
}

/// Decides about a request. `read_index` is the result of the wait after [`Decision::CatchUp`].
pub fn decide(
    store: &Shared,
    principal: Principal,
    request: &dyn Request,
    purpose: Purpose,
    read_index: Option<&Result<(), Rejected>>,
) -> Decision {
    let (changes, mut missing) = (Some(store.auth().changes()), None);
    let is_unapplied = matches!(principal, Principal::Unapplied);
    let is_unknown = matches!(principal, Principal::Unknown);
    let judged = store.auth().read(|auth| {
        if !auth.is_enabled() || request.ignores_credentials() {
            return Ok(Grant { changes, ..Grant::default() });
        }
        let who = principal.identity(auth, request)?;
        plan::rights(request, &mut |need| {
            // A certificate without a name is no login. Where etcd refuses it too, etcd's error
            // comes first, because the health checks of its proxy and tools depend on that error.
            let anonymous = (who.user.is_empty() && !request.accepts_proxy_certificate())
                .then(Identity::default);
            let mut callers = std::iter::once(who).chain(anonymous);
            callers
                .try_for_each(|who| auth.judge(who, need, store.lessor()))
                .inspect_err(|_| missing = Some(need.into()))?;
            // Every member checks an entry again, and all must come to the same result.
            if store.auth().may_disagree(auth, who.user, need) && request.way() == Way::Propose {
                let text = format!("a range that ends after its start, not {need}");
                missing = Some(Missing { text, is_root_only: false });
                return Err(ApplyError::PermissionDenied);
            }
            Ok(())
        })?;
        Ok(Grant { revision: who.revision, principal, changes })
    });
    match (judged, read_index) {
        (Ok(grant), _) if purpose == Purpose::Serve || grant.tolerates_lag(request) => {
            Decision::Allow(grant)
        }
        (Err(_), _) if is_unknown => Decision::AskPeers,
        (Err(reason @ (Rejected::InvalidAuthToken | Rejected::PasswordChanged)), _)
            if !is_unapplied =>
        {
            Decision::Deny(reason, None)
        }
        (_, None) => Decision::CatchUp,
        (Ok(grant), Some(Ok(()))) => Decision::Allow(grant),
        (Ok(_) | Err(Rejected::InvalidAuthToken), Some(Err(failure))) => {
            Decision::Deny(failure.clone(), None)
        }
        (Err(reason), Some(_)) => Decision::Deny(reason, missing),
    }
}
