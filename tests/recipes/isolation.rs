//! Tests how each STM isolation level handles concurrent writes.

use std::sync::Mutex;

use quorate_recipes::stm::{self, Isolation};
use quorate_recipes::{Client, Result, Session, Txn};

use crate::member::{Member, within};

/// Reads `a` and `b` and writes `c`, while the keys in `changed` are overwritten between the reads.
/// Returns the values that each attempt read.
async fn interrupted(session: &Session, isolation: Isolation, changed: &[&str]) -> Vec<String> {
    let client: &Client = session.client();
    client.txn(Txn::new().put("a", "1").put("b", "1").put("c", "1")).await.unwrap();
    let attempts = Mutex::new(Vec::new());
    let recorded = &attempts;
    stm::run(session, isolation, |tx| async move {
        let a = tx.get("a").await?.unwrap();
        if recorded.lock().unwrap().is_empty() {
            let txn = changed.iter().fold(Txn::new(), |txn, key| txn.put(key, "2"));
            assert!(client.txn(txn).await?.succeeded);
        }
        let b = tx.get("b").await?.unwrap();
        assert_eq!(tx.get("a").await?.unwrap(), a, "a repeated read returns the same value");
        tx.put("c", "3");
        assert_eq!(tx.get("c").await?.unwrap(), "3", "a transaction sees its own writes");
        recorded.lock().unwrap().push(String::from_utf8([a, b].concat()).unwrap());
        Result::Ok(())
    })
    .await
    .unwrap();
    assert_eq!(client.get("c").await.unwrap().unwrap(), "3");
    attempts.into_inner().unwrap()
}

#[tokio::test]
async fn each_isolation_level_detects_its_conflicts() {
    use Isolation::{ReadCommitted, RepeatableReads, Serializable, SerializableSnapshot};
    let member = Member::start();
    within(async {
        let session = member.session().await;
        for (changed, isolation, attempts) in [
            // Both reads see one revision, and the conflict causes a second attempt.
            (&["a", "b"][..], SerializableSnapshot, &["11", "22"][..]),
            (&["a", "b"], Serializable, &["11", "22"]),
            // The reads see different revisions. Only `RepeatableReads` detects this at commit.
            (&["a", "b"], RepeatableReads, &["12", "22"]),
            (&["a", "b"], ReadCommitted, &["12"]),
            // Only the strictest level detects a conflict on a key that is written but not read.
            (&["c"], SerializableSnapshot, &["11", "11"]),
            (&["c"], Serializable, &["11"]),
            (&["c"], RepeatableReads, &["11"]),
            (&["d"], SerializableSnapshot, &["11"]),
        ] {
            let seen = interrupted(&session, isolation, changed).await;
            assert_eq!(seen, attempts, "{isolation:?} while {changed:?} changed");
        }
    })
    .await;
}
