//! A watcher, however slow, receives exactly the events that it watches.

#![allow(clippy::unwrap_used, reason = "a test fails by it")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use base::{ClusterId, MemberId, Moment, Revision, Rng, Term};
use node::requests::watch::{Access, Limits, Notify, ProgressPacer, Response, WatchStream};
use prost::Message;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
};
use proto::mvccpb::{Event, KeyValue};
use store::{ReadError, Shared};

use crate::store::{Member, delete, put};

const KEYS: [&str; 6] = ["a", "b", "ba", "bb", "c", "d"];

const HEADER: (ClusterId, MemberId, Term) = (ClusterId(1), MemberId(1), Term(1));

fn limits() -> Limits {
    Limits { progress_interval: Duration::from_secs(600), fragment_bytes: 200, header: HEADER }
}

fn session(shared: &Arc<Shared>) -> WatchStream {
    WatchStream::new(Arc::clone(shared), limits(), &mut Rng::new(1))
}

fn create(request: WatchCreateRequest) -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) }
}

fn cancel(watch_id: i64) -> WatchRequest {
    let cancel = WatchCancelRequest { watch_id };
    WatchRequest { request_union: Some(RequestUnion::CancelRequest(cancel)) }
}

fn progress() -> WatchRequest {
    let progress = WatchProgressRequest {};
    WatchRequest { request_union: Some(RequestUnion::ProgressRequest(progress)) }
}

fn events(response: &Response) -> Vec<Event> {
    response.events.iter().map(|event| Event::decode(event.load().unwrap()).unwrap()).collect()
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().unwrap().mod_revision
}

fn slice(session: &mut WatchStream) -> Vec<Response> {
    session.read_history(1).unwrap();
    session.take_responses(Waker::noop())
}

fn drain(session: &mut WatchStream) -> Vec<Response> {
    let mut responses = session.take_responses(Waker::noop());
    while session.is_behind() {
        responses.extend(slice(session));
    }
    responses
}

/// A watcher of the random test: its request, and the events it has received.
struct Watcher {
    request: WatchCreateRequest,
    from: i64,
    received: Vec<Event>,
    compacted: Option<i64>,
}

impl Watcher {
    fn wants(&self, event: &Event) -> bool {
        let key = &event.kv.as_ref().unwrap().key;
        let (first, end) = (&self.request.key, &self.request.range_end);
        let covers = match &end[..] {
            [] => key == first,
            [0] => key >= first,
            _ => key >= first && key < end,
        };
        covers && revision(event) >= self.from && !self.request.filters.contains(&event.r#type)
    }

    /// The events of `history` that this watcher should receive.
    fn expects(&self, history: &[Event], compacted: i64) -> Vec<Event> {
        let strip = |event: &Event| {
            let mut event = event.clone();
            // A previous value may have been compacted, so compare it only where it must exist.
            if !self.request.prev_kv || revision(&event) - 1 < compacted {
                event.prev_kv = None;
            }
            event
        };
        history.iter().filter(|event| self.wants(event)).map(strip).collect()
    }
}

/// Applies a random transaction, and records the expected events in `history`.
fn apply(
    member: &mut Member,
    state: &mut BTreeMap<String, KeyValue>,
    history: &mut Vec<Event>,
    rng: &mut Rng,
) {
    let next = member.revision().next().0;
    let (mut ops, mut used) = (Vec::new(), Vec::new());
    for _ in 0..=rng.below(3) {
        let key = *rng.pick(&KEYS);
        if used.contains(&key) {
            continue;
        }
        used.push(key);
        let mut event = Event { prev_kv: state.get(key).cloned(), ..Event::default() };
        if rng.one_in(3) {
            ops.push(delete(key, ""));
            if state.remove(key).is_none() {
                continue;
            }
            event.r#type = 1;
            let key = key.to_owned().into();
            event.kv = Some(KeyValue { key, mod_revision: next, ..KeyValue::default() });
        } else {
            let value = "v".repeat(rng.below(60) as usize);
            ops.push(put(key, &value));
            let old = state.get(key).cloned().unwrap_or_default();
            let created = old.version == 0;
            let kv = KeyValue {
                key: key.to_owned().into(),
                value: value.into(),
                create_revision: if created { next } else { old.create_revision },
                mod_revision: next,
                version: old.version + 1,
                lease: 0,
            };
            state.insert(key.to_owned(), kv.clone());
            event.kv = Some(kv);
        }
        history.push(event);
    }
    member.txn(ops);
}

fn note(watchers: &mut BTreeMap<i64, Watcher>, responses: Vec<Response>, compacted: i64) {
    let mut unfinished: Option<i64> = None;
    for response in responses {
        let Some(watcher) = watchers.get_mut(&response.watch.0) else { continue };
        if response.canceled {
            assert_eq!(response.revision, Revision(0));
            watcher.compacted = Some(response.compact_revision.0);
            continue;
        }
        let received = events(&response);
        if let (Some(last), Some(first)) = (watcher.received.last(), received.first()) {
            let continues = unfinished == Some(response.watch.0);
            assert!(
                revision(last) < revision(first) || continues,
                "a revision comes in one response, or in fragments"
            );
        }
        unfinished = response.fragment.then_some(response.watch.0);
        watcher.received.extend(received.into_iter().map(|mut event| {
            if revision(&event) - 1 < compacted {
                event.prev_kv = None;
            }
            event
        }));
    }
    assert_eq!(unfinished, None, "the last fragment says that it is the last");
}

fn random_watch(rng: &mut Rng, current: i64) -> WatchCreateRequest {
    let ends = ["", "", "\0", "bb", "c", "z"];
    let key = *rng.pick(&KEYS[..4]);
    let end = *rng.pick(&ends);
    let end = if end == "\0" || end > key { end } else { "" };
    WatchCreateRequest {
        key: key.into(),
        range_end: end.into(),
        start_revision: match rng.below(3) {
            0 => 0,
            _ => 1 + rng.below(current.unsigned_abs() + 5).cast_signed(),
        },
        filters: if rng.one_in(3) { vec![rng.below(2) as i32] } else { vec![] },
        prev_kv: rng.one_in(2),
        fragment: rng.one_in(2),
        ..WatchCreateRequest::default()
    }
}

#[test]
fn every_watcher_receives_exactly_what_it_watches() {
    let (mut canceled, mut installs) = (0, 0);
    for seed in 0..fuzz_decoders::quick_or(15, 40) {
        let mut rng = Rng::new(seed);
        let mut member = Member::new();
        let shared = member.shared();
        // Without memory, events are references.
        shared.hub().memory().set_limit(if seed % 3 == 2 { 0 } else { usize::MAX });
        let mut sessions: Vec<(WatchStream, BTreeMap<i64, Watcher>)> =
            (0..3).map(|_| (session(&shared), BTreeMap::new())).collect();
        let (mut state, mut history) = (BTreeMap::new(), Vec::new());
        let mut compacted = 0;
        for _ in 0..600 {
            let current = shared.revision().0;
            let at = rng.below(3) as usize;
            match rng.below(20) {
                0 => {
                    let (session, watchers) = &mut sessions[at];
                    let request = random_watch(&mut rng, current);
                    session.handle(create(request.clone()));
                    let from = match request.start_revision {
                        0 => current + 1,
                        start => start,
                    };
                    let id = watchers.len() as i64;
                    let watcher = Watcher { request, from, received: Vec::new(), compacted: None };
                    watchers.insert(id, watcher);
                }
                1 => member.commit(),
                2 if rng.one_in(6) && member.revision().0 > compacted + 1 => {
                    let current = member.revision().0;
                    // Half the time, drain the streams first, so that only new watchers hit the
                    // compaction.
                    if rng.one_in(2) {
                        for (session, watchers) in &mut sessions {
                            note(watchers, drain(session), compacted);
                        }
                    }
                    compacted += 1 + rng.below((current - compacted) as u64).cast_signed();
                    compacted = compacted.min(current);
                    member.compact(compacted);
                }
                // Simulate a slow stream, which is polled rarely and for one slice at a time.
                3 => {
                    let (session, watchers) = &mut sessions[at];
                    note(watchers, slice(session), compacted);
                }
                5 if rng.one_in(4) => {
                    sessions[at].0.read_history(1).unwrap();
                    sessions[at].0.drop_cache();
                }
                // This member applies nothing for a while, and then installs a snapshot.
                4 if rng.one_in(3) => {
                    installs += 1;
                    member.install();
                    if rng.one_in(2) {
                        member.cut_off();
                    }
                }
                _ => apply(&mut member, &mut state, &mut history, &mut rng),
            }
        }
        member.install();
        for (session, watchers) in &mut sessions {
            note(watchers, drain(session), compacted);
            for (id, watcher) in watchers {
                let mut received = watcher.received.clone();
                for event in &mut received {
                    if revision(event) - 1 < compacted {
                        event.prev_kv = None;
                    }
                }
                let mut expected = watcher.expects(&history, compacted);
                if let Some(at) = watcher.compacted {
                    let last = received.last().map_or(watcher.from - 1, revision);
                    assert!(last < at, "canceled without need");
                    canceled += 1;
                    expected.truncate(received.len());
                }
                assert_eq!(received, expected, "seed {seed}, watcher {id} {:?}", watcher.request);
            }
        }
    }
    assert!(canceled > 5, "compaction canceled {canceled} watchers");
    assert!(installs > 100, "{installs}");
}

#[test]
fn a_full_queue_sends_the_watcher_back_to_history() {
    let mut member = Member::new();
    let mut session = session(&member.shared());
    session.handle(create(WatchCreateRequest { key: "k".into(), ..<_>::default() }));
    for number in 0..3000 {
        member.txn(vec![put("k", &number.to_string())]);
    }
    let responses = drain(&mut session);
    let sizes: Vec<usize> = responses.iter().map(|response| response.events.len()).collect();
    assert!(responses[0].created && sizes[1..=128].iter().all(|size| *size == 1));
    assert_eq!(sizes[129..], [1000, 1000, 872], "the rest comes from history, in slices");
    assert_eq!(responses.last().unwrap().revision, Revision(3001));
    let received: Vec<i64> =
        responses.iter().flat_map(events).map(|event| revision(&event)).collect();
    assert_eq!(received, (2..=3001).collect::<Vec<_>>());
}

#[test]
fn queued_events_of_any_size_survive_a_compaction() {
    let mut member = Member::new();
    let mut session = session(&member.shared());
    session.handle(create(WatchCreateRequest { key: "k".into(), ..<_>::default() }));
    for _ in 0..20 {
        member.txn(vec![put("k", &"x".repeat(1_000_000))]);
    }
    member.compact(21);
    let sizes: Vec<usize> = drain(&mut session).iter().map(|it| it.events.len()).collect();
    assert_eq!(sizes[1..], [1; 20]);
}

#[test]
fn a_live_watcher_that_stays_behind_gets_no_large_response() {
    let mut member = Member::new();
    member.shared().hub().memory().set_limit(0);
    let mut session = session(&member.shared());
    session.handle(create(WatchCreateRequest { key: "k".into(), ..<_>::default() }));
    for _ in 0..200 {
        member.txn(vec![put("k", &"x".repeat(100_000))]);
    }
    let responses = drain(&mut session);
    assert!(responses.iter().all(|response| response.events.len() <= 10));
    let received = responses.iter().flat_map(events).map(|event| revision(&event));
    assert!(received.eq(2..=201));
}

#[test]
fn the_previous_values_of_a_large_deletion_are_not_held_in_memory() {
    const BYTES_MAX: usize = 4 << 20;
    let mut member = Member::new();
    let shared = member.shared();
    shared.hub().memory().set_limit(BYTES_MAX);
    let value = "x".repeat(100_000);
    (0..200).for_each(|key| member.txn(vec![put(&format!("k{key:03}"), &value)]));
    let mut session = session(&shared);
    let (key, range_end) = ("k".into(), "l".into());
    session.handle(create(WatchCreateRequest { key, range_end, prev_kv: true, ..<_>::default() }));
    member.txn(vec![delete("k", "l")]);
    assert!(shared.hub().memory().bytes() < BYTES_MAX + 2 * value.len());
    member.compact(202);
    member.commit();
    let responses = drain(&mut session);
    let events = events(&responses[1]);
    assert_eq!((responses.len(), events.len()), (2, 200));
    assert!(events.into_iter().all(|event| event.prev_kv.unwrap().value == value));
}

#[test]
fn a_deletion_of_many_keys_reaches_every_kind_of_watcher_unchanged() {
    const KEYS: usize = 4_000;
    let key = |number: usize| format!("k{number:04}{}", "-".repeat(number % 150));
    let mut member = Member::new();
    let shared = member.shared();
    member.txn((0..KEYS).map(|number| put(&key(number), &"v".repeat(number % 200))).collect());
    member.commit();
    let watch = |start_revision, fragment| {
        let (mut session, key, range_end) = (session(&shared), "k".into(), "l".into());
        let request = WatchCreateRequest { key, range_end, prev_kv: true, ..<_>::default() };
        session.handle(create(WatchCreateRequest { start_revision, fragment, ..request }));
        session
    };
    let written = events(&drain(&mut watch(2, false))[1]);
    let (mut complete, mut fragmented) = (watch(0, false), watch(0, true));
    let before = shared.hub().memory().bytes();
    // The put makes the revision a mix of packed and ordinary rows.
    member.txn(vec![delete("k", "k2"), put("other", ""), delete("k2", "l")]);
    assert!(shared.hub().memory().bytes() - before < 512 << 10);
    let mut all = vec![drain(&mut complete), drain(&mut fragmented), drain(&mut watch(3, false))];
    member.commit();
    all.push(drain(&mut watch(3, true)));
    member.compact(3);
    member.commit();
    let expected = Vec::from_iter((0..KEYS).map(|number| {
        let kv = KeyValue { key: key(number).into(), mod_revision: 3, ..<_>::default() };
        Event { r#type: 1, kv: Some(kv), prev_kv: written[number].kv.clone() }
    }));
    for responses in all {
        assert!(Vec::from_iter(responses.iter().flat_map(events)) == expected);
    }
}

#[test]
fn each_of_many_watchers_receives_only_its_events() {
    const WATCHERS: usize = 10_000;
    let mut member = Member::new();
    let shared = member.shared();
    let key = |number: usize| format!("{number:05}");
    let mut exact = session(&shared);
    let mut prefixes = session(&shared);
    let mut sessions: Vec<_> = (0..100).map(|_| session(&shared)).collect();
    for number in 0..WATCHERS {
        exact.handle(create(WatchCreateRequest { key: key(number).into(), ..<_>::default() }));
        // Every tenth iteration also watches the block of 100 keys that contains this key.
        let (start, end) = (key(number / 100 * 100), key(number / 100 * 100 + 100));
        let range =
            WatchCreateRequest { key: start.into(), range_end: end.into(), ..<_>::default() };
        if number.is_multiple_of(10) {
            prefixes.handle(create(range));
        }
        let at = number % sessions.len();
        sessions[at].handle(create(WatchCreateRequest { key: "crowd".into(), ..<_>::default() }));
    }
    assert_eq!(shared.hub().subscriptions(), 2 * WATCHERS + WATCHERS / 10);
    drain(&mut exact);
    drain(&mut prefixes);
    sessions.iter_mut().for_each(|session| drop(drain(session)));

    for number in (0..WATCHERS).step_by(997) {
        member.txn(vec![put(&key(number), "")]);
        let notified: Vec<_> = drain(&mut exact).iter().map(|response| response.watch.0).collect();
        assert_eq!(notified, [number as i64]);
        assert_eq!(drain(&mut prefixes).len(), 10);
    }
    member.txn(vec![put("crowd", "")]);
    for session in &mut sessions {
        let responses = drain(session);
        assert_eq!(responses.len(), WATCHERS / 100);
        assert!(responses.iter().all(|response| events(response) == events(&responses[0])));
    }
    drop(sessions);
    assert_eq!(shared.hub().subscriptions(), WATCHERS + WATCHERS / 10);
}

fn show(responses: &[Response]) -> Vec<String> {
    responses
        .iter()
        .map(|response| {
            let Response { watch, revision, created, canceled, compact_revision, .. } = response;
            let flags = match (created, canceled) {
                (true, true) => "refused",
                (true, false) => "created",
                (false, true) => "canceled",
                (false, false) => "",
            };
            let events = response.events.len();
            let reason = &response.cancel_reason;
            format!("{watch} @{revision} {flags} c{} e{events} {reason}", compact_revision.0)
        })
        .collect()
}

#[test]
fn ids_rejections_and_cancels_match_etcd() {
    let mut member = Member::new();
    for _ in 0..5 {
        member.txn(vec![put("k", "v")]);
    }
    member.compact(4);
    let mut session = session(&member.shared());
    let key = WatchCreateRequest { key: "k".into(), ..<_>::default() };
    session.handle(create(key.clone()));
    session.handle(create(WatchCreateRequest { watch_id: 2, ..key.clone() }));
    session.handle(create(WatchCreateRequest { watch_id: 2, ..key.clone() }));
    session.handle(create(key.clone()));
    session.handle(create(key.clone()));
    session.handle(create(WatchCreateRequest { range_end: "a".into(), ..key.clone() }));
    session.handle(create(WatchCreateRequest { start_revision: -1, ..key.clone() }));
    session.handle(create(WatchCreateRequest { start_revision: 3, ..key.clone() }));
    session.handle(create(WatchCreateRequest { start_revision: 4, ..key }));
    session.handle(cancel(0));
    session.handle(cancel(77));
    assert_eq!(
        show(&drain(&mut session)),
        [
            "0 @6 created c0 e0 ",
            "2 @6 created c0 e0 ",
            "-1 @6 refused c0 e0 mvcc: duplicate watch ID provided on the WatchStream",
            "1 @6 created c0 e0 ",
            "3 @6 created c0 e0 ",
            "-1 @6 refused c0 e0 mvcc: watcher range is empty",
            "-1 @6 refused c0 e0 etcdserver: mvcc: required revision has been compacted",
            "4 @6 created c0 e0 ",
            "5 @6 created c0 e0 ",
            "0 @6 canceled c0 e0 ",
            "4 @0 canceled c4 e0 ",
            "5 @6  c0 e3 ",
        ]
    );
    assert_eq!(session.watchers(), 4);
}

#[test]
fn progress_is_reported_only_when_it_is_true() {
    let mut member = Member::new();
    member.txn(vec![put("k", "v")]);
    let mut session = session(&member.shared());
    session.handle(progress());
    assert_eq!(show(&drain(&mut session)), [""; 0], "there is no watcher");

    let notified = |start_revision| {
        create(WatchCreateRequest {
            key: "k".into(),
            progress_notify: true,
            start_revision,
            ..<_>::default()
        })
    };
    session.handle(notified(1));
    session.handle(progress());
    assert_eq!(
        show(&session.take_responses(Waker::noop())),
        ["0 @2 created c0 e0 "],
        "it is not synced"
    );
    assert_eq!(show(&drain(&mut session)), ["0 @2  c0 e1 "]);
    session.handle(progress());
    assert_eq!(show(&drain(&mut session)), ["-1 @2  c0 e0 "]);

    session.notify(Notify::IfIdle);
    assert_eq!(show(&session.take_responses(Waker::noop())), [""; 0], "it was busy");
    session.notify(Notify::IfIdle);
    assert_eq!(show(&session.take_responses(Waker::noop())), ["0 @2  c0 e0 "]);
    member.txn(vec![put("other", "v")]);
    session.notify(Notify::IfIdle);
    assert_eq!(show(&session.take_responses(Waker::noop())), ["0 @3  c0 e0 "]);

    session.handle(notified(9));
    session.handle(progress());
    session.notify(Notify::IfIdle);
    assert_eq!(
        show(&drain(&mut session)),
        ["1 @3 created c0 e0 ", "0 @3  c0 e0 "],
        "one begins in the future"
    );
    session.handle(cancel(1));
    session.take_responses(Waker::noop());
    session.handle(progress());
    assert_eq!(show(&drain(&mut session)), ["-1 @3  c0 e0 "]);
}

#[test]
fn the_history_of_few_keys_is_found_without_a_scan() {
    let mut member = Member::new();
    for number in 0..3000 {
        let key = if number % 1000 == 500 { format!("rare/{number}") } else { format!("{number}") };
        member.txn(vec![put(&key, "v")]);
    }
    member.txn(vec![delete("rare/500", "")]);
    let read = |key: &'static str, range_end: &'static str| {
        let mut session = session(&member.shared());
        let (key, range_end) = (key.into(), range_end.into());
        session.handle(create(WatchCreateRequest {
            key,
            range_end,
            start_revision: 1,
            ..<_>::default()
        }));
        let (mut slices, mut responses) = (0, Vec::new());
        while session.is_behind() {
            slices += 1;
            responses.extend(slice(&mut session));
        }
        let revisions = |response| events(response).iter().map(revision).collect::<Vec<_>>();
        (slices, responses[1..].iter().map(revisions).collect::<Vec<_>>())
    };
    assert_eq!(read("rare/500", ""), (1, vec![vec![502, 3002]]));
    assert_eq!(read("rare/", "rare0"), (1, vec![vec![502, 1502, 2502, 3002]]));
    let all: Vec<_> = (2..=3002).collect();
    assert_eq!(read("\0", "\0"), (4, all.chunks(1000).map(Vec::from).collect()));
}

fn watch_prefix(prefix: &str, start_revision: i64) -> WatchRequest {
    let (key, range_end) = (format!("{prefix}/").into(), format!("{prefix}0").into());
    create(WatchCreateRequest { key, range_end, start_revision, ..<_>::default() })
}

/// Puts `keys` keys under `pods/`, writes `revisions` other revisions with this value, and then
/// changes every 50th pod. Returns how many slices a watcher needs for these changes.
fn slices_for_sparse_history(keys: usize, revisions: usize, value: &str) -> usize {
    let mut member = Member::new();
    let pods: Vec<_> = (0..keys).map(|number| put(&format!("pods/{number:05}"), "v")).collect();
    for pods in pods.chunks(100) {
        member.txn(pods.to_vec());
    }
    let start = member.revision().next().0;
    for number in 0..revisions {
        member.txn(vec![put(&format!("other/{}", number % 20), value)]);
    }
    member.txn(pods.into_iter().step_by(50).collect());
    let mut session = session(&member.shared());
    session.handle(watch_prefix("pods", start));
    assert!(session.is_far_behind());
    let (mut slices, mut received) = (0, 0);
    while session.is_behind() {
        slices += 1;
        let responses = slice(&mut session);
        received += responses.iter().map(|response| response.events.len()).sum::<usize>();
    }
    assert_eq!(received, keys / 50);
    slices
}

#[test]
fn a_large_prefix_with_few_changes_is_found_without_a_scan() {
    assert_eq!(slices_for_sparse_history(20_000, 8_000, "v"), 1);
}

#[test]
fn large_values_of_other_keys_make_a_search_worthwhile() {
    // The first slice is scanned, which shows how large the rows are.
    assert_eq!(slices_for_sparse_history(2_000, 100, &"v".repeat(100_000)), 2);
}

#[test]
fn many_watchers_share_one_pass() {
    let mut member = Member::new();
    for number in 0..3500 {
        member.txn(vec![put(&format!("{number}/"), "v")]);
    }
    let mut session = session(&member.shared());
    (0..3500).for_each(|number| session.handle(watch_prefix(&number.to_string(), 1)));
    session.take_responses(Waker::noop());
    let responses = [(); 4].map(|()| slice(&mut session)).concat();
    let received = responses.iter().flat_map(events).map(|event| revision(&event));
    assert!(!session.is_behind() && received.eq(2..3502));
}

#[test]
fn new_watchers_do_not_starve_one_that_catches_up() {
    let mut member = Member::new();
    for number in 0..4_000 {
        member.txn(vec![put(&format!("all/{number}"), "v")]);
    }
    let mut session = session(&member.shared());
    let mut received = 0;
    // The first watcher needs four passes, which it shares with the new ones.
    for _ in 0..15 {
        session.handle(watch_prefix("all", 1));
        let responses = slice(&mut session);
        let own = responses.iter().filter(|response| response.watch.get() == 0);
        received += own.map(|response| response.events.len()).sum::<usize>();
    }
    assert_eq!(received, 4_000);
}

#[test]
fn a_watcher_that_lags_by_a_few_revisions_is_not_far_behind() {
    let mut member = Member::new();
    for number in 0..100 {
        member.txn(vec![put(&format!("all/{number}"), "v")]);
    }
    let mut session = session(&member.shared());
    session.handle(watch_prefix("all", 90));
    assert!(session.is_behind() && !session.is_far_behind());
    session.handle(watch_prefix("all", 1));
    assert!(session.is_far_behind());
}

#[test]
fn early_notifications_are_bounded_with_50_000_watchers() {
    for (streams, watchers, expected) in [(50_000, 1, 99), (5_000, 10, 90), (1, 50_000, 0)] {
        let (mut member, pacer) = (Member::new(), ProgressPacer::default());
        let request =
            WatchCreateRequest { key: "a".into(), progress_notify: true, ..<_>::default() };
        let mut sessions = Vec::from_iter((0..streams).map(|_| session(&member.shared())));
        for session in &mut sessions {
            (0..watchers).for_each(|_| session.handle(create(request.clone())));
            (0..3).for_each(|_| session.handle(progress()));
            assert_eq!(drain(session).len(), watchers + 3, "every request is answered");
            session.report_early(&pacer, Moment::default());
        }
        let mut notifications = 0;
        for now in (0..=100).map(|millis| Moment::default() + Duration::from_millis(millis)) {
            member.txn(vec![put("other", "")]);
            sessions.retain_mut(|session| {
                session.report_early(&pacer, now);
                notifications += drain(session).len();
                session.may_report_early()
            });
        }
        assert_eq!((notifications, sessions.len()), (expected, 0), "{streams} streams");
    }
}

/// The revisions of all events, by watcher.
fn revisions_by_watcher(responses: &[Response]) -> BTreeMap<i64, Vec<i64>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for response in responses {
        all.entry(response.watch.0).or_default().extend(events(response).iter().map(revision));
    }
    all
}

#[test]
fn neither_a_cursor_nor_progress_passes_events_without_permission() {
    let mut member = Member::new();
    let mut session = session(&member.shared());
    session.handle(watch_prefix("secret", 0));
    session.handle(watch_prefix("idle", 0));
    drain(&mut session);
    member.txn(vec![put("other", "")]);
    member.txn(vec![put("secret/", "")]);
    session.handle(progress());
    session.notify_all(Notify::Always);
    let mut next = |access| {
        session.next_response(Waker::noop(), |_| access).map(|it| show(it.as_slice()).concat())
    };
    assert_eq!(next(Access::Unknown), Poll::Ready(String::new()));
    // Without this notification, the watcher would resume at a revision that may be compacted.
    assert_eq!(next(Access::Denied), Poll::Ready("0 @2  c0 e0 ".into()));
    assert_eq!(next(Access::Denied), Poll::Ready("1 @3  c0 e0 ".into()));
    assert_eq!(next(Access::Denied), Poll::Pending);
    assert_eq!(show(&drain(&mut session)), ["0 @3  c0 e1 ", "-1 @3  c0 e0 "]);
}

#[test]
fn only_a_compacted_watcher_is_notified_without_asking() {
    let mut member = Member::new();
    let mut session = session(&member.shared());
    for (prefix, start) in [("idle", 0), ("busy", 0), ("future", 50)] {
        session.handle(watch_prefix(prefix, start));
    }
    drain(&mut session);
    member.txn(vec![put("busy/", "")]);
    member.compact(2);
    session.notify_all(Notify::IfCompacted);
    assert_eq!(show(&drain(&mut session)), ["1 @2  c0 e1 ", "0 @2  c0 e0 "]);
    session.notify_all(Notify::IfCompacted);
    assert!(drain(&mut session).is_empty());
}

#[test]
fn a_watcher_resumes_by_the_last_response_that_it_got() {
    let mut member = Member::new();
    for key in ["old/", "other", "other", "recent/"] {
        member.txn(vec![put(key, "")]);
    }
    let mut session = session(&member.shared());
    session.handle(watch_prefix("old", 2));
    drain(&mut session);
    session.handle(progress());
    assert_eq!(show(&drain(&mut session)), ["-1 @5  c0 e0 "]);
    // That answer covers none of these watchers, and their headers all have revision 5.
    for prefix in ["old", "idle", "recent"] {
        session.handle(watch_prefix(prefix, 2));
    }
    drain(&mut session);
    member.compact(4);
    session.notify_all(Notify::IfCompacted);
    assert_eq!(show(&drain(&mut session)), ["1 @5  c0 e0 ", "2 @5  c0 e0 "]);
}

#[test]
fn a_large_revision_is_read_in_slices_and_never_sent_in_part() {
    let mut member = Member::new();
    member.txn((0..20_000).map(|number| put(&format!("all/{number}"), "")).collect());
    let [mut complete, mut overtaken, mut stalled] = [(); 3].map(|()| {
        let mut session = session(&member.shared());
        session.handle(watch_prefix("all", 2));
        assert_eq!(show(&slice(&mut session)), ["0 @2 created c0 e0 "]);
        assert!(session.is_far_behind());
        session
    });
    assert_eq!(show(&drain(&mut complete)), ["0 @2  c0 e20000 "]);
    member.txn(vec![put("other", "")]);
    member.compact(3);
    stalled.release_history();
    assert_eq!(show(&drain(&mut overtaken)), ["0 @3  c0 e20000 "]);
    assert_eq!(show(&drain(&mut stalled)), ["0 @0 canceled c3 e0 "]);
}

#[test]
fn overlapping_watchers_of_a_large_revision_take_turns() {
    const KEYS: usize = 12_000;
    let mut member = Member::new();
    let shared = member.shared();
    let mut session = session(&shared);
    for number in 0..100 {
        let (key, range_end) = ("k".into(), format!("l{number}").into());
        session.handle(create(WatchCreateRequest { key, range_end, ..<_>::default() }));
    }
    drain(&mut session);
    // The lists of the revision make memory scarce.
    shared.hub().memory().set_limit(128 << 20);
    let ballast = shared.hub().memory().hold(vec![0; 62 << 20].into());
    member.txn((0..KEYS).map(|number| put(&format!("k{number}"), "")).collect());
    drop(ballast);
    let turns = std::iter::from_fn(|| {
        let responses = slice(&mut session);
        assert!(responses.iter().all(|response| response.events.len() == KEYS));
        (session.is_behind() || !responses.is_empty()).then_some(responses.len())
    });
    let turns = Vec::from_iter(turns.filter(|responses| *responses > 0));
    assert!(turns[0] == 8 && turns.len() > 2 && turns.iter().sum::<usize>() == 100, "{turns:?}");
    assert_eq!(shared.hub().memory().bytes(), 0);
}

#[test]
fn more_watchers_than_a_pass_holds_all_catch_up() {
    let mut member = Member::new();
    let mut session = session(&member.shared());
    (0..2).for_each(|_| member.txn(vec![put("all/", "")]));
    (0..5_000).for_each(|_| session.handle(watch_prefix("all", 1)));
    let received = revisions_by_watcher(&drain(&mut session));
    assert!(received.len() == 5_000 && received.values().all(|it| *it == [2, 3]));
}

#[test]
fn unsent_events_keep_few_compacted_views_for_a_limited_time() {
    let mut member = Member::new();
    let shared = member.shared();
    let hub = shared.hub();
    hub.memory().set_limit(0);
    let _fills_memory = hub.memory().hold("x".into());
    let mut session = session(&shared);
    session.handle(watch_prefix("all", 0));
    let unsent = [(); 9].map(|()| {
        member.txn(vec![put("all/", "old")]);
        let (response, view) = (drain(&mut session).pop().unwrap(), Arc::downgrade(&shared.view()));
        member.txn(vec![put("all/", "new")]);
        drain(&mut session);
        assert_eq!(view.strong_count(), 0, "only a compaction makes a reference keep a view");
        member.compact(member.revision().0);
        member.commit();
        response
    });
    let is_lost = |number: usize| {
        matches!(unsent[number].encode(HEADER, &mut Vec::new()), Err(ReadError::Compacted))
    };
    let release = |seconds| {
        let now = Moment::default() + Duration::from_secs(seconds);
        hub.release_views(now, |_, unread| unread.as_secs() >= 10);
    };
    assert!(is_lost(0) && !is_lost(1));
    release(0);
    assert!(!is_lost(2));
    release(10);
    assert!(is_lost(1) && !is_lost(2));
}

#[test]
fn live_watchers_survive_a_compaction_however_many_share_a_revision() {
    for (watchers, keys) in [(20, 20_000), (2_000, 1)] {
        let mut member = Member::new();
        let mut session = session(&member.shared());
        for number in 0..watchers {
            let (key, range_end) = ("k".into(), format!("l{}", number % 20).into());
            session.handle(create(WatchCreateRequest { key, range_end, ..<_>::default() }));
        }
        drain(&mut session);
        member.txn((0..keys).map(|number| put(&format!("k{number}"), "")).collect());
        member.txn(vec![put("k", "")]);
        member.txn(vec![put("other", "")]);
        member.compact(4);
        let received: usize = drain(&mut session).iter().map(|it| it.events.len()).sum();
        assert_eq!(received, watchers * (keys + 1));
    }
}

#[test]
fn a_progress_request_is_answered_after_the_history_of_a_later_watcher() {
    let mut member = Member::new();
    member.txn(vec![put("old/", "")]);
    let mut session = session(&member.shared());
    session.handle(watch_prefix("idle", 0));
    session.handle(progress());
    session.handle(watch_prefix("old", 1));
    session.handle(watch_prefix("next", 3));
    assert_eq!(show(&drain(&mut session))[3..], ["1 @2  c0 e1 ", "-1 @2  c0 e0 "]);
}

#[test]
fn watchers_rejoin_the_hub_although_every_view_is_outdated() {
    // 200 writes overflow the queue during the last slice, and 1100 exceed that slice.
    for (watchers, writes) in [(5_000, 1), (1, 200), (1, 1_100)] {
        let mut member = Member::new();
        let mut session = session(&member.shared());
        (0..watchers).for_each(|_| session.handle(watch_prefix("all", 1)));
        let (mut responses, mut bursts) = (Vec::new(), [1, writes, 1, 1].into_iter());
        for _ in 0..2 {
            let outdated = |shared: &Shared| {
                (0..bursts.next().unwrap()).for_each(|_| member.txn(vec![put("all/", "")]));
                let view = shared.view_with_pin();
                member.txn(vec![put("all/", "")]);
                view
            };
            session.read_history_from(1, outdated).unwrap();
            responses.extend(session.take_responses(Waker::noop()));
        }
        assert!(!session.is_behind());
        let (received, all) =
            (revisions_by_watcher(&responses), Vec::from_iter(2..=member.revision().0));
        assert!(received.len() == watchers && received.values().all(|it| *it == all));
    }
}

#[test]
fn a_long_history_does_not_hold_up_other_lagging_watchers() {
    let mut member = Member::new();
    (0..6_000).for_each(|_| member.txn(vec![put("long/", "")]));
    member.txn(vec![put("short/", "")]);
    for (head_start, start) in [(0, 1), (0, 6_002), (1, 1), (1, 6_002)] {
        let mut session = session(&member.shared());
        session.handle(watch_prefix("long", 1));
        session.read_history(head_start).unwrap();
        session.handle(watch_prefix("short", start));
        let responses = drain(&mut session);
        let sizes = Vec::from_iter(responses[2..].iter().map(|it| it.events.len()));
        assert!(sizes.len() == 7 && sizes[..3].contains(&1), "{sizes:?}");
        assert_eq!(revisions_by_watcher(&responses)[&0], Vec::from_iter(2..=6_001));
    }
}

/// Overwrites one key, so that a compaction removes all but the last of these rows.
fn overwrite(member: &mut Member, times: usize, value: &str) {
    (0..times).for_each(|_| member.txn(vec![put("all/", value)]));
}

/// Compacts all history, and returns the view that a lagging watcher would need.
fn compact_all(member: &mut Member) -> std::sync::Weak<store::View> {
    let before = Arc::downgrade(&member.shared().view());
    member.compact(member.revision().0);
    member.commit();
    before
}

#[test]
fn a_lagging_watcher_that_reads_survives_compactions() {
    // It was live or began in the history. Without memory, its events are references.
    for (start, memory) in [(0, usize::MAX), (2, usize::MAX), (0, 0), (2, 0)] {
        let (mut member, value) = (Member::new(), "v".repeat(4_000));
        member.shared().hub().memory().set_limit(memory);
        let mut session = session(&member.shared());
        overwrite(&mut member, if start == 0 { 0 } else { 2 }, "");
        session.handle(watch_prefix("all", start));
        let (mut responses, mut views) = (Vec::new(), Vec::new());
        for _ in 0..3 {
            overwrite(&mut member, 700, &value);
            views.push(compact_all(&mut member));
            responses.extend(slice(&mut session));
        }
        assert!(session.is_behind());
        // The views that are retained for one watcher do not revive history for a new one.
        session.handle(watch_prefix("all", member.revision().0 - 1));
        responses.extend(drain(&mut session));
        let canceled = responses.iter().filter(|it| it.canceled).map(|it| it.watch.0);
        assert_eq!(Vec::from_iter(canceled), [1]);
        assert_eq!(revisions_by_watcher(&responses)[&0], Vec::from_iter(2..=member.revision().0));
        let headers = responses.iter().filter(|it| !it.canceled).map(|it| it.revision);
        assert!(headers.is_sorted());
        drop(responses);
        assert!(views.iter().all(|view| view.strong_count() == 0));
    }
}

#[test]
fn a_lagging_watcher_is_canceled_once_its_view_is_released() {
    let causes: [fn(&mut Member, &mut WatchStream); 4] = [
        |_, session| session.release_history(),
        |member, _| member.shared().hub().release_views(Moment::default(), |_, _| true),
        |member, _| {
            for _ in 0..8 {
                overwrite(member, 1, "");
                compact_all(member);
            }
        },
        |member, _| {
            member.cut_off();
            overwrite(member, 1, "");
            member.install();
        },
    ];
    for (cause, knows_lag) in causes.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut member = Member::new();
        let mut session = session(&member.shared());
        session.handle(watch_prefix("all", 0));
        overwrite(&mut member, 200, "");
        let mut responses = if knows_lag { session.take_responses(Waker::noop()) } else { vec![] };
        let view = compact_all(&mut member);
        assert_eq!(view.strong_count(), 1);
        cause(&mut member, &mut session);
        assert_eq!(view.strong_count(), 0);
        responses.extend(drain(&mut session));
        assert_eq!(revisions_by_watcher(&responses)[&0], Vec::from_iter(2..130));
        assert_eq!(
            responses.last().unwrap().compact_revision,
            member.shared().view().compact_revision()
        );
    }
}
