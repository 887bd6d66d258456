//! Checks the watchers of a stream again after users or roles have changed.
//!
//! *Invariants.* 1. An event is sent only after a check of permissions that is at least as recent
//! as the event. 2. If the stream has a user, its permitted watchers are not affected. A stream
//! that was opened before `auth enable` has no user, so all its watchers end, and the client must
//! log in to resume them. The same holds for a stream from before its user's new password.

use std::time::Duration;

use grpc::Status;
use node::requests::watch::{Access, Expulsion, Notify, WatchStream};
use node::requests::{Code, Rejected};
use tokio::task::consume_budget;
use tokio::time::timeout;

use super::Watch;
use super::requests::refusal;
use crate::requests::api::Api;

/// If tokens are JWTs, clients are told to log in only when users and roles have not changed for
/// this long, or after [`SETUP_WAIT_MAX`]. Each further change would invalidate their new JWTs.
/// Simple tokens survive such changes, so there is no wait for them.
const SETUP_PAUSE: Duration = Duration::from_secs(2);
const SETUP_WAIT_MAX: Duration = Duration::from_secs(30);

/// Ends the watchers whose keys the client may no longer read. Returns an error if the whole stream
/// must be closed.
pub(super) async fn recheck(watch: &mut Watch<'_>) -> Result<(), Status> {
    let Watch { stream, requests, session, .. } = watch;
    let is_anonymous = requests.owner.permit.user_name().is_empty();
    let rejected = requests.owner.denials(session.watched()).await;
    // The password may have changed while the watchers were checked.
    let new_password = rejected.values().find(|reason| **reason == Rejected::PasswordChanged);
    let Some(first_reason) = new_password.or(rejected.values().next()) else { return Ok(()) };

    let needs_login = is_anonymous || new_password.is_some();
    let are_all_rejected = rejected.len() == session.watchers();
    let expulsion = match new_password {
        // Every client library resumes after `Unavailable`, or reports the error.
        Some(_) => Expulsion::CloseStream,
        None => Expulsion::choose(stream.call.is_go_client(), needs_login, are_all_rejected),
    };
    if needs_login || expulsion == Expulsion::CloseStream {
        // All watchers end. An idle one must not be resumed at a revision that is compacted.
        session.notify_all(Notify::Always);
        watch.send_progress(|_, _| Access::Denied).await?;
    }

    if needs_login && watch.api.auth.uses_signed_tokens() {
        tokio::select! {
            status = watch.stream.output.interrupted() => return Err(status),
            () = wait_for_end_of_setup(&watch.api) => {}
        }
    }

    let expel = match expulsion {
        Expulsion::Cancel => WatchStream::expel,
        Expulsion::CancelAsCompacted => WatchStream::expel_as_compacted,
        Expulsion::CloseStream => {
            return Err(Status::new(Code::Unavailable, format!("{first_reason}: watch again")));
        }
    };
    for (id, reason) in &rejected {
        expel(&mut watch.session, *id, &refusal(reason));
        consume_budget().await;
    }
    Ok(())
}

/// Waits until users and roles have stopped changing.
async fn wait_for_end_of_setup(api: &Api) {
    let mut rights = api.rights.clone();
    rights.mark_unchanged();
    let pause = async { while let Ok(Ok(())) = timeout(SETUP_PAUSE, rights.changed()).await {} };
    let _has_timed_out = timeout(SETUP_WAIT_MAX, pause).await;
}
