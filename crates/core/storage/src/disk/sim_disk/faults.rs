//! Fault injection other than crashes: a full disk, I/O errors, ignored syncs and damaged data.

use std::io;
use std::path::Path;

use nix::errno::Errno;

use super::SimDisk;

impl SimDisk {
    /// Makes writes fail with `ENOSPC` when the total length of all files would exceed `bytes`.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.0.lock().capacity_bytes = bytes;
    }

    /// Selects whether exceeding the capacity fails with `EDQUOT` instead of `ENOSPC`.
    pub fn refuse_by_quota(&self, is_quota: bool) {
        self.0.lock().full = if is_quota { Errno::EDQUOT } else { Errno::ENOSPC };
    }

    /// The capacity that was set with [`Self::set_capacity`].
    pub fn capacity(&self) -> Option<u64> {
        self.0.lock().capacity_bytes
    }

    /// The total length of all files.
    pub fn used(&self) -> u64 {
        self.0.lock().used()
    }

    /// Makes one sync fail with `EIO` after `successes` successful syncs.
    pub fn fail_sync_after(&self, successes: u64) {
        self.0.lock().syncs_until_failure = Some(successes);
    }

    /// Makes one write fail halfway with `EIO` after `successes` successful writes.
    pub fn fail_write_after(&self, successes: u64) {
        self.0.lock().writes_until_failure = Some(successes);
    }

    /// How many operations failed because the disk was full, or by an injected error.
    pub fn errors(&self) -> u64 {
        self.0.lock().errors
    }

    /// Whether a sync has failed, so that some of its data is only in memory.
    pub fn sync_failed(&self) -> bool {
        self.0.lock().sync_failed
    }

    /// Makes later syncs succeed without persisting anything, to prove that a crash test can fail.
    pub fn lie_about_syncs(&self) {
        self.0.lock().ignores_syncs = true;
    }

    /// Flips one bit in about one of `reads` reads.
    pub fn flip_reads(&self, reads: u64) {
        self.0.lock().flip_one_read_in = Some(reads);
    }

    /// The size of the largest single read so far.
    pub fn largest_read(&self) -> usize {
        self.0.lock().largest_read
    }

    /// The total size of all reads so far.
    pub fn bytes_read(&self) -> u64 {
        self.0.lock().bytes_read
    }

    /// Permanently XORs the byte at `offset` of a file with `mask`.
    pub fn corrupt(&self, path: &Path, offset: u64, mask: u8) -> io::Result<()> {
        let mut state = self.0.lock();
        let inode = state.find(path)?;
        let file = state.file(inode)?;
        file.live.flip(offset, mask);
        file.durable.flip(offset, mask);
        Ok(())
    }

    /// Makes every read that covers the byte at `offset` of a file fail with `EIO`.
    pub fn lose(&self, path: &Path, offset: u64) -> io::Result<()> {
        let mut state = self.0.lock();
        let inode = state.find(path)?;
        state.unreadable.insert((inode, offset));
        Ok(())
    }
}
