//! Compares random sequences of commits with an in-memory model.

use std::collections::BTreeMap;

use arbtest::arbtest;
use base::Rng;

use super::audit::audit;
use super::*;

/// A database and its expected content.
struct History {
    disk: SimDisk,
    database: Database,
    model: Model,
    /// Views held across commits.
    held: Vec<(View, Model)>,
    page_size: u32,
}

impl History {
    fn new(page_size: u32) -> Self {
        let disk = SimDisk::new(1);
        let database = open(&disk, page_size).unwrap();
        Self { disk, database, model: Model::new(), held: Vec::new(), page_size }
    }

    fn round(&mut self, rng: &mut Rng, size: u64) {
        let batch = random_batch(rng, &mut self.model, size);
        let mut view = self.database.commit(batch).unwrap();
        audit(&self.disk, &self.database);
        if rng.one_in(5) {
            view.ask_to_shrink();
        }
        if self.database.shrink().unwrap() {
            view = self.database.view();
            audit(&self.disk, &self.database);
        }
        if rng.one_in(3) {
            self.held.push((view.clone(), self.model.clone()));
        }
        if self.held.len() > 6 || (rng.one_in(4) && !self.held.is_empty()) {
            let at = rng.below(self.held.len() as u64) as usize;
            let (view, model) = self.held.swap_remove(at);
            assert!(dump(&view).unwrap() == model, "an old view changed");
        }
        if rng.one_in(6) {
            assert!(dump(&view).unwrap() == self.model);
            self.look_up(rng, &view);
        }
    }

    fn look_up(&self, rng: &mut Rng, view: &View) {
        for (name, rows) in &self.model {
            let mut lookup = view.lookup(name);
            for _ in 0..20 {
                let (bucket, from) = (rng.below(4), rng.below(rows.len() as u64 + 1) as usize);
                let key = rows.keys().nth(from).cloned().unwrap_or_else(|| key(rng, bucket));
                let expected = rows.get(&key).map(|value| &value[..]);
                assert_eq!(view.get(name, &key).unwrap().as_deref(), expected);
                assert_eq!(lookup.get(&key).unwrap().as_deref(), expected);
                let found: Vec<_> =
                    view.scan(name, &key).take(20).map(|row| row.unwrap().0.to_vec()).collect();
                let expected: Vec<_> =
                    rows.range(key..).take(20).map(|(key, _)| key.clone()).collect();
                assert_eq!(found, expected);
            }
            let run = rows.iter().filter(|_| !rng.one_in(8)).take(300).collect::<Vec<_>>();
            for (at, (key, value)) in run.iter().enumerate() {
                let coming = run[at + 1..].iter().map(|(key, _)| key);
                assert_eq!(lookup.get_before(key, coming).unwrap().as_deref(), Some(&value[..]));
            }
        }
    }

    fn reopen(&mut self) {
        for (view, model) in self.held.drain(..) {
            assert!(dump(&view).unwrap() == model, "an old view changed");
        }
        // Drop the old handle first to release its file lock.
        self.database = {
            let disk = SimDisk::new(2);
            let _ = std::mem::replace(&mut self.database, open(&disk, 4096).unwrap());
            open(&self.disk, self.page_size).unwrap()
        };
        assert!(self.database.damaged_meta().is_none());
        audit(&self.disk, &self.database);
        assert!(dump(&self.database.view()).unwrap() == self.model);
    }
}

#[test]
fn random_histories_equal_a_map() {
    arbtest(|u| {
        let page_size = *u.choose(&[4096, 4096, 8192, 16384, 65536])?;
        let size = *u.choose(&[3, 30, 200])?;
        let mut rng = Rng::new(u.arbitrary()?);
        let mut history = History::new(page_size);
        for _ in 0..u.int_in_range(1..=40)? {
            history.round(&mut rng, size);
            if rng.one_in(15) {
                history.reopen();
            }
        }
        history.reopen();
        Ok(())
    })
    .budget_ms(1_500);
}

/// A branch with two maximum-length keys spans nine pages or more.
#[test]
fn keys_as_long_as_the_format_allows_separate_pages() {
    for page_size in [4096, 65536] {
        let mut rng = Rng::new(6);
        let mut history = History::new(page_size);
        for round in 0..60 {
            let mut batch = Batch::default();
            batch.create_bucket(b"long");
            let rows = history.model.entry(b"long".to_vec()).or_default();
            for _ in 0..1 + rng.below(12) {
                let number = rng.below(60);
                let mut key = number.to_be_bytes().to_vec();
                key.resize([32_768, 32_767, 20_000, 9][number as usize % 4], b'k');
                // Deletes become more likely with each round, so the tree grows and then shrinks.
                if rng.below(60) < round {
                    rows.remove(&key);
                    batch.delete(b"long", key.into());
                } else {
                    let value = vec![round as u8; rng.below(6_000) as usize];
                    rows.insert(key.clone(), value.clone());
                    batch.put(b"long", key.into(), value.into());
                }
            }
            history.database.commit(batch).unwrap();
            if round % 8 == 0 {
                history.database.view().ask_to_shrink();
            }
            history.database.shrink().unwrap();
            audit(&history.disk, &history.database);
            assert!(dump(&history.database.view()).unwrap() == history.model);
        }
        history.reopen();
    }
}

#[test]
fn appended_revisions_fill_their_pages() {
    let mut history = History::new(4096);
    let rows = 20_000;
    for first in (0..rows).step_by(500) {
        let mut batch = Batch::default();
        batch.create_bucket(b"key");
        for row in first..first + 500 {
            batch.put(b"key", revision(row).into(), vec![7; 256].into());
        }
        history.database.commit(batch).unwrap();
    }
    audit(&history.disk, &history.database);
    let view = history.database.view();
    // A page holds 14 rows of 16 + 17 + 256 bytes. Allow 2 % for branches and the top tree.
    assert!(view.in_use_bytes() < rows / 14 * 4096 * 102 / 100, "{}", view.in_use_bytes());
    // A commit frees only pages on the rightmost path, so the file has few free pages.
    assert!(view.size_bytes() < view.in_use_bytes() * 102 / 100);

    let all: Vec<_> = view.scan(b"key", b"").map(|row| row.unwrap().0).collect();
    assert_eq!(all.len() as u64, rows);
    drop(view);
    let mut batch = Batch::default();
    for key in all.iter().filter(|key| key[7] % 10 != 0) {
        batch.delete(b"key", key.clone());
    }
    let view = history.database.commit(batch).unwrap();
    audit(&history.disk, &history.database);
    assert!(view.in_use_bytes() < rows / 14 * 4096 / 4, "emptied pages are joined");
}

#[test]
fn a_batch_that_changes_nothing_writes_nothing() {
    let disk = SimDisk::new(1);
    let mut database = open(&disk, 4096).unwrap();
    database.commit(rows(&[("a", "1")])).unwrap();
    let operations = disk.operations();
    database.commit(Batch::default()).unwrap();
    let mut batch = Batch::default();
    batch.create_bucket(b"rows");
    batch.delete(b"rows", "b".into());
    database.commit(batch).unwrap();
    assert_eq!(disk.operations(), operations);
    audit(&disk, &database);
}

#[test]
fn a_refused_batch_changes_nothing() {
    let disk = SimDisk::new(1);
    let mut database = open(&disk, 4096).unwrap();
    database.commit(rows(&[("a", "1")])).unwrap();
    let mut missing = rows(&[("a", "2")]);
    missing.put(b"none", "a".into(), "1".into());
    let error = database.commit(missing).unwrap_err();
    assert_eq!(error.to_string(), "bucket \"none\" does not exist");
    assert!(!error.is_fatal());
    let mut long = rows(&[("a", "2")]);
    long.put(b"rows", vec![1; 32_769].into(), "1".into());
    assert!(matches!(database.commit(long), Err(Error::KeyLength(32_769))));
    let mut empty = rows(&[("a", "2")]);
    empty.delete(b"rows", "".into());
    assert!(matches!(database.commit(empty), Err(Error::KeyLength(0))));
    audit(&disk, &database);
    assert_eq!(database.view().get(b"rows", b"a").unwrap().as_deref(), Some(&b"1"[..]));
    assert!(matches!(open(&disk, 4096), Err(Error::Locked { .. })));
}

#[test]
fn an_image_has_no_deleted_row_and_no_later_one() {
    let has = |bytes: &[u8], text: &str| bytes.windows(text.len()).any(|it| it == text.as_bytes());
    for is_reopened in [false, true] {
        let disk = SimDisk::new(1);
        let mut database = open(&disk, 4096).unwrap();
        let (long, other) = ("secret".repeat(30_000), "other".repeat(500));
        database.commit(rows(&[("a", &other), ("b", "secret"), ("c", &long)])).unwrap();
        // The old state's pages are retired, but not free, until this view is dropped.
        let old = database.view();
        let mut purge = rows(&[]);
        purge.delete(b"rows", "b".into());
        purge.delete(b"rows", "c".into());
        database.commit(purge).unwrap();
        assert!(has(&old.image().read_at(0, usize::MAX).unwrap(), "secret"));
        assert!(!has(&database.view().image().read_at(0, usize::MAX).unwrap(), "secret"));
        drop(old);
        if is_reopened {
            drop(database);
            database = open(&disk, 4096).unwrap();
        }
        let image = database.view().image();
        database.commit(rows(&[("d", "later")])).unwrap();
        let pieces = (0..image.len()).step_by(5_000).map(|at| image.read_at(at, 5_000).unwrap());
        let bytes = Vec::from_iter(pieces).concat();
        assert!(has(&bytes, &other) && !has(&bytes, "secret") && !has(&bytes, "later"));
    }
}

#[test]
fn an_image_is_the_view_whatever_is_committed_meanwhile() {
    let mut rng = Rng::new(5);
    let mut history = History::new(4096);
    for _ in 0..30 {
        history.round(&mut rng, 100);
    }
    let (image, model) = (history.database.view().image(), history.model.clone());
    let copy = SimDisk::new(3);
    let file = Disk::open(&copy, DB.as_ref(), crate::disk::Open::Create).unwrap();
    let mut offset = 0;
    while offset < image.len() {
        let bytes = image.read_at(offset, 10_007).unwrap();
        file.write_all_at(&bytes, offset).unwrap();
        offset += bytes.len() as u64;
        if rng.one_in(20) {
            history.round(&mut rng, 100);
        }
    }
    assert_eq!(offset, image.len());
    drop(file);
    // Either meta page alone is enough.
    for slot in [None, Some(0), Some(1)] {
        let copy = SimDisk::from_image(&copy.live_image(), 1).unwrap();
        if let Some(slot) = slot {
            copy.corrupt(DB.as_ref(), slot * 4096 + 40, 1).unwrap();
        }
        let mut database = open(&copy, 4096).unwrap();
        assert_eq!(database.damaged_meta().is_some(), slot.is_some());
        audit(&copy, &database);
        assert!(dump(&database.view()).unwrap() == model);
        database.commit(rows(&[("a", "1")])).unwrap();
        audit(&copy, &database);
    }
}

#[test]
fn one_view_pins_no_more_than_its_own_pages() {
    let mut history = History::new(4096);
    let batch = |value: u8| {
        let mut batch = Batch::default();
        batch.create_bucket(b"key");
        for row in 0..2_000 {
            batch.put(b"key", revision(row).into(), vec![value; 256].into());
        }
        batch
    };
    let old = history.database.commit(batch(1)).unwrap();
    let size = old.size_bytes();
    for value in 2..20 {
        history.database.commit(batch(value)).unwrap();
        audit(&history.disk, &history.database);
    }
    // The file holds at most three states: the pinned, the newest and the uncommitted.
    assert!(history.database.view().size_bytes() < size * 3 + size / 4);
    let mut rows = BTreeMap::new();
    for row in old.scan(b"key", b"") {
        let (key, value) = row.unwrap();
        rows.insert(key, value[0]);
    }
    assert!(rows.len() == 2_000 && rows.values().all(|value| *value == 1));
}

#[test]
fn the_leaves_of_keys_to_come_are_read_at_once_and_no_others() {
    for is_announced in [true, false] {
        let disk = SimDisk::new(1);
        let options = Options { cache_bytes: 0, ..options(4096) };
        let mut database = Database::open(&disk, DB.as_ref(), options).unwrap();
        let mut batch = Batch::default();
        batch.create_bucket(b"key");
        (0..1000).for_each(|row| batch.put(b"key", revision(row).into(), vec![7; 100].into()));
        let mut lookup = database.commit(batch).unwrap().lookup(b"key");
        let coming = (101..300).filter(|_| is_announced).map(revision);
        assert!(lookup.get_before(&revision(100), coming).unwrap().is_some());
        disk.stop_now();
        let mut is_there = |row| lookup.get(&revision(row)).is_ok_and(|value| value.is_some());
        assert_eq!((101..300).all(&mut is_there), is_announced);
        assert!(!is_there(340));
    }
}

#[test]
fn readers_beside_the_writer_see_one_state_each() {
    const ROWS: u64 = 200;
    const COMMITS: u64 = 150;
    let disk = SimDisk::new(1);
    let mut options = options(4096);
    // A tiny cache makes the readers and the writer contend for both the file and the cache.
    options.cache_bytes = 16 * 10 * 4096;
    let mut database = Database::open(&disk, DB.as_ref(), options).unwrap();
    let batch = |commit: u64| {
        let mut batch = Batch::default();
        batch.create_bucket(b"key");
        for row in 0..ROWS {
            let len = 100 + (row * commit) % 500;
            let value = commit.to_be_bytes().repeat(len as usize / 8);
            batch.put(b"key", revision(row).into(), value.into());
        }
        batch
    };
    let published = parking_lot::Mutex::new(database.commit(batch(0)).unwrap());
    let read = || {
        let mut seen = 0;
        while seen < COMMITS {
            let view = published.lock().clone();
            let mut rows = view.scan(b"key", b"").map(|row| row.unwrap().1[..8].to_vec());
            let first = rows.next().unwrap();
            assert!(rows.all(|row| row == first));
            let mut lookup = view.lookup(b"key");
            for row in 0..ROWS {
                let found = lookup.get_before(&revision(row), (row + 1..ROWS).map(revision));
                assert_eq!(found.unwrap().unwrap()[..8], first);
            }
            let mut number = [0; 8];
            number.copy_from_slice(&first);
            assert!(u64::from_be_bytes(number) >= seen, "time runs forward");
            seen = u64::from_be_bytes(number);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(read);
        }
        for commit in 1..=COMMITS {
            *published.lock() = database.commit(batch(commit)).unwrap();
        }
    });
    audit(&disk, &database);
}

#[test]
fn writing_large_rows_and_reading_them_once_does_not_fill_the_cache() {
    let disk = Arc::new(SimDisk::new(1)) as Arc<dyn Disk>;
    let options = Options { cache_bytes: 4 << 20, ..options(4096) };
    let mut database =
        Database::open_with_sums(&disk, Path::new(DB), SUMS.into(), options).unwrap();
    // Each commit reads and replaces the last leaf, whose page number a later leaf then gets.
    for main in 0..48 {
        let mut batch = Batch::default();
        batch.create_bucket(b"key");
        batch.put(b"key", revision(main).into(), vec![1; 60_000].into());
        database.commit(batch).unwrap();
    }
    let view = database.view();
    (0..48).for_each(|main| assert!(view.get(b"key", &revision(main)).unwrap().is_some()));
    assert!(view.cached_bytes() < 3 << 19, "{} bytes", view.cached_bytes());
}
