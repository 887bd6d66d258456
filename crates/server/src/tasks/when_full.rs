//! Compacts a nearly full database (`--auto-compaction-when-full`). Each voter does so for its own
//! quota, because the alarm of any voter stops all writes.
//!
//! *Absent.* [`NearlyFull`] makes the decisions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use node::requests::Rejected;
use node::requests::when_full::{Due, NearlyFull};
use proto::etcdserverpb::{CompactionRequest, InternalRaftRequest};
use tokio::time::sleep;

use crate::resources::periodic::Ticker;
use crate::state::core::Core;

/// How often the space in use is read.
const INTERVAL: Duration = Duration::from_millis(50);

/// The pause after a scan that finds little history, as a multiple of the scan's duration.
const PAUSE_FACTOR: u32 = 20;

/// The pause after a failed proposal.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Runs until the member stops.
pub(super) async fn run(core: Arc<Core>) {
    core.member.published().await;
    let (mut ticker, mut settled) = (Ticker::every(INTERVAL), None::<NearlyFull>);
    loop {
        ticker.tick().await;
        let (id, is_learner) = (core.member.id(), core.member.is_learner());
        let Some(full) = NearlyFull::to_scan(&core.store, id, is_learner, settled) else {
            continue;
        };
        let (begun, store) = (Instant::now(), Arc::clone(&core.store));
        match tokio::task::spawn_blocking(move || full.decide(&store)).await {
            Ok(Some(due)) => match compact(&core, full, &due).await {
                // Another member may have been first.
                Ok(()) | Err(Rejected::Compacted) => {}
                Err(error) => {
                    logging::warn("failed to compact the nearly full database")
                        .text("error", &error)
                        .emit();
                    sleep(RETRY_PAUSE).await;
                }
            },
            Ok(None) => {
                settled = Some(full);
                sleep(begun.elapsed() * PAUSE_FACTOR).await;
            }
            Err(_) => return,
        }
    }
}

async fn compact(core: &Core, full: NearlyFull, due: &Due) -> Result<(), Rejected> {
    core.bounded_read_index().await?;
    core.member.commit_now().await?;
    if !full.persists(&core.store, core.member.id()) {
        return Ok(());
    }
    let compaction = Some(CompactionRequest { revision: due.at.get(), physical: true });
    core.propose(InternalRaftRequest { compaction, ..InternalRaftRequest::default() }).await?;
    core.metrics.compactions_when_full.add(1);
    logging::warn("compacted the older half of the history, because the database is nearly full")
        .field("revision", &due.at.get())
        .field("history-bytes", &due.history_bytes)
        .text("prefix-with-most-history", &due.prefix.escape_ascii())
        .emit();
    Ok(())
}
