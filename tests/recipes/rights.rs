//! Tests the recipes with a user who has only the minimum permissions.

use quorate_recipes::{Client, Error, Lock, Queue, Received, Session, Topic};

use crate::member::{Member, within};

#[tokio::test]
async fn a_user_needs_the_name_and_two_more_prefixes() {
    let mut member = Member::start();
    member.restrict_to("worker", &["work", "__work", "__recipes/"]);
    // A single member that crashes loses its newest tokens, so the clients must log in again.
    within(member.killed_during(async {
        let session = member.session().await;
        let (queue, lock) = (Queue::new(&session, "work"), Lock::new(&session, "work/lock"));
        let topic = Topic::new(&session, "work/topic");
        let mut subscriber = Topic::subscribe(&member.client(), "work/topic").await.unwrap();
        for number in 0..30 {
            let locked = lock.lock().await.unwrap();
            queue.put(number.to_string()).await.unwrap();
            let element = queue.take().await.unwrap();
            let number = topic.publish(element.value()).await.unwrap();
            let received = Received::Message(element.value().clone(), number);
            assert_eq!(subscriber.next().await.unwrap(), received);
            element.done().await.unwrap();
            locked.unlock().await.unwrap();
        }
        let refused = Error::Refused("etcdserver: permission denied".to_owned());
        assert_eq!(Lock::new(&session, "other").lock().await.err(), Some(refused.clone()));
        let mut foreign = Topic::subscribe_after(&member.client(), "other", 1);
        assert_eq!(foreign.next().await.unwrap_err(), refused);
    }))
    .await;
    let stranger = Client::new([&member.address]).unwrap().with_user("worker", "wrong");
    let opened = Session::open(&stranger, std::time::Duration::from_secs(5)).await;
    let expected = "etcdserver: authentication failed, invalid user ID or password";
    assert_eq!(opened.err(), Some(Error::Refused(expected.to_owned())));
}
