//! Tracks the revision from which a client would resume each watcher, to decide which watchers get
//! a progress notification when the member stops.
//!
//! *Invariants.* A tracked revision is never lower than the client's. So a watcher that did not ask
//! for notifications gets one only if it would otherwise be cancelled as compacted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::{Revision, WatchId};
use node::requests::watch::Response;
use proto::etcdserverpb::WatchCreateRequest;

/// What the client knows about one watcher.
#[derive(Clone, Copy)]
pub(super) struct ResumePoint {
    /// The revision from which the client would resume. 0 until the watcher is confirmed, if it
    /// starts at the current revision.
    revision: Revision,
    wants_progress: bool,
}

impl ResumePoint {
    pub(super) fn of(request: &WatchCreateRequest) -> Self {
        Self { revision: Revision(request.start_revision), wants_progress: request.progress_notify }
    }
}

/// The resume points of the watchers of one stream.
#[derive(Default)]
pub(super) struct ResumePoints {
    /// The watchers whose confirmation has not been sent, oldest first. The stream's limit on
    /// waiting responses bounds this queue.
    unconfirmed: VecDeque<ResumePoint>,
    confirmed: BTreeMap<WatchId, ResumePoint>,
    /// The revision after the last progress notification that addressed all watchers.
    shared: Revision,
}

impl ResumePoints {
    /// Records a watcher that the session has just created.
    pub(super) fn created(&mut self, point: ResumePoint) {
        self.unconfirmed.push_back(point);
    }

    /// Records a response that is sent to the client.
    pub(super) fn sent(&mut self, response: &Response) {
        if response.canceled {
            if !response.created {
                self.confirmed.remove(&response.watch);
            }
        } else if response.created {
            let Some(mut point) = self.unconfirmed.pop_front() else { return };
            if point.revision == Revision(0) {
                point.revision = response.revision;
            }
            self.confirmed.insert(response.watch, point);
        } else if let Some(point) = self.confirmed.get_mut(&response.watch) {
            point.revision = response.revision.next();
        } else {
            self.shared = response.revision.next();
        }
    }

    /// The watchers to notify at a stop. Many programs assume that every response has an event, so
    /// an unrequested notification only replaces a cancellation, which has no event either. etcd's
    /// Go client is known to resume after such a notification.
    pub(super) fn to_notify(&self, compacted: Revision, is_go_client: bool) -> BTreeSet<WatchId> {
        let is_compacted = |point: &ResumePoint| point.revision.max(self.shared) < compacted;
        let points = self.confirmed.iter();
        points
            .filter(|(_, point)| point.wants_progress || is_go_client && is_compacted(point))
            .map(|(id, _)| *id)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(watch: i64, revision: i64) -> Response {
        Response { watch: WatchId(watch), revision: Revision(revision), ..Response::default() }
    }

    #[test]
    fn only_a_compacted_watcher_of_the_go_client_is_notified_without_asking() {
        let mut points = ResumePoints::default();
        for (id, (start, wants_progress)) in
            (0..).zip([(0, false), (3, false), (50, false), (0, true)])
        {
            points.created(ResumePoint { revision: Revision(start), wants_progress });
            points.sent(&Response { created: true, canceled: true, ..response(-1, 5) });
            points.sent(&Response { created: true, ..response(id, 5) });
        }
        let notified = |points: &ResumePoints, compacted, is_go_client| -> Vec<i64> {
            points.to_notify(Revision(compacted), is_go_client).iter().map(|id| id.0).collect()
        };
        assert_eq!(notified(&points, 5, true), [1, 3]);
        assert_eq!(notified(&points, 6, true), [0, 1, 3]);
        assert_eq!(notified(&points, 6, false), [3]);

        points.sent(&response(1, 9));
        assert_eq!(notified(&points, 10, true), [0, 3]);
        points.sent(&response(-1, 9));
        points.sent(&Response { canceled: true, ..response(3, 9) });
        assert!(notified(&points, 10, true).is_empty());
    }
}
