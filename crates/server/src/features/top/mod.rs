//! Counts the traffic of this member's clients for the viewers of `Top`.
//!
//! ```text
//!  write, read, watch event ─► Access ─► Top::record ─► each Viewer's counts ─► services::top
//! ```
//!
//! *Invariants.*
//! 1. Without a viewer, the request path only calls [`Top::is_active`].
//! 2. A viewer's counts contain only traffic that its [`Scope`] allows.
//! 3. A lock of this module is held only to update or replace counts, never while a report is
//!    sorted or sent. So a slow viewer delays no request.
//!
//! *Absent.* The names of groups and the bounds of a request are in `keyspace::Grouping`.

pub(crate) mod access;
mod table;
mod viewer;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use grpc::Status;
use keyspace::Grouping;
use net::RemoteAddress;
use node::requests::Code;
use parking_lot::RwLock;

use crate::access::auth::Caller;
use access::{Access, Finished};
pub(crate) use viewer::Scope;
use viewer::Viewer;

/// The most viewers. Each one adds a little work to every request.
const VIEWERS_MAX: usize = 32;

/// A viewer without the root role is refused at this number, so that root always finds room.
const RESTRICTED_VIEWERS_MAX: usize = 16;

/// The most accesses that are counted without releasing the locks.
const BATCH_MAX: usize = 256;

/// The sender of a request.
#[derive(Clone, Copy)]
pub(crate) struct Client<'a> {
    /// `None` while authentication is disabled.
    pub(crate) user: Option<&'a str>,
    pub(crate) caller: &'a Caller,
}

impl<'a> Client<'a> {
    /// The user, or else the name in the client's certificate, or else the client's host.
    fn name(&self) -> Cow<'a, str> {
        let certificate = self.caller.certificate().map(|name| &**name);
        match (self.user.or(certificate).filter(|name| !name.is_empty()), self.caller.address()) {
            (Some(name), _) => name.into(),
            (None, RemoteAddress::Tcp(address)) => address.ip().to_canonical().to_string().into(),
            (None, RemoteAddress::Unix) => "(unix socket)".into(),
        }
    }
}

/// The viewers of one member.
#[derive(Default)]
pub(crate) struct Top {
    is_active: AtomicBool,
    viewers: RwLock<Vec<Arc<Viewer>>>,
}

impl Top {
    /// Whether there is a viewer. Callers check this before they prepare anything to record.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Counts what a client has written, read or received from a watch.
    pub(crate) fn record(&self, client: Client<'_>, accesses: &[Access<'_>]) {
        for batch in accesses.chunks(BATCH_MAX) {
            let name = client.name();
            for viewer in &*self.viewers.read() {
                viewer.count(client, &name, batch);
            }
        }
    }

    /// Offers a unary request to the lists of the slowest requests.
    pub(crate) fn record_duration(&self, client: Client<'_>, request: &Finished<'_>) {
        // Decode the request only if a list has room for it, and without holding a lock.
        if !self.viewers.read().iter().any(|viewer| viewer.is_slow(request.took)) {
            return;
        }
        let ranges = request.ranges();
        for viewer in &*self.viewers.read() {
            viewer.add_slow(client, request, &ranges);
        }
    }

    /// Starts to count for a new viewer, until the result is dropped.
    pub(crate) fn subscribe(
        &self,
        grouping: Grouping,
        scope: Scope,
    ) -> Result<Subscription<'_>, Status> {
        let mut viewers = self.viewers.write();
        let max = if scope.is_root() { VIEWERS_MAX } else { RESTRICTED_VIEWERS_MAX };
        if viewers.len() >= max {
            let text = "too many viewers of this member's traffic: close another top and try again";
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        let viewer = Arc::new(Viewer::new(grouping, scope));
        viewers.push(Arc::clone(&viewer));
        self.is_active.store(true, Ordering::Relaxed);
        Ok(Subscription { top: self, viewer })
    }
}

/// Keeps a viewer registered.
pub(crate) struct Subscription<'a> {
    top: &'a Top,
    pub(crate) viewer: Arc<Viewer>,
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        let mut viewers = self.top.viewers.write();
        viewers.retain(|viewer| !Arc::ptr_eq(viewer, &self.viewer));
        self.top.is_active.store(!viewers.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use proto::quorate::v1::TopRequest;

    use super::*;

    #[test]
    fn counting_ends_with_the_last_viewer() {
        let top = Top::default();
        let subscribe = || top.subscribe(Grouping::of(&TopRequest::default()), Scope::Root);
        assert!(!top.is_active());
        let mut all: Vec<_> = (0..VIEWERS_MAX).map(|_| subscribe().unwrap()).collect();
        assert_eq!(subscribe().err().unwrap().code, Code::ResourceExhausted);
        let ann = || Scope::User("ann".into(), store::auth::Readable::ALL);
        let admits_user = || top.subscribe(Grouping::of(&TopRequest::default()), ann()).is_ok();
        all.truncate(RESTRICTED_VIEWERS_MAX);
        assert!(!admits_user() && subscribe().is_ok());
        all.truncate(1);
        assert!(top.is_active() && admits_user());
        all.clear();
        assert!(!top.is_active());
    }
}
