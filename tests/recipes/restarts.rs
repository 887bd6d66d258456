//! Tests every recipe while the member is repeatedly killed with SIGKILL and restarted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_recipes::discovery::{Instance, Watcher, register};
use quorate_recipes::stm::{self, Isolation};
use quorate_recipes::{
    Barrier, Config, Counter, DoubleBarrier, Election, Received, Result, RwLock, Session, Topic,
};
use tokio::task::JoinSet;

use crate::member::{Member, within};
use crate::{locks, queues};

/// Simulates `count` processes by running tasks that each have their own session.
async fn processes<R: Future<Output = ()> + Send + 'static>(
    member: &Member,
    count: usize,
    process: impl Fn(usize, Session) -> R,
) {
    let mut all = JoinSet::new();
    for number in 0..count {
        all.spawn(process(number, member.session().await));
    }
    while let Some(ended) = all.join_next().await {
        ended.unwrap();
    }
}

async fn killed(test: impl AsyncFnOnce(&Member)) {
    let member = Member::start();
    within(member.killed_during(test(&member))).await;
}

#[tokio::test]
async fn locks_still_exclude() {
    killed(async |member| locks::contend(member, 100).await).await;
}

#[tokio::test]
async fn queues_still_lose_and_repeat_nothing() {
    killed(async |member| queues::produce_and_consume(member, 100).await).await;
}

#[tokio::test]
async fn counters_count_each_time_once() {
    killed(async |member| {
        processes(member, 4, |_, session| async move {
            let counter = Counter::new(&session, "counter");
            for _ in 0..25 {
                counter.add(1).await.unwrap();
            }
        })
        .await;
        assert_eq!(Counter::read(&member.client(), "counter").await.unwrap(), 100);
    })
    .await;
}

#[tokio::test]
async fn transactions_keep_the_sum() {
    killed(async |member| {
        processes(member, 4, |process, session| async move {
            for round in 0..15 {
                let (from, to) = (format!("account/{process}"), format!("account/{}", round % 4));
                let isolation = [Isolation::SerializableSnapshot, Isolation::RepeatableReads];
                let (from, to) = (&from, &to);
                stm::run(&session, isolation[round % 2], |tx| async move {
                    let mut balances = BTreeMap::new();
                    for key in [from, to] {
                        let value = tx.get(key).await?.map_or(0, |value| number(&value));
                        balances.insert(key, value);
                    }
                    *balances.get_mut(from).unwrap() -= 1;
                    *balances.get_mut(to).unwrap() += 1;
                    balances.into_iter().for_each(|(key, value)| tx.put(key, value.to_string()));
                    Result::Ok(())
                })
                .await
                .unwrap();
            }
        })
        .await;
        let mut sum = 0;
        for account in 0..4 {
            let value = member.client().get(format!("account/{account}")).await.unwrap().unwrap();
            sum += number(&value);
        }
        assert_eq!(sum, 0);
    })
    .await;
}

fn number(value: &[u8]) -> i64 {
    std::str::from_utf8(value).unwrap().parse().unwrap()
}

#[tokio::test]
async fn elections_have_one_leader_after_the_other() {
    killed(async |member| {
        let mut observer = Election::observe(&member.client(), "election");
        let observed = tokio::spawn(async move {
            let mut last = observer.next().await.unwrap();
            while last.value != "last" {
                let next = observer.next().await.unwrap();
                assert!(next.token.number >= last.token.number, "{next:?} after {last:?}");
                last = next;
            }
        });
        let leaders = Arc::new(AtomicUsize::new(0));
        processes(member, 4, |process, session| {
            let leaders = Arc::clone(&leaders);
            async move {
                for _ in 0..5 {
                    let name = process.to_string();
                    let leads = Election::new(&session, "election").campaign(name).await.unwrap();
                    assert_eq!(
                        leaders.fetch_add(1, Ordering::SeqCst),
                        0,
                        "two sessions are leaders"
                    );
                    leads.proclaim("more").await.unwrap();
                    assert_eq!(leaders.fetch_sub(1, Ordering::SeqCst), 1);
                    leads.resign().await.unwrap();
                }
            }
        })
        .await;
        let session = member.session().await;
        let leads = Election::new(&session, "election").campaign("last").await.unwrap();
        observed.await.unwrap();
        leads.resign().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn barriers_hold_all_and_let_all_go() {
    const PROCESSES: usize = 3;
    killed(async |member| {
        let (client, session) = (member.client(), member.session().await);
        let barrier = Barrier::new(&client, "barrier");
        barrier.hold_while(&session).await.unwrap();
        let entered = Arc::new(AtomicUsize::new(0));
        let waits = barrier.clone();
        let (arrived, seen) = (Arc::clone(&entered), Arc::clone(&entered));
        let waiter = tokio::spawn(async move {
            waits.wait().await.unwrap();
            seen.load(Ordering::SeqCst)
        });
        processes(member, PROCESSES, |_, session| {
            let entered = Arc::clone(&arrived);
            async move {
                let barrier = DoubleBarrier::new(&session, "double", PROCESSES).unwrap();
                for round in 1..=5 {
                    entered.fetch_add(1, Ordering::SeqCst);
                    let inside = barrier.enter().await.unwrap();
                    let now = entered.load(Ordering::SeqCst);
                    assert_eq!(
                        now,
                        round * PROCESSES,
                        "a process is missing, or is in the next round"
                    );
                    inside.leave().await.unwrap();
                }
            }
        })
        .await;
        assert!(!waiter.is_finished(), "the barrier is still held");
        barrier.release().await.unwrap();
        assert_eq!(waiter.await.unwrap(), 5 * PROCESSES);
    })
    .await;
}

#[tokio::test]
async fn readers_share_and_writers_do_not() {
    killed(async |member| {
        let inside = Arc::new(AtomicUsize::new(0));
        processes(member, 6, |process, session| {
            let inside = Arc::clone(&inside);
            async move {
                let lock = RwLock::new(&session, "rw");
                for _ in 0..5 {
                    if process < 2 {
                        let writing = lock.write().await.unwrap();
                        assert_eq!(inside.fetch_add(100, Ordering::SeqCst), 0);
                        tokio::task::yield_now().await;
                        assert_eq!(inside.fetch_sub(100, Ordering::SeqCst), 100);
                        writing.unlock().await.unwrap();
                    } else {
                        let reading = lock.read().await.unwrap();
                        assert!(inside.fetch_add(1, Ordering::SeqCst) < 100);
                        tokio::task::yield_now().await;
                        inside.fetch_sub(1, Ordering::SeqCst);
                        reading.unlock().await.unwrap();
                    }
                }
            }
        })
        .await;
    })
    .await;
}

#[tokio::test]
async fn followers_miss_nothing() {
    const MESSAGES: usize = 60;
    killed(async |member| {
        let (client, session) = (member.client(), member.session().await);
        let parse = |value: Option<&[u8]>| Ok(value.map_or(0, number));
        let mut config = Config::follow(&client, "topic", parse).await.unwrap();
        let mut watcher = Watcher::new(&client, "service");
        let mut subscriber = Topic::subscribe(&client, "topic").await.unwrap();
        let topic = Topic::new(&session, "topic");
        let publisher = tokio::spawn(async move {
            for number in 1..=MESSAGES {
                topic.publish(number.to_string()).await.unwrap();
            }
        });
        let registered = register(&session, "service", &Instance::new("h:1")).await.unwrap();
        for expected in 1..=MESSAGES {
            let received = subscriber.next().await.unwrap();
            let Received::Message(message, _) = received else { panic!("{received:?}") };
            assert_eq!(message, expected.to_string(), "each message once and in order");
        }
        publisher.await.unwrap();
        while *config.get() != i64::try_from(MESSAGES).unwrap() {
            config.changed().await;
        }
        while !watcher.next().await.unwrap().contains_key("service/h:1") {}
        registered.withdraw().await.unwrap();
        while !watcher.next().await.unwrap().is_empty() {}
    })
    .await;
}
