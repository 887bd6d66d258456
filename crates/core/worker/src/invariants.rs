//! Checks the invariants of the durable writes, which the crate's header lists.

use base::invariant;
use base::invariant::Checked;
use node::LogReceipt;

use crate::{CommitWorker, LogWorker, Logged};

impl Logged {
    /// Checks that the receipts of a batch promise only what a sync has covered.
    pub fn check_invariants(&self) -> Checked {
        let is_durable = |it: &LogReceipt| !matches!(it, LogReceipt::Appended { synced: false });
        // A sync covers all earlier writes, so no durable receipt follows one that is not.
        invariant!(self.receipts.is_sorted_by_key(|it| !is_durable(it)), self.receipts);
        let promises = self.receipts.iter().any(is_durable) || !self.recorded.is_empty();
        invariant!(!promises || !self.syncs.is_empty(), self.receipts, self.recorded);
        // A received snapshot has a record for its file, and a sync of its own.
        invariant!(self.saved.len() <= self.recorded.len(), self.saved, self.recorded);
        invariant!(self.syncs.len() <= self.saved.len() + 1, self.syncs, self.saved);
        Ok(())
    }
}

impl LogWorker {
    /// Checks the log against the files that wait for their removal, and against the database of
    /// `commit`.
    pub fn check_invariants(&self, commit: &CommitWorker) -> Checked {
        let (last, state) = (self.wal.last_index(), self.wal.hard_state());
        invariant!(state.commit() <= last.get(), state, last);
        let database = commit.committed.as_ref().map(|frozen| frozen.upto);
        invariant!(database <= Some(last), database, last);

        let backlog = self.purge().backlog.lock();
        let segments = backlog.chosen.iter().filter_map(|path| {
            let (sequence, _) =
                path.file_name()?.to_str()?.strip_suffix(".wal")?.split_once('-')?;
            u64::from_str_radix(sequence, 16).ok()
        });
        let (chosen, needed) = (Vec::from_iter(segments), self.wal.needed());
        invariant!(chosen.is_sorted_by(|one, next| one + 1 == *next), chosen);
        invariant!(chosen.iter().all(|sequence| *sequence < needed.start), chosen, needed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_receipt_that_no_sync_covers_is_found() {
        let holds = |synced: &[bool], syncs: usize| {
            let receipts = synced.iter().map(|&synced| LogReceipt::Appended { synced }).collect();
            let syncs = vec![Duration::ZERO; syncs];
            Logged { receipts, syncs, ..Logged::default() }.check_invariants().is_ok()
        };
        assert!(holds(&[false], 0) && holds(&[true, false], 1));
        assert!(!holds(&[true], 0) && !holds(&[false, true], 1) && !holds(&[true], 2));
    }
}
