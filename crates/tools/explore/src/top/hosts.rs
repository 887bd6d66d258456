//! The etcd members on which the writes can be watched.
//!
//! A Quorate member is never used, because it would report the watch as a client's traffic.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use crate::Cluster;

/// How long the watch waits for a member before it uses the caller's endpoints.
const MEMBER_WAIT: Duration = Duration::from_millis(500);

/// A connection that has answered as etcd.
pub(super) struct Host {
    pub(super) cluster: Arc<dyn Cluster>,
    /// False for the caller's endpoints, some of which may lead to Quorate members.
    pub(super) is_member: bool,
}

/// The hosts, in the order in which they are tried.
#[derive(Default)]
pub(super) struct Hosts {
    queue: Mutex<VecDeque<Weak<Host>>>,
    added: Notify,
}

impl Hosts {
    /// Offers `host` for as long as the caller holds it.
    pub(super) fn add(&self, host: &Arc<Host>) {
        match host.is_member {
            true => self.queue().push_front(Arc::downgrade(host)),
            false => self.queue().push_back(Arc::downgrade(host)),
        }
        self.added.notify_one();
    }

    /// Waits until there is a host, and returns the next one to try.
    pub(super) async fn next(&self) -> Arc<dyn Cluster> {
        loop {
            if self.first().is_some_and(|host| !host.is_member) {
                let _ = timeout(MEMBER_WAIT, self.has_member()).await;
            }
            if let Some(host) = self.first() {
                let mut queue = self.queue();
                let tried = queue.pop_front();
                queue.extend(tried);
                return Arc::clone(&host.cluster);
            }
            self.added.notified().await;
        }
    }

    pub(super) fn count(&self) -> usize {
        self.queue().len()
    }

    async fn has_member(&self) {
        while !self.first().is_some_and(|host| host.is_member) {
            self.added.notified().await;
        }
    }

    fn first(&self) -> Option<Arc<Host>> {
        self.queue().iter().find_map(Weak::upgrade)
    }

    fn queue(&self) -> MutexGuard<'_, VecDeque<Weak<Host>>> {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        queue.retain(|host| host.strong_count() > 0);
        queue
    }
}
