//! An internal watch, used by election observers and by the limits on prefixes.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker, ready};

use base::Revision;
use grpc::Status;
use node::requests::watch::{Limits, Response, WatchStream};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use proto::mvccpb::Event;
use store::Shared;
use telemetry::metrics::Metrics;

use crate::core::Core;
use crate::damage::DamageReporter;

/// The size of the events that are decoded at a time. One revision can have gigabytes of them.
const STEP_BYTES: usize = 256 << 10;

/// Watches a key range from a start revision, and yields one event at a time.
pub(crate) struct Feed {
    session: WatchStream,
    store: Arc<Shared>,
    metrics: Arc<Metrics>,
    damage: DamageReporter,
    /// The received responses whose events are not decoded yet.
    responses: VecDeque<Response>,
    /// The decoded events, each with the revision of the response that carried it.
    events: VecDeque<(Event, Revision)>,
    /// The revision of the last response that had events.
    revision: Revision,
    is_over: bool,
}

impl Feed {
    pub(crate) fn new(core: &Arc<Core>, create: WatchCreateRequest) -> Self {
        let limits = Limits { fragment_bytes: STEP_BYTES, ..core.options.watch };
        let create = WatchCreateRequest { fragment: true, ..create };
        let mut session = WatchStream::new(Arc::clone(&core.store), limits, &mut core.rng());
        let request_union = Some(RequestUnion::CreateRequest(create));
        session.handle(WatchRequest { request_union });
        let metrics = Arc::clone(&core.metrics);
        metrics.watchers.increment();
        Self {
            session,
            store: Arc::clone(&core.store),
            metrics,
            damage: core.damage.clone(),
            responses: VecDeque::new(),
            events: VecDeque::new(),
            revision: Revision(0),
            is_over: false,
        }
    }

    /// Waits for the next event and the revision of its response. Returns `None` if the watch was
    /// cancelled.
    pub(crate) async fn next(&mut self) -> Result<Option<(Event, Revision)>, Status> {
        while self.events.is_empty() && !self.is_over {
            self.receive().await?;
        }
        Ok(self.events.pop_front())
    }

    /// Returns the next event that has already happened. Returns `None` once all events up to
    /// `revision` were returned, or if the watch was cancelled.
    pub(crate) async fn next_until(&mut self, revision: Revision) -> Result<Option<Event>, Status> {
        while self.events.is_empty()
            && !self.is_over
            && (self.revision < revision || self.session.is_behind() || !self.responses.is_empty())
        {
            // The poll does not see revisions that are applied, but still in the hub's backlog.
            self.store.hub().publish_backlog();
            match poll_fn(|context| Poll::Ready(self.poll(context.waker()))).await {
                Poll::Ready(polled) => polled?,
                Poll::Pending => break,
            }
            self.decode().await?;
        }
        Ok(self.events.pop_front().map(|(event, _)| event))
    }

    /// Whether the watch was cancelled by a compaction.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over
    }

    /// Waits for responses and queues their events. This method is cancel safe.
    pub(crate) async fn receive(&mut self) -> Result<(), Status> {
        poll_fn(|context| self.poll(context.waker())).await?;
        self.decode().await
    }

    /// Takes new responses from the session, once all earlier ones are decoded.
    fn poll(&mut self, waker: &Waker) -> Poll<Result<(), Status>> {
        if self.responses.is_empty() {
            let responses = ready!(self.session.poll_responses(waker));
            self.responses = responses.map_err(|error| self.damage.status(error))?.into();
        }
        Poll::Ready(Ok(()))
    }

    async fn decode(&mut self) -> Result<(), Status> {
        let mut bytes = 0;
        while bytes < STEP_BYTES
            && let Some(response) = self.responses.pop_front()
        {
            bytes += response.events.encoded_len();
            self.is_over |= response.canceled;
            for event in response.events.iter() {
                let event = event.load().map_err(|error| self.damage.status(error))?;
                self.events.push_back((grpc::wire::decode(&event)?, response.revision));
                self.revision = response.revision;
            }
        }
        // Yield, so that a long history or a large revision does not block the executor.
        tokio::task::yield_now().await;
        Ok(())
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.metrics.watchers_ended.increment();
    }
}
