//! Tests the recipe `ConditionalQueue`.

use std::time::Duration;

use quorate_recipes::{Client, ConditionalQueue, Error, Release, Session};
use quorate_server::{Capacities, Config, Server};

use super::{Member, TIMEOUT, config, finishes};

async fn session(member: &Member) -> Session {
    Session::open(&Client::new([member.address()]).unwrap(), TIMEOUT).await.unwrap()
}

/// Takes and completes all elements that are available.
async fn drain(queue: &ConditionalQueue) -> String {
    let mut values = String::new();
    while let Some(element) = queue.try_take().await.unwrap() {
        values += &String::from_utf8_lossy(element.value());
        element.done().await.unwrap();
    }
    values
}

async fn put(queue: &ConditionalQueue, values: &str) {
    for value in values.chars() {
        queue.put(value.to_string()).await.unwrap();
    }
}

#[tokio::test]
async fn a_count_releases_one_batch_at_a_time() {
    let member = Member::start(Capacities::default(), 0);
    let queue = ConditionalQueue::new(&session(&member).await, "q", Release::Count(3)).unwrap();
    put(&queue, "ab").await;
    assert_eq!(drain(&queue).await, "");
    put(&queue, "c").await;
    queue.try_take().await.unwrap().unwrap().done().await.unwrap();
    // Four elements are waiting, but only two of them count towards the next release.
    put(&queue, "de").await;
    assert_eq!(drain(&queue).await, "bc");
    queue.release().await.unwrap();
    put(&queue, "f").await;
    assert_eq!(drain(&queue).await, "de");
}

#[tokio::test]
async fn a_release_outlasts_its_condition_and_its_consumer() {
    let member = Member::start(Capacities::default(), 0);
    let (first, second) = (session(&member).await, session(&member).await);
    let open = |session| ConditionalQueue::new(session, "q", Release::Signal("go".into())).unwrap();
    let (crashing, surviving) = (open(&first), open(&second));
    put(&crashing, "ab").await;
    assert_eq!(drain(&crashing).await, "");
    second.client().put("go", "").await.unwrap();
    std::mem::forget(crashing.try_take().await.unwrap().unwrap());
    first.close().await;
    second.client().delete("go").await.unwrap();
    put(&surviving, "c").await;
    assert_eq!(drain(&surviving).await, "ab");
}

#[tokio::test]
async fn each_kind_of_release_wakes_a_waiting_consumer() {
    let member = Member::start(Capacities::default(), 0);
    let session = session(&member).await;
    let client = session.client();
    client.put("task", "").await.unwrap();
    for (name, condition) in [
        ("count", Release::Count(2)),
        ("absent", Release::Absent("task".into())),
        ("signal", Release::Signal("go".into())),
        ("manual", Release::Count(usize::MAX)),
    ] {
        let queue = ConditionalQueue::new(&session, name, condition).unwrap();
        put(&queue, "a").await;
        let consumer = queue.clone();
        let taking = tokio::spawn(async move { consumer.take().await });
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert!(!taking.is_finished(), "{name}: the element was not held back");
        match name {
            "count" => queue.put("b").await,
            "absent" => client.delete("task").await,
            "signal" => client.put("go", "").await,
            _ => queue.release().await,
        }
        .unwrap();
        assert_eq!(finishes(taking).await.unwrap().unwrap().value(), "a", "{name}");
    }
}

#[tokio::test]
async fn a_wait_leaves_no_watcher_behind() {
    let member = Member::start(Capacities::default(), 0);
    let queue = ConditionalQueue::new(&session(&member).await, "q", Release::Count(1)).unwrap();
    let (taken, ()) = tokio::join!(queue.take(), async {
        member.wait_for_metric("etcd_debugging_mvcc_watcher_total 3").await;
        put(&queue, "a").await;
    });
    taken.unwrap().done().await.unwrap();
    member.wait_for_metric("etcd_debugging_mvcc_watcher_total 0").await;
}

#[tokio::test]
async fn an_element_that_is_dropped_outside_the_runtime_returns() {
    let member = Member::start(Capacities::default(), 0);
    let queue = ConditionalQueue::new(&session(&member).await, "q", Release::Count(1)).unwrap();
    put(&queue, "a").await;
    let element = queue.take().await.unwrap();
    std::thread::spawn(move || drop(element)).join().unwrap();
    assert_eq!(finishes(queue.take()).await.unwrap().value(), "a");
}

#[tokio::test]
async fn consumers_that_are_not_polled_block_no_other_call() {
    let member = Member::start(Capacities::default(), 0);
    let session = session(&member).await;
    let queue = ConditionalQueue::new(&session, "q", Release::Count(usize::MAX)).unwrap();
    let mut takes = Vec::new();
    for watchers in [3, 6, 9, 12] {
        let mut take = Box::pin(queue.take());
        let metric = format!("etcd_debugging_mvcc_watcher_total {watchers}");
        tokio::select! {
            _ = &mut take => panic!("the queue is empty"),
            () = member.wait_for_metric(&metric) => takes.push(take),
        }
    }
    // Together, the four consumers are sent more than HTTP/2's default window allows.
    for _ in 0..4 {
        finishes(queue.put(vec![0; 1 << 20])).await.unwrap();
    }
}

#[tokio::test]
async fn the_largest_element_that_can_be_put_can_be_taken() {
    let directory = tempfile::tempdir().unwrap();
    let limit = 20_000;
    let config = Config { max_request_bytes: limit, ..config(directory.path()) };
    let member = Server::start(config).unwrap();
    member.wait_ready(TIMEOUT).unwrap();
    let client = Client::new(member.client_addresses()).unwrap();
    let session = Session::open(&client, TIMEOUT).await.unwrap();
    for name in ["q".to_owned(), "q".repeat(200)] {
        let queue = ConditionalQueue::new(&session, &name, Release::Count(1)).unwrap();
        let mut value = vec![0; usize::try_from(limit).unwrap()];
        while let Err(error) = queue.put(&value).await {
            assert!(error.to_string().contains("request is too large"), "{error}");
            value.truncate(value.len() - 16);
        }
        assert_eq!(queue.take().await.unwrap().value().len(), value.len());
    }
}

#[tokio::test]
async fn a_condition_that_cannot_work_is_refused() {
    let member = Member::start(Capacities::default(), 0);
    let session = session(&member).await;
    for condition in [Release::Count(0), Release::Absent("".into()), Release::Signal("q/go".into())]
    {
        assert!(matches!(ConditionalQueue::new(&session, "q", condition), Err(Error::Invalid(_))));
    }
}
