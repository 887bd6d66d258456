//! The commit worker, which owns the database file and saves the member's own snapshot files.
//!
//! *Invariants.* A commit is durable when its receipt is given, and its view waits in the exchange
//! until the apply worker publishes it. Each commit is followed by one step of shrinking the file,
//! if needed. Between commits the worker scrubs the database: it slowly reads all pages to find
//! damage.

use std::sync::Arc;
use std::time::Duration;

use base::{Clock, limits};
use node::{CommitEffect, CommitReceipt, Finder, Input};
use proto::raftpb::{Snapshot, SnapshotMetadata};
use storage::bolt::Database;
use storage::snap::{self, Snapshots};
use store::Frozen;

use crate::Fatal;
use crate::exchange::{Exchange, FrozenState};
use crate::snapshot_file::{self, Saved};

/// The result of a commit effect.
#[derive(Debug)]
pub struct Committed {
    /// The input for the node: the receipt, or a report that the database is damaged.
    pub input: Input,
    /// How long the database commit took.
    pub took: Duration,
    /// The snapshot file that was written after the commit, if any.
    pub saved: Option<Saved>,
}

/// Executes the commit effects.
pub struct CommitWorker {
    database: Database,
    snapshots: Snapshots,
    exchange: Arc<Exchange>,
    clock: Arc<dyn Clock>,
    /// The changes of the last commit. They are kept here so that this worker, not the apply
    /// worker, spends the time to free them.
    pub(crate) committed: Option<Frozen>,
}

impl CommitWorker {
    /// A worker for an open database.
    pub fn new(
        database: Database,
        snapshots: Snapshots,
        exchange: Arc<Exchange>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { database, snapshots, exchange, clock, committed: None }
    }

    /// Commits the frozen changes, if any, and then saves a snapshot file if the effect asks for
    /// one. `on_progress` is called before that and after each of its syncs, so that a slow disk
    /// does not appear stalled.
    pub fn run(
        &mut self,
        effect: CommitEffect,
        on_progress: &dyn Fn(),
    ) -> Result<Committed, Fatal> {
        let begun = self.clock.now();
        let input = match self.commit(effect) {
            Ok(receipt) => Input::Committed(receipt),
            Err(error) => error.into_input(Finder::Commit)?,
        };
        let took = self.clock.now() - begun;
        let mut saved = None;
        if effect.saves_snapshot
            && let Input::Committed(CommitReceipt { snapshot: Some(snapshot), .. }) = &input
        {
            on_progress();
            saved =
                Some(snapshot_file::save(&self.snapshots, snapshot, &*self.clock, on_progress)?);
        }
        Ok(Committed { input, took, saved })
    }

    fn commit(&mut self, effect: CommitEffect) -> Result<CommitReceipt, Fatal> {
        let CommitEffect { upto, views, .. } = effect;
        self.free_committed();
        self.follow_installation();
        let handed = self.exchange.take_frozen();
        let Some(FrozenState { frozen, term, document, conf_state }) = handed else {
            return Ok(CommitReceipt { upto, snapshot: None, is_shrinking: false });
        };
        let mut changed = false;
        if let Some(frozen) = frozen {
            assert!(frozen.upto == upto, "the frozen changes have an unexpected index");
            self.database.commit_parts(frozen.parts(self.database.pause()))?;
            self.committed = Some(frozen);
            changed = true;
        }
        changed |= self.database.shrink()?;
        if changed {
            self.exchange.put_committed(self.database.view());
        }
        for _ in 0..views {
            self.exchange.put_snapshot_view(upto, self.database.view());
        }
        let snapshot = effect.needs_snapshot().then(|| {
            assert!(document.index == upto, "the membership document has an unexpected index");
            Box::new(Snapshot {
                data: Some(snap::document(&document)),
                metadata: Some(SnapshotMetadata {
                    conf_state: Some(conf_state),
                    index: Some(upto.get()),
                    term: Some(term.get()),
                }),
            })
        });
        let is_shrinking = self.database.view().shrink_backlog_bytes() > 0;
        Ok(CommitReceipt { upto, snapshot, is_shrinking })
    }

    /// Whether [`Self::free_committed`] has memory to free.
    pub fn holds_committed(&self) -> bool {
        self.committed.is_some()
    }

    /// Frees the changes of the last commit, unless a reader still uses them.
    pub fn free_committed(&mut self) {
        if let Some(committed) = self.committed.take() {
            committed.free_in_steps(self.database.pause());
        }
    }

    fn follow_installation(&mut self) {
        if let Some(installed) = self.exchange.take_installed() {
            self.database = installed;
        }
    }

    /// Reads the next pages of the database to find damage early. Returns the pause before the next
    /// call, and a damage report for the node if there is one.
    pub fn scrub(&mut self) -> Result<(Duration, Option<Input>), Fatal> {
        self.follow_installation();
        match self.database.scrub() {
            Ok(read) => Ok((scrub_pause(read, self.database.view().size_bytes()), None)),
            Err(error) => {
                let by = Finder::Reader(error.generation());
                let found = Fatal::from(error).into_input(by)?;
                Ok((limits::SCRUB_PAUSE_MAX, Some(found)))
            }
        }
    }

    /// The database, read-only.
    pub fn database(&self) -> &Database {
        &self.database
    }

    /// A view of the last commit.
    pub fn view(&self) -> storage::bolt::View {
        self.database.view()
    }
}

/// The pause after scrubbing `read` bytes of a database of `size` bytes.
fn scrub_pause(read: u64, size: u64) -> Duration {
    let share = limits::SCRUB_PASS.as_secs_f64() * read as f64 / size.max(1) as f64;
    let shortest = read as f64 / limits::SCRUB_BYTES_PER_SECOND_MAX as f64;
    Duration::from_secs_f64(share.min(limits::SCRUB_PAUSE_MAX.as_secs_f64()).max(shortest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scrub_takes_a_day_unless_that_is_too_slow_or_too_fast() {
        let (slice, gib) = (256 << 10, 1 << 30);
        assert_eq!(scrub_pause(slice, 8 << 20), limits::SCRUB_PAUSE_MAX);
        let day = scrub_pause(slice, 100 * gib) * (100 * gib / slice) as u32;
        assert_eq!(day.as_secs().next_multiple_of(60), 24 * 60 * 60);
        let bound = limits::SCRUB_BYTES_PER_SECOND_MAX as f64;
        let fastest = slice as f64 / scrub_pause(slice, 10_000 * gib).as_secs_f64();
        assert!((fastest / bound - 1.0).abs() < 0.01, "{fastest}");
    }
}
