//! Automatic compaction (`--auto-compaction-retention`).
//!
//! *Absent.* [`Compactor`] chooses the revision to compact.

use std::sync::Arc;

use node::requests::compactor::Compactor;
use node::requests::plan::Entry as _;
use proto::etcdserverpb::CompactionRequest;

use crate::resources::periodic::Ticker;
use crate::state::core::Core;

/// Runs automatic compaction, and restarts it whenever the retention setting changes.
pub(crate) async fn run(core: Arc<Core>) {
    let mut retention = core.options.live.retention();
    loop {
        let setting = *retention.borrow_and_update();
        let changed = match setting {
            None => retention.changed().await,
            Some(setting) => {
                let compactor = Compactor::new(setting, core.now(), core.store.revision());
                tokio::select! {
                    changed = retention.changed() => changed,
                    () = compact_periodically(&core, compactor) => return,
                }
            }
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Compacts periodically with one retention setting. Only the leader proposes compactions.
async fn compact_periodically(core: &Core, mut compactor: Compactor) {
    let mut ticker = Ticker::every(compactor.interval());
    loop {
        ticker.tick().await;
        // Followers record revisions, too, so that they can compact when they become leader.
        let due = compactor.tick(core.now(), core.store.revision());
        let Some(at) = due.filter(|_| core.member.is_leader()) else { continue };
        let compaction = CompactionRequest { revision: at.get(), physical: false };
        logging::info("starting auto compaction").field("revision", &at.get()).emit();
        match core.propose(compaction.into_entry()).await {
            Ok(_) | Err(node::requests::Rejected::Compacted) => {
                compactor.done(at, core.now());
                logging::info("completed auto compaction").field("revision", &at.get()).emit();
            }
            Err(error) => {
                logging::warn("failed auto compaction")
                    .field("revision", &at.get())
                    .text("error", &error)
                    .emit();
            }
        }
    }
}
