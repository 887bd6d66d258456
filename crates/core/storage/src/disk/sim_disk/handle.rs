//! An open file on the simulated disk.

use std::io;
use std::ops::Range;

use base::Rng;
use nix::errno::Errno;

use super::{Inode, InodeId, SimDisk, State};
use crate::disk::{File, Lock};

pub(super) struct Handle {
    pub(super) disk: SimDisk,
    pub(super) inode: InodeId,
    pub(super) id: u64,
    pub(super) writable: bool,
}

impl Handle {
    /// Performs an operation on the disk that changes the file.
    fn change(&self, change: impl FnOnce(&mut State, InodeId) -> io::Result<()>) -> io::Result<()> {
        if !self.writable {
            return Err(Errno::EBADF.into());
        }
        let mut state = self.disk.0.lock();
        state.count_operation()?;
        change(&mut state, self.inode)
    }
}

impl File for Handle {
    fn len(&self) -> io::Result<u64> {
        let mut state = self.disk.0.lock();
        state.alive()?;
        Ok(state.file(self.inode)?.live.len())
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        state.alive()?;
        let asked = (self.inode, offset)..(self.inode, offset + buffer.len() as u64);
        if state.unreadable.range(asked).next().is_some() {
            return Err(state.fail(Errno::EIO));
        }
        state.file(self.inode)?.live.read(buffer, offset)?;
        state.largest_read = state.largest_read.max(buffer.len());
        state.bytes_read += buffer.len() as u64;
        if let Some(reads) = state.flip_one_read_in
            && !buffer.is_empty()
            && state.rng.one_in(reads)
        {
            let bit = state.rng.below(buffer.len() as u64 * 8);
            buffer[(bit / 8) as usize] ^= 1 << (bit % 8);
        }
        Ok(())
    }

    fn unwritten(&self, offset: u64) -> io::Result<Range<u64>> {
        let mut state = self.disk.0.lock();
        state.alive()?;
        Ok(state.file(self.inode)?.live.unwritten(offset))
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.change(|state, inode| state.write(inode, bytes, offset))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change(|state, inode| state.set_len(inode, len))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.change(|state, inode| {
            if state.file(inode)?.live.len() < len { state.set_len(inode, len) } else { Ok(()) }
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        let synced = state.may_sync();
        let stopped = state.crashed;
        let seed = if synced.is_err() { state.rng.next_u64() } else { 0 };
        let file = state.file(self.inode)?;
        match synced {
            Ok(true) => {
                file.sync();
                Ok(())
            }
            Ok(false) => Ok(()),
            Err(error) => {
                // A crashed disk never started the sync, so the unsynced writes stay pending.
                if !stopped {
                    file.forget(&mut Rng::new(seed));
                }
                Err(error)
            }
        }
    }

    fn try_lock(&self, lock: Lock) -> io::Result<()> {
        // Treat shared locks as exclusive: simulations never have two concurrent readers.
        let lock = match lock {
            Lock::FlockShared => Lock::Flock,
            Lock::OfdShared => Lock::Ofd,
            lock => lock,
        };
        let mut state = self.disk.0.lock();
        state.alive()?;
        let holder = *state.file(self.inode)?.locks.entry(lock).or_insert(self.id);
        if holder == self.id { Ok(()) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let mut state = self.disk.0.lock();
        if let Inode::File(file) = &mut state.inodes[self.inode] {
            file.references -= 1;
            file.locks.retain(|_, holder| *holder != self.id);
        }
    }
}
