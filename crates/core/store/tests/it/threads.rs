//! Runs readers and the writer on real threads, which the single-threaded simulator cannot do.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use proto::etcdserverpb::{CompactionRequest, InternalRaftRequest, PutRequest, RangeRequest};
use store::{ReadError, StoreOptions};

use crate::member::Member;

/// The number of put-and-compact rounds that race with the readers.
const ROUNDS: usize = 20_000;

/// A read of the newest state may meet a compaction that began after its view was taken. The reader
/// then retries with a view that has the compaction: there must be one.
#[test]
fn a_read_that_a_compaction_overtook_finds_a_view_that_knows_of_it() {
    let mut member = Member::new(StoreOptions::default());
    let put = |_| PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
    member.apply(InternalRaftRequest { put: Some(put(0)), ..InternalRaftRequest::default() });
    let (shared, is_over) = (member.shared(), AtomicBool::new(false));
    let met = thread::scope(|scope| {
        let read = || {
            let request = RangeRequest { key: "k".into(), ..RangeRequest::default() };
            let mut met = 0;
            while !is_over.load(Ordering::Relaxed) {
                let view = shared.view();
                // Yield, so that the writer sometimes runs between taking the view and reading it.
                thread::yield_now();
                match view.range(&request, &mut |_| {}) {
                    Ok(found) => assert_eq!(found.count, 1),
                    Err(ReadError::Compacted) => {
                        met += 1;
                        let newest = shared.view().compact_revision();
                        assert!(newest > view.compact_revision(), "no view has the compaction");
                    }
                    Err(error) => panic!("{error}"),
                }
            }
            met
        };
        let readers = [scope.spawn(read), scope.spawn(read)];
        for round in 0..ROUNDS {
            let put = Some(put(round));
            member.apply(InternalRaftRequest { put, ..InternalRaftRequest::default() });
            let revision = member.revision().get();
            let compaction = Some(CompactionRequest { revision, physical: false });
            member.apply(InternalRaftRequest { compaction, ..InternalRaftRequest::default() });
        }
        is_over.store(true, Ordering::Relaxed);
        readers.map(|reader| reader.join().expect("no reader panicked")).iter().sum::<u32>()
    });
    assert!(met > 0, "no compaction overtook a read");
}
