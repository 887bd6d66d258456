//! Properties that must hold in every thread interleaving. Each test is rerun from the start under
//! many schedules.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use base::{Revision, WatchId};
use proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, InternalRaftRequest, PutRequest, RangeRequest,
};
use shuttle::{future, thread};
use store::watch::{Drained, Filter, Queue, Watched};
use store::{ReadError, Shared, StoreOptions, View};

use crate::member::Member;

/// The revision of the first write.
const FIRST: Revision = Revision(2);

/// The revision of the last write in these tests.
const LAST: Revision = Revision(4);

fn put(member: &mut Member, key: &'static str) {
    let put = PutRequest { key: key.into(), ..PutRequest::default() };
    member.apply(InternalRaftRequest { put: Some(put), ..InternalRaftRequest::default() });
}

fn compact(member: &mut Member) {
    let revision = member.revision().get();
    let compaction = Some(CompactionRequest { revision, physical: false });
    member.apply(InternalRaftRequest { compaction, ..InternalRaftRequest::default() });
}

fn write_all(member: &mut Member) {
    member.store().postpone_events();
    for _ in FIRST.get()..=LAST.get() {
        put(member, "k");
    }
    member.shared().hub().publish_backlog();
}

fn everything() -> Watched {
    let (key, range_end) = (b"\0"[..].into(), b"\0"[..].into());
    Watched { key, range_end, filter: Filter::default(), prev_kv: false }
}

fn revisions(from: Revision, to: Revision) -> Vec<Revision> {
    (from.get()..=to.get()).map(Revision).collect()
}

/// Blocks until the queue has a batch, as a watch stream does.
fn next(queue: &Arc<Queue>) -> Drained {
    future::block_on(poll_fn(|context| {
        let drained = queue.drain(context.waker());
        if drained.batches.is_empty() { Poll::Pending } else { Poll::Ready(drained) }
    }))
}

/// A watcher that reads history and subscribes during writes must receive every revision once.
pub(crate) fn watcher_receives_every_revision() {
    let mut member = Member::new(StoreOptions::default());
    let shared = member.shared();
    let watcher = thread::spawn(move || {
        let queue = shared.hub().queue();
        let mut received = Vec::new();
        let mut from = FIRST;
        loop {
            let view = shared.view();
            let mut note = |change: &store::Change| received.push(change.at.main);
            from = view.changes(from, usize::MAX, usize::MAX, &mut note).expect("no compaction");
            if shared.hub().subscribe(&queue, WatchId(0), &everything(), from).is_ok() {
                break;
            }
            thread::yield_now();
        }
        while received.last() != Some(&LAST) {
            received.extend(next(&queue).batches.iter().map(|batch| batch.revision));
        }
        received
    });
    write_all(&mut member);
    assert_eq!(watcher.join().expect("ended"), revisions(FIRST, LAST));
}

/// When the hub reports a revision as settled, the watcher must have all events up to it.
pub(crate) fn no_event_arrives_after_its_revision_is_settled() {
    let mut member = Member::new(StoreOptions::default());
    let shared = member.shared();
    let queue = shared.hub().queue();
    shared.hub().subscribe(&queue, WatchId(0), &everything(), FIRST).expect("nothing is written");
    let watcher = thread::spawn(move || {
        let mut received = Vec::new();
        while received.last() != Some(&LAST) {
            let (settled, drained) = shared.hub().settle(&queue, Waker::noop());
            received.extend(drained.batches.iter().map(|batch| batch.revision));
            assert!(received.starts_with(&revisions(FIRST, settled)));
            thread::yield_now();
        }
    });
    write_all(&mut member);
    watcher.join().expect("ended");
}

/// Reads the test key from each newest view until `is_last` accepts a view.
fn read_again(
    shared: &Shared,
    is_last: fn(&View) -> bool,
    judge: impl Fn(&View, Result<i64, ReadError>),
) {
    let request = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    let mut view = shared.view();
    while !is_last(&view) {
        judge(&view, view.range(&request, &mut |_| {}).map(|found| found.count));
        thread::yield_now();
        view = shared.view();
    }
}

/// A row must stay readable while a commit moves it from the memtable to the database.
pub(crate) fn rows_are_there_while_they_are_committed() {
    let mut member = Member::new(StoreOptions::default());
    put(&mut member, "k");
    let shared = member.shared();
    let reader = thread::spawn(move || {
        read_again(
            &shared,
            |view| view.revision() == LAST,
            |_, read| {
                assert_eq!(read.expect("the row is there"), 1);
            },
        );
    });
    while member.revision() < LAST {
        member.freeze();
        member.commit();
        put(&mut member, "k");
    }
    reader.join().expect("ended");
}

/// When a compaction rejects a read, the newest view must already include that compaction.
pub(crate) fn compaction_that_refuses_a_read_is_in_the_next_view() {
    let mut member = Member::new(StoreOptions::default());
    put(&mut member, "k");
    let shared = member.shared();
    let reader = thread::spawn(move || {
        read_again(
            &shared,
            |view| view.compact_revision() == LAST,
            |view, read| match read {
                Ok(count) => assert_eq!(count, 1),
                Err(ReadError::Compacted) => {
                    assert!(shared.view().compact_revision() > view.compact_revision());
                }
                Err(error) => panic!("{error}"),
            },
        );
    });
    while member.revision() < LAST {
        put(&mut member, "k");
        compact(&mut member);
    }
    reader.join().expect("ended");
}

/// A count whose keys are deleted and compacted meanwhile must be correct or fail.
pub(crate) fn compaction_takes_no_keys_out_of_a_count() {
    const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
    let mut member = Member::new(StoreOptions::default());
    for key in KEYS {
        put(&mut member, key);
    }
    let view = member.view();
    let reader = thread::spawn(move || match view.count(b"\0", b"\0", view.revision()) {
        Ok(count) => assert_eq!(count, KEYS.len() as i64),
        Err(error) => assert!(matches!(error, ReadError::Compacted), "{error}"),
    });
    let (key, range_end) = (b"\0"[..].into(), b"\0"[..].into());
    let delete_range = Some(DeleteRangeRequest { key, range_end, prev_kv: false });
    member.apply(InternalRaftRequest { delete_range, ..InternalRaftRequest::default() });
    compact(&mut member);
    member.sweep();
    reader.join().expect("ended");
}
