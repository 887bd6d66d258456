//! Keeps a member's table of simple tokens in the file `member/tokens`.
//!
//! *Invariants.* The file counts only beside the database for which it was written. A restore, a
//! rescue, `--force-new-cluster` and every commit of another program change that database's seal.
//! An old file is safe, because it has only earlier uses and an earlier auth revision.

use std::io;
use std::time::Duration;

use base::{Clock, ClusterId};
use storage::datadir::DataDir;
use storage::disk::{Disk, Open, with_suffix};
use storage::side_file::TOKENS;
use store::Shared;
use store::auth::{TABLE_BYTES_MAX, TokenTable};

/// The file of one member.
pub struct TokenFile<'a> {
    /// The disk of the data directory.
    pub disk: &'a dyn Disk,
    /// The data directory.
    pub dir: &'a DataDir,
    /// The member's state.
    pub store: &'a Shared,
    /// The member's cluster.
    pub cluster: ClusterId,
    /// The member's clock.
    pub clock: &'a dyn Clock,
}

impl TokenFile<'_> {
    fn seal(&self) -> Option<u64> {
        self.store.view().database().seal().map(|seal| seal.0.get())
    }

    /// Replaces the file, or removes it if the member has no tokens.
    pub fn save(&self) -> io::Result<()> {
        let (disk, path, unix_ms) = (self.disk, TOKENS.path(self.dir), self.clock.unix_ms());
        let mut table = TokenTable::of(self.store, self.cluster, &[], self.clock.now());
        if table.is_empty() {
            return if disk.exists(&path)? { disk.remove(&path) } else { Ok(()) };
        }
        (table.seal, table.unix_ms) = (self.seal().unwrap_or_default(), unix_ms);
        let temporary = with_suffix(&path, ".tmp");
        let file = disk.open(&temporary, Open::Truncate)?;
        file.write_all_at(&table.encode(), 0)?;
        file.sync_data()?;
        disk.rename(&temporary, &path)
    }

    /// Gives the member the tokens of the file, with the downtime added to their idle times.
    /// Ignores a file that is damaged, belongs to another database, or is newer than the clock.
    pub fn load(&self) -> io::Result<()> {
        let path = TOKENS.path(self.dir);
        if !self.disk.exists(&path)? {
            return Ok(());
        }
        let file = self.disk.open(&path, Open::Read)?;
        let mut bytes = vec![0; file.len()?.min(TABLE_BYTES_MAX as u64) as usize];
        file.read_exact_at(&mut bytes, 0)?;
        let now = self.clock.now();
        if let Some(mut table) = TokenTable::decode(&bytes)
            && self.seal() == Some(table.seal)
            && let Some(downtime_ms) = self.clock.unix_ms().checked_sub(table.unix_ms)
        {
            table.add_idle_time(Duration::from_millis(downtime_ms));
            table.merge_into(self.store, self.cluster, now);
        }
        Ok(())
    }
}
