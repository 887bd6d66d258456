//! The freshness of an API server's watch cache, for which requests of Kubernetes 1.38 wait.
//!
//! *Invariants.* Progress is requested only while a request waits, and at most once per
//! [`PROGRESS_INTERVAL`].
//!
//! *Contract.* `k8s.io/apiserver` v0.38: `pkg/storage/cacher/progress/watch_progress.go`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::client::Wait;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// How long an API server lets a request wait for its cache.
const WAIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The caches of all API servers, each with one for every resource.
pub(super) type Caches = Arc<[[Cache; 2]]>;

/// The cache of one resource in one API server.
#[derive(Default)]
pub(super) struct Cache {
    /// The revision up to which the watch has delivered. Each waiting request holds a receiver.
    revision: watch::Sender<i64>,
    wait_began: Notify,
}

impl Cache {
    /// Records the revision of an event or of a progress notification.
    pub(super) fn advance(&self, revision: i64) {
        self.revision.send_replace(revision);
    }

    /// Returns the wait for `revision`, unless the cache already has it.
    pub(super) fn wait_for(&self, revision: i64) -> Option<Wait> {
        if *self.revision.borrow() >= revision {
            return None;
        }
        let mut current = self.revision.subscribe();
        self.wait_began.notify_one();
        Some(Box::pin(async move {
            let fresh = current.wait_for(|current| *current >= revision);
            let is_fresh = matches!(timeout(WAIT_TIMEOUT, fresh).await, Ok(Ok(_)));
            if is_fresh { Ok(()) } else { Err("timed out waiting for the watch cache".to_owned()) }
        }))
    }

    /// Calls `request` whenever an API server would request a progress notification.
    pub(super) async fn request_progress(&self, request: impl Fn()) {
        loop {
            while self.revision.receiver_count() == 0 {
                self.wait_began.notified().await;
            }
            request();
            sleep(PROGRESS_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn progress_is_requested_until_the_cache_is_fresh() {
        let (cache, requests) = (Cache::default(), std::cell::Cell::new(0));
        let respond = || {
            requests.set(requests.get() + 1);
            cache.advance(requests.get());
        };
        tokio::select! {
            biased;
            waited = cache.wait_for(2).unwrap() => waited.unwrap(),
            () = cache.request_progress(respond) => {}
        }
        assert_eq!(requests.get(), 2);
        assert!(cache.wait_for(2).is_none());
    }
}
