//! Tests service discovery, and how followers recover after a compaction.

use std::time::Duration;

use quorate_recipes::discovery::{Instance, Watcher, channel, register};
use quorate_recipes::{Client, Follower, News, Received, Session, Topic};

use crate::member::{Member, within};

/// The shortest lease that a member grants.
const SHORT: Duration = Duration::from_secs(2);

#[tokio::test]
async fn a_service_is_gone_after_its_process() {
    let member = Member::start();
    let address = member.address.clone();
    // Simulate a process that crashes: after its runtime stops, it sends nothing more.
    let process = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let session = runtime.block_on(async {
            let session = Session::open(&Client::new([&address]).unwrap(), SHORT).await.unwrap();
            std::mem::forget(register(&session, "s", &Instance::new("h:1")).await.unwrap());
            session
        });
        runtime.shutdown_background();
        assert!(session.is_alive());
    });
    tokio::task::spawn_blocking(|| process.join().unwrap()).await.unwrap();
    within(async {
        let mut watcher = Watcher::new(&member.client(), "s");
        assert_eq!(watcher.next().await.unwrap()["s/h:1"].address, "h:1");
        // No client deletes the key. The member does so when the lease expires.
        assert!(watcher.next().await.unwrap().is_empty());
    })
    .await;
}

/// Uses two independent members as the instances of the balanced service.
#[tokio::test]
async fn a_channel_follows_its_service() {
    let (registry, one, two) = (Member::start(), Member::start(), Member::start());
    within(async {
        for (member, name) in [(&one, "one"), (&two, "two")] {
            member.client().put("name", name).await.unwrap();
        }
        let session = registry.session().await;
        let service = Client::over(channel(session.client(), "kv").await.unwrap());
        let first = register(&session, "kv", &Instance::new(&one.address)).await.unwrap();
        assert_eq!(service.get("name").await.unwrap().unwrap(), "one");
        let second = register(&session, "kv", &Instance::new(&two.address)).await.unwrap();
        while service.get("name").await.unwrap().unwrap() != "two" {}
        first.withdraw().await.unwrap();
        drop(one);
        while service.get("name").await.unwrap().unwrap() != "two" {}
        second.withdraw().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn followers_reread_the_state_after_a_compaction() {
    let member = Member::start();
    within(async {
        let (client, session) = (member.client(), member.session().await);
        let mut follower = Follower::prefix(&client, "k/");
        assert_eq!(follower.next().await.unwrap(), News::State(Vec::new()));
        let topic = Topic::new(&session, "k/topic");
        let first = topic.publish("first").await.unwrap();
        topic.publish("second").await.unwrap();
        let last = topic.publish("last").await.unwrap();
        member.ctl(&["compact", &last.to_string()]);
        let News::State(kvs) = follower.next().await.unwrap() else { panic!("no state") };
        assert_eq!(kvs.len(), 1);
        assert_eq!(kvs[0].value, "last");
        let mut subscriber = Topic::subscribe_after(&client, "k/topic", first);
        assert_eq!(subscriber.next().await.unwrap(), Received::Missed);
        let message = |text: &'static str, number| Received::Message(text.into(), number);
        assert_eq!(subscriber.next().await.unwrap(), message("last", last));
        let next = topic.publish("next").await.unwrap();
        assert_eq!(subscriber.next().await.unwrap(), message("next", next));
        let News::Changes(events) = follower.next().await.unwrap() else { panic!("no changes") };
        assert_eq!(events.len(), 1);
    })
    .await;
}
