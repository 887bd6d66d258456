//! Tests what a compaction costs, and that it can be interrupted after any slice.

use std::sync::Arc;

use base::{Comparison, Revision};
use proto::etcdserverpb::{self as pb, InternalRaftRequest as Request};
use storage::disk::SimDisk;
use store::{StoreOptions, schema};

use crate::member::Member;

fn put(member: &mut Member, key: usize) {
    let (key, value) = (format!("{key:05}").into(), vec![0; 700].into());
    let put = Some(pb::PutRequest { key, value, ..<_>::default() });
    member.apply(Request { put, ..<_>::default() });
}

fn compact(member: &mut Member) {
    let compaction = Some(pb::CompactionRequest { revision: member.revision().0, physical: false });
    member.apply(Request { compaction, ..<_>::default() });
}

fn rows(member: &Member) -> Vec<bytes::Bytes> {
    member.committed().scan(schema::KEY, b"").map(|row| row.expect("readable").0).collect()
}

fn hashed_up_to(hashed_bytes_max: u64) -> StoreOptions {
    StoreOptions { hashed_bytes_max, ..<_>::default() }
}

#[test]
fn hashes_are_cached_until_a_compaction_finds_the_database_too_large() {
    let mut member = Member::new(hashed_up_to(1 << 20));
    let compaction = Some(pb::CompactionRequest { revision: 0, physical: false });
    member.apply(Request { compaction, ..<_>::default() });
    member.sweep();
    let shared = member.shared();
    let mut cached_after = |keys| {
        (0..keys).for_each(|key| put(&mut member, key));
        member.flush();
        compact(&mut member);
        member.sweep();
        let view = member.view();
        assert_eq!(view.hash_rows(Revision(0)).unwrap().hash_revision, view.revision());
        let hashes = member.shared().compaction_hashes();
        Vec::from_iter(hashes.iter().map(|hash| hash.hash_revision.0))
    };
    assert_eq!(cached_after(10), [0, 11]);
    assert_eq!(cached_after(2_000), [0; 0]);
    shared.set_has_hashing_peer(true);
    assert_eq!(cached_after(1), [2_012]);
}

#[test]
fn the_two_hashes_of_an_emptied_store_prove_no_difference() {
    let mut member = Member::new(<_>::default());
    let before_and_after = |member: &mut Member| {
        let before = member.view().hash_kv(member.revision()).unwrap();
        compact(member);
        member.sweep();
        (before, member.view().hash_kv(member.revision()).unwrap())
    };
    put(&mut member, 1);
    let (before, cached) = before_and_after(&mut member);
    assert!(before == cached && cached.is_unambiguous());
    let delete_range = Some(pb::DeleteRangeRequest { key: "00001".into(), ..<_>::default() });
    member.apply(Request { delete_range, ..<_>::default() });
    let (before, cached) = before_and_after(&mut member);
    assert_eq!(before.compact_revision, cached.compact_revision);
    assert_eq!(before.compare(cached), Comparison::Incomparable);
}

#[test]
fn both_hashes_agree_on_whether_a_recreated_key_counts() {
    use pb::request_op::Request::{RequestDeleteRange, RequestPut};
    let mut member = Member::new(<_>::default());
    put(&mut member, 1);
    let delete = pb::DeleteRangeRequest { key: "00001".into(), ..<_>::default() };
    let again = pb::PutRequest { key: "00001".into(), ..<_>::default() };
    let success = [RequestDeleteRange(delete), RequestPut(again)];
    let success = success.map(|it| pb::RequestOp { request: Some(it) }).into();
    member.apply(Request {
        txn: Some(pb::TxnRequest { success, ..<_>::default() }),
        ..<_>::default()
    });
    let before = member.view().hash_kv(member.revision()).unwrap();
    compact(&mut member);
    member.sweep();
    assert_eq!(member.view().hash_kv(member.revision()).unwrap().has_keys, before.has_keys);
}

#[test]
fn the_compaction_of_a_large_database_reads_only_what_it_removes() {
    const KEYS: usize = 20_000;
    let disk = Arc::new(SimDisk::new(1));
    let mut member = Member::on(disk.clone(), hashed_up_to(1 << 20));
    (0..KEYS).chain((0..KEYS).step_by(KEYS / 10)).for_each(|key| put(&mut member, key));
    member.flush();
    // A restart empties the page cache.
    member.crash();
    let before = disk.bytes_read();
    compact(&mut member);
    member.sweep();
    assert_eq!(disk.bytes_read(), before, "the slices read nothing");
    member.flush();
    let read = disk.bytes_read() - before;
    assert!(read < 10 * (32 << 10), "removing 10 rows read {read} bytes");
    assert_eq!(rows(&member).len(), KEYS);

    // The next compaction also skips the unchanged parts of the index, which then takes one slice.
    put(&mut member, 7);
    compact(&mut member);
    assert_eq!([(); 2].map(|()| member.store().compact_slice().unwrap()), [true, false]);
    member.flush();
    assert_eq!(rows(&member).len(), KEYS);
}

#[test]
fn each_row_is_passed_once_in_slices_that_a_huge_batch_limit_does_not_enlarge() {
    let mut member =
        Member::new(StoreOptions { compaction_batch_limit: usize::MAX, ..<_>::default() });
    (0..2_500).chain(0..2_500).for_each(|key| put(&mut member, key));
    for _ in 0..10 {
        let (key, value) = ("large".into(), vec![0; 64 << 10].into());
        let put = Some(pb::PutRequest { key, value, ..<_>::default() });
        member.apply(Request { put, ..<_>::default() });
    }
    compact(&mut member);
    let mut slices = Vec::new();
    while member.store().is_compacting() {
        member.store().compact_slice().unwrap();
        slices.push(member.store().last_slice().1);
    }
    let (last, others) = slices.split_last().unwrap();
    assert!(others.iter().all(|work| (1..=1_000).contains(&work.effort)), "{slices:?}");
    assert_eq!((last.passed, last.effort), (509, 500 + 9 * 65), "it removes the large rows");
    assert_eq!(slices.iter().map(|work| work.passed).sum::<usize>(), 5_010);
    let of_four_large_rows = slices.iter().filter(|work| work.effort == 4 * 65);
    assert_eq!(of_four_large_rows.count(), 2, "256 KiB end a slice");
}

#[test]
fn large_rows_weigh_by_their_size_when_they_are_written_and_removed() {
    let mut member = Member::new(hashed_up_to(0));
    member.flush();
    for _ in 0..21 {
        let (key, value) = ("large".into(), vec![0; 1 << 20].into());
        let put = Some(pb::PutRequest { key, value, ..<_>::default() });
        member.apply(Request { put, ..<_>::default() });
    }
    assert_eq!(member.store().written_effort(), 21 * 769);
    compact(&mut member);
    member.flush();
    assert_eq!(member.store().compaction_passes(), 1, "nothing is hashed");
    let slices = [(); 4].map(|()| {
        member.store().compact_slice().unwrap();
        member.store().last_slice().1
    });
    assert_eq!(slices.map(|work| work.passed), [0, 8, 8, 4], "8 MiB end a slice");
    assert_eq!(slices[1].effort, 8 * 1_025);
    // This number makes the compaction wait for a commit, which has to read all these rows.
    assert!(member.store().changes_pending() > 20 * 1_024);
}

#[test]
fn writes_of_any_size_weigh_at_least_three_quarters_of_their_removal() {
    for size in (0..4_200).step_by(100) {
        let mut member = Member::new(hashed_up_to(0));
        member.flush();
        for _ in 0..21 {
            let (key, value) = ("key".into(), vec![0; size].into());
            let put = Some(pb::PutRequest { key, value, ..<_>::default() });
            member.apply(Request { put, ..<_>::default() });
        }
        let written = member.store().written_effort();
        compact(&mut member);
        member.flush();
        while member.store().compact_slice().unwrap() {}
        let removal = member.store().last_slice().1;
        assert_eq!(removal.passed, 20);
        assert!(written * 4 >= removal.effort * 3, "{size} bytes: {written} for {removal:?}");
    }
}

#[test]
fn slices_are_bounded_and_a_crash_after_any_of_them_changes_nothing() {
    let run = |slices| {
        let mut member = Member::new(StoreOptions { compaction_batch_limit: 2, ..<_>::default() });
        for round in 0..30 {
            put(&mut member, 9);
            put(&mut member, round % 4);
            let key = format!("{:05}", round % 3).into();
            let delete_range = Some(pb::DeleteRangeRequest { key, ..<_>::default() });
            member.apply(Request { delete_range, ..<_>::default() });
        }
        compact(&mut member);
        for _ in 0..slices {
            let before = member.store().rows_to_remove();
            member.store().compact_slice().unwrap();
            let after = member.store().rows_to_remove();
            assert!(before <= after + 2 && after <= before + 16);
        }
        let is_interrupted = member.store().is_compacting();
        for step in [Member::flush, Member::crash, Member::sweep, Member::flush] {
            step(&mut member);
        }
        assert_eq!(rows(&member).len(), member.shared().index_size().revisions);
        (rows(&member), is_interrupted)
    };
    let (expected, is_interrupted) = run(120);
    assert!(!is_interrupted);
    (0..120).for_each(|slices| assert_eq!(run(slices).0, expected, "after {slices} slices"));
}

#[test]
fn the_deletes_that_a_compaction_retains_do_not_count_against_the_quota() {
    const LITTLE: u64 = 32 << 10;
    let [mut member, mut lagging] = [(); 2].map(|()| Member::new(<_>::default()));
    for number in 0..2_000 {
        let put = Some(pb::PutRequest { key: format!("{number:0130}").into(), ..<_>::default() });
        member.apply(Request { put, ..<_>::default() });
    }
    let (key, range_end) = ("0".into(), "1".into());
    let delete_range = Some(pb::DeleteRangeRequest { key, range_end, prev_kv: false });
    member.apply(Request { delete_range, ..<_>::default() });
    compact(&mut member);
    member.sweep();
    member.flush();
    let used = member.shared().used_bytes();
    assert!(used < LITTLE && member.shared().db_size_in_use() > 10 * LITTLE, "{used}");

    member.crash();
    lagging.replace(&member).unwrap();
    for member in [&mut member, &mut lagging] {
        member.flush();
        assert_eq!(member.shared().used_bytes(), used);
    }
    drop(lagging);

    // They stay exempt until the next compaction has removed them from the database.
    put(&mut member, 1);
    compact(&mut member);
    while member.store().compact_slice().unwrap() {}
    member.freeze();
    assert!(member.shared().used_bytes() < LITTLE);
    member.commit();
    assert_eq!(member.shared().used_bytes(), member.shared().db_size_in_use());
    assert!(member.shared().used_bytes() < LITTLE);
}
