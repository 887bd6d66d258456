//! Reads entries from the WAL for members that catch up after a snapshot.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base::{LogIndex, MemberId};
use node::{Input, LogRead};
use prost::Message as _;
use proto::raftpb::Entry;
use storage::disk::Disk;
use storage::wal::Cursor;

/// The size of one read. Appends wait for it, so it is small unless they are large themselves.
const READ_BYTES_MIN: usize = 2 << 20;
/// One read must fit into the queue of a peer's stream.
const READ_BYTES_MAX: usize = 48 << 20;

/// For each member, the next entry and a cursor at it.
#[derive(Default)]
pub(crate) struct OldEntries(BTreeMap<MemberId, (LogIndex, Cursor)>);

impl OldEntries {
    /// Reads more than the `appended` bytes since the last read, so that the member gains ground.
    pub(crate) fn read(
        &mut self,
        disk: &Arc<dyn Disk>,
        dir: &Path,
        request: LogRead,
        appended: usize,
    ) -> Input {
        let LogRead { to, first, last } = request;
        let cursor = match self.0.remove(&to) {
            Some((next, cursor)) if next == first => Ok(cursor),
            _ => Cursor::before(Arc::clone(disk), dir, first),
        };
        let mut left = appended.saturating_mul(2).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        let mut entries = Vec::new();
        let mut visit = |entry: Entry| {
            if entry.index() >= first.get() {
                left = left.saturating_sub(entry.encoded_len());
                entries.push(entry);
            }
            left > 0
        };
        // A failure is not fatal: a member that gets no entries gets a snapshot.
        if let Ok(mut cursor) = cursor
            && cursor.read((last.index, last.term), last.index, &mut visit).is_ok()
            && let Some(end) = entries.last()
        {
            self.0.insert(to, (LogIndex(end.index()).next(), cursor));
        }
        Input::Read { to, first, entries }
    }
}
