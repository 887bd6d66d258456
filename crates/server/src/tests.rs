//! Functions for unit tests that drive a running member step by step.

use std::pin::{Pin, pin};
use std::sync::{Arc, Barrier};
use std::task::{Context, Poll, Wake, Waker};

use node::requests::plan::Entry;
use proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, PutRequest,
};

use crate::requests::api::Api;
pub(crate) use crate::start::run::with_member;

pub(crate) fn poll_once<T>(future: Pin<&mut impl Future<Output = T>>) -> Poll<T> {
    pin!(tokio::task::unconstrained(future)).poll(&mut Context::from_waker(Waker::noop()))
}

/// Occupies the only thread of the pool, after its queued jobs, until the result is dropped.
pub(crate) async fn pause_pool(api: &Api) -> impl Sized + use<> {
    // Every other kind of job has a turn between two jobs of one kind.
    for _ in 0..2 {
        api.pool.run(|| ()).await.unwrap();
    }
    let (paused, resumed) = std::sync::mpsc::channel::<()>();
    let (started, has_started) = tokio::sync::oneshot::channel();
    let mut job = pin!(api.pool.run(move || (started.send(()), resumed.recv())));
    assert!(poll_once(job.as_mut()).is_pending());
    has_started.await.unwrap();
    paused
}

/// Applies a request as root.
pub(crate) async fn apply(api: &Api, request: impl Entry) {
    let mut entry = request.into_entry();
    let header = entry.header.get_or_insert_default();
    header.username = "root".to_owned();
    header.auth_revision = api.store.auth().read(store::auth::Auth::revision);
    api.propose(entry).await.unwrap();
}

pub(crate) fn put(key: &str) -> PutRequest {
    PutRequest { key: key.to_owned().into(), ..<_>::default() }
}

/// Enables authentication. The password of root is `root`.
pub(crate) async fn enable_auth(api: &Api) {
    let root = || "root".to_owned();
    let mut user = AuthUserAddRequest { name: root(), password: root(), ..<_>::default() };
    api.auth.hash_new(&mut user).await.unwrap();
    apply(api, user).await;
    apply(api, AuthUserGrantRoleRequest { user: root(), role: root() }).await;
    apply(api, AuthEnableRequest {}).await;
}

/// A waker that holds the waking thread between two waits of the test.
struct Pause(Barrier);

impl Wake for Pause {
    fn wake(self: Arc<Self>) {
        self.0.wait();
        self.0.wait();
    }
}

/// Runs `act` while no entry is applied.
pub(crate) fn with_paused_apply<T>(api: &Api, act: impl FnOnce() -> T) -> T {
    let pause = Arc::new(Pause(Barrier::new(2)));
    let waker = Waker::from(Arc::clone(&pause));
    // The apply thread pauses in the waker of a put, after it has answered the last proposal.
    // A put that is answered during its first poll calls no waker, so it is repeated.
    let _trigger = loop {
        let mut trigger = Box::pin(tokio::task::unconstrained(apply(api, put("pause"))));
        if trigger.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            break trigger;
        }
    };
    pause.0.wait();
    let result = act();
    pause.0.wait();
    result
}

/// Lets a new role overtake each proposal of `request`. Returns the result and the number of
/// proposals.
pub(crate) async fn while_roles_change<T>(
    api: &Api,
    request: impl Future<Output = T>,
) -> (T, usize) {
    let mut request = pin!(request);
    for proposals in 0..1_000 {
        let mut change = pin!(apply(api, AuthRoleAddRequest { name: proposals.to_string() }));
        let polled = with_paused_apply(api, || {
            assert!(poll_once(change.as_mut()).is_pending());
            poll_once(request.as_mut())
        });
        change.await;
        if let Poll::Ready(result) = polled {
            return (result, proposals);
        }
    }
    panic!("the request is retried without bound");
}
