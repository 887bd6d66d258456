//! Tells a client that the member has cancelled one of its watchers.
//!
//! For a rejection of credentials or permissions, the proxy chooses an [`Expulsion`] as a member
//! does. That choice concerns the client's whole stream, but the rejections arrive one by one. So
//! each is held back until all of the client's watchers are rejected, or for a limited time.

use std::sync::Arc;
use std::time::Duration;

use grpc::Status;
use node::requests::watch::Expulsion;
use node::requests::{Code, Rejected};
use proto::etcdserverpb::{ResponseHeader, WatchResponse};
use tokio::time::timeout;

use super::position::Position;
use super::watcher::{Shared, Watcher};

/// How long a denied watcher waits for the rejections of the client's other watchers. These may
/// well be permitted, so the wait is short.
const DENIAL_WAIT_MAX: Duration = Duration::from_millis(100);

/// The same wait if the client must log in. All rejections are then expected, and a watcher that
/// has not had its progress notification could resume at a compacted revision.
const LOGIN_WAIT_MAX: Duration = Duration::from_secs(1);

/// Forwards the member's cancellation to a watcher that has received all events before `position`.
pub(super) async fn forward(
    watcher: Arc<Watcher>,
    mut response: WatchResponse,
    position: Position,
) {
    let header = response.header.unwrap_or_default();
    let client = &watcher.client;
    if client.is_go_client
        && let Some(reason) = rejection(&response)
    {
        // Without this notification, an idle watcher could resume at a compacted revision.
        if position.next <= header.revision + 1 {
            let header = Some(ResponseHeader { revision: position.next - 1, ..header });
            let progress = WatchResponse { header, ..WatchResponse::default() };
            let _gone = watcher.send(&Shared::of(progress)).await;
        }
        let needs_login = client.is_anonymous || reason != Rejected::PermissionDenied.status().1;
        let wait_max = if needs_login { LOGIN_WAIT_MAX } else { DENIAL_WAIT_MAX };
        let are_all_rejected = wait_for_other_rejections(&watcher, wait_max).await;
        if watcher.is_over() {
            return;
        }
        match Expulsion::choose(client.is_go_client, needs_login, are_all_rejected) {
            Expulsion::Cancel => {}
            Expulsion::CancelAsCompacted => response.compact_revision = header.revision + 1,
            Expulsion::CloseStream => return watcher.end_stream(watch_again(reason)),
        }
    }
    // The watch could not be resumed with its token, as after a new password. `Unavailable` makes
    // clients log in again and resume their watches.
    if response.created && is_token_error(&response.cancel_reason) {
        let text = "the auth token of the watch has expired; log in again";
        return watcher.end_stream(Status::new(Code::Unavailable, text));
    }
    // The client already got its `created` response, even if this one answers a resumed watch.
    response.created = false;
    // `send` fails only if the client has disconnected.
    let _gone = watcher.send(&Shared::of(response)).await;
    watcher.end();
}

/// Handles the refusal of a new watcher on a stream that was opened before `auth enable`. If the
/// stream's other watchers are rejected too, returns the status that closes it, so that the client
/// logs in and creates the watcher again. etcd does not reject them, and the refusal then stands.
pub(super) async fn close_for_login(
    watcher: &Watcher,
    refusal: &WatchResponse,
) -> Result<(), Status> {
    let Some(reason) = rejection(refusal) else { return Ok(()) };
    let needs_login = reason == Rejected::UserEmpty.status().1;
    if needs_login && wait_for_other_rejections(watcher, LOGIN_WAIT_MAX).await {
        return Err(watch_again(reason));
    }
    Ok(())
}

/// Returns the error message if a response rejects its watcher with a gRPC status.
fn rejection(response: &WatchResponse) -> Option<&str> {
    response.cancel_reason.split_once(" desc = ").map(|(_code, message)| message)
}

/// Whether a watch was rejected because its auth token is unknown or expired.
fn is_token_error(reason: &str) -> bool {
    rpc::status::OUTDATED_TOKEN.iter().any(|text| reason.contains(text))
}

/// Counts a watcher as rejected. Returns whether all watchers of its client are rejected in time.
async fn wait_for_other_rejections(watcher: &Watcher, wait_max: Duration) -> bool {
    watcher.stop_counting();
    let mut accepted = watcher.client.accepted.subscribe();
    timeout(wait_max, accepted.wait_for(|count| *count == 0)).await.is_ok()
}

fn watch_again(reason: &str) -> Status {
    Status::new(Code::Unavailable, format!("{reason}: watch again"))
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::super::watcher::ClientState;
    use super::*;
    use crate::grpcproxy::sender::{self, Queue};

    fn go_client<const WATCHERS: usize>() -> ([Arc<Watcher>; WATCHERS], Queue) {
        let (sender, queue) = sender::queue();
        let client = Arc::new(ClientState { is_go_client: true, ..ClientState::default() });
        let watcher = |id| Watcher::new(id, id as i64, false, Arc::clone(&client), sender.clone());
        (std::array::from_fn(|id| Arc::new(watcher(id as u64))), queue)
    }

    fn reject(watcher: &Arc<Watcher>, reason: &Rejected) -> impl Future<Output = ()> + use<> {
        let response = WatchResponse {
            header: Some(ResponseHeader { revision: 7, ..ResponseHeader::default() }),
            canceled: true,
            cancel_reason: format!("rpc error: code = Unknown desc = {}", reason.status().1),
            ..WatchResponse::default()
        };
        forward(Arc::clone(watcher), response, Position::at(8))
    }

    /// Returns the number of queued bytes, and whether the stream ends after them.
    fn drain(queue: &mut Queue) -> (usize, bool) {
        let (mut bytes, mut context) = (0, Context::from_waker(Waker::noop()));
        while let Poll::Ready(Some(frame)) = queue.poll_frame(&mut context) {
            let Some(data) = frame.data_ref() else { return (bytes, true) };
            bytes += data.len();
        }
        (bytes, false)
    }

    #[tokio::test]
    async fn the_last_rejection_closes_the_stream_without_a_wait() {
        let mut context = Context::from_waker(Waker::noop());
        for reason in [Rejected::UserEmpty, Rejected::PermissionDenied] {
            let ([first, last], mut queue) = go_client();
            let mut held = pin!(reject(&first, &reason));
            assert!(held.as_mut().poll(&mut context).is_pending());
            assert!(matches!(drain(&mut queue), (1.., false)), "only progress is sent");
            assert!(pin!(reject(&last, &reason)).poll(&mut context).is_ready());
            assert!(matches!(drain(&mut queue), (1.., true)), "progress precedes the end");
        }
    }

    #[tokio::test]
    async fn cancelling_a_denied_watcher_leaves_the_stream_open() {
        let ([denied, _permitted], mut queue) = go_client();
        let mut held = pin!(reject(&denied, &Rejected::PermissionDenied));
        assert!(held.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        denied.end();
        held.await;
        assert!(!drain(&mut queue).1);
    }
}
