//! Compares the key index with naive models, and checks its time and memory costs.

use std::collections::BTreeMap;

use arbtest::arbitrary::{Result, Unstructured};
use arbtest::arbtest;

use super::super::run::{Change, Row};
use super::*;

fn all(index: &RwLock<Index>, at: i64) -> Vec<(Vec<u8>, i64)> {
    let mut seen = Vec::new();
    visit(index, b"", End::Unbounded, Revision(at), |key, found| {
        seen.push((key.to_vec(), found.modified.main.0));
        true
    })
    .expect("not compacted");
    seen
}

#[test]
fn chunks_split_and_merge_without_losing_order() {
    arbtest(|u| {
        let index = RwLock::new(Index::default());
        let mut model = BTreeMap::new();
        let mut main = 1;
        for _ in 0..u.int_in_range(0..=1500)? {
            main += 1;
            let key = match u.int_in_range(0..=20)? {
                0 => vec![b'x'; 100_000 + u.int_in_range(0..=9)?],
                1..=7 => format!("{:05}", main).into_bytes(),
                8..=15 => format!("{:03}", u.int_in_range(0..=999)?).into_bytes(),
                _ => u.arbitrary::<[u8; 2]>()?.to_vec(),
            };
            index.write().put(&key, RevKey::first_of(Revision(main)), Payload::default());
            model.insert(key, main);
        }
        assert_eq!(all(&index, main), model.clone().into_iter().collect::<Vec<_>>());
        assert_eq!(index.read().check_invariants(Revision(main)), Ok(()));
        // Delete most keys, compact, and compare again.
        let to_delete: Vec<_> =
            model.keys().filter(|key| key.last() != Some(&b'7')).cloned().collect();
        for key in to_delete {
            main += 1;
            assert!(index.write().delete(&key, RevKey::first_of(Revision(main))).is_some());
            model.remove(&key);
        }
        main += 1;
        let mut from = Box::default();
        index.write().set_compacted(Revision(main));
        while let Progress::More(next) = index.write().compact_chunk(&from, Revision(main)) {
            from = next;
        }
        assert_eq!(index.read().check_invariants(Revision(main)), Ok(()));
        assert_eq!(index.read().size().revisions, model.len());
        assert_eq!(index.read().size().keys, model.len());
        assert_eq!(all(&index, main), model.into_iter().collect::<Vec<_>>());
        Ok(())
    })
    .budget_ms(500);
}

/// A model of the index, built by applying rows one at a time.
#[derive(Default)]
struct OneByOne {
    keys: BTreeMap<Vec<u8>, KeyIndex>,
    leased: BTreeMap<Vec<u8>, LeaseId>,
}

impl OneByOne {
    fn take_in(&mut self, key: &[u8], row: Row) {
        match self.keys.get_mut(key) {
            Some(index) => row.add_to(key, index),
            None => _ = self.keys.insert(key.into(), row.first_of(key)),
        }
        match row.change {
            Change::Put { lease, .. } if lease != LeaseId(0) => {
                self.leased.insert(key.into(), lease);
            }
            _ => _ = self.leased.remove(key),
        }
    }

    fn size(&self) -> IndexSize {
        IndexSize {
            keys: self.keys.len(),
            live: self.keys.values().filter(|index| index.is_alive()).count(),
            key_bytes: self.keys.keys().map(Vec::len).sum(),
            revisions: self.keys.values().map(KeyIndex::revisions).sum(),
            heap_generations: self.keys.values().map(KeyIndex::heap_generations).sum(),
            ..IndexSize::default()
        }
    }
}

fn row(u: &mut Unstructured<'_>, main: i64) -> Result<(Vec<u8>, Row)> {
    let number = u.int_in_range(0..=1999)?;
    let key = match u.int_in_range(0..=40)? {
        0 => Vec::new(),
        1 => vec![0; number % 20],
        2 => vec![b'x'; 200_000 + number % 10],
        3..=9 => format!("{main:07}").into_bytes(),
        10..=20 => format!("/registry/pods/{:04}", number / 10).into_bytes(),
        21..=30 => format!("/registry/{}/name/of/it", number % 7).into_bytes(),
        _ => format!("{number:04}").into_bytes(),
    };
    let change = match u.int_in_range(0..=3)? {
        0 => Change::Delete,
        _ => Change::Put {
            create: Revision(u.int_in_range(1..=main)?),
            version: *u.choose(&[1, 2, 300, 1 << 40])?,
            row_bytes: u.int_in_range(0..=100)?,
            lease: LeaseId(*u.choose(&[0, 0, 0, 7, i64::MIN])?),
        },
    };
    let sub = *u.choose(&[0, 1, i64::MAX / 2])?;
    Ok((key, Row { at: RevKey::new(Revision(main), sub), change }))
}

#[test]
fn runs_make_the_index_that_their_rows_make_one_by_one() {
    arbtest(|u| {
        let (mut index, mut leased) = (Index::default(), BTreeMap::new());
        let (mut expected, mut main) = (OneByOne::default(), 0);
        for _ in 0..u.int_in_range(1..=6)? {
            let mut run = Run::default();
            for _ in 0..*u.choose(&[1, 40, 400, 1000])? {
                main += 1;
                let (key, row) = row(u, main)?;
                run.push(&key, row);
                expected.take_in(&key, row);
            }
            run.sort();
            index.merge(&run, &mut |key, lease| {
                match lease {
                    LeaseId(0) => leased.remove(key),
                    lease => leased.insert(key.to_vec(), lease),
                };
            });
            assert_eq!(IndexSize { shared_bytes: 0, ..index.size() }, expected.size());
        }
        let mut keys = Vec::new();
        index.slots(
            b"",
            End::Unbounded,
            |_| false,
            usize::MAX,
            |key, slot| {
                keys.push((key.to_vec(), slot.clone()));
                true
            },
        );
        assert!(keys.into_iter().eq(expected.keys));
        assert_eq!(leased, expected.leased);
        // A compaction that drops nothing still verifies all totals.
        let mut from = Box::default();
        while let Progress::More(next) = index.compact_chunk(&from, Revision(0)) {
            from = next;
        }
        Ok(())
    })
    .budget_ms(1000);
}

#[test]
fn intervals_follow_range_end() {
    let index = RwLock::new(Index::default());
    for (at, key) in [&b"a"[..], b"b", b"b\0", b"c"].into_iter().enumerate() {
        index.write().put(key, RevKey::first_of(Revision(at as i64 + 2)), Payload::default());
    }
    let keys = |from: &[u8], end: &[u8]| {
        let mut keys = Vec::new();
        visit(&index, from, End::of(end), Revision(9), |key, _| {
            keys.push(String::from_utf8_lossy(key).into_owned());
            true
        })
        .expect("not compacted");
        keys
    };
    assert_eq!(keys(b"b", b""), ["b"]);
    assert_eq!(keys(b"b", b"c"), ["b", "b\0"]);
    assert_eq!(keys(b"b", b"\0"), ["b", "b\0", "c"]);
    assert_eq!(keys(b"\0", b"\0"), ["a", "b", "b\0", "c"]);
    assert_eq!(keys(b"c", b"a"), [""; 0]);
    assert_eq!(keys(b"x", b""), [""; 0]);
}

#[test]
fn recreating_a_key_takes_constant_time() {
    // If the cost grew with each cycle, this test would take minutes.
    const CYCLES: i64 = 200_000;
    let mut index = Index::default();
    for cycle in 1..=CYCLES {
        index.put(b"k", RevKey::new(Revision(2 * cycle), 0), Payload::default());
        assert!(index.delete(b"k", RevKey::new(Revision(2 * cycle + 1), 0)).is_some());
    }
    assert_eq!((index.size().revisions, index.size().live), (2 * CYCLES as usize, 0));
}

#[test]
fn a_key_with_one_revision_is_cheap() {
    let (mut written, mut read) = (Index::default(), Index::default());
    let (mut rng, mut run) = (base::Rng::new(1), Run::default());
    for main in 2..100_002 {
        let key = format!("/registry/pods/namespace-{:04}/pod-{:016x}", main % 100, rng.next_u64());
        let (at, create) = (RevKey::first_of(Revision(main)), Revision(main));
        written.put(key.as_bytes(), at, Payload::default());
        let (version, lease) = (1, LeaseId(0));
        let change = Change::Put { create, version, row_bytes: 99, lease };
        run.push(key.as_bytes(), Row { at, change });
        if main % 10_000 == 1 {
            run.sort();
            read.merge(&std::mem::take(&mut run), &mut |_, _| {});
        }
    }
    read.build_timelines(crate::index_build::in_turn);
    for index in [written, read] {
        let size = index.size();
        let per_key = index.heap_bytes() / size.keys;
        // A key has 50 bytes. Ten of the 80 are in the timelines until the next compaction.
        assert!(per_key <= 80, "{per_key} bytes a key");
        let estimate = size.bytes() * 100 / index.heap_bytes();
        assert!((90..=110).contains(&estimate), "the estimate is {estimate} % of what is used");
    }
}

#[test]
fn the_head_of_a_queue_is_found_without_visiting_the_deleted_keys() {
    let (mut index, count) = (Index::default(), 4 * VISIT_MAX as i64);
    let at = |main| RevKey::first_of(Revision(main));
    for number in 1..=count {
        index.put(&number.to_be_bytes(), at(2 * number), Payload::default());
        index.delete(&(number - 1).to_be_bytes(), at(2 * number + 1));
    }
    let (index, now, mut head) = (RwLock::new(index), Revision(2 * count + 1), Vec::new());
    let more = visit_once(
        &index,
        b"",
        End::Unbounded,
        now,
        |_| false,
        |key, _| {
            head = key.to_vec();
            false
        },
    );
    assert_eq!((more.ok(), head), (Some(None), count.to_be_bytes().to_vec()));
}

#[test]
fn the_estimate_covers_updated_and_deleted_keys() {
    let mut index = Index::default();
    for main in 2..6 {
        for number in 0..5_000_i64 {
            let (key, at) = (number.to_be_bytes(), RevKey::new(Revision(main), number));
            match main {
                4 => index.delete(&key, at),
                _ => index.put(&key, at, Payload::default()),
            };
        }
        let estimate = index.size().bytes() * 100 / index.heap_bytes();
        assert!((85..=120).contains(&estimate), "{estimate} % at revision {main}");
    }
    let mut from = Box::default();
    while let Progress::More(next) = index.compact_chunk(&from, Revision(5)) {
        from = next;
    }
    assert_eq!(index.size().heap_generations, 0);
}

#[test]
fn keys_are_found_while_prefixes_grow_and_shrink() {
    let (mut rng, mut model, mut main) = (base::Rng::new(1), BTreeMap::new(), 1);
    let index = RwLock::new(Index::default());
    for round in 0..12 {
        // Later rounds bring shorter keys, which are prefixes of earlier ones or lie beside them.
        for _ in 0..1_000 {
            let mut key = vec![1; 12 - round];
            key.extend((0..rng.below(9)).map(|_| rng.below(3) as u8));
            main += 1;
            let before =
                index.write().put(&key, RevKey::first_of(Revision(main)), Payload::default());
            assert_eq!(before.map(|it| it.modified.main.0), model.insert(key, main));
        }
        model.retain(|key, _| {
            main += 1;
            rng.one_in(4) || index.write().delete(key, RevKey::first_of(Revision(main))).is_none()
        });
        main += 1;
        let mut from = Box::default();
        while let Progress::More(next) = index.write().compact_chunk(&from, Revision(main)) {
            from = next;
        }
        assert_eq!(all(&index, main), Vec::from_iter(model.clone()));
        assert_eq!(index.read().size().key_bytes, model.keys().map(Vec::len).sum::<usize>());
    }
}
