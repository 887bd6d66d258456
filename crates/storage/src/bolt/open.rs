//! What opening a database needs: the file, made when it is missing and locked; its newest state;
//! and what is known of its pages.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::db::Options;
use super::error::Error;
use super::freelist::Free;
use super::journal::{self, Stamp};
use super::meta::{self, Meta, PAGE_SIZE_MAX, PAGE_SIZE_MIN, Txid};
use super::page::{Builder, FIRST, Kind, PageId};
use super::pager::Pager;
use super::reach;
use super::sums::{Sums, sum};
use super::view::View;
use crate::crc::wrong_byte;
use crate::datadir;
use crate::disk::{Disk, File, Lock, Open};

/// The newest valid state of a file of `len` bytes, which must be complete.
pub(super) fn choose(file: &dyn File, path: &Path, len: u64) -> Result<meta::Chosen, Error> {
    let chosen = meta::choose(file, path, len)?;
    let meta = chosen.meta;
    if meta.high_water.saturating_mul(u64::from(meta.page_size)) > len {
        let what = format!("the file ends before page {}", meta.high_water - 1);
        return Err(Error::Corrupt { file: path.into(), offset: len, what });
    }
    Ok(chosen)
}

/// The checksums that an earlier process left for a state.
pub(super) struct Known {
    pub(super) sums: Sums,
    /// Their stamp in the file.
    pub(super) stamp: Stamp,
}

/// Looks for the checksums of the chosen state in the file at `path`.
pub(super) fn known_sums(
    disk: &dyn Disk,
    path: &Path,
    pager: &Pager,
    chosen: &meta::Chosen,
) -> Result<Option<Known>, Error> {
    let meta = &chosen.meta;
    let read = |root_sum| {
        let stamp = Stamp::new(meta, root_sum);
        journal::read(disk, path, stamp, meta.high_water).map(|sums| Known { sums, stamp })
    };
    let mut page = vec![0; pager.page_size];
    pager.read(&mut page, PageId(chosen.slot).offset(pager.page_size))?;
    let recorded = meta::root_sum(&page);
    pager.read(&mut page, meta.root.offset(pager.page_size))?;
    let actual = sum(&page);
    // Either the root page or its sum in the meta page may be damaged; the other one still
    // identifies the state.
    if recorded != 0
        && let Some(known) = read(recorded).or_else(|| read(actual))
    {
        return Ok(Some(known));
    }
    // Files of earlier releases have stamps without a root sum, which the meta page of another
    // database may match by chance. The root page tells the two apart, because it has the term and
    // the index of the last entry. A difference of one bit is damage, which the walk reports.
    Ok(read(0).filter(|known| {
        let expected = known.sums.get(meta.root, 1)[0];
        expected == actual || wrong_byte(page.len(), expected ^ actual).is_some()
    }))
}

pub(super) fn first_view(
    pager: &Arc<Pager>,
    meta: Meta,
    reached: &reach::Reached,
) -> Result<View, Error> {
    let root = pager.page(meta.root, meta.high_water)?;
    Ok(View::new(Arc::clone(pager), meta, reached.pages.count() + FIRST, root))
}

impl View {
    /// Opens the newest state of a database to read it: nothing is written, whatever the file
    /// holds, and it is locked against writers. Checks all of it, as [`super::Database::open`]
    /// does. The database of a member is compared with its checksums, too.
    pub fn open(disk: &dyn Disk, path: &Path, cache_bytes: usize) -> Result<Self, Error> {
        Self::open_copy(disk, path, path, cache_bytes)
    }

    /// The same with the copy of a database, whose errors name the file that it is a copy of.
    pub fn open_copy(
        disk: &dyn Disk,
        path: &Path,
        of: &Path,
        cache_bytes: usize,
    ) -> Result<Self, Error> {
        let (pager, meta) = open_to_read(disk, path, of, cache_bytes)?;
        let reached = reach::walk(&pager, &meta)?;
        let free = unreached(&reached.pages, meta.high_water);
        free.runs().for_each(|(id, pages)| pager.forget_sums(PageId(id), pages));
        first_view(&pager, meta, &reached)
    }

    /// The same for a few rows, without the check: damage is found only on the way to them, and all
    /// pages count as used.
    pub fn glance(disk: &dyn Disk, path: &Path, cache_bytes: usize) -> Result<Self, Error> {
        let (pager, meta) = open_to_read(disk, path, path, cache_bytes)?;
        let root = pager.page(meta.root, meta.high_water)?;
        Ok(Self::new(pager, meta, meta.high_water, root))
    }

    /// The damage to one of the two meta pages of a database that was opened to be read. The other
    /// page was used, which may be older by one commit.
    pub fn damaged_meta(&self) -> Option<&str> {
        self.pager().damaged_meta.as_deref()
    }
}

/// The file at `path`, locked with others that only read, and its newest state.
fn open_to_read(
    disk: &dyn Disk,
    path: &Path,
    of: &Path,
    cache_bytes: usize,
) -> Result<(Arc<Pager>, Meta), Error> {
    let io = |action, source| Error::Io { file: of.into(), action, offset: 0, source };
    let file = disk.open(path, Open::Read).map_err(|source| io("open", source))?;
    take_lock(&*file, of, Lock::FlockShared)?;
    let len = file.len().map_err(|source| io("measure", source))?;
    let chosen = choose(&*file, of, len)?;
    let meta = chosen.meta;
    let mut pager = Pager::new(file, of.into(), meta.page_size as usize, cache_bytes);
    if let Some(sums) = datadir::sums_of(of) {
        pager.sums = known_sums(disk, &sums, &pager, &chosen)?.map(|known| known.sums);
    }
    pager.damaged_meta = chosen.other.err().map(|error| error.finding());
    Ok((Arc::new(pager), meta))
}

/// The pages below the high-water mark that are not in a set.
pub(super) fn unreached(pages: &reach::PageSet, high_water: u64) -> Free {
    let mut free = Free::default();
    let mut start = FIRST;
    for id in FIRST..=high_water {
        if id == high_water || pages.contains(id) {
            if start < id {
                free.release(PageId(start), id - start);
            }
            start = id + 1;
        }
    }
    free
}

pub(super) fn lock(file: &dyn File, path: &Path) -> Result<(), Error> {
    take_lock(file, path, Lock::Flock)
}

fn take_lock(file: &dyn File, path: &Path, lock: Lock) -> Result<(), Error> {
    file.try_lock(lock).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => Error::Locked { file: path.into() },
        _ => Error::Io { file: path.into(), action: "lock", offset: 0, source },
    })
}

/// Makes an empty database under a temporary name and renames it, so that a crash leaves either
/// none or a complete one. (etcd removes `db.tmp*` at its start.)
pub(super) fn create(
    disk: &dyn Disk,
    path: &Path,
    options: Options,
) -> Result<(Arc<dyn File>, u64), Error> {
    let mut name = OsString::from(path);
    name.push(".tmp.new");
    let new = PathBuf::from(name);
    let io = |action| move |source| Error::Io { file: path.into(), action, offset: 0, source };
    let size = options.page_size;
    if !(PAGE_SIZE_MIN..=PAGE_SIZE_MAX).contains(&size) || !size.is_power_of_two() {
        let what = format!("a page size of {size} is not 4, 8, 16, 32 or 64 KiB");
        return Err(io("create")(io::Error::new(io::ErrorKind::InvalidInput, what)));
    }
    let file = disk.open(&new, Open::Create).map_err(io("create"))?;
    lock(&*file, path)?;
    if disk.exists(path).map_err(io("look for"))? {
        // Another process that made it meanwhile renamed it with its lock.
        let there = disk.open(path, Open::Write).map_err(io("open"))?;
        lock(&*there, path)?;
        let len = there.len().map_err(io("measure"))?;
        if len > 0 {
            return Ok((there, len));
        }
    }
    let page_size = size as usize;
    let root = PageId(FIRST);
    let mut bytes = vec![0; FIRST as usize * page_size];
    for slot in 0..FIRST {
        let meta = Meta {
            page_size: size,
            root,
            sequence: 0,
            freelist: None,
            high_water: FIRST + 1,
            txid: Txid(slot),
        };
        let encoded = meta.encode(slot);
        bytes[slot as usize * page_size..][..encoded.len()].copy_from_slice(&encoded);
    }
    bytes.extend_from_slice(Builder::new(root, Kind::Leaf, 0, 1, page_size).finish().bytes());
    file.set_len(0).map_err(io("create"))?;
    file.write_all_at(&bytes, 0).map_err(io("create"))?;
    if options.sync {
        file.sync_data().map_err(io("create"))?;
    }
    disk.rename(&new, path).map_err(io("create"))?;
    if options.sync {
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        disk.sync_dir(parent.unwrap_or(Path::new("."))).map_err(io("create"))?;
    }
    Ok((file, bytes.len() as u64))
}
