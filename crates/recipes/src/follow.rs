//! Reads the current values of keys, and then follows their changes.

use proto::etcdserverpb as pb;
pub use proto::mvccpb::{Event, KeyValue};
use rpc::Watch;
use rpc::events::is_deletion;

use crate::client::Client;
use crate::error::Result;
use crate::txn::{one, under};

/// Follows one key, or all keys with a prefix.
///
/// The first update is the current state. Changes follow, each once and in order, even across
/// reconnects. If compaction has removed unseen changes, the full state is returned again.
pub struct Follower {
    client: Client,
    range: pb::RangeRequest,
    changes: Option<Watch>,
}

/// An update from a [`Follower`].
#[derive(Debug, Clone, PartialEq)]
pub enum News {
    /// The complete current state. A key that is not listed does not exist.
    State(Vec<KeyValue>),
    /// The changes since the previous update, in order.
    Changes(Vec<Event>),
}

/// Returns the key and value that an event wrote, or `None` for a deletion.
pub fn value_of(event: &Event) -> Option<&KeyValue> {
    if is_deletion(event) { None } else { event.kv.as_ref() }
}

impl Follower {
    /// Follows one key.
    pub fn key(client: &Client, key: impl AsRef<[u8]>) -> Follower {
        Follower { client: client.clone(), range: one(key), changes: None }
    }

    /// Follows all keys with this prefix.
    pub fn prefix(client: &Client, prefix: impl AsRef<[u8]>) -> Follower {
        Follower { client: client.clone(), range: under(prefix.as_ref()), changes: None }
    }

    /// Waits for the next update.
    ///
    /// This is cancel-safe, and can be called again after an error without missing a change.
    pub async fn next(&mut self) -> Result<News> {
        loop {
            let Some(changes) = &mut self.changes else {
                let response = self.client.range(&self.range).await?;
                let now = response.header.map_or(0, |header| header.revision);
                self.changes = Some(self.client.watch(self.range.clone(), now + 1));
                return Ok(News::State(response.kvs));
            };
            match changes.next().await? {
                Some(response) => return Ok(News::Changes(response.events)),
                None => self.changes = None,
            }
        }
    }
}
