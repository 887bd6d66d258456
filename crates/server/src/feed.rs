//! A watch that the member itself uses.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;

use base::Revision;
use grpc::Status;
use node::requests::watch::{Limits, WatchStream};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use proto::mvccpb::Event;
use telemetry::metrics::Metrics;

use crate::core::Core;
use crate::damage::DamageReporter;

/// A watch of some keys from a revision on, event by event.
pub(crate) struct Feed {
    session: WatchStream,
    metrics: Arc<Metrics>,
    damage: DamageReporter,
    /// Each with the revision of its response.
    events: VecDeque<(Event, Revision)>,
}

impl Feed {
    pub(crate) fn new(core: &Arc<Core>, create: WatchCreateRequest) -> Self {
        let limits: Limits = core.options.watch;
        let mut session = WatchStream::new(Arc::clone(&core.store), limits, &mut core.rng());
        let request_union = Some(RequestUnion::CreateRequest(create));
        session.handle(WatchRequest { request_union });
        let metrics = Arc::clone(&core.metrics);
        metrics.watchers.increment();
        Self { session, metrics, damage: core.damage.clone(), events: VecDeque::new() }
    }

    /// The next event, with the revision of its response; `None` when the watch is over.
    pub(crate) async fn next(&mut self) -> Result<Option<(Event, Revision)>, Status> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(Some(event));
            }
            let session = &mut self.session;
            let responses = poll_fn(|context| session.poll_responses(context.waker()));
            for response in responses.await.map_err(|error| self.damage.status(error))? {
                if response.canceled {
                    return Ok(None);
                }
                for event in &response.events {
                    self.events.push_back((
                        grpc::wire::decode(
                            &event.load().map_err(|error| self.damage.status(error))?,
                        )?,
                        response.revision,
                    ));
                }
            }
            // Catching up must not block the executor.
            tokio::task::yield_now().await;
        }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.metrics.watchers_ended.increment();
    }
}
