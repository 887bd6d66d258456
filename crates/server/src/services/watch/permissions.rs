//! Checks the watchers of a stream again after users or roles have changed.
//!
//! *Invariants.* 1. An event is sent only after a check of permissions that is at least as recent
//! as the event. 2. If the stream has a user, its permitted watchers are not affected. A stream
//! that was opened before `auth enable` has no user, so all its watchers end, and the client must
//! log in to resume them.

use std::collections::BTreeMap;
use std::time::Duration;

use base::WatchId;
use grpc::Status;
use node::requests::plan::WatchedKeys;
use node::requests::watch::{Expulsion, Response, WatchStream};
use node::requests::{Code, Rejected};
use tokio::time::timeout;

use super::{Requests, canceled, refusal, send_and_handle_requests};
use crate::api::Api;
use crate::pipeline::Permit;
use crate::services::stream::Stream;

/// If tokens are JWTs, clients are told to log in after `auth enable` only when users and roles
/// have not changed for this long, or after [`SETUP_WAIT_MAX`]. Each further change would
/// invalidate their new JWTs. Simple tokens survive such changes, so there is no wait for them.
const SETUP_PAUSE: Duration = Duration::from_secs(2);
const SETUP_WAIT_MAX: Duration = Duration::from_secs(30);

/// Ends the watchers whose keys the client may no longer read, and drops their events from the
/// session and from `unsent`. Returns an error if the whole stream must be closed.
pub(super) async fn recheck(
    stream: &mut Stream,
    requests: &mut Requests,
    session: &mut WatchStream,
    unsent: &mut Vec<Response>,
) -> Result<(), Status> {
    let changes = requests.owner.store.auth().changes();
    if !requests.owner.has_changed_since(std::mem::replace(&mut requests.checked_at, changes)) {
        return Ok(());
    }
    // A cancelled watcher has no keys left to check, but its events may still wait to be sent.
    session.withhold_cancelled(unsent);
    let rejected = rejected_watchers(&requests.owner, session).await;
    let Some(first_reason) = rejected.values().next() else { return Ok(()) };

    let needs_login = requests.owner.is_anonymous();
    let are_all_rejected = rejected.len() == session.watchers();
    let expulsion = Expulsion::choose(stream.call.is_go_client(), needs_login, are_all_rejected);
    let closes_stream = expulsion == Expulsion::CloseStream;

    let ids = session.watched().map(|(id, _)| id);
    let ending = ids.filter(|id| closes_stream || rejected.contains_key(id)).collect();
    let will_resume = closes_stream || needs_login;
    session.withhold_events(&ending, unsent, will_resume);

    if needs_login && requests.owner.auth.uses_signed_tokens() {
        tokio::select! {
            status = stream.output.interrupted() => return Err(canceled(status)),
            () = wait_for_end_of_setup(&requests.owner) => {}
        }
    }

    let expel = match expulsion {
        Expulsion::Cancel => WatchStream::expel,
        Expulsion::CancelAsCompacted => WatchStream::expel_as_compacted,
        Expulsion::CloseStream => {
            // The progress notifications tell the client where to resume, so they go out first.
            unsent.append(&mut session.take_responses());
            send_and_handle_requests(stream, std::mem::take(unsent), requests, session).await?;
            return Err(Status::new(Code::Unavailable, format!("{first_reason}: watch again")));
        }
    };
    for (id, reason) in &rejected {
        expel(session, *id, &refusal(reason));
    }
    Ok(())
}

/// Returns the watchers whose keys `owner` may not read, each with the reason.
fn rejected_watchers<'a>(
    owner: &'a Permit,
    session: &WatchStream,
) -> impl Future<Output = BTreeMap<WatchId, Rejected>> + use<'a> {
    let watched: Vec<_> = session.watched().map(|(id, watched)| (id, watched.clone())).collect();
    async move {
        let mut rejected = BTreeMap::new();
        for (id, watched) in watched {
            let keys = WatchedKeys { key: &watched.key, range_end: &watched.range_end };
            if let Err(reason) = owner.authorize(&keys).await {
                rejected.insert(id, reason);
            }
        }
        rejected
    }
}

/// Waits until users and roles have stopped changing.
async fn wait_for_end_of_setup(api: &Api) {
    let mut rights = api.rights.clone();
    rights.mark_unchanged();
    let pause = async { while let Ok(Ok(())) = timeout(SETUP_PAUSE, rights.changed()).await {} };
    let _has_timed_out = timeout(SETUP_WAIT_MAX, pause).await;
}
