//! Corrupts databases, so that the disk returns different bytes than were written.
//!
//! *Invariant.* Corruption from a random fault is undone when the process exits. The checksums are
//! not synced, so corruption before a power loss could go undetected after it (decision 46).

use std::path::{Path, PathBuf};

use base::{Generation, MemberId, Moment, Rng};
use node::{Finder, Input};
use storage::datadir::DataDir;
use storage::disk::SimDisk;

use super::{Failure, World};
use crate::coverage::Mark;
use crate::member::ROOT;

/// The size of a database page.
const PAGE: usize = 4096;

/// The first page after the two meta pages. Damage to one meta page may be harmless.
const FIRST: usize = 2;

/// The offset of the transaction ID in a meta page.
const TXID: usize = 64;

/// The corrupted pages of a database.
pub(super) struct Corruption {
    /// Each page's number, original contents and corrupted contents.
    pages: Vec<(usize, Vec<u8>, Vec<u8>)>,
    /// Whether the corruption is undone when the process exits.
    heals: bool,
    /// Whether the member has begun a repair because of it.
    is_found: bool,
}

fn database() -> PathBuf {
    DataDir::new(ROOT).database()
}

fn pages(disk: &SimDisk) -> Vec<Vec<u8>> {
    let bytes = disk.read(&database()).unwrap_or_default();
    bytes.as_chunks::<PAGE>().0.iter().map(Vec::from).collect()
}

impl Corruption {
    /// Flips bits in the database. Each entry of `at` is a page, a byte offset and a bit mask.
    fn begin(disk: &SimDisk, heals: bool, at: &[(usize, usize, u8)]) -> Self {
        let path = database();
        let before = pages(disk);
        let mut rot = Self { pages: Vec::new(), heals, is_found: false };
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

    /// Undoes temporary corruption when the process exits, except in pages that were rewritten.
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
    pub(super) fn note_corruption_found(&mut self) {
        self.corruption.iter_mut().for_each(|rot| rot.is_found = true);
    }

    /// Undoes temporary corruption in a running member, unless its repair has begun. That repair
    /// goes on anyway, and ends the process if the member has been removed meanwhile.
    pub(super) fn heal_corruption(&mut self) {
        if !self.corruption.as_ref().is_some_and(|rot| rot.is_found) {
            self.end_corruption();
        }
    }

    pub(super) fn end_corruption(&mut self) {
        self.corruption = self.corruption.take().and_then(|rot| rot.end(&self.disk));
    }
}

impl World {
    /// Flips a bit in a running member's database, if enough other members have the same data.
    pub(super) fn corrupt_database(&mut self) {
        let running: Vec<MemberId> = self.running().map(|member| member.id).collect();
        if running.len() < 3 || self.slots.values().any(|slot| slot.corruption.is_some()) {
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
            slot.corruption = Some(Corruption::begin(&slot.disk, true, &[flip]));
            self.coverage.add(Mark::DatabaseDamaged);
        }
    }

    /// Permanently damages the header of every page of a member's database.
    pub fn damage_database(&mut self, id: MemberId) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let heads: Vec<_> = (FIRST..pages(&slot.disk).len()).map(|page| (page, 3, 1)).collect();
        slot.corruption = Some(Corruption::begin(&slot.disk, false, &heads));
        self.trace(|| format!("the database of {id} is damaged"));
    }

    /// Permanently flips a bit in the first occurrence of `text` in each page of a member's
    /// database.
    pub fn damage_text(&mut self, id: MemberId, text: &[u8]) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let find = |page: &[u8]| page.windows(text.len()).position(|found| found == text);
        let all = pages(&slot.disk).into_iter().enumerate();
        let flips: Vec<_> = all.filter_map(|(at, page)| Some((at, find(&page)?, 1))).collect();
        slot.corruption = Some(Corruption::begin(&slot.disk, false, &flips));
    }

    /// Permanently damages the newest meta page of a member's database.
    pub fn damage_newest_meta(&mut self, id: MemberId) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let all = pages(&slot.disk);
        let txid = |at: &usize| all[*at][TXID..].first_chunk().copied().map(u64::from_le_bytes);
        let newest = (0..FIRST).max_by_key(txid).unwrap_or(0);
        slot.corruption = Some(Corruption::begin(&slot.disk, false, &[(newest, TXID, 1)]));
    }

    /// Whether a member still has the database that was damaged.
    pub fn is_corrupt(&self, id: MemberId) -> bool {
        self.slots.get(&id).is_some_and(|slot| slot.corruption.is_some())
    }

    /// Whether a snapshot has replaced a member's corrupt database since `moment`.
    pub(crate) fn was_repaired_since(&self, id: MemberId, moment: Moment) -> bool {
        self.slots.get(&id).is_some_and(|slot| slot.repaired_at >= Some(moment))
    }

    /// Removes the checksums of a member's database.
    pub fn remove_sums(&mut self, id: MemberId) {
        let Some(slot) = self.slots.get(&id) else { return };
        DataDir::new(ROOT).forget_sums(&slot.disk).unwrap_or_default();
    }

    /// Handles a failed read: reports it to a member with a corrupt database, or else fails the
    /// run.
    pub(crate) fn unreadable(&mut self, id: MemberId, what: String) -> Result<(), Failure> {
        if self.slots.get(&id).is_none_or(|slot| slot.corruption.is_none()) {
            return Err(Failure::Crash(format!("member {id}: {what}")));
        }
        self.input(id, Input::Damaged { by: Finder::Reader(Generation::NEWEST), what })
    }
}

fn draw(rng: &mut Rng, pages: &[usize]) -> (usize, usize, u8) {
    let page = *rng.pick(pages);
    let byte = usize::try_from(rng.below(PAGE as u64)).unwrap_or(0);
    (page, byte, 1 << rng.below(8))
}
