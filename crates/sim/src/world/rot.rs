//! Databases whose disk returns other bytes than were written.
//!
//! *Invariant.* Damage that a random fault makes goes when the process ends: without syncs of the
//! checksums, what rots before a power loss may be taken for good after it (decision 46).

use std::path::{Path, PathBuf};

use base::{MemberId, Rng};
use node::{Finder, Input};
use storage::datadir::DataDir;
use storage::disk::SimDisk;

use super::{Failure, World};
use crate::coverage::Mark;
use crate::member::ROOT;

/// Bytes of a page of the database.
const PAGE: usize = 4096;

/// The first page behind the two meta pages: one of those may be damaged without harm.
const FIRST: usize = 2;

/// Where a meta page has the number of its commit.
const TXID: usize = 64;

/// Damage of a database.
pub(super) struct Rot {
    /// Pages as they were written, and as they are read.
    pages: Vec<(usize, Vec<u8>, Vec<u8>)>,
    /// Whether it goes when the process ends.
    heals: bool,
}

fn database() -> PathBuf {
    DataDir::new(ROOT).database()
}

fn pages(disk: &SimDisk) -> Vec<Vec<u8>> {
    let bytes = disk.read(&database()).unwrap_or_default();
    bytes.chunks_exact(PAGE).map(<[u8]>::to_vec).collect()
}

impl Rot {
    /// Flips a bit in these pages, at the place that `at` names.
    fn begin(disk: &SimDisk, heals: bool, at: &[(usize, usize, u8)]) -> Self {
        let path = database();
        let before = pages(disk);
        let mut rot = Self { pages: Vec::new(), heals };
        for &(page, byte, mask) in at {
            let Some(good) = before.get(page) else { continue };
            if disk.corrupt(&path, (page * PAGE + byte) as u64, mask).is_ok() {
                let mut bad = good.clone();
                bad[byte] ^= mask;
                rot.pages.push((page, good.clone(), bad));
            }
        }
        rot
    }

    /// The process has ended. Pages that were written anew stay as they are.
    fn end(self, disk: &SimDisk) -> Option<Self> {
        if !self.heals {
            return Some(self);
        }
        let now = pages(disk);
        for (page, good, bad) in self.pages {
            if now.get(page) == Some(&bad) {
                flip_back(disk, &database(), page * PAGE, &good, &bad);
            }
        }
        None
    }
}

fn flip_back(disk: &SimDisk, path: &Path, start: usize, good: &[u8], bad: &[u8]) {
    for (at, (good, bad)) in good.iter().zip(bad).enumerate().filter(|(_, (one, two))| one != two) {
        disk.corrupt(path, (start + at) as u64, good ^ bad).unwrap_or_default();
    }
}

impl super::Slot {
    pub(super) fn end_rot(&mut self) {
        self.rot = self.rot.take().and_then(|rot| rot.end(&self.disk));
    }
}

impl World {
    /// Lets a bit of a running member's database rot, if others have all that it has.
    pub(super) fn rot_database(&mut self) {
        let running: Vec<MemberId> = self.running().map(|member| member.id).collect();
        if running.len() < 3 || self.slots.values().any(|slot| slot.rot.is_some()) {
            return;
        }
        let id = *self.rng.pick(&running);
        let rng = &mut self.rng;
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let used: Vec<usize> = (FIRST..)
            .zip(pages(&slot.disk).into_iter().skip(FIRST))
            .filter(|(_, page)| page.iter().any(|byte| *byte != 0))
            .map(|(at, _)| at)
            .collect();
        if !used.is_empty() {
            let flip = draw(rng, &used);
            slot.rot = Some(Rot::begin(&slot.disk, true, &[flip]));
            self.coverage.add(Mark::DatabaseDamaged);
        }
    }

    /// Damages the head of each page of a member's database, for good.
    pub fn damage_database(&mut self, id: MemberId) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let heads: Vec<_> = (FIRST..pages(&slot.disk).len()).map(|page| (page, 3, 1)).collect();
        slot.rot = Some(Rot::begin(&slot.disk, false, &heads));
        self.trace(|| format!("the database of {id} is damaged"));
    }

    /// Flips a bit in the first copy of a text in each page of a member's database, for good.
    pub fn damage_text(&mut self, id: MemberId, text: &[u8]) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let find = |page: &[u8]| page.windows(text.len()).position(|found| found == text);
        let all = pages(&slot.disk).into_iter().enumerate();
        let flips: Vec<_> = all.filter_map(|(at, page)| Some((at, find(&page)?, 1))).collect();
        slot.rot = Some(Rot::begin(&slot.disk, false, &flips));
    }

    /// Damages the meta page with the last commit of a member's database, for good.
    pub fn damage_newest_meta(&mut self, id: MemberId) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let all = pages(&slot.disk);
        let txid = |at: &usize| all[*at][TXID..].first_chunk().copied().map(u64::from_le_bytes);
        let newest = (0..FIRST).max_by_key(txid).unwrap_or(0);
        slot.rot = Some(Rot::begin(&slot.disk, false, &[(newest, TXID, 1)]));
    }

    /// Whether a member still has the database that was damaged.
    pub fn has_rot(&self, id: MemberId) -> bool {
        self.slots.get(&id).is_some_and(|slot| slot.rot.is_some())
    }

    /// Removes the checksums of a member's database.
    pub fn remove_sums(&mut self, id: MemberId) {
        let Some(slot) = self.slots.get(&id) else { return };
        DataDir::new(ROOT).forget_sums(&slot.disk).unwrap_or_default();
    }

    /// A reader could not read the state of a member: that is reported where the disk is to blame.
    pub(crate) fn unreadable(&mut self, id: MemberId, what: String) -> Result<(), Failure> {
        if self.slots.get(&id).is_none_or(|slot| slot.rot.is_none()) {
            return Err(Failure::Crash(format!("member {id}: {what}")));
        }
        self.input(id, Input::Damaged { by: Finder::Reader, what })
    }
}

fn draw(rng: &mut Rng, pages: &[usize]) -> (usize, usize, u8) {
    let page = *rng.pick(pages);
    let byte = usize::try_from(rng.below(PAGE as u64)).unwrap_or(0);
    (page, byte, 1 << rng.below(8))
}
