//! An in-memory disk that tracks durability and can simulate crashes, I/O errors and damage.
//!
//! ```text
//!  write, set_len, allocate --> live bytes   --sync_data--> durable bytes
//!  create, rename, remove   --> live names   --sync_dir---> durable names
//!                                    |                          |
//!                                    +------- image(rng) <------+
//! ```
//!
//! [`SimDisk::image`] picks a random outcome of a power loss at this moment. Each unsynced write is
//! independently preserved, lost, or torn at 512-byte sectors. A prefix of each directory's
//! unsynced changes is preserved, because file systems journal those changes in order.
//!
//! *Invariants.*
//! 1. The same seed, operations and random numbers produce the same disk and the same errors.
//! 2. Durable bytes and directory entries are in every image.
//! 3. Data lost by a failed sync does not become durable in a later sync unless it is rewritten.
//!    This mimics a kernel that marks the pages as clean but keeps serving them from its cache.
//!
//! *Absent.* Renames across directories, links, permissions, and freeing memory before the disk is
//! dropped.
//! dropped.

mod faults;
mod handle;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use base::Rng;
use nix::errno::Errno;
use parking_lot::Mutex;

use super::image::{Blob, Image};
use super::{Disk, File, Lock, Open};
use handle::Handle;

/// The size of a sector, which a disk writes either completely or not at all.
const SECTOR: u64 = 512;

/// The size of a kernel page. A failed write stops at a page boundary.
const PAGE: u64 = 4096;

/// A simulated disk. Clones share the same state.
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<State>>);

struct State {
    inodes: Vec<Inode>,
    next_handle: u64,
    /// The number of writes, syncs and directory changes so far.
    operations: u64,
    crash_at: Option<u64>,
    crashed: bool,
    capacity_bytes: Option<u64>,
    /// The error that a write returns when the disk is full.
    full: Errno,
    /// How many syncs succeed before one fails.
    syncs_until_failure: Option<u64>,
    sync_failed: bool,
    /// The number of injected errors so far, excluding errors after a crash.
    errors: u64,
    /// How many writes succeed before one fails halfway.
    writes_until_failure: Option<u64>,
    ignores_syncs: bool,
    flip_one_read_in: Option<u64>,
    /// The file offsets at which reads fail with `EIO`.
    unreadable: BTreeSet<(InodeId, u64)>,
    /// The size of the largest read so far.
    largest_read: usize,
    bytes_read: u64,
    rng: Rng,
}

/// An index into `State::inodes`; 0 is the root directory.
type InodeId = usize;

enum Inode {
    File(FileNode),
    Directory(DirectoryNode),
}

#[derive(Default)]
struct FileNode {
    live: Blob,
    durable: Blob,
    /// The changes that turn `durable` into `live`, in order.
    unsynced: Vec<Change>,
    /// Whether a failed sync has left bytes in `live` that no later sync makes durable.
    has_lost_writes: bool,
    /// The number of directory entries and open handles. A file with none takes no space.
    references: usize,
    locks: BTreeMap<Lock, u64>,
}

enum Change {
    Write { offset: u64, bytes: Vec<u8> },
    SetLen(u64),
}

#[derive(Default)]
struct DirectoryNode {
    live: BTreeMap<OsString, InodeId>,
    durable: BTreeMap<OsString, InodeId>,
    /// The changes that turn `durable` into `live`, in order.
    unsynced: Vec<NameChange>,
}

enum NameChange {
    Put(OsString, InodeId),
    Remove(OsString),
    Rename(OsString, OsString),
}

impl SimDisk {
    /// Creates an empty disk. The seed selects the bits that [`Self::flip_reads`] flips.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            inodes: vec![Inode::Directory(DirectoryNode::default())],
            next_handle: 0,
            operations: 0,
            crash_at: None,
            crashed: false,
            capacity_bytes: None,
            full: Errno::ENOSPC,
            syncs_until_failure: None,
            sync_failed: false,
            errors: 0,
            writes_until_failure: None,
            ignores_syncs: false,
            flip_one_read_in: None,
            unreadable: BTreeSet::new(),
            largest_read: 0,
            bytes_read: 0,
            rng: Rng::new(seed),
        })))
    }

    /// Creates a disk on which everything in `image` is durable, as after a reboot.
    pub fn from_image(image: &Image, seed: u64) -> io::Result<Self> {
        let disk = Self::new(seed);
        {
            let mut state = disk.0.lock();
            for directory in &image.directories {
                state.create_directories(directory)?;
            }
            for (path, blob) in &image.files {
                let node =
                    FileNode { live: blob.clone(), durable: blob.clone(), ..FileNode::default() };
                state.add(path, Inode::File(node))?;
            }
            for inode in &mut state.inodes {
                if let Inode::Directory(directory) = inode {
                    directory.sync();
                }
            }
            state.operations = 0;
        }
        Ok(disk)
    }

    /// The number of writes, syncs and directory changes so far. Reads are not counted.
    pub fn operations(&self) -> u64 {
        self.0.lock().operations
    }

    /// Crashes the disk at this operation (counted from 0). Everything after it fails, even reads.
    pub fn crash_at(&self, operation: u64) {
        self.0.lock().crash_at = Some(operation);
    }

    /// Crashes the disk now. Every later operation fails, even reads.
    pub fn stop_now(&self) {
        self.0.lock().crashed = true;
    }

    /// Whether the disk has crashed.
    pub fn crashed(&self) -> bool {
        self.0.lock().crashed
    }

    /// Resumes after a crash without losing data, as if only the process had been killed.
    pub fn restart(&self) {
        let mut state = self.0.lock();
        state.crash_at = None;
        state.crashed = false;
    }

    /// Picks a random outcome of a power loss at this moment. Half of the outcomes lose or preserve
    /// all unsynced changes; the rest preserve a random subset.
    pub fn image(&self, rng: &mut Rng) -> Image {
        let fate = match rng.below(8) {
            0 | 1 => Fate::Lose,
            2 | 3 => Fate::Keep,
            _ => Fate::Mix,
        };
        self.0.lock().image(fate, rng)
    }

    /// Returns the disk as a killed process leaves it: with all writes, synced or not.
    pub fn live_image(&self) -> Image {
        self.0.lock().image(Fate::Keep, &mut Rng::new(0))
    }

    /// Returns the current content of a file, including unsynced writes.
    pub fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        Ok(self.content(path)?.to_vec())
    }

    /// Like [`Self::read`], but shares the file's pages instead of copying them.
    pub fn content(&self, path: &Path) -> io::Result<Blob> {
        let mut state = self.0.lock();
        let inode = state.find(path)?;
        Ok(state.file(inode)?.live.clone())
    }
}

/// Whether a crash image loses, keeps or randomly mixes the unsynced changes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Lose,
    Keep,
    Mix,
}

impl State {
    /// Counts an operation, or fails it if the disk has crashed.
    fn count_operation(&mut self) -> io::Result<()> {
        self.alive()?;
        if self.crash_at == Some(self.operations) {
            self.crashed = true;
            return self.alive();
        }
        self.operations += 1;
        Ok(())
    }

    fn alive(&self) -> io::Result<()> {
        if self.crashed { Err(io::Error::other("the simulated disk has crashed")) } else { Ok(()) }
    }

    fn file(&mut self, inode: InodeId) -> io::Result<&mut FileNode> {
        match &mut self.inodes[inode] {
            Inode::File(file) => Ok(file),
            Inode::Directory(_) => Err(Errno::EISDIR.into()),
        }
    }

    fn directory(&mut self, inode: InodeId) -> io::Result<&mut DirectoryNode> {
        match &mut self.inodes[inode] {
            Inode::Directory(directory) => Ok(directory),
            Inode::File(_) => Err(Errno::ENOTDIR.into()),
        }
    }

    fn find(&mut self, path: &Path) -> io::Result<InodeId> {
        let mut at = 0;
        for name in names(path)? {
            at = *self.directory(at)?.live.get(name).ok_or(Errno::ENOENT)?;
        }
        Ok(at)
    }

    /// Splits `path` into the inode of its parent directory and its file name.
    fn find_parent<'a>(&mut self, path: &'a Path) -> io::Result<(InodeId, &'a OsStr)> {
        let name = path.file_name().ok_or(Errno::EINVAL)?;
        let parent = self.find(path.parent().unwrap_or(Path::new("/")))?;
        self.directory(parent)?;
        Ok((parent, name))
    }

    fn add(&mut self, path: &Path, inode: Inode) -> io::Result<InodeId> {
        let (parent, name) = self.find_parent(path)?;
        let id = self.inodes.len();
        self.inodes.push(inode);
        if let Inode::File(file) = &mut self.inodes[id] {
            file.references += 1;
        }
        self.directory(parent)?.change(NameChange::Put(name.to_owned(), id));
        Ok(id)
    }

    fn create_directories(&mut self, path: &Path) -> io::Result<()> {
        let mut at = PathBuf::from("/");
        for name in names(path)? {
            at.push(name);
            match self.find(&at) {
                Ok(inode) => _ = self.directory(inode)?,
                Err(_) => {
                    self.count_operation()?;
                    self.add(&at, Inode::Directory(DirectoryNode::default()))?;
                }
            }
        }
        Ok(())
    }

    /// Removes a directory entry, recursively. Each removed entry counts as one operation.
    fn unlink(&mut self, parent: InodeId, name: &OsStr) -> io::Result<()> {
        let inode = *self.directory(parent)?.live.get(name).ok_or(Errno::ENOENT)?;
        if let Inode::Directory(directory) = &self.inodes[inode] {
            for inner in directory.live.keys().cloned().collect::<Vec<_>>() {
                self.unlink(inode, &inner)?;
            }
        }
        self.count_operation()?;
        if let Inode::File(file) = &mut self.inodes[inode] {
            file.references -= 1;
        }
        self.directory(parent)?.change(NameChange::Remove(name.to_owned()));
        Ok(())
    }

    /// The total length of all files that are linked or open.
    fn used(&self) -> u64 {
        let lengths = self.inodes.iter().map(|inode| match inode {
            Inode::File(file) if file.references > 0 => file.live.len(),
            _ => 0,
        });
        lengths.sum()
    }

    /// The largest length, up to `len`, to which `inode` can grow within the disk's capacity.
    fn space_for(&mut self, inode: InodeId, len: u64) -> io::Result<u64> {
        let Some(capacity) = self.capacity_bytes else { return Ok(len) };
        let own = self.file(inode)?.live.len();
        Ok(len.min(own + capacity.saturating_sub(self.used())))
    }

    fn set_len(&mut self, inode: InodeId, len: u64) -> io::Result<()> {
        if len > self.file(inode)?.live.len() && self.space_for(inode, len)? < len {
            return Err(self.fail(self.full));
        }
        let file = self.file(inode)?;
        file.live.set_len(len);
        file.unsynced.push(Change::SetLen(len));
        Ok(())
    }

    fn write(&mut self, inode: InodeId, bytes: &[u8], offset: u64) -> io::Result<()> {
        let end = offset.checked_add(bytes.len() as u64).ok_or(Errno::EFBIG)?;
        let mut fits = bytes.len();
        let fails = self.writes_until_failure == Some(0);
        self.writes_until_failure = match self.writes_until_failure {
            None | Some(0) => None,
            Some(left) => Some(left - 1),
        };
        if fails {
            // A failing write stops at the last page boundary before its middle.
            let middle = offset + fits as u64 / 2;
            let full_pages = (middle / PAGE * PAGE).saturating_sub(offset);
            fits = fits.min(usize::try_from(full_pages).unwrap_or(0));
        }
        if end > self.file(inode)?.live.len() {
            // A full disk accepts the part of a write that fits.
            let room = self.space_for(inode, end)?.saturating_sub(offset);
            fits = fits.min(usize::try_from(room).unwrap_or(usize::MAX));
        }
        if fits > 0 {
            let file = self.file(inode)?;
            file.live.write(&bytes[..fits], offset);
            file.unsynced.push(Change::Write { offset, bytes: bytes[..fits].to_vec() });
        }
        match () {
            () if fails => Err(self.fail(Errno::EIO)),
            () if fits < bytes.len() => Err(self.fail(self.full)),
            () => Ok(()),
        }
    }

    /// Counts an injected error and returns it.
    fn fail(&mut self, error: Errno) -> io::Error {
        self.errors += 1;
        error.into()
    }

    /// Decides the outcome of a sync. `Ok(false)` means report success but persist nothing.
    fn may_sync(&mut self) -> io::Result<bool> {
        self.count_operation()?;
        match self.syncs_until_failure {
            Some(0) => {
                self.syncs_until_failure = None;
                self.sync_failed = true;
                return Err(self.fail(Errno::EIO));
            }
            Some(left) => self.syncs_until_failure = Some(left - 1),
            None => {}
        }
        Ok(!self.ignores_syncs)
    }

    fn image(&self, fate: Fate, rng: &mut Rng) -> Image {
        let mut image = Image::default();
        let mut pending = vec![(PathBuf::from("/"), 0)];
        while let Some((path, inode)) = pending.pop() {
            match &self.inodes[inode] {
                Inode::Directory(directory) => {
                    if inode != 0 {
                        image.directories.push(path.clone());
                    }
                    for (name, inner) in directory.survivors(fate, rng) {
                        pending.push((path.join(name), inner));
                    }
                }
                Inode::File(file) => _ = image.files.insert(path, file.survivors(fate, rng)),
            }
        }
        image.directories.sort_unstable();
        image
    }
}

impl FileNode {
    fn sync(&mut self) {
        for change in self.unsynced.drain(..) {
            match change {
                // Sharing the changed pages is cheaper than cloning a large file.
                Change::Write { offset, bytes } if !self.has_lost_writes => {
                    self.durable.share(&self.live, offset, bytes.len() as u64);
                }
                change => change.perform(&mut self.durable),
            }
        }
        debug_assert!(self.has_lost_writes || self.durable.len() == self.live.len());
    }

    /// Simulates a failed sync: a random subset of the writes becomes durable, and the rest never
    /// does. The file length is journaled by the file system, so it always becomes durable.
    fn forget(&mut self, rng: &mut Rng) {
        self.durable = self.survivors(Fate::Mix, rng);
        self.durable.set_len(self.live.len());
        self.unsynced.clear();
        self.has_lost_writes = true;
    }

    fn survivors(&self, fate: Fate, rng: &mut Rng) -> Blob {
        if fate == Fate::Keep {
            return self.live.clone();
        }
        let mut blob = self.durable.clone();
        if fate == Fate::Lose {
            return blob;
        }
        for change in &self.unsynced {
            let draw = rng.below(3);
            match change {
                _ if draw == 0 => {}
                Change::Write { offset, bytes } if draw == 2 => {
                    tear(&mut blob, *offset, bytes, rng)
                }
                change => change.perform(&mut blob),
            }
        }
        blob
    }
}

impl Change {
    fn perform(&self, blob: &mut Blob) {
        match self {
            Self::SetLen(len) => blob.set_len(*len),
            Self::Write { offset, bytes } => blob.write(bytes, *offset),
        }
    }
}

/// Writes a random subset of the sectors. The file may still grow to the write's full length.
fn tear(blob: &mut Blob, offset: u64, bytes: &[u8], rng: &mut Rng) {
    let end = offset + bytes.len() as u64;
    if end > blob.len() && rng.one_in(2) {
        blob.set_len(end);
    }
    let mut rest = bytes;
    let mut at = offset;
    while !rest.is_empty() {
        let in_sector = (SECTOR - at % SECTOR) as usize;
        let (sector, next) = rest.split_at(in_sector.min(rest.len()));
        if rng.one_in(2) {
            blob.write(sector, at);
        }
        at += sector.len() as u64;
        rest = next;
    }
}

impl DirectoryNode {
    fn change(&mut self, change: NameChange) {
        change.perform(&mut self.live);
        self.unsynced.push(change);
    }

    fn sync(&mut self) {
        self.durable = self.live.clone();
        self.unsynced.clear();
    }

    fn survivors(&self, fate: Fate, rng: &mut Rng) -> BTreeMap<OsString, InodeId> {
        let survivors = match fate {
            Fate::Keep => self.unsynced.len(),
            Fate::Lose => 0,
            Fate::Mix => rng.below(self.unsynced.len() as u64 + 1) as usize,
        };
        let mut names = self.durable.clone();
        self.unsynced[..survivors].iter().for_each(|change| change.perform(&mut names));
        names
    }
}

impl NameChange {
    fn perform(&self, names: &mut BTreeMap<OsString, InodeId>) {
        match self {
            Self::Put(name, inode) => _ = names.insert(name.clone(), *inode),
            Self::Remove(name) => _ = names.remove(name),
            Self::Rename(from, to) => {
                if let Some(inode) = names.remove(from) {
                    names.insert(to.clone(), inode);
                }
            }
        }
    }
}

fn names(path: &Path) -> io::Result<Vec<&OsStr>> {
    path.components()
        .filter_map(|component| match component {
            Component::Normal(name) => Some(Ok(name)),
            Component::RootDir | Component::CurDir => None,
            Component::ParentDir | Component::Prefix(_) => Some(Err(Errno::EINVAL.into())),
        })
        .collect()
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        let mut state = self.0.lock();
        state.alive()?;
        let inode = match state.find(path) {
            Ok(inode) => {
                if how == Open::Truncate && !state.file(inode)?.live.is_empty() {
                    state.count_operation()?;
                    state.set_len(inode, 0)?;
                }
                inode
            }
            Err(_) if matches!(how, Open::Create | Open::Truncate) => {
                state.find_parent(path)?;
                state.count_operation()?;
                state.add(path, Inode::File(FileNode::default()))?
            }
            Err(error) => return Err(error),
        };
        state.file(inode)?.references += 1;
        state.next_handle += 1;
        Ok(Arc::new(Handle {
            disk: self.clone(),
            inode,
            id: state.next_handle,
            writable: how != Open::Read,
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        state.alive()?;
        state.create_directories(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut state = self.0.lock();
        state.alive()?;
        let inode = state.find(path)?;
        Ok(state.directory(inode)?.live.keys().map(PathBuf::from).collect())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        let mut state = self.0.lock();
        state.alive()?;
        Ok(state.find(path).is_ok())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let (parent, old) = state.find_parent(from)?;
        let (target, new) = state.find_parent(to)?;
        if parent != target {
            return Err(io::ErrorKind::Unsupported.into());
        }
        state.find(from)?;
        let replaced = state.find(to).ok();
        if let Some(Inode::Directory(directory)) = replaced.map(|inode| &state.inodes[inode])
            && !directory.live.is_empty()
        {
            return Err(Errno::ENOTEMPTY.into());
        }
        state.count_operation()?;
        if let Some(Inode::File(file)) = replaced.map(|inode| &mut state.inodes[inode]) {
            file.references -= 1;
        }
        state.directory(parent)?.change(NameChange::Rename(old.to_owned(), new.to_owned()));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let inode = state.find(path)?;
        state.file(inode)?;
        let (parent, name) = state.find_parent(path)?;
        state.unlink(parent, name)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let inode = state.find(path)?;
        state.directory(inode)?;
        let (parent, name) = state.find_parent(path)?;
        state.unlink(parent, name)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let inode = state.find(path)?;
        if state.may_sync()? {
            state.directory(inode)?.sync();
        }
        Ok(())
    }

    fn free_bytes(&self, _path: &Path) -> Option<u64> {
        let state = self.0.lock();
        Some(state.capacity_bytes?.saturating_sub(state.used()))
    }
}
