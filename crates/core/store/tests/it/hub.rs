//! Tests the limit on the memory that unsent watch events may use.

use std::task::Waker;

use base::{Revision, WatchId};
use bytes::Bytes;
use proto::etcdserverpb::{CompactionRequest, InternalRaftRequest, PutRequest};
use store::StoreOptions;
use store::watch::{Filter, Watched};

use crate::member::Member;

const VALUE_BYTES: usize = 10_000;

fn put(member: &mut Member) {
    let put = PutRequest {
        key: Bytes::from_static(b"k"),
        value: vec![b'x'; VALUE_BYTES].into(),
        ..PutRequest::default()
    };
    member.apply(InternalRaftRequest { put: Some(put), ..InternalRaftRequest::default() });
}

#[test]
fn streams_that_lag_read_history_when_events_take_too_much_memory() {
    let mut member = Member::new(StoreOptions::default());
    let shared = member.shared();
    let hub = shared.hub();
    hub.memory().set_limit(3 * VALUE_BYTES);
    let watched = Watched {
        key: Bytes::from_static(b"k"),
        range_end: Bytes::new(),
        filter: Filter::default(),
        prev_kv: false,
    };
    let queues = [hub.queue(), hub.queue()];
    for queue in &queues {
        hub.subscribe(queue, WatchId(0), &watched, Revision(2)).expect("nothing is written");
    }
    put(&mut member);
    let shared_once = hub.memory().bytes();
    assert!((VALUE_BYTES..2 * VALUE_BYTES).contains(&shared_once), "{shared_once}");
    // One stream keeps up, and the other never drains its queue.
    for _ in 0..5 {
        assert_eq!(queues[0].take().batches.len(), 1);
        put(&mut member);
    }
    let lagging = queues[1].take();
    assert_eq!((lagging.batches.len(), lagging.lagging.len()), (2, 1));
    assert_eq!(lagging.lagging[0].from, Revision(4));
    drop(lagging);
    queues[0].take();
    assert_eq!(hub.memory().bytes(), 0);
}

#[test]
fn one_stream_cannot_take_the_second_half_of_the_memory() {
    let mut member = Member::new(StoreOptions::default());
    let shared = member.shared();
    let (hub, filter) = (shared.hub(), Filter::default());
    hub.memory().set_limit(7 << 20);
    let watched = Watched { key: "k".into(), range_end: Bytes::new(), filter, prev_kv: false };
    let put = PutRequest { key: "k".into(), value: vec![0; 100_000].into(), ..<_>::default() };
    let queue = hub.queue();
    for _round in 0..2 {
        hub.subscribe(&queue, WatchId(0), &watched, member.revision().next()).expect("up to date");
        for _ in 0..45 {
            member.apply(InternalRaftRequest { put: Some(put.clone()), ..<_>::default() });
        }
        let taken = queue.take();
        assert_eq!((taken.batches.len(), taken.lagging.len()), ((4 << 20) / 100_000, 1));
    }
}

#[test]
fn postponed_events_are_the_same_after_a_compaction_and_precede_progress() {
    let [immediate, postponed] = [false, true].map(|postpones| {
        let mut member = Member::new(StoreOptions::default());
        if postpones {
            member.store().postpone_events();
        }
        let shared = member.shared();
        let (hub, filter) = (shared.hub(), Filter::default());
        // Without memory, events are references, which find their previous values in the index.
        hub.memory().set_limit(0);
        let watched = Watched { key: "k".into(), range_end: Bytes::new(), filter, prev_kv: true };
        let queue = hub.queue();
        hub.subscribe(&queue, WatchId(0), &watched, Revision(2)).expect("nothing is written");
        put(&mut member);
        let _occupies_memory = queue.take();
        [false, true].map(|compacts| {
            put(&mut member);
            assert_eq!(hub.has_backlog(), postpones);
            if compacts {
                let compaction = Some(CompactionRequest { revision: 4, physical: false });
                member.apply(InternalRaftRequest { compaction, ..<_>::default() });
                member.sweep();
            }
            hub.publish_backlog();
            let (settled, drained) = hub.settle(&queue, Waker::noop());
            assert_eq!(settled, member.revision());
            Vec::from_iter(drained.batches[0].events.iter().map(|it| it.load().expect("intact")))
        })
    });
    assert!(immediate == postponed);
}

#[test]
fn a_watcher_can_subscribe_within_the_backlog() {
    let mut member = Member::new(StoreOptions::default());
    member.store().postpone_events();
    let shared = member.shared();
    let (hub, filter) = (shared.hub(), Filter::default());
    let watched = Watched { key: "k".into(), range_end: Bytes::new(), filter, prev_kv: false };
    hub.subscribe(&hub.queue(), WatchId(0), &watched, Revision(2)).expect("nothing is written");
    (2..=5).for_each(|_| put(&mut member));
    let queue = hub.queue();
    hub.subscribe(&queue, WatchId(0), &watched, Revision(4)).expect("4 is not published");
    hub.publish_backlog();
    assert!(
        hub.settle(&queue, Waker::noop()).1.batches.iter().map(|it| it.revision.get()).eq([4, 5])
    );
}
