//! Tests that locks stay exclusive, even when holders crash, pause or cancel their wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use base::Rng;
use quorate_recipes::{Client, Error, Lock, Session, Txn};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::member::{Member, within};

/// The shortest lease that a member grants.
const SHORT: Duration = Duration::from_secs(2);

/// Runs sixteen sessions that compete for one lock and sometimes cancel their wait.
pub(crate) async fn contend(member: &Member, seed: u64) {
    const CONTENDERS: u64 = 16;
    const ROUNDS: usize = 3;
    let inside = Arc::new(AtomicU32::new(0));
    let mut contenders = Vec::new();
    for number in 0..CONTENDERS {
        let session = member.session().await;
        let inside = Arc::clone(&inside);
        contenders.push(tokio::spawn(async move {
            let mut rng = Rng::new(seed + number);
            let lock = Lock::new(&session, "lock");
            let mut tokens = Vec::new();
            while tokens.len() < ROUNDS {
                if rng.one_in(4) {
                    // A contender that gives up leaves the queue.
                    let patience = Duration::from_millis(rng.below(20));
                    let _ = tokio::time::timeout(patience, lock.lock()).await;
                    continue;
                }
                let locked = lock.lock().await.unwrap();
                assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "two hold the lock");
                tokio::time::sleep(Duration::from_millis(rng.below(3))).await;
                tokens.push(locked.token().number);
                assert_eq!(inside.fetch_sub(1, Ordering::SeqCst), 1);
                locked.unlock().await.unwrap();
            }
            tokens
        }));
    }
    let mut tokens = Vec::new();
    for contender in contenders {
        let own = contender.await.unwrap();
        assert!(own.is_sorted(), "{own:?}");
        tokens.extend(own);
    }
    tokens.sort_unstable();
    tokens.dedup();
    assert_eq!(tokens.len(), 16 * ROUNDS, "each holder has a number of its own");
}

#[tokio::test]
async fn sixteen_contenders_never_overlap() {
    let member = Member::start();
    within(contend(&member, 1)).await;
}

#[tokio::test]
async fn a_frozen_holder_cannot_write() {
    within(freeze()).await;
}

#[tokio::test]
async fn a_position_in_the_queue_outlives_timeouts() {
    let member = Member::start();
    within(async {
        let first = Lock::new(&member.session().await, "lock").lock().await.unwrap();
        // This client never retries a request, but must still keep its place in the queue.
        let impatient = member.client().with_patience(Duration::ZERO);
        let session = Session::open(&impatient, Duration::from_secs(30)).await.unwrap();
        let waits = tokio::spawn(async move { Lock::new(&session, "lock").lock().await });
        while member.ctl(&["get", "lock/", "--prefix", "--keys-only"]).matches("lock/").count() < 2
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let last = Lock::new(&member.session().await, "lock");
        let last = tokio::spawn(async move { last.lock().await.unwrap().token().number });
        member.restart().await;
        assert!(!waits.is_finished());
        first.unlock().await.unwrap();
        let second = waits.await.unwrap().unwrap();
        let number = second.token().number;
        second.unlock().await.unwrap();
        assert!(last.await.unwrap() > number);
    })
    .await;
}

#[tokio::test]
async fn an_adopted_lease_keeps_its_lock() {
    let member = Member::start();
    within(async {
        let before = Session::open(&member.client(), 3 * SHORT).await.unwrap();
        let locked = Lock::new(&before, "lock").lock().await.unwrap();
        locked.write(Txn::new().put("shared", "before")).await.unwrap();
        let after = Session::adopt(&member.client(), before.lease()).await.unwrap();
        after.write(Txn::new().put("shared", "after")).await.unwrap();
        assert_eq!(after.client().get("shared").await.unwrap().unwrap(), "after");
        let again = Lock::new(&after, "lock").try_lock().await.unwrap().unwrap();
        assert_eq!(again.token(), locked.token());
        assert!(Lock::new(&member.session().await, "lock").try_lock().await.unwrap().is_none());
        after.close().await;
        before.lost().await;
        assert_eq!(Session::adopt(&member.client(), before.lease()).await.err(), Some(Error::Lost));
    })
    .await;
}

#[tokio::test]
async fn a_late_unlock_does_not_release_the_next_hold_of_its_lease() {
    let member = Member::start();
    within(async {
        let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new([relay.local_addr().unwrap().to_string()]).unwrap();
        let locking = tokio::spawn(async move {
            let session = Session::open(&client, Duration::from_secs(600)).await.unwrap();
            (session.lease(), Lock::new(&session, "lock").lock().await.unwrap())
        });
        let mut near = relay.accept().await.unwrap().0;
        let mut far = TcpStream::connect(&member.address).await.unwrap();
        let (lease, locked) = tokio::select! {
            locked = locking => locked.unwrap(),
            ended = copy_bidirectional(&mut near, &mut far) => panic!("the relay ended: {ended:?}"),
        };
        // The relay holds the release back, and its sender never gets a response again.
        drop(locked);
        let mut release = Vec::with_capacity(1 << 16);
        while !String::from_utf8_lossy(&release).contains("lock/") {
            assert!(near.read_buf(&mut release).await.unwrap() > 0);
        }
        let successor = Session::adopt(&member.client(), lease).await.unwrap();
        let held = Lock::new(&successor, "lock").try_lock().await.unwrap().unwrap();
        let applied = || {
            let status = member.ctl(&["endpoint", "status", "-w", "fields"]);
            status.lines().find(|line| line.contains("RaftAppliedIndex")).unwrap().to_owned()
        };
        let before = applied();
        far.write_all(&release).await.unwrap();
        while applied() == before {
            tokio::task::yield_now().await;
        }
        let other = Lock::new(&member.session().await, "lock");
        assert!(other.try_lock().await.unwrap().is_none());
        held.unlock().await.unwrap();
        assert!(other.try_lock().await.unwrap().is_some());
    })
    .await;
}

/// Pauses a lock holder until another session has the lock, and checks that its writes fail.
async fn freeze() {
    let member = Member::start();
    let (client, other) = (member.client(), member.session().await);
    let (holds, held) = tokio::sync::oneshot::channel();
    let (thaw, thawed) = mpsc::channel::<()>();
    let address = member.address.clone();
    // The first holder runs entirely on this thread, so blocking it also stops lease renewals.
    let frozen = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let client = Client::new([&address]).unwrap();
            let session = Session::open(&client, SHORT).await.unwrap();
            let lock = Lock::new(&session, "lock");
            let locked = lock.lock().await.unwrap();
            locked.write(Txn::new().put("shared", "first")).await.unwrap();
            holds.send(locked.token()).unwrap();
            thawed.recv().unwrap();
            // The stale holder still has its guard, but the cluster rejects its fencing token.
            let late = Txn::new().when(locked.token().holds()).put("shared", "late");
            assert!(!client.txn(late).await.unwrap().succeeded);
            // A write through the expired session fails too.
            let late = locked.write(Txn::new().put("shared", "late")).await;
            assert_eq!(late.unwrap_err(), Error::Lost);
            session.lost().await;
            assert_eq!(lock.lock().await.err(), Some(Error::Lost));
        });
    });
    let first = held.await.unwrap();
    let locked = Lock::new(&other, "lock").lock().await.unwrap();
    assert!(locked.token().number > first.number);
    locked.write(Txn::new().put("shared", "second")).await.unwrap();
    thaw.send(()).unwrap();
    tokio::task::spawn_blocking(|| frozen.join().unwrap()).await.unwrap();
    assert_eq!(client.get("shared").await.unwrap().unwrap(), "second");
}
