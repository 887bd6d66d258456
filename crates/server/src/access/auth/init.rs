//! Turns authentication on for the first time, for `--auth-init-password-file`.
//!
//! *Invariants.*
//! 1. A member with that flag opens its client ports only after authentication has been on once.
//!    A later `AuthDisable` is root's decision, which a restart does not undo.
//! 2. The entries name no user, so they have no effect while authentication is on. Any number of
//!    members can therefore propose them.

use std::time::Duration;

use base::go::error_text;
use node::requests::Rejected;
use node::requests::plan::Entry as _;
use platform::password::Password;
use proto::etcdserverpb as pb;
use store::ApplyError;
use store::auth::{Auth, ROOT, password};

use super::Authenticator;
use crate::settings::start_error::StartError;
use crate::state::core::Core;

/// The pause between two attempts. Like the wait for a quorum, they go on until the member stops.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

impl Authenticator {
    /// Returns when authentication has been on once, or at once if `path` is empty.
    pub(crate) async fn init(&self, core: &Core, path: &str) -> Result<(), StartError> {
        let was_on = || core.store.auth().read(Auth::was_ever_enabled);
        if path.is_empty() || core.store.auth().is_enabled() {
            return Ok(());
        }
        if was_on() {
            logging::warn(
                "ignoring --auth-init-password-file, because root has turned authentication off; \
                 run `etcdctl auth enable` to turn it on again",
            )
            .emit();
            return Ok(());
        }
        let failed = |cause: String| {
            StartError::Config(format!(
                "cannot turn authentication on with --auth-init-password-file {path}: {cause}"
            ))
        };
        let unusable = |cause: String| failed(cause + "; put the password of root there");
        let file = Password::read(path).map_err(|it| unusable(error_text(&it)))?;
        let clear = file.to_set().map_err(failed)?.to_owned();
        let hashed = self.passwords.hash(clear).await.map_err(|it| unusable(it.to_string()))?;
        let hashed = password::encode(&hashed);
        while !was_on() {
            // Such a user keeps no password, whereas an empty password is replaced.
            if core.store.auth().read(|auth| !auth.is_enabled() && auth.lacks_password(ROOT)) {
                self.check_root_certificate(core).map_err(|error| failed(error.to_string()))?;
            }
            if let Err(error) = enable(core, &hashed).await
                && !was_on()
            {
                let msg = "failed to turn authentication on; retrying";
                self.log_throttled(logging::warn(msg).text("error", &error), msg);
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        logging::info("authentication is now on, as --auth-init-password-file requires").emit();
        Ok(())
    }
}

/// Makes the same changes as `ctl auth init`.
async fn enable(core: &Core, hashed: &str) -> Result<(), Rejected> {
    let root = || ROOT.to_owned();
    let user = pb::AuthUserAddRequest {
        name: root(),
        hashed_password: hashed.to_owned(),
        ..Default::default()
    };
    let change = pb::AuthUserChangePasswordRequest {
        name: root(),
        hashed_password: hashed.to_owned(),
        ..Default::default()
    };
    let already_done = [ApplyError::UserExists, ApplyError::RoleExists].map(Rejected::from);
    for entry in [
        user.into_entry(),
        change.into_entry(),
        pb::AuthRoleAddRequest { name: root() }.into_entry(),
        pb::AuthUserGrantRoleRequest { user: root(), role: root() }.into_entry(),
        pb::AuthEnableRequest {}.into_entry(),
    ] {
        match core.propose(entry).await {
            Err(error) if !already_done.contains(&error) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
