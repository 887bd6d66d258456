//! Prepares a cluster for requests that etcd does not know, and tracks whether they may go into the
//! log.
//!
//! ```text
//!  ask the members ─► all support them? ─► reads are served
//!                       │       └─ first write ─► a mark in the log ─► in every data directory
//!                       └─ no: the reason
//! ```
//!
//! *Invariants.* 1. The first such request is proposed after each member has the mark on its disk:
//! an etcd that is started there refuses the directory with a clear error, instead of a panic on
//! the log.
//! 2. An etcd among the members makes the requests unavailable, and is named.
//! 3. Only a client's write marks the directories, because that closes the way back to etcd.
//! 4. A member's answer holds for writes only as long as its connection does: it may have been
//!    restarted as another program.
//!
//! *Absent.* The way back: `quorate utl native-exit`.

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
use telemetry::log;
use tokio::sync::watch;

use crate::background;
use crate::core::Core;
use crate::ticker::Ticker;

/// The interval of checks while members start, while it is not possible, and while it is.
const START_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a member may take to say what it is.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// How long requests wait for members that start together.
const START_MAX: Duration = Duration::from_secs(5);
/// How often, and at what interval, to check for the view after a commit.
const VIEWS_MAX: usize = 100;
const VIEW_INTERVAL: Duration = Duration::from_millis(10);

/// How often the leader checks for expired keys.
const EXPIRE_INTERVAL: Duration = Duration::from_millis(500);

/// While v3 has authentication, v2 writes stop at this share of the quota. Their callers need no
/// v3 login, and must not raise the alarm that stops all writes.
const V2_QUOTA_PERCENT: u64 = 75;

const PARTLY_MARKED: &str = "only some members have the data of the v2 API: if `native-exit` was \
                             run on the others, run it on all members, or replace those members";

/// Whether the requests are possible; the text has the reason why not.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Readiness {
    /// Not known yet.
    Pending,
    Ready,
    Unavailable(String),
}

/// What a member has answered.
#[derive(Debug, Clone, Copy)]
struct Answer {
    /// Since when this member had been connected to it when it was asked.
    connected_since: Option<Instant>,
    is_marked: bool,
}

/// Whether such requests are accepted now.
pub(crate) struct Native {
    readiness: watch::Sender<Readiness>,
    /// The last answers of the members that support the requests.
    answers: Mutex<BTreeMap<MemberId, Answer>>,
    /// Held by the one write that prepares the cluster.
    preparing: tokio::sync::Mutex<()>,
    /// The cost of the writes in progress.
    pending_bytes: AtomicU64,
}

/// The space of a write in progress.
pub(crate) struct Reserved<'a>(&'a AtomicU64, u64);

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Default for Native {
    fn default() -> Self {
        Self {
            readiness: watch::Sender::new(Readiness::Pending),
            answers: Mutex::default(),
            preparing: tokio::sync::Mutex::default(),
            pending_bytes: AtomicU64::default(),
        }
    }
}

impl Native {
    /// Waits until it is known, and refuses where it is not possible.
    pub(crate) async fn ready(&self) -> Result<(), Rejected> {
        let mut readiness = self.readiness.subscribe();
        let known = readiness.wait_for(|readiness| *readiness != Readiness::Pending).await;
        match known.as_deref() {
            Ok(Readiness::Ready) => Ok(()),
            Ok(Readiness::Unavailable(why)) => Err(Rejected::Other(Code::Unavailable, why.clone())),
            _ => Err(Rejected::Stopped),
        }
    }

    /// Refuses a write of this cost, without an alarm, if it exceeds [`V2_QUOTA_PERCENT`].
    pub(crate) fn reserve_space(&self, core: &Core, cost: u64) -> Result<Reserved<'_>, Rejected> {
        let pending = self.pending_bytes.fetch_add(cost, Ordering::Relaxed) + cost;
        let (reserved, store) = (Reserved(&self.pending_bytes, cost), &core.store);
        let is_exceeded = |quota| store.used_bytes() + pending >= quota / 100 * V2_QUOTA_PERCENT;
        if cost > 0 && store.auth().is_enabled() && store.quota().is_some_and(is_exceeded) {
            return Err(Rejected::NoSpace);
        }
        Ok(reserved)
    }

    /// Waits until a write may be proposed. The first one marks the directories of all members.
    pub(crate) async fn prepare_write(&self, core: &Core) -> Result<(), Rejected> {
        if core.store.is_native() && self.unconfirmed(core).is_empty() {
            return Ok(());
        }
        let mut why = "the members have not answered yet".to_owned();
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

    /// The members that have to be asked before a write. In a marked cluster one that is down does
    /// not hold up writes: etcd would not start on its directory.
    fn unconfirmed(&self, core: &Core) -> Vec<Address> {
        let (mut others, is_marked) = (background::others(&core.member), core.store.is_native());
        let answers = self.answers.lock();
        others.retain(|(id, _)| {
            let since = connected_since(core, *id);
            let is_current = |answer: &Answer| answer.is_marked && answer.connected_since == since;
            !is_marked || (since.is_some() && !answers.get(id).is_some_and(is_current))
        });
        others
    }

    /// Performs the steps that are missing before a write.
    async fn prepare(&self, core: &Core) -> Result<(), NotReady> {
        self.ask(core, &self.unconfirmed(core)).await?;
        if core.store.is_native() && self.unconfirmed(core).is_empty() {
            return Ok(());
        }
        // A second mark would give a member that has left the v2 API an empty tree of its own.
        if !core.store.is_native() && !self.is_another_marked() {
            mark(core).await.map_err(NotReady::Temporary)?;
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

    /// Asks these members whether they support the requests, and notes their answers.
    async fn ask(&self, core: &Core, members: &[Address]) -> Result<(), NotReady> {
        let Some(client) = core.member.peers() else { return Ok(()) };
        let connections: BTreeMap<_, _> =
            members.iter().map(|(id, _)| (*id, connected_since(core, *id))).collect();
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
                Readiness::Ready => log::info("the v2 API is served").emit(),
                Readiness::Unavailable(why) => {
                    log::warn("the v2 API is not served").field("error", why).emit()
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
    tokio::spawn(maintain(Arc::clone(native), Arc::clone(core)));
    tokio::spawn(expire(Arc::clone(core)));
}

/// Why it is not possible.
#[derive(Debug, PartialEq, Eq)]
enum NotReady {
    /// It may be over soon.
    Temporary(String),
    Permanent(String),
}

fn connected_since(core: &Core, id: MemberId) -> Option<Instant> {
    core.member.transport()?.active_since(id)
}

/// Keeps asking the members. One that does not respond is no reason to refuse reads.
async fn maintain(native: Arc<Native>, core: Arc<Core>) {
    let (begun, mut lacked_mark) = (core.now(), false);
    if core.store.is_native() {
        // This member has the tree, so its reads need not wait for a member that is silent.
        native.set(Readiness::Ready);
    }
    loop {
        let others = background::others(&core.member);
        let asked = native.ask(&core, &others).await;
        native.answers.lock().retain(|id, _| others.iter().any(|(other, _)| other == id));
        let is_starting = core.now() - begun < START_MAX && !core.store.is_native();
        // Once, it may be that the mark is still on its way here.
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

/// Checks that a member supports the requests.
fn check_versions(id: MemberId, versions: Option<&Versions>) -> Result<(), NotReady> {
    match versions {
        Some(versions) if versions.quorate >= KNOWS_V2 => Ok(()),
        Some(versions) if versions.quorate > 0 => {
            let why = format!("member {id} is a Quorate that does not know the v2 API: update it");
            Err(NotReady::Permanent(why))
        }
        Some(versions) => Err(NotReady::Permanent(format!(
            "member {id} is an etcd {}, which does not know the v2 API: it is served when all \
             members are Quorate",
            versions.server
        ))),
        None => Err(NotReady::Temporary(format!(
            "member {id} does not say whether it knows the v2 API: start it, or remove it"
        ))),
    }
}

/// Marks the directories of all members, so that etcd does not open them.
async fn mark(core: &Core) -> Result<(), String> {
    log::warn(
        "marking the data directories of all members for the first write to the v2 API: etcd will \
         not open them, or their snapshots, until `quorate utl native-exit` has been run",
    )
    .emit();
    let mark = DowngradeVersionTestRequest { ver: store::NATIVE_MARK.to_owned() };
    let request = InternalRaftRequest {
        downgrade_version_test: Some(mark),
        ..InternalRaftRequest::default()
    };
    core.propose(request).await.map_err(|error| error.to_string())?;
    core.member.commit_now().await.map_err(|error| error.to_string())?;
    // The commit is visible here when the apply thread has its receipt.
    for _ in 0..VIEWS_MAX {
        if core.store.is_native() {
            return Ok(());
        }
        tokio::time::sleep(VIEW_INTERVAL).await;
    }
    Err("this member's directory is not marked yet".to_owned())
}

/// Expires keys whose time to live is over, while this member leads.
async fn expire(core: Arc<Core>) {
    let ticker = Ticker::while_leader(&core.member, EXPIRE_INTERVAL);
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
        // The next leader tries again.
        drop(core.propose(entry).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert!(names(judged(Some(versions(1))), "update it"));
        assert!(matches!(judged(None), Err(NotReady::Temporary(_))));
    }
}
