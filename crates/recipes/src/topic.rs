//! Publish and subscribe: delivers each message to all subscribers.
//!
//! A topic is one key, and publishing a message writes that key. etcd sends every value to watchers
//! in order, and keeps old values until they are compacted.

use std::collections::VecDeque;

use bytes::Bytes;
use rpc::Watch;

use crate::client::Client;
use crate::error::Result;
use crate::follow::value_of;
use crate::session::Session;
use crate::txn::{Txn, one};

/// A topic that this session publishes to.
#[derive(Clone)]
pub struct Topic {
    session: Session,
    key: String,
}

/// A subscription to a topic.
pub struct Subscriber {
    client: Client,
    key: String,
    changes: Watch,
    /// Messages that arrived in one batch and have not been returned yet.
    received: VecDeque<Received>,
}

/// A message, or a notice that messages were missed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Received {
    /// A message and its sequence number. Later messages have greater numbers.
    Message(Bytes, i64),
    /// Messages were compacted during a long disconnection. The newest message follows.
    Missed,
}

impl Topic {
    /// Creates a handle for the topic with this name.
    pub fn new(session: &Session, name: &str) -> Topic {
        Topic { session: session.clone(), key: name.to_owned() }
    }

    /// Sends a message to all subscribers exactly once, and returns its sequence number.
    pub async fn publish(&self, message: impl AsRef<[u8]>) -> Result<i64> {
        Ok(self.session.write(Txn::new().put(&self.key, message)).await?.revision)
    }

    /// Subscribes to all messages that are published after this call returns.
    pub async fn subscribe(client: &Client, name: &str) -> Result<Subscriber> {
        let (_, now) = client.first(one(name)).await?;
        Ok(Topic::subscribe_after(client, name, now))
    }

    /// Subscribes to the messages after sequence number `number`, to resume after a restart.
    pub fn subscribe_after(client: &Client, name: &str, number: i64) -> Subscriber {
        Subscriber {
            client: client.clone(),
            key: name.to_owned(),
            changes: client.watch(one(name), number + 1),
            received: VecDeque::new(),
        }
    }
}

impl Subscriber {
    /// Waits for the next message. This is cancel-safe, and can be called again after an error.
    pub async fn next(&mut self) -> Result<Received> {
        loop {
            if let Some(received) = self.received.pop_front() {
                return Ok(received);
            }
            match self.changes.next().await? {
                Some(response) => {
                    let messages = response.events.iter().filter_map(value_of);
                    self.received.extend(
                        messages.map(|kv| Received::Message(kv.value.clone(), kv.mod_revision)),
                    );
                }
                None => {
                    let (last, now) = self.client.first(one(&self.key)).await?;
                    self.changes = self.client.watch(one(&self.key), now + 1);
                    self.received.push_back(Received::Missed);
                    self.received
                        .extend(last.map(|kv| Received::Message(kv.value, kv.mod_revision)));
                }
            }
        }
    }
}
