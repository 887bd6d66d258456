//! A watch stream of etcd's API.

use proto::Rejected;
use proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use rpc::events::{Events, Progress};
use tonic::Status;

use crate::Cluster;

/// A watch that is not resumed, because its readers start again on another member.
pub(crate) struct Watch {
    events: Events,
    pub(crate) progress: Progress,
}

impl Watch {
    /// Opens a stream with `watchers`. With `needs_leader`, a member without a leader ends it.
    pub(crate) async fn open(
        cluster: &dyn Cluster,
        watchers: Vec<WatchCreateRequest>,
        needs_leader: bool,
    ) -> Result<Watch, Status> {
        // Fragments bound the size of a response, which could otherwise have 1,000 values.
        let watchers = watchers.into_iter().map(|it| WatchCreateRequest { fragment: true, ..it });
        let (client, progress) = (cluster.client().await?, Progress::default());
        let client = if needs_leader { client.needing_leader() } else { client };
        let events = Events::open(client, watchers.collect(), progress.clone()).await?;
        Ok(Watch { events, progress })
    }

    /// Returns the next response. The end of a watcher is an error.
    pub(crate) async fn next(&mut self) -> Result<WatchResponse, Status> {
        match self.events.next().await? {
            it if it.compact_revision != 0 => Err(Status::out_of_range(Rejected::Compacted.text())),
            it if it.canceled => {
                Err(Status::aborted(format!("the member canceled the watch: {}", it.cancel_reason)))
            }
            response => Ok(response),
        }
    }
}
