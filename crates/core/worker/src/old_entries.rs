//! Reads entries from the WAL for lagging members.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base::{LogIndex, MemberId};
use node::{Input, LogRead};
use proto::raftpb::Entry;
use storage::disk::Disk;
use storage::wal::Cursor;

/// The reason for a read that finds no entries.
const REMOVED: &str = "the member lags by more than the WAL retains; if this repeats, its link or \
                       disk is slower than the writes, or the leader's disk is almost full";

/// For each member, the next entry and a cursor at it.
#[derive(Default)]
pub(crate) struct OldEntries(BTreeMap<MemberId, (LogIndex, Cursor)>);

impl OldEntries {
    pub(crate) fn read(&mut self, disk: &Arc<dyn Disk>, dir: &Path, request: LogRead) -> Input {
        let LogRead { to, first, last, bytes: mut left } = request;
        let cursor = match self.0.remove(&to) {
            Some((next, cursor)) if next == first => Ok(cursor),
            _ => Cursor::before(Arc::clone(disk), dir, first),
        };
        let mut entries = Vec::new();
        let mut visit = |entry: Entry| {
            if entry.index() >= first.get() {
                left = left.saturating_sub(raft::queued_bytes(&entry));
                entries.push(entry);
            }
            left > 0
        };
        let cursor = cursor.and_then(|mut cursor| {
            cursor.read((last.index, last.term), last.index, &mut visit).map(|()| cursor)
        });
        // A failure is not fatal: a member that gets no entries gets a snapshot.
        let entries = match (cursor, entries.first().zip(entries.last())) {
            (Ok(cursor), Some((start, end))) if start.index() == first.get() => {
                self.0.insert(to, (LogIndex(end.index()).next(), cursor));
                Ok(entries)
            }
            (Ok(_), _) => Err(REMOVED.to_owned()),
            (Err(error), _) => Err(error.to_string()),
        };
        Input::Read { to, first, entries }
    }
}
