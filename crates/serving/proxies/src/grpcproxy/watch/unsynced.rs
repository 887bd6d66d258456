//! Serves watchers that are behind their group, using a separate watch until they have caught up.
//! Watchers that resume at one revision share that watch.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::cancellation;
use super::follower::{Follower, Update};
use super::group::Slot;
use super::position::Position;
use super::watcher::{Shared, Watcher};
use crate::grpcproxy::Proxy;

/// How long watchers wait for each other: before their watch begins, and for each of its responses.
/// etcd makes a watcher wait up to as long for its history.
const SHARING_WAIT: Duration = Duration::from_millis(100);

/// Serves a confirmed watcher from a past revision, with others that start there soon after.
pub(super) async fn resume(proxy: Arc<Proxy>, slot: Arc<Slot>, watcher: Arc<Watcher>, start: i64) {
    slot.resuming.lock().entry(start).or_default().push(Arc::clone(&watcher));
    sleep(SHARING_WAIT).await;
    let is_first = |_: &_, all: &mut Vec<_>| Arc::ptr_eq(&all[0], &watcher);
    if let Some((_, watchers)) = slot.resuming.lock().extract_if(start..=start, is_first).next() {
        let follower = Follower::at(&proxy, &slot.watched, Position::at(start));
        start_with(&slot, watchers, Box::new(follower));
    }
}

/// Gives a slow watcher a watch and a stream of its own, from its first undelivered event.
pub(super) fn leave_behind(
    proxy: &Arc<Proxy>,
    slot: &Arc<Slot>,
    watcher: Arc<Watcher>,
    at: Position,
) {
    start_with(slot, vec![watcher], Box::new(Follower::at(proxy, &slot.watched, at).alone()));
}

/// Sends watchers their missed events in the background, then moves them into their group.
pub(super) fn start_with(slot: &Arc<Slot>, watchers: Vec<Arc<Watcher>>, follower: Box<Follower>) {
    net::spawn(catch_up(Arc::clone(slot), watchers, follower));
}

async fn catch_up(slot: Arc<Slot>, mut watchers: Vec<Arc<Watcher>>, mut follower: Box<Follower>) {
    // After the member answers a progress request, the watchers have received all old events.
    let mut has_caught_up = false;
    while let Some(last) = watchers.last() {
        follower.pending_progress.request();
        let before = follower.position;
        let update = tokio::select! {
            update = follower.next() => update,
            () = last.ended() => {
                watchers.pop();
                continue;
            }
        };
        match update {
            Ok(Update::Events(fragments)) => {
                let response = Shared::of_fragments(fragments);
                let (is_alone, deadline) = (watchers.len() == 1, Instant::now() + SHARING_WAIT);
                for watcher in std::mem::take(&mut watchers) {
                    let sent = match watcher.offer(&response) {
                        Ok(()) => Ok(Ok(())),
                        Err(_) if is_alone => Ok(watcher.send(&response).await),
                        Err(_) => timeout_at(deadline, watcher.send(&response)).await,
                    };
                    match sent {
                        Ok(sent) => watchers.extend(sent.ok().and(Some(watcher))),
                        Err(_) => leave_behind(&follower.proxy, &slot, watcher, before),
                    }
                }
            }
            // The member lags behind the group, so it would answer the next request in vain.
            Ok(Update::Progress(..)) if has_caught_up && follower.position == before => {
                sleep(SHARING_WAIT).await
            }
            Ok(Update::Progress(..)) => has_caught_up = true,
            Ok(Update::Ended(response)) => {
                let forward = |it| cancellation::forward(it, response.clone(), before);
                return watchers.into_iter().for_each(|it| drop(net::spawn(forward(it))));
            }
            Err(status) => return watchers.iter().for_each(|it| it.end_stream(status.clone())),
        }
        if has_caught_up {
            let Err(behind) = slot.join_synced(&watchers, follower) else { return };
            follower = behind;
        }
    }
}
