//! Serves a watcher that is behind its group, using a separate watch until it has caught up.

use std::sync::Arc;

use super::cancellation;
use super::follower::{Follower, Update, Watched};
use super::group::Slot;
use super::watcher::{Shared, Watcher};
use crate::grpcproxy::Proxy;

/// Sends a watcher its missed events at the client's pace, then moves it into its group.
pub(super) async fn catch_up(
    proxy: Arc<Proxy>,
    watched: Arc<Watched>,
    slot: Arc<Slot>,
    watcher: Arc<Watcher>,
    mut follower: Box<Follower>,
) {
    // After the member answers a progress request, the watcher has received all old events.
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
            Ok(Update::Ended(response)) => {
                return cancellation::forward(watcher, response, follower.position).await;
            }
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
