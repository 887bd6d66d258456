//! The thread that applies entries, and answers their callers.

use std::sync::Arc;
use std::time::Duration;

use base::{MemberId, Moment, RequestId, Revision};
use net::Wakes;
use node::Input;
use node::requests::Rejected;
use proto::membershippb::Attributes;
use proto::raftpb::{Entry, Snapshot};
use store::{Applied, ApplyError, Response, Shared, Swept};
use worker::{ApplyWorker, ConfChanged, Fatal, Listener};

use super::Context;
use crate::Steps;
use crate::network::PeerSender;

/// Applies committed entries until the queue is closed and empty.
pub(super) fn run(
    mut worker: ApplyWorker,
    mut responder: Responder,
    context: &Context,
) -> Result<(), Fatal> {
    let Context { queues, clock, observer, .. } = context;
    loop {
        let timeout = worker.next_sweep().map(|due| due - clock.now());
        let Some(effects) = queues.apply.take(timeout) else { return Ok(()) };
        for (committed, effect) in effects {
            let (begun, begun_unix_ms) = (clock.now(), clock.unix_ms());
            (responder.begun, responder.committed) = (begun, committed);
            worker.run(effect, begun, &mut responder)?;
            // After damage, the revision may include a part of an entry that was not applied.
            if !worker.is_halted() {
                observer.batch_applied(worker.position(), begun_unix_ms);
            }
            responder.flush();
        }
        worker.sweep(&mut responder)?;
        responder.flush();
    }
}

/// The number of callers that are woken together. It is small, so that batching adds no noticeable
/// latency for the first caller.
const WAKES_MAX: usize = 32;

/// Delivers responses to their callers directly from the apply thread.
pub(super) struct Responder {
    context: Context,
    /// The callers that have a response but have not been woken yet.
    wakes: Wakes,
    peers: PeerSender,
    shared: Arc<Shared>,
    member: MemberId,
    /// The name and client URLs that this member publishes.
    attributes: Attributes,
    /// When work on the current entry or snapshot began.
    begun: Moment,
    /// When the current entry or snapshot was queued for the apply thread.
    committed: Moment,
}

impl Responder {
    pub(super) fn new(
        context: Context,
        peers: PeerSender,
        shared: Arc<Shared>,
        member: MemberId,
        attributes: Attributes,
    ) -> Self {
        let now = context.clock.now();
        Self {
            context,
            wakes: Wakes::default(),
            peers,
            shared,
            member,
            attributes,
            begun: now,
            committed: now,
        }
    }

    /// Whether the cluster knows this member's name and addresses.
    fn is_published(&self) -> bool {
        let Attributes { name, client_urls } = &self.attributes;
        let own = self.shared.member(self.member);
        own.is_some_and(|own| own.name == *name && own.client_urls == *client_urls)
    }
}

impl Listener for Responder {
    fn input(&mut self, input: Input) {
        self.context.links.inbox.push(input);
    }

    fn applied(&mut self, applied: &Applied, entry: &Entry) {
        let now = self.context.clock.now();
        self.context.observer.applied(applied, entry, now - self.begun);
        self.begun = now;
    }

    fn answer(&mut self, id: RequestId, result: Result<Response, ApplyError>) {
        let links = &self.context.links;
        // `applied` has just set `begun` to the time at which this entry was applied.
        let steps = Steps { committed: self.committed, applied: self.begun };
        let answer = result.map(|response| crate::AppliedRequest { response, steps });
        if matches!(answer, Ok(crate::AppliedRequest { response: Response::Compaction(_), .. })) {
            links.removing.lock().remove(&id);
        }
        links.proposals.respond(id.get(), answer.map_err(Rejected::from), &mut self.wakes);
        if self.wakes.len() >= WAKES_MAX {
            self.flush();
        }
    }

    fn flush(&mut self) {
        self.wakes.send();
        if self.shared.hub().has_backlog() {
            // One pending signal is enough for any backlog.
            self.context.queues.watch.offer((), 1);
        }
    }

    fn removing(&mut self, id: RequestId) {
        self.context.links.removing.lock().insert(id);
    }

    fn installing(&mut self, snapshot: &Snapshot) {
        let (index, term) = position(snapshot);
        self.context.observer.installing(index, term);
    }

    fn installed(&mut self, snapshot: &Snapshot) {
        // If the snapshot covers the entry that published this member, the node never sees that
        // entry.
        if self.is_published() {
            self.context.links.published.send_replace(true);
        }
        let (index, term) = position(snapshot);
        self.context.observer.installed(index, term, self.context.clock.now() - self.begun);
    }

    fn members_changed(&mut self) {
        self.peers.set_members(&self.shared);
    }

    fn conf_changed(&mut self, id: RequestId, result: ConfChanged) {
        let result = result.map_err(Rejected::from);
        self.context.links.conf_changes.respond(id.get(), result, &mut self.wakes);
    }

    fn slice_swept(&mut self, swept: Swept, took: Duration) {
        self.context.observer.slice_swept(swept, took);
    }

    fn compaction_continues(&mut self, at: Revision, rows_left: usize, took: Duration) {
        self.context.observer.compaction_continues(at.get(), rows_left, took);
    }

    fn compaction_finished(&mut self, at: Revision, took: Duration) {
        self.context.observer.compaction_finished(at.get(), took);
    }
}

/// The index and the term of a snapshot.
fn position(snapshot: &Snapshot) -> (u64, u64) {
    let metadata = snapshot.metadata.as_ref();
    metadata.map_or((0, 0), |metadata| (metadata.index(), metadata.term()))
}
