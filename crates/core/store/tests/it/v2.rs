//! Tests the v2 store: crash recovery, expiry, event history and watches.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use base::Rng;
use bytes::Bytes;
use proto::etcdserverpb::{InternalRaftRequest, Request};
use store::v2::{Event, Found, Node, Outcome, Refused, Watched, Watcher};
use store::{Response, Shared, StoreOptions};

use crate::member::Member;

const SECOND: i64 = 1_000_000_000;

/// A time after 2000-01-01, because earlier expiration times are ignored.
const START: i64 = 1_000_000_000 * SECOND;

fn request(method: &str, path: &str, value: &str) -> Request {
    Request {
        method: Some(method.to_owned()),
        path: Some(Bytes::copy_from_slice(path.as_bytes())),
        val: Some(Bytes::copy_from_slice(value.as_bytes())),
        time: Some(START),
        ..Request::default()
    }
}

fn apply(member: &mut Member, request: Request) -> Outcome {
    let applied = member.apply(InternalRaftRequest { v2: Some(request), ..Default::default() });
    match applied.result {
        Ok(Response::V2(outcome)) => outcome,
        other => panic!("answered with {other:?}"),
    }
}

/// Lists every node with its value, indexes and expiration time.
fn listing(shared: &Shared) -> Vec<String> {
    fn walk(path: &str, node: &Node, out: &mut Vec<String>) {
        let Node { created, modified, expiration, .. } = node;
        out.push(format!("{path} {:?} {created} {modified} {expiration:?}", node.value()));
        for (name, child) in node.children().into_iter().flatten() {
            walk(&format!("{path}/{}", name.escape_ascii()), child, out);
        }
    }
    let Found { node, index } = shared.v2().get(b"/").expect("a root");
    let mut out = vec![format!("{index} {:?}", shared.v2().next_expiration())];
    walk("", &node, &mut out);
    out
}

fn next(watcher: &Watcher) -> Option<Arc<Event>> {
    match watcher.poll_next(&Context::from_waker(Waker::noop())) {
        Poll::Ready(event) => event,
        Poll::Pending => None,
    }
}

/// The events that a recursive watch on the root receives from index `since` onwards.
fn events_since(shared: &Shared, since: u64) -> Result<Vec<Arc<Event>>, Refused> {
    let watched = Watched { is_recursive: true, is_stream: true, since };
    let watcher = shared.v2().watch(b"/", watched)?;
    Ok(std::iter::from_fn(|| next(&watcher)).collect())
}

fn draw(rng: &mut Rng, now: i64) -> Request {
    let path = *rng.pick(&["/1/a", "/1/d", "/1/d/b", "/1/d/c", "/1/d/e/f", "/1/_h", "/1", "/2/x"]);
    let method = *rng.pick(&["PUT", "PUT", "PUT", "POST", "DELETE", "SYNC"]);
    let ttl = i64::try_from(rng.below(20)).unwrap_or(0) * SECOND;
    let value = rng.below(4).to_string();
    Request {
        dir: Some(rng.one_in(4)),
        recursive: Some(rng.one_in(3)),
        prev_value: rng.one_in(5).then(|| rng.below(4).to_string().into()),
        prev_index: rng.one_in(9).then(|| rng.below(40)),
        prev_exist: rng.one_in(4).then(|| rng.one_in(2)),
        refresh: Some(rng.one_in(9)),
        expiration: rng.one_in(3).then_some(now + ttl),
        time: Some(now),
        ..request(method, path, if rng.one_in(3) { "" } else { &value })
    }
}

#[test]
fn a_member_that_crashes_has_the_tree_of_one_that_does_not() {
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let mut steady = Member::new(StoreOptions::default());
        let mut crashing = Member::new(StoreOptions::default());
        for step in 0..400 {
            let drawn = draw(&mut rng, START + step * SECOND);
            let (one, other) = (apply(&mut steady, drawn.clone()), apply(&mut crashing, drawn));
            assert_eq!(one, other, "seed {seed}, step {step}");
            if rng.one_in(20) {
                crashing.flush();
            }
            if rng.one_in(40) {
                crashing.crash();
            }
        }
        let (steady, crashing) = (steady.shared(), crashing.shared());
        assert_eq!(listing(&steady), listing(&crashing), "seed {seed}");
        assert_eq!(events_since(&steady, 1), events_since(&crashing, 1), "seed {seed}");
    }
}

#[test]
fn keys_expire_by_time_and_then_by_name() {
    let mut member = Member::new(StoreOptions::default());
    for (path, after) in [("/1/c", 2), ("/1/b", 1), ("/1/a", 2), ("/1/d", 3)] {
        let expiration = Some(START + after * SECOND);
        apply(&mut member, Request { expiration, ..request("PUT", path, "x") }).expect("set");
    }
    let since = member.shared().v2().index() + 1;
    let sync = |after| Request { time: Some(START + after * SECOND), ..request("SYNC", "", "") };
    assert_eq!(apply(&mut member, sync(2)), Ok(None));
    let keys = events_since(&member.shared(), since).expect("in the history");
    let keys: Vec<_> = keys.iter().map(|event| event.node().key.clone()).collect();
    assert_eq!(keys, ["/1/b", "/1/a", "/1/c"]);
    assert_eq!(member.shared().v2().next_expiration(), Some(START + 3 * SECOND));
}

#[test]
fn the_history_has_a_thousand_events_and_refuses_older_indexes() {
    let mut member = Member::new(StoreOptions::default());
    for value in 0..1_200 {
        apply(&mut member, request("PUT", "/1/a", &value.to_string())).expect("set");
    }
    member.flush();
    member.crash();
    let shared = member.shared();
    let first = shared.v2().index() - 999;
    assert_eq!(events_since(&shared, first).map(|events| events.len()), Ok(1_000));
    let refused = events_since(&shared, first - 1).expect_err("forgotten");
    let cause = format!("the requested history has been cleared [{first}/{}]", first - 1);
    assert_eq!((refused.code as u32, &*refused.cause), (401, cause.as_bytes()));
}

#[test]
fn a_stream_that_begins_in_the_past_goes_on_without_a_gap() {
    let mut member = Member::new(StoreOptions::default());
    let set = |member: &mut Member, path: &str| {
        apply(member, request("PUT", path, "x")).expect("set").expect("an event").index()
    };
    let first = set(&mut member, "/1/d/a");
    set(&mut member, "/1/e");
    let shared = member.shared();
    let watched = Watched { is_recursive: true, is_stream: true, since: first };
    let stream = shared.v2().watch(b"/1/d", watched).expect("in the history");
    set(&mut member, "/1/d/b");
    set(&mut member, "/1/d/_hidden");
    let gone = Request { recursive: Some(true), ..request("DELETE", "/1/d", "") };
    apply(&mut member, gone).expect("deleted");
    let keys: Vec<_> =
        std::iter::from_fn(|| next(&stream)).map(|it| it.node().key.clone()).collect();
    assert_eq!(keys, ["/1/d/a", "/1/d/b", "/1/d"]);
    assert_eq!(shared.v2().stats().watchers, 1);
    drop(stream);
    assert_eq!(shared.v2().stats().watchers, 0);
}

#[test]
fn a_stream_that_is_not_read_ends_and_resumes_without_a_gap() {
    let mut member = Member::new(StoreOptions::default());
    let shared = member.shared();
    let mut set = || apply(&mut member, request("PUT", "/1/a", "x")).unwrap().unwrap().index();
    let watch = |since| {
        shared.v2().watch(b"/1/a", Watched { is_recursive: false, is_stream: true, since }).unwrap()
    };
    let read = |stream| Vec::from_iter(std::iter::from_fn(|| Some(next(&stream)?.index())));
    let stream = watch(set() + 1);
    let written: Vec<_> = (0..1_010).map(|_| set()).collect();
    assert_eq!(shared.v2().stats().watchers, 0);
    assert_eq!(read(stream), written[..1_000]);
    assert_eq!(read(watch(written[1_000])), written[1_000..]);
}
