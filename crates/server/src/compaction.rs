//! Automatic compaction (`--auto-compaction-retention`).
//!
//! *Absent.* [`Compactor`] chooses the revision to compact.

use std::sync::Arc;

use node::requests::compactor::{Compactor, Retention};
use proto::etcdserverpb::{CompactionRequest, InternalRaftRequest};
use telemetry::log;
use tokio::sync::watch;

use crate::api::Api;
use crate::ticker::Ticker;

/// Runs automatic compaction, and restarts it whenever the retention setting changes.
pub(crate) async fn run(api: Arc<Api>, mut retention: watch::Receiver<Option<Retention>>) {
    loop {
        let asked = *retention.borrow_and_update();
        let changed = match asked {
            None => retention.changed().await,
            Some(asked) => {
                let compactor = Compactor::new(asked, api.now(), api.store.revision());
                tokio::select! {
                    changed = retention.changed() => changed,
                    () = compact_for_ever(&api, compactor) => return,
                }
            }
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Compacts periodically with one retention setting. Only the leader proposes compactions.
async fn compact_for_ever(api: &Api, mut compactor: Compactor) {
    let ticker = Ticker::every(compactor.interval());
    loop {
        ticker.tick().await;
        // Followers record revisions, too, so that they can compact when they become leader.
        let due = compactor.tick(api.now(), api.store.revision());
        let Some(at) = due.filter(|_| api.member.is_leader()) else { continue };
        let compaction = CompactionRequest { revision: at.get(), physical: false };
        log::info("starting auto compaction").field("revision", &at.get()).emit();
        let request =
            InternalRaftRequest { compaction: Some(compaction), ..InternalRaftRequest::default() };
        match api.propose(request).await {
            Ok(_) | Err(node::requests::Rejected::Compacted) => {
                compactor.done(at, api.now());
                log::info("completed auto compaction").field("revision", &at.get()).emit();
            }
            Err(error) => {
                log::warn("failed auto compaction")
                    .field("revision", &at.get())
                    .text("error", &error)
                    .emit();
            }
        }
    }
}
