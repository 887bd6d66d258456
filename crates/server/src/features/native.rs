//! Tracks whether the cluster can accept native requests, which are log entries that etcd does not
//! support (the v2 API). Marks the data directories before the first such write.
//!
//! ```text
//!  ask the members ─► all support them? ─► reads are served
//!                       │       └─ first write ─► a mark in the log ─► in every data directory
//!                       └─ no: the reason
//! ```
//!
//! *Invariants.*
//! 1. The first native request is proposed only after every member has the mark on disk. An etcd
//!    started on such a directory rejects it with a clear error instead of panicking on the log.
//! 2. If a member runs etcd, native requests are unavailable, and the error names that member.
//! 3. Only a client's write marks the directories, because the mark prevents a return to etcd.
//! 4. For writes, a member's answer is valid only while its connection lasts, because the member
//!    may have been restarted with a different program.
//!
//! *Absent.* `quorate utl native-exit` removes the mark.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base::MemberId;
use discovery::peers::{self, Address};
use node::requests::{Code, Rejected};
use parking_lot::Mutex;
use peer::client::{KNOWS_V2, MARKED, Versions};
use proto::etcdserverpb::{DowngradeVersionTestRequest, InternalRaftRequest};
use tokio::sync::watch;

use crate::resources::periodic::Ticker;
use crate::state::core::Core;
use crate::state::members::other_members;

/// The check intervals: while members start, while native requests are unavailable, and while they
/// are available.
const START_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The timeout for a member to report its version.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// How long requests wait for other members that are starting at the same time.
const START_MAX: Duration = Duration::from_secs(5);
/// How many times a member looks for the mark of the v2 API after proposing it: first in its own
/// view, every `VIEW_INTERVAL`, and then in the answers of the other members.
const VIEWS_MAX: usize = 100;
const VIEW_INTERVAL: Duration = Duration::from_millis(10);

/// How often the leader checks for expired keys.
const EXPIRE_INTERVAL: Duration = Duration::from_millis(500);

/// While v3 authentication is enabled, v2 writes stop at this percentage of the quota. v2 callers
/// need no v3 login, so they must not be able to raise the alarm that stops all writes.
const V2_QUOTA_PERCENT: u64 = 75;

const PARTLY_MARKED: &str = "only some members have the data of the v2 API: if `native-exit` was \
                             run on the others, run it on all members, or replace those members";

/// Whether native requests are available. `Unavailable` carries the reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum Readiness {
    /// The members have not been checked yet.
    #[default]
    Pending,
    Ready,
    Unavailable(String),
}

/// A member's answer to a version request.
#[derive(Debug, Clone, Copy)]
struct Answer {
    /// The start time of the connection to that member when the request was sent.
    connected_since: Option<Instant>,
    is_marked: bool,
}

/// Tracks whether native requests are currently accepted.
#[derive(Default)]
pub(crate) struct Native {
    readiness: watch::Sender<Readiness>,
    /// The latest answer of each member that supports native requests.
    answers: Mutex<BTreeMap<MemberId, Answer>>,
    /// Ensures that only one write at a time prepares the cluster.
    preparing: tokio::sync::Mutex<()>,
    /// The total quota cost of the writes in progress.
    pending_bytes: AtomicU64,
}

/// The quota that is reserved for a write in progress.
pub(crate) struct Reserved<'a>(&'a AtomicU64, u64);

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Native {
    /// Waits for the first check of the members, and fails if native requests are unavailable.
    pub(crate) async fn ready(&self) -> Result<(), Rejected> {
        let mut readiness = self.readiness.subscribe();
        let known = readiness.wait_for(|readiness| *readiness != Readiness::Pending).await;
        match known.as_deref() {
            Ok(Readiness::Ready) => Ok(()),
            Ok(Readiness::Unavailable(why)) => Err(Rejected::Other(Code::Unavailable, why.clone())),
            _ => Err(Rejected::Stopped),
        }
    }

    /// Reserves quota for a write. Rejects the write, without raising an alarm, if usage would
    /// reach [`V2_QUOTA_PERCENT`].
    pub(crate) fn reserve_space(&self, core: &Core, cost: u64) -> Result<Reserved<'_>, Rejected> {
        let pending = self.pending_bytes.fetch_add(cost, Ordering::Relaxed) + cost;
        let (reserved, store) = (Reserved(&self.pending_bytes, cost), &core.store);
        let is_exceeded = |quota| store.used_bytes() + pending >= quota / 100 * V2_QUOTA_PERCENT;
        if cost > 0 && store.auth().is_enabled() && store.quota().is_some_and(is_exceeded) {
            return Err(Rejected::NoSpace);
        }
        Ok(reserved)
    }

    /// Waits until a native write may be proposed. The first write marks the directories of all
    /// members.
    pub(crate) async fn prepare_write(&self, core: &Core) -> Result<(), Rejected> {
        if core.store.is_native() && self.unconfirmed(core).is_empty() {
            return Ok(());
        }
        let mut why = "timed out while checking that all members support the v2 API".to_owned();
        let prepare = async {
            let _alone = self.preparing.lock().await;
            loop {
                match self.prepare(core).await {
                    Ok(()) => return true,
                    Err(NotReady::Temporary(reason)) => why = reason,
                    Err(NotReady::Permanent(reason)) => {
                        why = reason;
                        return false;
                    }
                }
                tokio::time::sleep(START_INTERVAL).await;
            }
        };
        match tokio::time::timeout(core.options.request_timeout, prepare).await {
            Ok(true) => Ok(()),
            _ => Err(Rejected::Other(Code::Unavailable, why)),
        }
    }

    /// The members that must be asked before a write. In a marked cluster, a member that is down
    /// does not block writes, because etcd cannot start on that member's directory.
    fn unconfirmed(&self, core: &Core) -> Vec<Address> {
        let (mut others, is_marked) = (other_members(&core.member), core.store.is_native());
        let answers = self.answers.lock();
        others.retain(|(id, _)| {
            let since = core.member.connected_since(*id);
            let is_current = |answer: &Answer| answer.is_marked && answer.connected_since == since;
            !is_marked || (since.is_some() && !answers.get(id).is_some_and(is_current))
        });
        others
    }

    /// Asks the unconfirmed members and marks the cluster, as far as a write still needs it.
    async fn prepare(&self, core: &Core) -> Result<(), NotReady> {
        self.ask(core, &self.unconfirmed(core)).await?;
        if core.store.is_native() && self.unconfirmed(core).is_empty() {
            return Ok(());
        }
        // Never mark twice: a member that ran `native-exit` would get its own empty v2 tree.
        if !core.store.is_native() && !self.is_another_marked() {
            mark(core).await?;
        }
        for _ in 0..VIEWS_MAX {
            self.ask(core, &self.unconfirmed(core)).await?;
            if self.unconfirmed(core).is_empty() {
                return Ok(());
            }
            tokio::time::sleep(START_INTERVAL).await;
        }
        Err(NotReady::Permanent(PARTLY_MARKED.to_owned()))
    }

    fn is_another_marked(&self) -> bool {
        self.answers.lock().values().any(|answer| answer.is_marked)
    }

    /// Asks these members whether they support native requests, and records their answers.
    async fn ask(&self, core: &Core, members: &[Address]) -> Result<(), NotReady> {
        let Some(client) = core.member.peers() else { return Ok(()) };
        let connections: BTreeMap<_, _> =
            members.iter().map(|(id, _)| (*id, core.member.connected_since(*id))).collect();
        let reported = peers::versions(&client, members, ASK_TIMEOUT).await;
        let (mut answers, mut result) = (self.answers.lock(), Ok(()));
        for (id, versions) in reported {
            match (check_versions(id, versions.as_ref()), versions) {
                (Ok(()), Some(versions)) => {
                    let connected_since = connections.get(&id).copied().flatten();
                    answers.insert(
                        id,
                        Answer { connected_since, is_marked: versions.quorate >= MARKED },
                    );
                }
                (Err(NotReady::Permanent(why)), _) => {
                    answers.remove(&id);
                    self.set(Readiness::Unavailable(why.clone()));
                    return Err(NotReady::Permanent(why));
                }
                (silent, _) => result = silent,
            }
        }
        result
    }

    fn set(&self, readiness: Readiness) {
        self.readiness.send_if_modified(|old| {
            if *old == readiness {
                return false;
            }
            match &readiness {
                Readiness::Ready => logging::info("the v2 API is served").emit(),
                Readiness::Unavailable(why) => {
                    logging::warn("the v2 API is not served").field("error", why).emit()
                }
                Readiness::Pending => {}
            }
            *old = readiness;
            true
        });
    }
}

/// Starts the tasks that make the v2 API available, and expire its keys.
pub(crate) fn start(native: &Arc<Native>, core: &Arc<Core>) {
    net::spawn(maintain(Arc::clone(native), Arc::clone(core)));
    net::spawn(expire(Arc::clone(core)));
}

/// The reason why native requests are unavailable.
#[derive(Debug, PartialEq, Eq)]
enum NotReady {
    /// The problem may resolve itself soon, so a retry makes sense.
    Temporary(String),
    Permanent(String),
}

/// Polls the other members to keep the readiness current. A member that does not respond does not
/// block reads.
async fn maintain(native: Arc<Native>, core: Arc<Core>) {
    let (begun, mut lacked_mark) = (core.now(), false);
    if core.store.is_native() {
        // This member has the v2 tree, so its reads need not wait for an unresponsive member.
        native.set(Readiness::Ready);
    }
    loop {
        let others = other_members(&core.member);
        let asked = native.ask(&core, &others).await;
        native.answers.lock().retain(|id, _| others.iter().any(|(other, _)| other == id));
        let is_starting = core.now() - begun < START_MAX && !core.store.is_native();
        // The mark may still be replicating, so it must be missing in two checks in a row.
        let lacks_mark = !core.store.is_native() && native.is_another_marked();
        let has_left = std::mem::replace(&mut lacked_mark, lacks_mark) && lacks_mark;
        let interval = match asked {
            Err(NotReady::Permanent(_)) => RETRY_INTERVAL,
            Err(NotReady::Temporary(_)) if is_starting => START_INTERVAL,
            _ if has_left => {
                native.set(Readiness::Unavailable(PARTLY_MARKED.to_owned()));
                RETRY_INTERVAL
            }
            Ok(()) | Err(NotReady::Temporary(_)) => {
                native.set(Readiness::Ready);
                CHECK_INTERVAL
            }
        };
        tokio::time::sleep(interval).await;
    }
}

/// Checks that a member supports native requests.
fn check_versions(id: MemberId, versions: Option<&Versions>) -> Result<(), NotReady> {
    match versions {
        Some(versions) if versions.quorate >= KNOWS_V2 => Ok(()),
        Some(versions) => Err(NotReady::Permanent(format!(
            "member {id} is an etcd {}, which does not know the v2 API: the API is available \
             only when all members run Quorate",
            versions.server
        ))),
        None => Err(NotReady::Temporary(format!(
            "cannot reach member {id} to check its v2 API support: start or remove that member"
        ))),
    }
}

/// Marks the directories of all members, so that etcd does not open them.
async fn mark(core: &Core) -> Result<(), NotReady> {
    logging::warn(
        "marking the data directories of all members for the first write to the v2 API: etcd will \
         not open them, or their snapshots, until `quorate utl native-exit` has been run",
    )
    .emit();
    let mark = DowngradeVersionTestRequest { ver: store::NATIVE_MARK.to_owned() };
    let request = InternalRaftRequest {
        downgrade_version_test: Some(mark),
        ..InternalRaftRequest::default()
    };
    core.propose(request).await.map_err(|error| NotReady::Temporary(error.to_string()))?;
    core.member.commit_now().await.map_err(|error| NotReady::Temporary(error.to_string()))?;
    // The mark becomes visible once the apply thread has received the commit's receipt.
    for _ in 0..VIEWS_MAX {
        if core.store.is_native() {
            return Ok(());
        }
        tokio::time::sleep(VIEW_INTERVAL).await;
    }
    let reason = "this member's data directory is not yet marked for the v2 API; try again";
    Err(NotReady::Temporary(reason.to_owned()))
}

/// While this member leads, removes v2 keys whose TTL has expired.
async fn expire(core: Arc<Core>) {
    let mut ticker = Ticker::while_leader(&core.member, EXPIRE_INTERVAL);
    loop {
        ticker.tick().await;
        let now = core.unix_ns();
        let is_due = core.store.v2().next_expiration().is_some_and(|next| next <= now);
        if !is_due {
            continue;
        }
        let request = proto::etcdserverpb::Request {
            method: Some("SYNC".to_owned()),
            time: Some(now),
            ..Default::default()
        };
        let entry = InternalRaftRequest { v2: Some(request), ..InternalRaftRequest::default() };
        // If the proposal fails, the next tick or the next leader retries.
        drop(core.propose(entry).await);
    }
}

#[cfg(test)]
mod tests {

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::requests::cluster::members;
    use crate::requests::pipeline::Permit;
    use crate::tests::with_member;

    #[test]
    fn a_member_that_does_not_know_the_requests_is_named() {
        let versions = |quorate| Versions {
            server: base::etcd::VERSION.to_owned(),
            cluster: String::new(),
            storage: String::new(),
            quorate,
            ..Versions::default()
        };
        let judged = |versions: Option<Versions>| check_versions(MemberId(10), versions.as_ref());
        let names = |judged, what: &str| match judged {
            Err(NotReady::Permanent(why)) => why.contains(what),
            _ => false,
        };
        assert_eq!(judged(Some(versions(KNOWS_V2))), Ok(()));
        assert!(names(judged(Some(versions(0))), "member a is an etcd 3."));
        assert!(matches!(judged(None), Err(NotReady::Temporary(_))));
    }

    /// Answers version requests as a member with a marked directory.
    async fn report_mark(listener: TcpListener) {
        let body = format!(r#"{{"etcdserver":"3.7.0","quorate":{MARKED}}}"#);
        let response = format!("HTTP/1.0 200 OK\r\n\r\n{body}");
        while let Ok((mut socket, _)) = listener.accept().await {
            let (mut head, response) = (Vec::with_capacity(4_096), response.clone());
            tokio::spawn(async move {
                if socket.read_buf(&mut head).await.is_ok() && head.starts_with(b"GET /version") {
                    drop(socket.write_all(response.as_bytes()).await);
                }
            });
        }
    }

    #[tokio::test]
    async fn a_write_fails_only_while_the_cluster_is_partly_marked() {
        with_member(<_>::default(), async |api| {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let urls = [format!("http://{}", listener.local_addr().unwrap())];
            tokio::spawn(report_mark(listener));
            let permit = Permit::of(api, "");
            let (other, _) = members::add(&permit, &urls, true).await.unwrap();
            let native = Native::default();
            assert_eq!(native.prepare(api).await, Err(NotReady::Permanent(PARTLY_MARKED.into())));
            members::remove(&permit, other.id).await.unwrap();
            mark(api).await.unwrap();
            assert_eq!(native.prepare(api).await, Ok(()));
        })
        .await;
    }
}
