//! Tests that queues neither lose nor repeat elements when consumers crash.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base::Rng;
use quorate_recipes::{Element, PriorityQueue, Queue, Session, Txn};
use tokio::task::JoinSet;

use crate::member::{Member, within};

const ELEMENTS: usize = 32;

/// Processes an element by writing a marker key atomically with the element's completion.
async fn work(session: &Session, element: Element) -> bool {
    let key = format!("done/{}", String::from_utf8_lossy(element.value()));
    let done = session.client().get(&key).await.unwrap();
    assert_eq!(done, None, "{key} is done twice");
    element.done_with(Txn::new().put(key, "1")).await.unwrap().succeeded
}

/// Runs a consumer that randomly cancels its wait, drops elements, or crashes.
async fn consume(session: Session, seed: u64, done: Arc<AtomicUsize>) {
    let mut rng = Rng::new(seed);
    let queue = Queue::new(&session, "queue");
    while done.load(Ordering::SeqCst) < ELEMENTS {
        // A very short timeout sometimes cancels `take` in the middle.
        let patience = if rng.one_in(4) { rng.below(20) } else { 300 };
        let patience = Duration::from_millis(patience);
        let Ok(element) = tokio::time::timeout(patience, queue.take()).await else { continue };
        let element = element.unwrap();
        match rng.below(6) {
            0 => drop(element),
            1 => {
                // Simulate a crash: end the session without returning the element.
                std::mem::forget(element);
                return session.close().await;
            }
            _ if work(&session, element).await => drop(done.fetch_add(1, Ordering::SeqCst)),
            _ => panic!("an unconditional transaction failed"),
        }
    }
}

pub(crate) async fn produce_and_consume(member: &Member, seed: u64) {
    let done = Arc::new(AtomicUsize::new(0));
    let mut producers = JoinSet::new();
    for producer in 0..4 {
        let queue = Queue::new(&member.session().await, "queue");
        producers.spawn(async move {
            for number in 0..ELEMENTS / 4 {
                queue.put(format!("{producer}-{number}")).await.unwrap();
            }
        });
    }
    let mut consumers = JoinSet::new();
    for seed in seed..seed + 4 {
        consumers.spawn(consume(member.session().await, seed, Arc::clone(&done)));
    }
    let mut next = seed + 100;
    while done.load(Ordering::SeqCst) < ELEMENTS {
        // Replace each consumer that has crashed.
        if consumers.join_next().await.is_some_and(|ended| ended.map(|()| true).unwrap()) {
            next += 1;
            consumers.spawn(consume(member.session().await, next, Arc::clone(&done)));
        }
    }
    while let Some(ended) = consumers.join_next().await {
        ended.unwrap();
    }
    while let Some(ended) = producers.join_next().await {
        ended.unwrap();
    }
    assert_eq!(done.load(Ordering::SeqCst), ELEMENTS);
    let session = member.session().await;
    assert!(Queue::new(&session, "queue").try_take().await.unwrap().is_none());
    for (producer, number) in (0..4).flat_map(|p| (0..ELEMENTS / 4).map(move |n| (p, n))) {
        let key = format!("done/{producer}-{number}");
        assert!(session.client().get(&key).await.unwrap().is_some(), "{key} is lost");
    }
}

#[tokio::test]
async fn consumers_that_die_lose_and_repeat_nothing() {
    let member = Member::start();
    within(produce_and_consume(&member, 1)).await;
}

#[tokio::test]
async fn elements_come_in_order() {
    let member = Member::start();
    within(async {
        let session = member.session().await;
        let queue = Queue::new(&session, "fifo");
        let by_priority = PriorityQueue::new(&session, "priority");
        for (value, priority) in [("c", 7), ("a", 1), ("d", 7), ("b", 1), ("e", 60_000)] {
            queue.put(value).await.unwrap();
            by_priority.put(value, priority).await.unwrap();
        }
        let (mut by_age, mut ranked) = (String::new(), String::new());
        // An element that is given back keeps its position in the queue.
        queue.take().await.unwrap().give_back().await.unwrap();
        by_priority.take().await.unwrap().give_back().await.unwrap();
        for _ in 0..5 {
            for (element, text) in [
                (queue.take().await.unwrap(), &mut by_age),
                (by_priority.take().await.unwrap(), &mut ranked),
            ] {
                text.push_str(std::str::from_utf8(element.value()).unwrap());
                element.done().await.unwrap();
            }
        }
        assert_eq!((by_age.as_str(), ranked.as_str()), ("cadbe", "abcde"));
    })
    .await;
}
