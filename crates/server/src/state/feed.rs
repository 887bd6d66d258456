//! An internal watch, used by election observers and by the limits on prefixes.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use base::Revision;
use grpc::Status;
use node::requests::watch::{Access, Limits, WatchStream};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use proto::mvccpb::Event;
use telemetry::metrics::Metrics;
use tokio::task::yield_now;

use crate::state::core::Core;
use crate::state::damage::DamageReporter;

/// The size of the events that are decoded at a time. One revision can have gigabytes of them.
const STEP_BYTES: usize = 256 << 10;

/// Watches a key range from a start revision, and yields one event at a time.
pub(crate) struct Feed {
    session: WatchStream,
    metrics: Arc<Metrics>,
    damage: DamageReporter,
    /// The decoded events, each with the revision of the response that carried it.
    events: VecDeque<(Event, Revision)>,
    /// The revision of the last decoded event.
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
        let (damage, events) = (core.damage.clone(), VecDeque::new());
        Self { session, metrics, damage, events, revision: Revision(0), is_over: false }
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
        let mut is_idle = false;
        while self.events.is_empty() && !self.is_over && self.revision <= revision && !is_idle {
            yield_now().await;
            is_idle = poll_fn(|context| {
                let is_published = self.session.is_published(revision);
                match self.poll(context.waker()) {
                    Poll::Pending if self.session.is_published(revision) => {
                        Poll::Ready(Ok(is_published))
                    }
                    polled => polled.map_ok(|()| false),
                }
            })
            .await?;
        }
        Ok(self.events.pop_front().map(|(event, _)| event))
    }

    /// Whether the watch was cancelled by a compaction.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over
    }

    /// Waits for responses and queues their events. This method is cancel safe.
    pub(crate) async fn receive(&mut self) -> Result<(), Status> {
        // Yield, so that a long history or a large revision does not block the executor.
        yield_now().await;
        poll_fn(|context| self.poll(context.waker())).await
    }

    /// Reads one slice of history if that is needed, and decodes one step of events.
    fn poll(&mut self, waker: &Waker) -> Poll<Result<(), Status>> {
        self.session.read_history(1).map_err(|error| self.damage.status(error))?;
        let mut bytes = 0;
        while bytes < STEP_BYTES && !self.is_over {
            let response = match self.session.next_response(waker, |_| Access::Granted) {
                Poll::Ready(Some(response)) => response,
                Poll::Pending if bytes == 0 && !self.session.is_behind() => return Poll::Pending,
                _ => break,
            };
            bytes += response.events.encoded_len();
            self.is_over = response.canceled;
            for event in response.events.iter() {
                let event = event.load().map_err(|error| self.damage.status(error))?;
                let event: Event = grpc::wire::decode(&event)?;
                self.revision = Revision(event.kv.as_ref().map_or(0, |kv| kv.mod_revision));
                self.events.push_back((event, response.revision));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.metrics.watchers_ended.increment();
    }
}
