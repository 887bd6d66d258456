//! Tests for shrinking the file after rows have been deleted.

use base::Rng;
use bytes::Bytes;

use super::audit::audit;
use super::*;
use crate::disk::{Disk, Open};

fn length(disk: &SimDisk) -> u64 {
    disk.open(DB.as_ref(), Open::Read).unwrap().len().unwrap()
}

/// Builds a database and deletes all but `remaining` of every 1,000 rows, like a compaction.
fn thinned(rows: u64, remaining: u64) -> (SimDisk, Database) {
    let disk = SimDisk::new(1);
    let mut database = open(&disk, 4096).unwrap();
    let row = |number: u64| Bytes::from(revision(number));
    let mut batch = Batch::default();
    batch.create_bucket(b"key");
    for number in 0..rows {
        batch.put(b"key", row(number), vec![7; 300].into());
    }
    database.commit(batch).unwrap();
    let mut batch = Batch::default();
    for number in (0..rows).filter(|number| number % 1000 >= remaining) {
        batch.delete(b"key", row(number));
    }
    database.commit(batch).unwrap();
    (disk, database)
}

/// Requests a shrink, and runs it as [`proceed`] does.
fn shrink(disk: &SimDisk, database: &mut Database) -> usize {
    database.view().ask_to_shrink();
    proceed(disk, database)
}

/// Runs a shrink until it ends or waits for a reader, and returns the number of slices.
fn proceed(disk: &SimDisk, database: &mut Database) -> usize {
    let mut slices = 0;
    while database.view().is_shrinking() {
        database.shrink().unwrap();
        audit(disk, database);
        slices += 1;
        assert!(slices < 1000, "it does not end");
        if database.view().shrink_waits_for_reader() {
            break;
        }
    }
    slices
}

#[test]
fn a_sparse_file_shrinks_to_its_live_pages() {
    let (disk, mut database) = thinned(60_000, 300);
    let (before, expected) = (length(&disk), dump(&database.view()).unwrap());
    let slices = shrink(&disk, &mut database);
    assert!(slices > 3, "{slices} slices");
    let view = database.view();
    assert!(dump(&view).unwrap() == expected);
    assert!(before > 15 << 20);
    assert!(length(&disk) <= view.in_use_bytes() + 64 * 4096, "{} bytes", length(&disk));
    assert_eq!(length(&disk), view.size_bytes());
    // A further call has nothing to shrink.
    assert!(!database.shrink().unwrap());
    drop((database, view));
    assert!(dump(&open(&disk, 4096).unwrap().view()).unwrap() == expected);
}

#[test]
fn packing_frees_the_space_of_scattered_deletions() {
    let (disk, mut database) = thinned(20_000, 1000);
    let full = database.view().in_use_bytes();
    // A leaf has 12 rows. Each commit halves some leaves, none of which are adjacent.
    for round in 0..4 {
        let mut batch = Batch::default();
        for number in (0..20_000).filter(|it| it % 2 == 1 && it / 12 % 4 == round) {
            batch.delete(b"key", revision(number).into());
        }
        database.commit(batch).unwrap();
    }
    let expected = dump(&database.view()).unwrap();
    shrink(&disk, &mut database);
    assert!(database.view().in_use_bytes() > full * 90 / 100);
    database.view().ask_to_pack();
    assert!(shrink(&disk, &mut database) > 5);
    assert!(dump(&database.view()).unwrap() == expected);
    assert!(length(&disk) < full * 56 / 100, "{} of {full}", length(&disk));
}

#[test]
fn views_and_images_outlive_the_end_of_the_file() {
    let (disk, mut database) = thinned(20_000, 100);
    let old = database.view();
    let expected = dump(&old).unwrap();
    let before = length(&disk);
    shrink(&disk, &mut database);
    // The old view's image must remain readable up to the old end of the file.
    let image = old.image();
    let mut offset = 0;
    while offset < image.len() {
        offset += image.read_at(offset, 1 << 20).unwrap().len() as u64;
    }
    assert!(dump(&old).unwrap() == expected);
    assert!(length(&disk) >= old.size_bytes());
    drop((old, image));
    proceed(&disk, &mut database);
    assert!(length(&disk) * 4 < before, "{} of {before}", length(&disk));
}

#[test]
fn a_reader_adds_at_most_one_slice_to_the_file_and_only_until_it_ends() {
    const SLICE_BYTES: u64 = 320 << 10;
    let requests: [fn(&View); 2] = [View::ask_to_pack, View::ask_to_shrink];
    for (remaining, ask) in [1000, 700].into_iter().flat_map(|it| requests.map(|ask| (it, ask))) {
        let (disk, mut database) = thinned(20_000, remaining);
        let reader = database.view();
        let (before, used) = (reader.size_bytes(), reader.in_use_bytes());
        for _ in 0..5 {
            ask(&reader);
            proceed(&disk, &mut database);
            let view = database.view();
            assert!(view.size_bytes() <= before + SLICE_BYTES, "{} of {before}", view.size_bytes());
            assert_eq!(view.is_shrinking(), view.shrink_backlog_bytes() > 0);
        }
        let expected = dump(&reader).unwrap();
        drop(reader);
        proceed(&disk, &mut database);
        assert!(dump(&database.view()).unwrap() == expected);
        assert!(length(&disk) <= used + used / 16, "{} bytes for {used}", length(&disk));
    }
}

#[test]
fn a_request_covers_what_was_freed_while_an_earlier_one_waited() {
    let (disk, mut database) = thinned(20_000, 1000);
    let (reader, before) = (database.view(), length(&disk));
    database.commit(rows(&[("a", "1")])).unwrap();
    shrink(&disk, &mut database);
    assert!(database.view().is_shrinking());
    let mut batch = Batch::default();
    (0..18_000).for_each(|number| batch.delete(b"key", revision(number).into()));
    database.commit(batch).unwrap();
    drop(reader);
    shrink(&disk, &mut database);
    assert!(length(&disk) * 4 < before, "{} of {before}", length(&disk));
}

#[test]
fn commits_go_on_while_a_file_shrinks() {
    let mut rng = Rng::new(4);
    let disk = SimDisk::new(1);
    let mut database = open(&disk, 4096).unwrap();
    let mut model = Model::new();
    let mut held = Vec::new();
    for round in 0..300 {
        let batch = random_batch(&mut rng, &mut model, 60);
        let mut later = model.clone();
        let second = Some(random_batch(&mut rng, &mut later, 20))
            .filter(|second| second.buckets().all(|(_, rows)| !rows.remove))
            .inspect(|_| model = later);
        database.commit_parts([batch].into_iter().chain(second)).unwrap();
        if round % 40 == 0 {
            database.view().ask_to_pack();
        } else if round % 20 == 0 {
            database.view().ask_to_shrink();
        }
        database.shrink().unwrap();
        audit(&disk, &database);
        if rng.one_in(4) {
            held.push((database.view(), model.clone()));
        }
        if held.len() > 3 {
            let (view, model) = held.swap_remove(rng.below(3) as usize);
            assert!(dump(&view).unwrap() == model, "an old view changed");
        }
    }
    assert!(dump(&database.view()).unwrap() == model);
}

/// Each slice costs several syncs, so a shrink must not chase the pages that other commits free.
#[test]
fn other_commits_do_not_prolong_a_shrink() {
    for count in [10, 5_000] {
        let (disk, mut quiet) = thinned(count, 300);
        let slices_when_quiet = shrink(&disk, &mut quiet);
        let (disk, mut database) = thinned(count, 300);
        database.view().ask_to_shrink();
        let mut slices = 0;
        while database.view().is_shrinking() {
            // A member's readers keep the previous state until the commit is published.
            let _published = database.view();
            database.commit(rows(&[("a", &slices.to_string())])).unwrap();
            database.shrink().unwrap();
            slices += 1;
        }
        audit(&disk, &database);
        assert!(slices <= slices_when_quiet + 1, "{slices} slices, not {slices_when_quiet}");
        assert!(length(&disk) <= database.view().in_use_bytes() + 32 * 4096);
    }
}

/// One large deletion must trigger a shrink, which needs no other commit and outlasts a reader.
#[test]
fn a_file_that_is_mostly_free_shrinks_by_itself() {
    let disk = SimDisk::new(1);
    let mut database = open(&disk, 4096).unwrap();
    let mut batch = rows(&[]);
    for number in 0..900u32 {
        batch.put(b"rows", Bytes::from(number.to_be_bytes().to_vec()), vec![1; 100_000].into());
    }
    database.commit(batch).unwrap();
    let before = length(&disk);
    let mut batch = rows(&[]);
    for number in (0..900u32).filter(|number| number % 10 != 9) {
        batch.delete(b"rows", Bytes::from(number.to_be_bytes().to_vec()));
    }
    database.commit(batch).unwrap();
    let reader = database.view();
    let mut has_backlog = |_| {
        database.shrink().unwrap();
        database.view().shrink_backlog_bytes() > 0
    };
    assert!((0..100).all(&mut has_backlog));
    drop(reader);
    assert!(!(0..100).all(has_backlog));
    audit(&disk, &database);
    assert!(length(&disk) * 4 < before, "{} of {before}", length(&disk));
}

/// Overwrites values of very different sizes while the total amount of data stays constant.
#[test]
fn the_size_settles_under_a_mix_of_small_and_large_values() {
    let disk = SimDisk::new(1);
    let mut database = open(&disk, 4096).unwrap();
    let mut rng = Rng::new(2);
    let mut sizes = Vec::new();
    for round in 0..450u64 {
        let mut batch = rows(&[]);
        for _ in 0..40 {
            let (key, len) = match rng.below(40) {
                0 => (rng.below(12), 100_000 + rng.below(400_000)),
                1..=8 => (100 + rng.below(300), 2_000 + rng.below(30_000)),
                _ => (1_000 + rng.below(10_000), rng.below(400)),
            };
            let value = vec![(round % 251) as u8; len as usize];
            batch.put(b"rows", format!("key-{key}").into(), value.into());
        }
        database.commit(batch).unwrap();
        sizes.push(database.view().size_bytes());
    }
    audit(&disk, &database);
    let most = |sizes: &[u64]| sizes.iter().max().copied().unwrap();
    let (middle, last) = (most(&sizes[150..300]), most(&sizes[300..]));
    let live = database.view().in_use_bytes();
    assert!(last * 100 <= middle * 110, "it grows: {middle}, then {last}");
    assert!(last < live * 2, "{last} bytes for {live}");
}

#[test]
fn a_new_database_is_small() {
    let disk = SimDisk::new(1);
    let mut database = open(&disk, 4096).unwrap();
    let mut batch = Batch::default();
    for bucket in ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"] {
        batch.create_bucket(bucket.as_bytes());
        batch.put(bucket.as_bytes(), "row".into(), vec![1; 100].into());
    }
    let view = database.commit(batch).unwrap();
    audit(&disk, &database);
    // Two meta pages, plus one leaf that holds all buckets inline.
    assert_eq!(view.in_use_bytes(), 3 * 4096);
    assert!(view.size_bytes() <= 5 * 4096, "{}", view.size_bytes());
    // A growing bucket gets its own pages, and becomes inline again when it shrinks.
    let put = |len: usize| {
        let mut batch = Batch::default();
        batch.put(b"c", "row".into(), vec![2; len].into());
        batch
    };
    for (len, pages) in [(2000, 4), (20_000, 8), (50, 3)] {
        let view = database.commit(put(len)).unwrap();
        audit(&disk, &database);
        assert_eq!(view.in_use_bytes(), pages * 4096, "{len}");
        assert_eq!(view.get(b"c", b"row").unwrap().map(|value| value.len()), Some(len));
        assert_eq!(view.get(b"d", b"row").unwrap().map(|value| value.len()), Some(100));
    }
}
