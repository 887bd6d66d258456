//! Finds the user of a request, and checks its permissions.
//!
//! *Invariants.* No request is refused because this member lags: before a refusal it waits for the
//! read index.

use std::sync::Arc;

use node::requests::Rejected;
use node::requests::plan::{self, Request};
use peer::BoxFuture;
use store::ApplyError;
use store::auth::{Need, Right};

use crate::api::Api;
use crate::auth::{AuthInfo, Caller};

/// Checks credentials that are neither a token nor a certificate of the v3 API: the password of a
/// login, or a user of the v2 API.
pub(crate) trait Authority: Sync {
    fn authorize<'a>(&'a self, api: &'a Api, caller: &'a Caller) -> BoxFuture<'a, Verdict>;
}

/// Who a caller is, and whether its request is permitted.
pub(crate) struct Verdict<T = ()> {
    /// Empty unless the credentials are valid.
    pub(crate) user: Arc<str>,
    pub(crate) result: Result<T, Rejected>,
}

/// Checks all permissions of the v3 API that a request needs. The result is `None` while
/// authentication is disabled.
pub(super) async fn authorize(
    api: &Api,
    caller: &Caller,
    request: &dyn Request,
) -> Verdict<Option<AuthInfo>> {
    let mut has_caught_up = false;
    loop {
        if !api.store.auth().is_enabled() {
            return Verdict { user: Arc::default(), result: Ok(None) };
        }
        let auth_info = match api.auth.identify(api, caller).await {
            Ok(auth_info) => auth_info,
            Err(reason) => return Verdict { user: Arc::default(), result: Err(reason) },
        };
        let user = Arc::clone(&auth_info.user);
        let Err((error, need)) = judge(api, &auth_info, request) else {
            return Verdict { user, result: Ok(Some(auth_info)) };
        };
        if has_caught_up {
            let reason = Rejected::from(error);
            api.auth.log_refusal(&auth_info, &need, &reason);
            return Verdict { user, result: Err(reason) };
        }
        // Permissions may have been granted that are not applied here yet. Without a read index
        // this member's state decides.
        let _newest = api.read_index().await;
        has_caught_up = true;
    }
}

fn judge(
    api: &Api,
    auth_info: &AuthInfo,
    request: &dyn Request,
) -> Result<(), (ApplyError, String)> {
    let (lessor, mut refused) = (api.store.lessor(), String::new());
    let judged = api.store.auth().read(|auth| {
        plan::rights(request, &mut |need| {
            let judged = auth.judge(auth_info.identity(), need, lessor);
            judged.inspect_err(|_| refused = describe(need))
        })
    });
    judged.map_err(|error| (error, refused))
}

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
