//! Identifies the user of a request and checks the user's permissions.
//!
//! *Invariants.*
//! 1. A request is never rejected just because this member lags. Before it denies permission, the
//!    member waits for a read index and checks again.
//! 2. A token that may predate its user's current password can only renew leases.

use std::sync::Arc;

use node::requests::Rejected;
use node::requests::plan::{self, Request};
use peer::BoxFuture;
use store::ApplyError;
use store::auth::Need;

use crate::api::Api;
use crate::auth::{AuthInfo, Caller, right_name};

/// Checks credentials other than a v3 token or certificate: the password of a login, or a v2 user.
pub(crate) trait Authority: Sync {
    fn authorize<'a>(&'a self, api: &'a Api, caller: &'a Caller) -> BoxFuture<'a, Verdict>;
}

/// The identity of a caller, and whether the caller's request is permitted.
pub(crate) struct Verdict<T = ()> {
    /// The user name. Empty unless the credentials are valid.
    pub(crate) user: Arc<str>,
    pub(crate) result: Result<T, Rejected>,
}

/// Checks all v3 permissions that a request needs. The result is `None` while authentication is
/// disabled.
pub(super) async fn authorize(
    api: &Api,
    caller: &Caller,
    request: &dyn Request,
) -> Verdict<Option<AuthInfo>> {
    let mut has_waited = false;
    loop {
        if !api.store.auth().is_enabled() {
            return Verdict { user: Arc::default(), result: Ok(None) };
        }
        let auth_info = match api.auth.identify(api, caller).await {
            Ok(auth_info) => auth_info,
            Err(reason) => return Verdict { user: Arc::default(), result: Err(reason) },
        };
        let user = Arc::clone(&auth_info.user);
        let result = match judge(api, &auth_info, request) {
            Ok(()) => Ok(Some(auth_info)),
            // The permission may have been granted in an entry that is not applied here yet. If the
            // read index fails, the refusal stands.
            Err(_) if !has_waited => {
                drop(api.bounded_read_index().await);
                has_waited = true;
                continue;
            }
            Err((error, need)) => {
                let reason = Rejected::from(error);
                api.auth.log_refusal(&auth_info, &need, &reason);
                Err(reason)
            }
        };
        return Verdict { user, result };
    }
}

fn judge(
    api: &Api,
    auth_info: &AuthInfo,
    request: &dyn Request,
) -> Result<(), (ApplyError, String)> {
    let (who, lessor, mut refused) = (auth_info.identity(), api.store.lessor(), String::new());
    let judged = api.store.auth().read(|auth| {
        let is_revoked = auth.predates_password(who) && !request.accepts_earlier_password();
        plan::rights(request, &mut |need| {
            let judged = match is_revoked {
                true => Err(ApplyError::AuthOldRevision),
                false => auth.judge(who, need, lessor),
            };
            judged.inspect_err(|_| refused = describe(need))
        })
    });
    judged.map_err(|error| (error, refused))
}

/// Describes a required permission for the log.
fn describe(need: Need<'_>) -> String {
    match need {
        Need::Nothing => "nothing".to_owned(),
        Need::User => "a user".to_owned(),
        Need::Root => "role root".to_owned(),
        Need::Itself(name) => format!("to be {name}"),
        Need::Role(role) => format!("role {role}"),
        Need::Leased(right, lease) => format!("{} of the keys of lease {lease}", right_name(right)),
        Need::AllLeased => "read of the keys of all leases".to_owned(),
        Need::Keys(right, key, []) => format!("{} of {}", right_name(right), key.escape_ascii()),
        Need::Keys(right, key, end) => {
            format!("{} of [{}, {})", right_name(right), key.escape_ascii(), end.escape_ascii())
        }
    }
}
