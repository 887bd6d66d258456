//! Tells a client that the member has cancelled one of its watchers.
//!
//! The Go client closes the channel of a cancelled watcher without an error. For a rejection of its
//! credentials or permissions, the proxy therefore acts as a member does:
//!
//! - If the client must log in, or all its watchers are rejected, its stream is closed. It logs in,
//!   resumes its watchers, and reports those that are rejected.
//! - Otherwise the watcher is cancelled as if compacted, and the other watchers go on.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use grpc::Status;
use node::requests::{Code, Rejected};
use proto::etcdserverpb::{ResponseHeader, WatchResponse};

use super::position::Position;
use super::watcher::{Shared, Watcher};

/// How long a rejection is held back, so that those of the client's other watchers arrive too.
const REJECTION_DELAY: Duration = Duration::from_secs(1);

/// Forwards the member's cancellation to a watcher that has received all events before `position`.
pub(super) async fn forward(
    watcher: Arc<Watcher>,
    mut response: WatchResponse,
    position: Position,
) {
    let header = response.header.unwrap_or_default();
    if watcher.client.is_go_client
        && let Some((_code, reason)) = response.cancel_reason.split_once(" desc = ")
    {
        let client = &watcher.client;
        client.rejected.fetch_add(1, Ordering::Relaxed);
        // Without this notification, an idle watcher could resume at a compacted revision.
        if position.next <= header.revision + 1 {
            let header = Some(ResponseHeader { revision: position.next - 1, ..header });
            let progress = WatchResponse { header, ..WatchResponse::default() };
            let _gone = watcher.send(Shared::of(progress)).await;
        }
        tokio::time::sleep(REJECTION_DELAY).await;
        let needs_login = client.is_anonymous || reason != Rejected::PermissionDenied.status().1;
        let watchers = client.watchers.load(Ordering::Relaxed);
        if client.rejected.fetch_sub(1, Ordering::Relaxed) >= watchers || needs_login {
            let text = format!("{reason}: watch again");
            return watcher.end_stream(Status::new(Code::Unavailable, text));
        }
        response.compact_revision = header.revision;
    }
    // The client already got its `created` response, even if this one answers a resumed watch.
    response.created = false;
    // `send` fails only if the client has disconnected.
    let _gone = watcher.send(Shared::of(response)).await;
    watcher.end();
}
