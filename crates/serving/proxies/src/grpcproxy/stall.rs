//! Fails over from a member that knows a leader but cannot serve, such as one with a stalled disk.
//!
//! *Invariants.*
//! 1. Members are compared only after a client's call has been slow.
//! 2. A failover needs evidence that it helps: another member has answered two linearizable reads
//!    quickly, while the current member has not answered an earlier one.
//! 3. Each recent failover doubles the time between these reads.
//!
//! *Contract.* None; see decision 036.

use std::sync::Arc;
use std::time::Duration;

use grpc::method::Method;
use grpc::wire;
use proto::etcdserverpb::MemberListRequest;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::http::rejects_caller;
use super::member::Member;
use super::{Proxy, upstream};

/// The time before each of the two reads on another member, unless there was a recent failover.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// The limit up to which failovers double that time.
const READ_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// The time after the last failover at which the interval returns to its minimum.
const BACKOFF_RESET: Duration = Duration::from_secs(60);

/// How quickly another member must answer, which includes connecting to it.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The minimum time between the starts of two comparisons.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(1);

/// Compares the members after each slow call, and fails over if another member serves better.
pub(super) async fn leave_stalled_members(proxy: Arc<Proxy>) {
    let (mut interval, mut reset_at) = (READ_INTERVAL_MIN, Instant::now());
    loop {
        proxy.upstream.slow_call().await;
        let (current, others) = proxy.upstream.current_and_others();
        if others.is_empty() {
            continue;
        }
        if Instant::now() >= reset_at {
            interval = READ_INTERVAL_MIN;
        }
        let pause = sleep(COMPARISON_INTERVAL);
        let faster = tokio::select! {
            biased;
            true = serves_read(&proxy, &current.member) => None,
            faster = find_responsive(&proxy, &others, interval) => faster,
        };
        if let Some(faster) = faster {
            proxy.upstream.switch(&current, &faster, "the member is much slower than another");
            interval = READ_INTERVAL_MAX.min(2 * interval);
            reset_at = Instant::now() + BACKOFF_RESET;
        }
        pause.await;
    }
}

/// Returns the first member that answers two reads in time. One read would not be enough: at the
/// end of an election, any member may be the first to answer.
async fn find_responsive(
    proxy: &Arc<Proxy>,
    members: &[Arc<Member>],
    interval: Duration,
) -> Option<Arc<Member>> {
    let mut checks = JoinSet::new();
    for member in members {
        let (proxy, member) = (Arc::clone(proxy), Arc::clone(member));
        checks.spawn(async move {
            for _ in 0..2 {
                sleep(interval).await;
                if timeout(READ_TIMEOUT, serves_read(&proxy, &member)).await != Ok(true) {
                    return None;
                }
            }
            Some(member)
        });
    }
    while let Some(checked) = checks.join_next().await {
        if let Ok(Some(member)) = checked {
            return Some(member);
        }
    }
    None
}

/// Whether a member completes a linearizable read. The proxy has no credentials, but etcd and
/// Quorate both wait for the read index before they reject this request.
async fn serves_read(proxy: &Proxy, member: &Member) -> bool {
    let body = grpc::Source::Unary(wire::frame(&MemberListRequest { linearizable: true }));
    let headers = upstream::headers();
    let read = async {
        proxy.upstream.call_at(member, Method::MemberList, &headers, body).await?.only().await
    };
    read.await.err().is_none_or(|status| rejects_caller(&status))
}
