//! A copy-on-write view of the real file system, for trying a command without changing any file.
//!
//! *Invariants.* Real files are only opened for reading; all changes stay in memory. Locks are
//! taken on the real files, in shared mode, so a running member is still detected;
//! [`Overlay::without_locks`] takes none.
//!
//! *Absent.* Renaming directories, which only the creation of a new member needs.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use storage::disk::{Disk, File, Lock, Open, Real};

/// A write copies the surrounding block of this size from the real file into memory.
const BLOCK_BYTES: u64 = 4096;

/// The real file system plus in-memory changes.
#[derive(Default)]
pub struct Overlay {
    /// The paths that were opened, created or removed. All other paths are as on the real disk.
    nodes: Mutex<BTreeMap<PathBuf, Node>>,
    skips_locks: bool,
}

enum Node {
    File(Arc<Mutex<Contents>>),
    Directory,
    Removed,
}

/// The contents of one file, shared by all its handles.
#[derive(Default)]
struct Contents {
    /// The real file that provides the unchanged blocks; `None` for a new file.
    real_path: Option<PathBuf>,
    /// The number of bytes of the real file that have not been truncated away.
    real_len: u64,
    len: u64,
    /// The changed blocks, by offset.
    blocks: BTreeMap<u64, Vec<u8>>,
}

/// An open file. Each handle opens the real file anew, so that dropping it releases its lock.
struct Handle {
    real: Option<Arc<dyn File>>,
    contents: Arc<Mutex<Contents>>,
    skips_locks: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Overlay {
    /// An overlay that locks no real file, so that it never keeps a member from starting.
    pub fn without_locks() -> Self {
        Self { skips_locks: true, ..Self::default() }
    }

    /// The contents of an existing file.
    fn contents(&self, path: &Path) -> io::Result<Arc<Mutex<Contents>>> {
        match lock(&self.nodes).get(path) {
            Some(Node::File(contents)) => Ok(Arc::clone(contents)),
            Some(Node::Directory) => Err(ErrorKind::IsADirectory.into()),
            Some(Node::Removed) => Err(ErrorKind::NotFound.into()),
            None => {
                let (real_path, len) = (Some(path.into()), Real.open(path, Open::Read)?.len()?);
                let contents = Contents { real_path, real_len: len, len, ..Contents::default() };
                Ok(Arc::new(Mutex::new(contents)))
            }
        }
    }

    fn set(&self, path: &Path, node: Node) {
        lock(&self.nodes).insert(path.into(), node);
    }
}

impl Disk for Overlay {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        let is_new = how == Open::Truncate || how == Open::Create && !self.exists(path)?;
        let contents = if is_new { Arc::default() } else { self.contents(path)? };
        let real_path = lock(&contents).real_path.clone();
        let real = real_path.map(|path| Real.open(&path, Open::Read)).transpose()?;
        self.set(path, Node::File(Arc::clone(&contents)));
        Ok(Arc::new(Handle { real, contents, skips_locks: self.skips_locks }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        path.ancestors().for_each(|path| self.set(path, Node::Directory));
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let nodes = lock(&self.nodes);
        let is_new = matches!(nodes.get(path), Some(Node::Directory)) && !path.exists();
        let mut names = if is_new { Vec::new() } else { Real.list(path)? };
        names.retain(|name| !nodes.contains_key(&path.join(name)));
        for (child, node) in nodes.iter().filter(|(child, _)| child.parent() == Some(path)) {
            if !matches!(node, Node::Removed) {
                names.extend(child.file_name().map(PathBuf::from));
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        let nodes = lock(&self.nodes);
        nodes.get(path).map_or_else(|| Real.exists(path), |node| Ok(!matches!(node, Node::Removed)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let contents = self.contents(from)?;
        self.set(from, Node::Removed);
        self.set(to, Node::File(contents));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.set(path, Node::Removed);
        Ok(())
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.remove(path)
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

/// Splits `len` bytes at `offset` by block. Yields each block's offset, the range within the block,
/// and the range within the caller's buffer.
fn blocks(offset: u64, len: usize) -> impl Iterator<Item = (u64, Range<usize>, Range<usize>)> {
    let end = offset + len as u64;
    (offset - offset % BLOCK_BYTES..end).step_by(BLOCK_BYTES as usize).map(move |block| {
        let (from, to) = (block.max(offset), end.min(block + BLOCK_BYTES));
        let relative = |base: u64| (from - base) as usize..(to - base) as usize;
        (block, relative(block), relative(offset))
    })
}

impl Handle {
    /// Reads from the real file. Bytes at `real_len` and beyond are zero.
    fn read_real(&self, real_len: u64, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let len = real_len.saturating_sub(offset).min(buffer.len() as u64);
        let (present, missing) = buffer.split_at_mut(len as usize);
        missing.fill(0);
        self.real.as_ref().map_or(Ok(()), |real| real.read_exact_at(present, offset))
    }
}

impl File for Handle {
    fn len(&self) -> io::Result<u64> {
        Ok(lock(&self.contents).len)
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let contents = lock(&self.contents);
        if offset.saturating_add(buffer.len() as u64) > contents.len {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.read_real(contents.real_len, buffer, offset)?;
        for (block, in_block, in_buffer) in blocks(offset, buffer.len()) {
            if let Some(changed) = contents.blocks.get(&block) {
                buffer[in_buffer].copy_from_slice(&changed[in_block]);
            }
        }
        Ok(())
    }

    fn unwritten(&self, offset: u64) -> io::Result<Range<u64>> {
        let contents = lock(&self.contents);
        match &self.real {
            Some(real) if contents.blocks.is_empty() && contents.len == real.len()? => {
                real.unwritten(offset)
            }
            _ => Ok(contents.len..contents.len),
        }
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut contents = lock(&self.contents);
        for (block, in_block, in_buffer) in blocks(offset, bytes.len()) {
            let mut changed = contents.blocks.remove(&block).unwrap_or_default();
            if changed.is_empty() {
                changed.resize(BLOCK_BYTES as usize, 0);
                self.read_real(contents.real_len, &mut changed, block)?;
            }
            changed[in_block].copy_from_slice(&bytes[in_buffer]);
            contents.blocks.insert(block, changed);
        }
        contents.len = contents.len.max(offset + bytes.len() as u64);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut contents = lock(&self.contents);
        (contents.len, contents.real_len) = (len, len.min(contents.real_len));
        contents.blocks.retain(|block, _| *block < len);
        if let Some(last) = contents.blocks.get_mut(&(len - len % BLOCK_BYTES)) {
            last[(len % BLOCK_BYTES) as usize..].fill(0);
        }
        Ok(())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.set_len(len.max(self.len()?))
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn try_lock(&self, kind: Lock) -> io::Result<()> {
        let shared = match kind {
            Lock::Ofd | Lock::OfdShared => Lock::OfdShared,
            Lock::Flock | Lock::FlockShared => Lock::FlockShared,
        };
        let real = self.real.as_ref().filter(|_| !self.skips_locks);
        real.map_or(Ok(()), |real| real.try_lock(shared))
    }
}

#[cfg(test)]
mod tests {
    use base::Rng;

    use super::*;
    use crate::tests::contents;

    /// The names and contents of the files in `dir`, as `disk` shows them.
    fn files(disk: &dyn Disk, dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
        let read = |name: PathBuf| {
            let file = disk.open(&dir.join(&name), Open::Read).unwrap();
            let mut bytes = vec![1; file.len().unwrap() as usize];
            file.read_exact_at(&mut bytes, 0).unwrap();
            (name, bytes)
        };
        disk.list(dir).unwrap().into_iter().map(read).collect()
    }

    #[test]
    fn an_overlay_behaves_like_the_real_disk_and_changes_no_file() {
        for seed in 0..20 {
            let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
            let [real, covered] = [dirs[0].path(), dirs[1].path()];
            for dir in [real, covered] {
                std::fs::write(dir.join("0"), b"abc".repeat(4000)).unwrap();
                std::fs::write(dir.join("1"), b"defgh".repeat(1000)).unwrap();
            }
            let (before, overlay, mut rng) =
                (contents(covered), Overlay::default(), Rng::new(seed));
            for step in 0..20 {
                let [name, other] = [rng.below(3), rng.below(3)].map(|name| name.to_string());
                let (action, at, len) = (rng.below(8), rng.below(15_000), 1 + rng.below(9000));
                let disks: [(&dyn Disk, &Path); 2] = [(&Real, real), (&overlay, covered)];
                for (disk, dir) in disks {
                    let path = dir.join(&name);
                    let file = disk.open(&path, Open::Create).unwrap();
                    match action {
                        0 => disk.remove(&path),
                        1 => disk.rename(&path, &dir.join(&other)),
                        2 => disk.open(&path, Open::Truncate).map(drop),
                        3 => file.set_len(at),
                        4 => file.allocate(len),
                        _ => file.write_all_at(&vec![step; len as usize], at),
                    }
                    .unwrap();
                }
                assert!(files(&overlay, covered) == files(&Real, real), "seed {seed}, step {step}");
            }
            assert!(contents(covered) == before, "seed {seed}");
        }
    }
}
