//! An unsynced watcher: it has a watch of its own until it is as far as its group.

use std::sync::Arc;

use grpc::Status;
use node::requests::Code;
use proto::etcdserverpb::WatchResponse;

use super::follower::{Follower, Update, Watched};
use super::group::Slot;
use super::watcher::{Shared, Watcher};
use crate::grpcproxy::Proxy;

/// Sends a watcher all that it has missed, as fast as its client reads.
pub(super) async fn catch_up(
    proxy: Arc<Proxy>,
    watched: Arc<Watched>,
    slot: Arc<Slot>,
    watcher: Arc<Watcher>,
    mut follower: Box<Follower>,
) {
    // Once the member has reported its progress, only the newest events can be missing.
    let mut has_caught_up = false;
    follower.pending_progress.request();
    loop {
        let update = tokio::select! {
            update = follower.next() => update,
            () = watcher.ended() => return,
        };
        let sent = match update {
            Ok(Update::Events(fragments)) => watcher.send(Shared::of_fragments(fragments)).await,
            Ok(Update::Progress(response, is_asked)) => {
                has_caught_up |= is_asked;
                match watcher.wants_progress && !is_asked {
                    true => watcher.send(Shared::of(response)).await,
                    false => Ok(()),
                }
            }
            Ok(Update::Ended(response)) => return end(watcher, response).await,
            Err(status) => return watcher.end_stream(status),
        };
        if sent.is_err() {
            return;
        }
        if has_caught_up {
            follower = match slot.join_synced(&proxy, &watched, &watcher, follower) {
                Ok(()) => return,
                Err(follower) => follower,
            };
        }
    }
}

/// Notifies a watcher that the member has ended its watch.
pub(super) async fn end(watcher: Arc<Watcher>, mut response: WatchResponse) {
    // The Go client closes the channel of a cancelled watcher without an error. After a broken
    // stream it logs in again and resumes its watchers, and reports those that are refused.
    if watcher.is_go_client
        && let Some((_code, reason)) = response.cancel_reason.split_once(" desc = ")
    {
        return watcher
            .end_stream(Status::new(Code::Unavailable, format!("{reason}: watch again")));
    }
    // For the client it was created before, also when this response is to another attempt.
    response.created = false;
    // Where that fails the client is gone.
    let _gone = watcher.send(Shared::of(response)).await;
    watcher.end();
}
