//! Prepares a cluster for requests that etcd does not know, and tracks whether they may go into the
//! log.
//!
//! ```text
//!  ask the members ─► all support them? ─► a mark in the log ─► in every data directory ─► ready
//!                       └─ no: the reason
//! ```
//!
//! *Invariants.* 1. The first such request is proposed after each member has the mark on its disk:
//! an etcd that is started there refuses the directory with a clear error, instead of a panic on
//! the log.
//! 2. An etcd among the members makes the requests unavailable, and is named.
//!
//! *Absent.* The way back: `quorate utl native-exit`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::MemberId;
use discovery::peers;
use node::requests::{Code, Rejected};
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

/// How long requests wait for members that start together.
const START_MAX: Duration = Duration::from_secs(5);
/// How often, and at what interval, to check for the view after a commit.
const VIEWS_MAX: usize = 100;
const VIEW_INTERVAL: Duration = Duration::from_millis(10);

/// How often the leader checks for expired keys.
const EXPIRE_INTERVAL: Duration = Duration::from_millis(500);

/// Whether the requests are possible; the text has the reason why not.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Readiness {
    /// Not known yet.
    Pending,
    Ready,
    Unavailable(String),
}

/// Whether such requests are accepted now.
pub(crate) struct Native(watch::Sender<Readiness>);

impl Default for Native {
    fn default() -> Self {
        Self(watch::Sender::new(Readiness::Pending))
    }
}

impl Native {
    /// Waits until it is known, and refuses where it is not possible.
    pub(crate) async fn ready(&self) -> Result<(), Rejected> {
        let mut readiness = self.0.subscribe();
        let known = readiness.wait_for(|readiness| *readiness != Readiness::Pending).await;
        match known.as_deref() {
            Ok(Readiness::Ready) => Ok(()),
            Ok(Readiness::Unavailable(why)) => Err(Rejected::Other(Code::Unavailable, why.clone())),
            _ => Err(Rejected::Stopped),
        }
    }

    fn set(&self, readiness: Readiness) {
        self.0.send_if_modified(|old| {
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

async fn maintain(native: Arc<Native>, core: Arc<Core>) {
    let (mut known, begun) = (BTreeSet::new(), core.now());
    loop {
        let (readiness, interval) = match prepare(&core, &mut known).await {
            Ok(()) => (Readiness::Ready, CHECK_INTERVAL),
            Err(NotReady::Temporary(_)) if core.now() - begun < START_MAX => {
                (Readiness::Pending, START_INTERVAL)
            }
            Err(NotReady::Temporary(why) | NotReady::Permanent(why)) => {
                (Readiness::Unavailable(why), RETRY_INTERVAL)
            }
        };
        native.set(readiness);
        tokio::time::sleep(interval).await;
    }
}

/// Performs the missing steps. `known` are the members that need not be asked again.
async fn prepare(core: &Core, known: &mut BTreeSet<MemberId>) -> Result<(), NotReady> {
    let is_marked = core.store.is_native();
    let others: Vec<_> = background::others(&core.member)
        .into_iter()
        .filter(|(id, _)| !known.contains(id))
        .collect();
    let reported = match core.member.peers() {
        Some(client) if !others.is_empty() => {
            peers::versions(&client, &others, core.member.request_timeout()).await
        }
        _ => Vec::new(),
    };
    for (id, versions) in &reported {
        check_versions(*id, versions.as_ref(), is_marked)?;
    }
    if !is_marked {
        mark(core).await.map_err(NotReady::Temporary)?;
    }
    for (id, versions) in &reported {
        // A member of a marked cluster that does not respond has the mark, or gets it with its next
        // entries.
        if versions.as_ref().is_some_and(|versions| versions.quorate < MARKED) {
            return Err(NotReady::Temporary(format!(
                "member {id} has not marked its directory yet"
            )));
        }
    }
    known.extend(reported.iter().map(|(id, _)| *id));
    Ok(())
}

/// Checks that a member supports the requests.
fn check_versions(
    id: MemberId,
    versions: Option<&Versions>,
    is_marked: bool,
) -> Result<(), NotReady> {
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
        // No etcd can be a member of a cluster whose log has such requests.
        None if is_marked => Ok(()),
        None => Err(NotReady::Temporary(format!(
            "member {id} does not say whether it knows the v2 API"
        ))),
    }
}

/// Marks the directories of all members, so that etcd does not open them.
async fn mark(core: &Core) -> Result<(), String> {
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
        let judged = |versions: Option<Versions>, is_marked| {
            check_versions(MemberId(10), versions.as_ref(), is_marked)
        };
        let names = |judged, what: &str| match judged {
            Err(NotReady::Permanent(why)) => why.contains(what),
            _ => false,
        };
        assert_eq!(judged(Some(versions(KNOWS_V2)), false), Ok(()));
        assert!(names(judged(Some(versions(0)), true), "member a is an etcd 3."));
        assert!(names(judged(Some(versions(1)), false), "update it"));
        assert!(matches!(judged(None, false), Err(NotReady::Temporary(_))));
        assert_eq!(judged(None, true), Ok(()));
    }
}
