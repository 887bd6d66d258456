//! The steps of opening a database: create and lock the file, choose its newest state, and load the
//! page checksums.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::db::Options;
use super::error::Error;
use super::freelist::Free;
use super::journal::{self, Tag};
use super::meta::{self, Meta, PAGE_SIZE_MAX, PAGE_SIZE_MIN, Txid};
use super::page::{Builder, FIRST, Kind, PageId};
use super::pager::Pager;
use super::reach::{self, Leaves};
use super::sums::{Sums, sum};
use super::view::View;
use crate::crc::wrong_byte;
use crate::datadir;
use crate::disk::{Disk, File, Lock, Open, with_suffix};

/// Chooses the newest valid state and checks that a file of `len` bytes holds all its pages.
pub(super) fn choose(file: &dyn File, path: &Path, len: u64) -> Result<meta::Chosen, Error> {
    let chosen = meta::choose(file, path, len)?;
    check_length(&chosen.meta, path, len).map(|()| chosen)
}

/// Checks that a file of `len` bytes holds all pages of a state.
pub(super) fn check_length(meta: &Meta, path: &Path, len: u64) -> Result<(), Error> {
    if meta.high_water.saturating_mul(u64::from(meta.page_size)) > len {
        let what = format!("the file ends before page {}", meta.high_water - 1);
        return Err(Error::corrupt(path, len, what));
    }
    Ok(())
}

/// The page checksums that an earlier process stored for a state.
pub(super) struct Known {
    pub(super) sums: Sums,
    /// The tag under which the checksum file stores `sums`.
    pub(super) tag: Tag,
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
        let tag = Tag::new(meta, root_sum);
        journal::read(disk, path, tag, meta.high_water).map(|sums| Known { sums, tag })
    };
    let mut page = vec![0; pager.page_size];
    pager.read(&mut page, PageId(chosen.slot).offset(pager.page_size))?;
    let recorded = meta::root_sum(&page);
    pager.read(&mut page, meta.root.offset(pager.page_size))?;
    let actual = sum(&page);
    // Either the root page or its checksum in the meta page may be damaged. The undamaged one of
    // the two still identifies the state.
    if recorded != 0
        && let Some(known) = read(recorded).or_else(|| read(actual))
    {
        return Ok(Some(known));
    }
    // A stored tag may lack the root checksum, and another database's meta page may then match it
    // by chance. The root page distinguishes them, because it holds the term and index of the last
    // entry. A single flipped bit counts as damage, which the tree walk reports.
    Ok(read(0).filter(|known| {
        let expected = known.sums.get(meta.root, 1)[0];
        expected == actual || wrong_byte(page.len(), expected ^ actual).is_some()
    }))
}

/// Creates the view of an opened state, in which all pages count as in use.
pub(super) fn first_view(pager: Arc<Pager>, meta: Meta) -> Result<View, Error> {
    let root = pager.page(meta.root, meta.high_water)?;
    Ok(View::new(pager, meta, root))
}

/// Validates all pages of a first view except `leaves`. Returns the free pages and the used ones.
pub(super) fn validate(view: &View, leaves: &Leaves) -> Result<(Free, reach::Reached), Error> {
    let reached = reach::walk(view.pager(), view.meta(), leaves)?;
    let free = unreached(&reached.pages, view.meta().high_water);
    // The checksum file also lists pages that have become free. An unfinished commit may have
    // overwritten them, and a scrub or a snapshot would then report damage.
    free.runs().for_each(|(id, pages)| view.pager().forget_sums(PageId(id), pages));
    view.set_used(reached.pages.clone());
    Ok((free, reached))
}

impl View {
    /// Opens the newest state of a database read-only, and locks the file against writers. Never
    /// writes to the file. Validates every page, as [`super::Database::open`] does, and also
    /// verifies the page checksums if the file is in a member's data directory.
    pub fn open(disk: &dyn Disk, path: &Path, cache_bytes: usize) -> Result<Self, Error> {
        Self::open_copy(disk, path, path, cache_bytes)
    }

    /// Like [`Self::open`], for a copy at `path` of the database `of`. Errors name `of`.
    pub fn open_copy(
        disk: &dyn Disk,
        path: &Path,
        of: &Path,
        cache_bytes: usize,
    ) -> Result<Self, Error> {
        let (pager, meta) = open_to_read(disk, path, of, cache_bytes)?;
        let view = first_view(pager, meta)?;
        validate(&view, &Leaves::default())?;
        Ok(view)
    }

    /// Like [`Self::open`], but skips the full validation, for reading a few rows. Damage is
    /// detected only in the pages that are read, and all pages count as in use.
    pub fn glance(disk: &dyn Disk, path: &Path, cache_bytes: usize) -> Result<Self, Error> {
        let (pager, meta) = open_to_read(disk, path, path, cache_bytes)?;
        first_view(pager, meta)
    }

    /// The damage found in one of the two meta pages when the database was opened read-only. The
    /// other meta page was used, and its state may be one commit older.
    pub fn damaged_meta(&self) -> Option<&str> {
        self.pager().damaged_meta.as_deref()
    }
}

/// Opens the file at `path` with a shared lock and chooses its newest state.
fn open_to_read(
    disk: &dyn Disk,
    path: &Path,
    of: &Path,
    cache_bytes: usize,
) -> Result<(Arc<Pager>, Meta), Error> {
    let io = |action, source| Error::Io { file: of.into(), action, offset: 0, source };
    let file = disk.open(path, Open::Read).map_err(|source| io("open", source))?;
    take_lock(&*file, of, Lock::FlockShared)?;
    let len = file.len().map_err(|source| io("get the file size", source))?;
    let chosen = choose(&*file, of, len)?;
    let meta = chosen.meta;
    let mut pager = Pager::new(file, of.into(), meta.page_size as usize, cache_bytes);
    if let Some(sums) = datadir::sums_of(of) {
        pager.sums = known_sums(disk, &sums, &pager, &chosen)?.map(|known| known.sums);
    }
    pager.damaged_meta = chosen.other.err().map(|error| error.finding());
    Ok((Arc::new(pager), meta))
}

/// Collects the pages below the high-water mark that are not in `pages`.
fn unreached(pages: &reach::PageSet, high_water: u64) -> Free {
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

pub(super) fn take_lock(file: &dyn File, path: &Path, lock: Lock) -> Result<(), Error> {
    file.try_lock(lock).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => Error::Locked { file: path.into() },
        _ => Error::Io { file: path.into(), action: "lock", offset: 0, source },
    })
}

/// Creates an empty database under a temporary name and renames it, so that a crash leaves either a
/// complete database or none. etcd also removes `db.tmp*` files at startup.
pub(super) fn create(
    disk: &dyn Disk,
    path: &Path,
    options: Options,
) -> Result<(Arc<dyn File>, u64), Error> {
    let new = with_suffix(path, ".tmp.new");
    let io = |action| move |source| Error::Io { file: path.into(), action, offset: 0, source };
    let size = options.page_size;
    if !(PAGE_SIZE_MIN..=PAGE_SIZE_MAX).contains(&size) || !size.is_power_of_two() {
        let what = format!("a page size of {size} is not 4, 8, 16, 32 or 64 KiB");
        return Err(io("create")(io::Error::new(io::ErrorKind::InvalidInput, what)));
    }
    let file = disk.open(&new, Open::Create).map_err(io("create"))?;
    lock(&*file, path)?;
    if disk.exists(path).map_err(io("check for the file"))? {
        // Another process may have created the database meanwhile, and would hold its lock.
        let there = disk.open(path, Open::Write).map_err(io("open"))?;
        lock(&*there, path)?;
        let len = there.len().map_err(io("get the file size"))?;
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
