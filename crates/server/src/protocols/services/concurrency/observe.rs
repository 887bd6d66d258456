//! Observes an election: reports every new leader and every value that the leader proclaims.
//!
//! ```text
//!        ┌──────────── its key is deleted ◄────────────┐
//!        ▼                                             │
//!  look for the oldest key ── there is one ──► follow that key ─► each put
//!        │ none                                        ▲
//!        └──► wait for a put under the name ───────────┘
//! ```

use std::sync::Arc;

use base::Revision;
use bytes::Bytes;
use grpc::Status;
use node::requests::queue::Queue;
use proto::etcdserverpb::WatchCreateRequest;
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use proto::v3electionpb::{LeaderRequest, LeaderResponse};

use super::queue;
use super::refused;
use crate::requests::api::Api;
use crate::requests::pipeline::Permit;
use crate::state::feed::Feed;

/// The error for an observer that may have missed an event.
const CLOSED: &str = "election: observe closed early";

async fn next(feed: &mut Feed) -> Result<(Event, Revision), Status> {
    feed.next().await?.ok_or_else(|| refused(CLOSED))
}

/// Starts a watch on a key range from revision `from`.
fn feed(api: &Arc<Api>, key: Bytes, range_end: Bytes, from: Revision) -> Feed {
    let start_revision = from.get();
    Feed::new(
        &api.core,
        WatchCreateRequest { key, range_end, start_revision, ..Default::default() },
    )
}

enum State {
    Looking,
    /// There is no leader, so the feed watches the whole election for a new key.
    Waiting(Feed),
    /// There is a leader, and the feed watches the leader's key.
    Following(Feed),
}

/// The state of one `Observe` call.
pub(crate) struct Observer {
    permit: Permit,
    request: LeaderRequest,
    queue: Queue,
    state: State,
}

impl Observer {
    pub(crate) fn new(permit: Permit, request: LeaderRequest) -> Self {
        Self { permit, queue: Queue::of(&request.name), request, state: State::Looking }
    }

    /// Waits for the next leader or value. Fails if the client loses permission to read the
    /// election.
    pub(crate) async fn next(&mut self) -> Result<LeaderResponse, Status> {
        let (permit, request) = (self.permit.clone(), self.request.clone());
        permit.stream(&request, |api| self.find_next(api)).await
    }

    async fn find_next(&mut self, api: &Arc<Api>) -> Result<LeaderResponse, Status> {
        loop {
            match &mut self.state {
                State::Looking => {
                    api.read_index().await.map_err(|_| refused(CLOSED))?;
                    let (view, first) = queue::first(api, &self.queue).await?;
                    let next = view.revision().next();
                    if let Some(leader) = first {
                        let revision = view.revision();
                        return Ok(self.follow(api, leader, revision, next));
                    }
                    let Queue { prefix, end } = self.queue.clone();
                    self.state = State::Waiting(feed(api, prefix, end, next));
                }
                State::Waiting(feed) => {
                    let (event, _) = next(feed).await?;
                    if event.r#type == EventType::Put as i32
                        && let Some(leader) = event.kv
                    {
                        let revision = Revision(leader.mod_revision);
                        return Ok(self.follow(api, leader, revision, revision.next()));
                    }
                }
                State::Following(feed) => {
                    let (event, revision) = next(feed).await?;
                    if event.r#type == EventType::Put as i32 {
                        let header = Some(api.member.header(revision));
                        return Ok(LeaderResponse { header, kv: event.kv });
                    }
                    self.state = State::Looking;
                }
            }
        }
    }

    fn follow(
        &mut self,
        api: &Arc<Api>,
        leader: KeyValue,
        revision: Revision,
        from: Revision,
    ) -> LeaderResponse {
        let key = leader.key.clone();
        self.state = State::Following(feed(api, key, Bytes::new(), from));
        LeaderResponse { header: Some(api.member.header(revision)), kv: Some(leader) }
    }
}
