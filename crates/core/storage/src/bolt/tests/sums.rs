//! Tests for page checksums: which damage they detect, and when stored checksums are ignored.

use std::io;

use base::Rng;

use super::super::meta::META_BYTES;
use super::super::page::PageId;
use super::super::sums::sum;
use super::*;
use crate::disk::Open;

/// Builds and closes a database whose values are too large for an inline bucket.
fn sample() -> (SimDisk, Model) {
    let disk = SimDisk::new(1);
    let mut database = open(&disk, 4096).unwrap();
    for round in 0..4u8 {
        let mut batch = rows(&[]);
        for number in 0..60 {
            let key = format!("{number:03}-{round}");
            batch.put(b"rows", key.into(), vec![round + 1; 900].into());
        }
        database.commit(batch).unwrap();
    }
    let model = dump(&database.view()).unwrap();
    (disk, model)
}

fn copy(disk: &SimDisk) -> SimDisk {
    SimDisk::from_image(&disk.live_image(), 1).unwrap()
}

/// The file offset of a live value in the middle of the database.
fn value_at(disk: &SimDisk) -> u64 {
    let bytes = disk.read(DB.as_ref()).unwrap();
    let database = open(disk, 4096).unwrap();
    let free: Vec<_> = database.free.runs().collect();
    let is_free = |at: usize| {
        let page = at as u64 / 4096;
        free.iter().any(|(start, len)| (*start..start + len).contains(&page))
    };
    let found = (0..bytes.len() - 800).find(|at| bytes[*at..][..800] == [2; 800] && !is_free(*at));
    found.unwrap() as u64 + 400
}

fn assert_found(error: &Error, at: u64) {
    let (offset, page) = (at / 4096 * 4096, at / 4096);
    let expected =
        format!("/db: damaged at byte {offset}: the checksum of page {page} does not match; ");
    assert!(error.to_string().starts_with(&expected), "{error}");
}

#[test]
fn a_flipped_bit_in_a_value_is_found_by_every_reader() {
    let (disk, model) = sample();
    let at = value_at(&disk);
    // Opening the database detects the damage.
    let broken = copy(&disk);
    broken.corrupt(DB.as_ref(), at, 4).unwrap();
    assert_found(&open(&broken, 4096).unwrap_err(), at);
    // An uncached read, a snapshot image and a scrub also detect the damage.
    let options = Options { cache_bytes: 0, ..options(4096) };
    let shared = Arc::new(disk.clone()) as Arc<dyn Disk>;
    let open = || Database::open_with_sums(&shared, Path::new(DB), SUMS.into(), options).unwrap();
    let mut database = open();
    assert!(dump(&database.view()).unwrap() == model);
    disk.corrupt(DB.as_ref(), at, 4).unwrap();
    assert_found(&dump(&database.view()).unwrap_err(), at);
    let image = database.view().image();
    assert_found(&image.read_at(0, usize::MAX).unwrap_err(), at);
    assert_eq!(image.read_at(at / 4096 * 4096 - 10, 10).unwrap().len(), 10);
    assert_found(&database.scrub().unwrap_err(), at);
}

/// Flips one bit at a time, at several places of every page. Damage in a page of a tree must be
/// found. Damage elsewhere may also be harmless: it leaves the rows of `newest`, or those of
/// `previous` together with a report of the damaged meta page.
fn flip_every_page(disk: &SimDisk, newest: &Model, previous: &Model) {
    let database = open(disk, 4096).unwrap();
    let meta = *database.view().meta();
    let free: Vec<_> = database.free.runs().collect();
    drop(database);
    for page in 0..meta.high_water {
        let is_free = free.iter().any(|(start, len)| (*start..start + len).contains(&page));
        let is_in_tree = page >= 2 && !is_free && meta.freelist != Some(PageId(page));
        for at in [0, 10, 20, 64, META_BYTES as u64, 700, 2048, 4095] {
            let broken = copy(disk);
            broken.corrupt(DB.as_ref(), page * 4096 + at, 1 << ((page + at) % 8)).unwrap();
            match open(&broken, 4096) {
                Err(error) => assert!(error.is_corrupt() && page >= 2 && !is_free, "{error}"),
                Ok(database) => {
                    assert!(!is_in_tree, "byte {at} of page {page} is not checked");
                    let rows = dump(&database.view()).unwrap();
                    let is_older = database.damaged_meta().is_some() && rows == *previous;
                    assert!(rows == *newest || is_older, "byte {at} of page {page}");
                    assert!(is_older || database.tag.is_some(), "the checksums were discarded");
                }
            }
        }
    }
}

#[test]
fn a_flipped_bit_in_any_page_is_found_or_harmless() {
    let disk = SimDisk::new(1);
    let mut database = open(&disk, 4096).unwrap();
    let mut batch = rows(&[]);
    batch.create_bucket(b"inline");
    batch.put(b"inline", "role".into(), "/tenant-b/".into());
    batch.put(b"rows", "overflow".into(), vec![7; 10_000].into());
    for number in 0..20 {
        batch.put(b"rows", format!("{number:03}").into(), vec![1; 900].into());
    }
    let previous = dump(&database.commit(batch).unwrap()).unwrap();
    let newest = dump(&database.commit(rows(&[("007", "changed")])).unwrap()).unwrap();
    drop(database);
    flip_every_page(&disk, &newest, &previous);
}

#[test]
fn a_file_of_bbolt_is_protected_before_its_first_commit() {
    let disk = bbolt::bbolt();
    // With its newest meta page damaged, the file falls back to the previous state.
    let older = copy(&disk);
    let mut database = open(&disk, 4096).unwrap();
    older.corrupt(DB.as_ref(), database.slot * 4096 + 20, 1).unwrap();
    assert!(database.view().meta().freelist.is_some());
    database.write_again().unwrap();
    let newest = dump(&database.view()).unwrap();
    drop(database);
    flip_every_page(&disk, &newest, &dump(&open(&older, 4096).unwrap().view()).unwrap());
}

/// A database with one row in its root page, written with or without checksums.
fn one_row(value: &str, has_sums: bool) -> SimDisk {
    let disk = SimDisk::new(1);
    let mut database = match has_sums {
        true => open(&disk, 4096).unwrap(),
        false => Database::open(&disk, Path::new(DB), options(4096)).unwrap(),
    };
    database.commit(rows(&[("key", value)])).unwrap();
    disk
}

fn overwrite(disk: &SimDisk, path: &str, bytes: &[u8]) {
    disk.open(path.as_ref(), Open::Truncate).unwrap().write_all_at(bytes, 0).unwrap();
}

fn value_of(disk: &SimDisk) -> Result<Bytes, Error> {
    Ok(open(disk, 4096)?.view().get(b"rows", b"key")?.unwrap())
}

#[test]
fn another_database_with_an_equal_meta_page_is_not_refused() {
    // The values differ in a single bit.
    let (ours, theirs) = (one_row("1", true), one_row("3", false));
    let meta = |disk| *open(disk, 4096).unwrap().view().meta();
    assert_eq!(meta(&ours), meta(&theirs));
    overwrite(&ours, DB, &theirs.read(DB.as_ref()).unwrap());
    assert_eq!(value_of(&ours).unwrap(), "3");
}

/// Writes the checksums as earlier releases did: the tag is the digest of the meta page alone.
fn write_earlier_sums(disk: &SimDisk) {
    let meta = *open(disk, 4096).unwrap().view().meta();
    let mut record = [meta.digest().to_le_bytes(), meta.root.0.to_le_bytes()].concat();
    let bytes = disk.read(DB.as_ref()).unwrap();
    record.extend(1u32.to_le_bytes());
    record.extend(sum(&bytes[meta.root.offset(4096) as usize..][..4096]).to_le_bytes());
    let head = [(record.len() as u32 + 8).to_le_bytes(), crc32c::crc32c(&record).to_le_bytes()];
    overwrite(disk, SUMS, &[&b"quorsum1"[..], &head.concat(), &record].concat());
}

#[test]
fn the_sums_of_earlier_releases_are_used() {
    let disk = one_row("index 7, term 2", false);
    write_earlier_sums(&disk);
    assert_eq!(value_of(&disk).unwrap(), "index 7, term 2");
    let root = open(&disk, 4096).unwrap().view().meta().root.offset(4096);
    let broken = copy(&disk);
    broken.corrupt(DB.as_ref(), root + 999, 8).unwrap();
    assert_found(&value_of(&broken).unwrap_err(), root);
    // A different database with an identical meta page must not be reported as damaged.
    let replaced = copy(&disk);
    overwrite(&replaced, DB, &one_row("index 9, term 3", false).read(DB.as_ref()).unwrap());
    assert_eq!(value_of(&replaced).unwrap(), "index 9, term 3");
    // After one start, any damage of the root page is found.
    open(&disk, 4096).unwrap().write_again().unwrap();
    disk.corrupt(DB.as_ref(), root + 999, 0xff).unwrap();
    assert_found(&value_of(&disk).unwrap_err(), root);
}

#[test]
fn a_scrub_reaches_every_page_despite_concurrent_commits() {
    let (disk, _) = sample();
    let mut database = open(&disk, 4096).unwrap();
    let mut batch = rows(&[]);
    batch.put(b"rows", "large".into(), vec![9; 3 << 20].into());
    database.commit(batch).unwrap();
    let slices = database.view().size_bytes().div_ceil(database.scrub().unwrap());
    assert!(slices > 10, "{slices}");
    let mut rng = Rng::new(3);
    let mut model = dump(&database.view()).unwrap();
    for _ in 0..3 * slices {
        database.scrub().unwrap();
        database.commit(random_batch(&mut rng, &mut model, 10)).unwrap();
    }
    let last = database.view().size_bytes() - 1;
    let known = database.pager.sums.as_ref().unwrap().get(PageId(last / 4096), 1);
    disk.corrupt(DB.as_ref(), last, 1).unwrap();
    let found = (0..2 * slices).any(|_| database.scrub().is_err());
    assert_eq!(found, known != [0]);
}

#[test]
fn commits_by_another_program_are_accepted() {
    let (disk, _) = sample();
    let at = value_at(&disk);
    // A writer without checksums commits, which makes the stored checksums stale.
    let mut database = Database::open(&disk, Path::new(DB), options(4096)).unwrap();
    database.commit(rows(&[("other", "row")])).unwrap();
    let expected = dump(&database.view()).unwrap();
    drop(database);
    assert!(dump(&open(&disk, 4096).unwrap().view()).unwrap() == expected);
    // The pages are trusted as they are, and get checksums again with the next commit.
    disk.corrupt(DB.as_ref(), at, 4).unwrap();
    let mut database = open(&disk, 4096).unwrap();
    database.commit(rows(&[("one", "more")])).unwrap();
    drop(database);
    disk.corrupt(DB.as_ref(), at, 4).unwrap();
    assert_found(&open(&disk, 4096).unwrap_err(), at);
}

#[test]
fn a_copy_of_an_earlier_state_has_the_sums_of_that_state_or_none() {
    let disk = SimDisk::new(1);
    let mut model = Model::new();
    let mut rng = Rng::new(5);
    let mut states = Vec::new();
    let mut database = open(&disk, 4096).unwrap();
    for _ in 0..20 {
        database.commit(random_batch(&mut rng, &mut model, 20)).unwrap();
        states.push((disk.read(DB.as_ref()).unwrap(), model.clone()));
    }
    drop(database);
    for (bytes, model) in states {
        let copied = copy(&disk);
        copied.open(DB.as_ref(), Open::Truncate).unwrap().write_all_at(&bytes, 0).unwrap();
        assert!(dump(&open(&copied, 4096).unwrap().view()).unwrap() == model);
    }
}

#[test]
fn a_damaged_checksum_file_is_ignored() {
    let (disk, model) = sample();
    let len = disk.read(SUMS.as_ref()).unwrap().len() as u64;
    let mut rng = Rng::new(1);
    for round in 0..200 {
        let broken = copy(&disk);
        let sums = broken.open(SUMS.as_ref(), Open::Write).unwrap();
        match round % 4 {
            0 => sums.set_len(rng.below(len)).unwrap(),
            1 => broken.corrupt(SUMS.as_ref(), rng.below(len), 1 << rng.below(8)).unwrap(),
            2 => sums.write_all_at(&[0; 40], rng.below(len)).unwrap(),
            _ => broken.remove(SUMS.as_ref()).unwrap(),
        }
        let database = open(&broken, 4096).unwrap();
        assert!(dump(&database.view()).unwrap() == model);
    }
}

#[test]
fn a_killed_process_leaves_the_sums_of_its_last_state() {
    let (disk, _) = sample();
    let at = value_at(&disk);
    for operation in 0..30 {
        let killed = copy(&disk);
        let mut database = open(&killed, 4096).unwrap();
        killed.crash_at(killed.operations() + operation);
        for key in ["a", "b", "c"] {
            let _ = database.commit(rows(&[(key, "1")]));
        }
        drop(database);
        killed.restart();
        drop(open(&killed, 4096).unwrap());
        killed.corrupt(DB.as_ref(), at, 4).unwrap();
        assert_found(&open(&killed, 4096).unwrap_err(), at);
    }
}

#[test]
fn the_checksum_file_is_bounded_and_optional_on_a_full_disk() {
    let (disk, _) = sample();
    let mut database = open(&disk, 4096).unwrap();
    let growth_max = 1 << 16;
    database.journal.as_mut().unwrap().growth_max = growth_max;
    let len = || disk.open(SUMS.as_ref(), Open::Read).and_then(|file| file.len());
    let (mut longest, mut shrunk) = (0, 0);
    for number in 0..170usize {
        let mut batch = rows(&[]);
        batch.put(b"rows", format!("{number:03}").into(), vec![1; 1 << 19].into());
        batch.delete(b"rows", format!("{:03}", number.saturating_sub(1)).into());
        database.commit(batch).unwrap();
        let now = len().unwrap();
        shrunk += u64::from(now < longest);
        longest = longest.max(now);
    }
    let bound = growth_max + 16 * database.view().size_bytes() / 4096;
    assert!(longest < bound && shrunk > 0, "{longest} {bound} {shrunk}");

    disk.set_capacity(Some(disk.used()));
    database.commit(rows(&[("a", "1")])).unwrap();
    let full = disk.open("/other".as_ref(), Open::Create).unwrap().write_all_at(&[1; 99], 0);
    assert_eq!(full.unwrap_err().kind(), io::ErrorKind::StorageFull);
    disk.set_capacity(None);
    for _ in 0..70 {
        database.commit(rows(&[("a", "2")])).unwrap();
    }
    drop(database);
    let at = value_at(&disk);
    disk.corrupt(DB.as_ref(), at, 4).unwrap();
    assert_found(&open(&disk, 4096).unwrap_err(), at);
}

#[test]
fn only_reads_before_the_validation_report_progress() {
    static REPORTS: parking_lot::Mutex<Vec<u64>> = parking_lot::Mutex::new(Vec::new());
    let (disk, mut batch) = (SimDisk::new(1), Batch::default());
    batch.create_bucket(b"key");
    (0..200).for_each(|main| batch.put(b"key", revision(main).into(), vec![1; 900].into()));
    open(&disk, 4096).unwrap().commit(batch).unwrap();
    let options = Options { progress: |read, _| REPORTS.lock().push(read >> 10), ..options(4096) };
    let disk = Arc::new(disk) as Arc<dyn Disk>;
    let mut database =
        Database::open_unvalidated(&disk, Path::new(DB), SUMS.into(), options).unwrap();
    for _ in 0..2 {
        assert_eq!(database.view().scan(b"key", b"").count(), 200);
        database.validate().unwrap();
        assert_eq!(*REPORTS.lock(), [64, 128, 192]);
    }
}
