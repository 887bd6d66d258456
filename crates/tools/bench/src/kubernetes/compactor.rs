//! An API server's compactions: each discards the history before the previous round.
//!
//! Unlike an API server, it asks for the answer only after the old rows are gone. That costs the
//! server nothing, and tells which writes were due during a compaction.
//!
//! *Contract.* `k8s.io/apiserver` v0.37: `pkg/storage/etcd3/compact.go`.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use proto::etcdserverpb as pb;
use tokio::time::{MissedTickBehavior, interval};
use tonic::Status;

use super::objects::PREFIX;
use crate::global::text_of;
use crate::tally::Tally;

#[derive(Default)]
pub(super) struct Compactor {
    /// The first turn that is due after the latest compaction.
    next_free_turn: AtomicU64,
}

impl Compactor {
    /// Whether a compaction runs, or the turn is left from the backlog of one.
    pub(super) fn delays(&self, turn: u64) -> bool {
        turn < self.next_free_turn.load(Ordering::Relaxed)
    }

    pub(super) fn is_running(&self) -> bool {
        self.next_free_turn.load(Ordering::Relaxed) == u64::MAX
    }

    /// Compacts once in each period, which must not be zero, and records each duration in `tally`.
    /// It begins with a load of `rate` turns a second, and starts no round after `length`.
    pub(super) async fn run(
        &self,
        client: &rpc::Client,
        period: Duration,
        length: Duration,
        rate: u64,
        tally: &mut Tally,
    ) -> Infallible {
        let (epoch, mut rounds, mut previous) = (Instant::now(), interval(period), 0);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            if epoch.elapsed() >= length {
                break;
            }
            let revision = match announce(client, previous).await {
                Ok(current) => std::mem::replace(&mut previous, current),
                Err(status) => {
                    tally.fail(&text_of(&status));
                    continue;
                }
            };
            if revision == 0 {
                continue; // The first round only learns the revision.
            }
            let (request, began) =
                (pb::CompactionRequest { revision, physical: true }, epoch.elapsed());
            self.next_free_turn.store(u64::MAX, Ordering::Relaxed);
            let answer = client.unary(&rpc::kv::COMPACT, &request).await;
            let ended = epoch.elapsed();
            self.next_free_turn
                .store((ended.as_secs_f64() * rate as f64) as u64, Ordering::Relaxed);
            match answer {
                Ok(_) => tally.add(began, ended.saturating_sub(began)),
                Err(status) => tally.fail(&text_of(&status)),
            }
        }
        std::future::pending().await
    }
}

/// Stores the revision of the next compaction, and returns the current one.
async fn announce(client: &rpc::Client, revision: i64) -> Result<i64, Status> {
    let (key, value) = (format!("{PREFIX}compact_rev_key").into(), revision.to_string().into());
    let put = pb::PutRequest { key, value, ..Default::default() };
    Ok(client.unary(&rpc::kv::PUT, &put).await?.header.unwrap_or_default().revision)
}
