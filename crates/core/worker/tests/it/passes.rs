//! Tests how often a member reads its database file.

use std::sync::Arc;

use base::{Revision, Rng};
use bytes::Bytes;
use prost::Message;
use proto::mvccpb::KeyValue;
use storage::bolt::{Batch, Database, Incoming};
use storage::disk::{Disk, Open, SimDisk};
use store::{RevKey, schema};

use crate::create::{directory, files, open};

/// A stopped member and its database, whose pages rounds of puts and deletions have scattered.
fn aged(value_bytes_max: u64) -> (SimDisk, Database) {
    let (disk, mut rng) = (crate::untouched::member(), Rng::new(1));
    let mut database = Database::open(&disk, &directory().database(), files().database).unwrap();
    let name =
        |main| Bytes::copy_from_slice(RevKey::first_of(Revision(main)).encode(false).as_ref());
    let rows = (1 << 20) / value_bytes_max.cast_signed();
    for first in (1..20).map(|round| round * rows) {
        let mut batch = Batch::default();
        for main in first..first + rows {
            let (key, value) = (name(main), vec![1; rng.below(value_bytes_max) as usize].into());
            let (create_revision, mod_revision) = (main, main);
            let row = KeyValue { key, value, create_revision, mod_revision, version: 1, lease: 0 };
            batch.put(schema::KEY, name(main), row.encode_to_vec().into());
            if rng.one_in(3) {
                batch.delete(schema::KEY, name(rng.below(first.cast_unsigned()).cast_signed()));
            }
        }
        database.commit(batch).unwrap();
    }
    (disk, database)
}

#[test]
fn a_start_reads_an_aged_database_once() {
    for value_bytes_max in [1_400, 6_000, 40_000] {
        let (disk, database) = aged(value_bytes_max);
        let (in_use, before) = (database.view().in_use_bytes(), disk.bytes_read());
        drop(database);
        let opened = open(&(Arc::new(disk.clone()) as Arc<dyn Disk>)).unwrap();
        let percent = (disk.bytes_read() - before) * 100 / in_use;
        assert!((100..=120).contains(&percent), "{percent} % with values up to {value_bytes_max}");
        assert_eq!(opened.store.handle().db_size_in_use(), in_use);
    }
}

#[test]
fn a_snapshot_is_verified_as_it_arrives() {
    let (disk, database) = aged(6_000);
    let mut image = database.view().image().read_at(0, usize::MAX).unwrap().to_vec();
    let (path, options) = (directory().snap().join("tmp"), files().database);
    let receive = |image: &[u8]| {
        disk.open(&path, Open::Truncate).unwrap().write_all_at(image, 0).unwrap();
        let mut incoming = Incoming::default();
        image.chunks(10_000).for_each(|piece| incoming.push(piece));
        incoming.open(&disk, &path, options).map(|it| it.view().in_use_bytes()).ok()
    };
    let before = disk.bytes_read();
    assert_eq!(receive(&image), Some(database.view().in_use_bytes()));
    let percent = (disk.bytes_read() - before) * 100 / image.len() as u64;
    assert!(percent <= 5, "{percent} % were read again");

    // Damage to a page's ID, count, span or first element has the same result as in a full walk.
    let mut rejected = 0;
    for (page, offset) in (500..512).zip([0, 10, 12, 20].into_iter().cycle()) {
        image[page * 4096 + offset] ^= 2;
        let is_accepted = receive(&image).is_some();
        assert_eq!(is_accepted, Database::open(&disk, &path, options).is_ok());
        rejected += usize::from(!is_accepted);
        image[page * 4096 + offset] ^= 2;
    }
    assert!(rejected > 0);
}
