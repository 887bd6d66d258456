//! Warns of watches from a revision that the cluster has not reached. After a restore without a
//! revision bump, such watchers miss changes, and get no error.
//!
//! *Invariants.* The watch is neither changed nor delayed. A member that merely lags logs nothing,
//! because the revision is compared again after a read index.

use std::sync::Arc;

use logging::Throttle;
use proto::etcdserverpb::WatchRequest;
use proto::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::Semaphore;

use crate::state::core::Core;

/// The number of watches that may wait for a read index. Further ones are not checked.
const CHECKS_MAX: usize = 16;

/// A gRPC proxy watches from just below `i64::MAX`, only to learn when the leader is lost. No
/// cluster comes near that revision.
const NEVER_REACHED: i64 = i64::MAX - (1 << 16);

const WARNING: &str = "a client watches from a revision that the cluster has not reached";
const CAUSE: &str = "the cluster was probably restored without a revision bump; the client misses \
                     all changes before its start revision";
const REMEDY: &str = "restart the clients that were running before the restore, or restore again \
                      with --mark-compacted and a --bump-revision above this start revision";

/// The bounds on the checks and on their warnings.
pub(crate) struct FutureWatches {
    checks: Arc<Semaphore>,
    log_throttle: Throttle,
}

impl Default for FutureWatches {
    fn default() -> Self {
        Self { checks: Arc::new(Semaphore::new(CHECKS_MAX)), log_throttle: Throttle::default() }
    }
}

impl FutureWatches {
    /// Checks the start revision of an admitted watcher, in the background if it is suspicious.
    pub(crate) fn check(
        self: &Arc<Self>,
        core: &Arc<Core>,
        request: &WatchRequest,
        client: &net::RemoteAddress,
    ) {
        let Some(RequestUnion::CreateRequest(create)) = &request.request_union else { return };
        let start = create.start_revision;
        // A client that has seen every change watches from the next revision.
        let seen = start.saturating_sub(1);
        if seen <= core.store.revision().get() || start >= NEVER_REACHED {
            return;
        }
        let Ok(slot) = Arc::clone(&self.checks).try_acquire_owned() else { return };
        let (this, core, client) = (Arc::clone(self), Arc::clone(core), client.to_string());
        net::contain::spawn(async move {
            let is_confirmed =
                core.member.with_request_timeout(core.member.read_index()).await.is_ok();
            drop(slot);
            let current = core.store.revision().get();
            if is_confirmed && seen > current && this.log_throttle.is_due(WARNING) {
                logging::warn(WARNING)
                    .text("remote-addr", &client)
                    .field("start-revision", &start)
                    .field("current-revision", &current)
                    .field("cause", CAUSE)
                    .field("remedy", REMEDY)
                    .emit();
            }
        });
    }
}

#[cfg(test)]
mod tests {

    use proto::etcdserverpb::WatchCreateRequest;

    use super::*;
    use crate::tests::with_member;

    #[tokio::test]
    async fn one_future_watch_too_many_is_not_checked() {
        with_member(<_>::default(), async |api| {
            let create = WatchCreateRequest { start_revision: 100, ..<_>::default() };
            let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            let checks = &api.future_watches.checks;
            let of_proxy = WatchCreateRequest { start_revision: i64::MAX - 2, ..<_>::default() };
            let of_proxy =
                WatchRequest { request_union: Some(RequestUnion::CreateRequest(of_proxy)) };
            api.future_watches.check(&api.core, &of_proxy, &net::RemoteAddress::Unix);
            assert_eq!(Arc::strong_count(checks), 1);
            for _round in 0..2 {
                (0..=CHECKS_MAX).for_each(|_| {
                    api.future_watches.check(&api.core, &request, &net::RemoteAddress::Unix)
                });
                assert_eq!(Arc::strong_count(checks), 1 + CHECKS_MAX);
                drop(checks.acquire_many(CHECKS_MAX as u32).await);
            }
        })
        .await;
    }
}
