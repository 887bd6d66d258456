//! Opens the state before a database's last commit, for a rescue.
//!
//! A disk that ignores syncs may store a meta page without the pages that it points to. The other
//! meta page then still describes the commit before, whose pages the last commit has not touched.
//!
//! *Invariants.* Nothing is written. A commit after the last one may have begun to reuse the pages
//! of that state, so it is validated in full, with checksums where they are known.

use std::path::Path;
use std::sync::Arc;

use super::error::Error;
use super::meta::{self, Chosen};
use super::open::{check_length, first_view, known_sums, take_lock, validate};
use super::page::PageId;
use super::pager::Pager;
use super::reach::Leaves;
use super::sums::Sums;
use super::view::View;
use crate::datadir;
use crate::disk::{Disk, Lock, Open};

/// The state before the last commit.
#[derive(Debug)]
pub struct Previous {
    /// Its rows.
    pub view: View,
    /// Whether its pages match their stored checksums. Otherwise only its structure is valid.
    pub has_checksums: bool,
}

impl Previous {
    /// Opens the state of the older meta page like [`View::open`]. Returns `None` unless both meta
    /// pages are valid and describe different states.
    pub fn open(disk: &dyn Disk, path: &Path, cache_bytes: usize) -> Result<Option<Self>, Error> {
        let io = |action, source| Error::Io { file: path.into(), action, offset: 0, source };
        let file = disk.open(path, Open::Read).map_err(|source| io("open", source))?;
        take_lock(&*file, path, Lock::FlockShared)?;
        let len = file.len().map_err(|source| io("get the file size", source))?;
        let chosen = match meta::choose(&*file, path, len) {
            Ok(Chosen { meta: last, slot, other: Ok(meta) }) if meta.root != last.root => {
                Chosen { meta, slot: 1 - slot, other: Ok(last) }
            }
            Err(error) if !error.is_corrupt() => return Err(error),
            _ => return Ok(None),
        };
        let meta = chosen.meta;
        check_length(&meta, path, len)?;
        let mut pager = Pager::new(file, path.into(), meta.page_size as usize, cache_bytes);
        let known = datadir::sums_of(path).map(|sums| known_sums(disk, &sums, &pager, &chosen));
        let known = known.transpose()?.flatten().map(|known| known.sums);
        let has_checksums = known.is_some();
        // Without the checksum file, the meta page may still have the checksum of the root page.
        let mut page = vec![0; pager.page_size];
        pager.read(&mut page, PageId(chosen.slot).offset(pager.page_size))?;
        pager.sums = Some(known.unwrap_or_else(|| {
            let sums = Sums::default();
            sums.set(meta.root, [meta::root_sum(&page)]);
            sums
        }));
        let view = first_view(Arc::new(pager), meta)?;
        validate(&view, &Leaves::default())?;
        Ok(Some(Self { view, has_checksums }))
    }
}
