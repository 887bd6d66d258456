//! Elects one leader among several candidates, and lets other processes observe the leader.
//!
//! *Contract.* `client/v3/concurrency/election.go` of etcd v3.7: the keys are the same, and the
//! value of a candidate's key is what it proclaims.

use bytes::Bytes;
use rpc::Watch;
use rpc::events::is_deletion;
use rpc::queue::oldest;

use crate::client::Client;
use crate::entry::{Entry, Token};
use crate::error::Result;
use crate::lock::write_held;
use crate::session::Session;
use crate::txn::{Committed, Txn, one, under};

/// An election in which a session can be a candidate.
#[derive(Clone)]
pub struct Election {
    session: Session,
    prefix: String,
}

/// Proof of leadership. The leader resigns when this is dropped or its session ends.
#[must_use = "the leader resigns when this is dropped"]
pub struct Leadership(Entry);

/// The leader of an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The value that the leader proclaimed most recently.
    pub value: Bytes,
    /// The leader's fencing token. Each later leader has a greater token number.
    pub token: Token,
}

impl Election {
    /// Creates a handle for the election with this name.
    pub fn new(session: &Session, name: &str) -> Election {
        Election { session: session.clone(), prefix: format!("{name}/") }
    }

    /// Becomes a candidate, and waits until this session is the leader.
    pub async fn campaign(&self, value: impl AsRef<[u8]>) -> Result<Leadership> {
        let prefix = self.prefix.as_bytes();
        let entry = Entry::of_session(&self.session, prefix, value.as_ref()).await?;
        entry.wait_for_turn(prefix).await?;
        Ok(Leadership(entry))
    }

    /// Returns the current leader, if there is one.
    pub async fn leader(&self) -> Result<Option<Leader>> {
        let (first, _) = self.session.client().first(oldest(self.prefix.as_bytes())).await?;
        Ok(first.map(leader))
    }

    /// Observes the leader of the election with this name. This needs no session.
    pub fn observe(client: &Client, name: &str) -> Observer {
        let prefix = format!("{name}/").into_bytes();
        Observer { client: client.clone(), prefix, last_leader: None, changes: None }
    }
}

impl Leadership {
    /// Replaces the value that the leader proclaims.
    pub async fn proclaim(&self, value: impl AsRef<[u8]>) -> Result<()> {
        self.0.set(value.as_ref()).await
    }

    /// A fencing token that proves this leadership to other systems.
    pub fn token(&self) -> Token {
        self.0.token()
    }

    /// Executes a transaction only if this session is still the leader. See
    /// [`Locked::write`](crate::Locked::write).
    pub async fn write(&self, txn: Txn) -> Result<Committed> {
        write_held(&self.0, txn).await
    }

    /// Resigns, and waits until the cluster has confirmed the resignation.
    pub async fn resign(self) -> Result<()> {
        self.0.leave().await
    }
}

fn leader(kv: proto::mvccpb::KeyValue) -> Leader {
    Leader { value: kv.value, token: Token { key: kv.key, number: kv.create_revision } }
}

/// Reports each change of the leader of an election.
pub struct Observer {
    client: Client,
    prefix: Vec<u8>,
    /// The most recently returned leader, remembered to avoid reporting it twice.
    last_leader: Option<Leader>,
    changes: Option<Watch>,
}

impl Observer {
    /// Waits for the next leader, or the next value that it proclaims.
    ///
    /// The current leader's latest value is always returned. Values and leaders that have already
    /// been replaced may be skipped. This is cancel-safe, and can be called again after an error.
    pub async fn next(&mut self) -> Result<Leader> {
        loop {
            let Some(changes) = &mut self.changes else {
                let (first, now) = self.client.first(oldest(&self.prefix)).await?;
                let watched = match &first {
                    Some(first) => one(&first.key),
                    None => under(&self.prefix),
                };
                self.changes = Some(self.client.watch(watched, now + 1));
                let Some(now) = first.map(leader) else { continue };
                if self.last_leader.as_ref() != Some(&now) {
                    self.last_leader = Some(now.clone());
                    return Ok(now);
                }
                continue;
            };
            let Some(response) = changes.next().await? else {
                self.changes = None;
                continue;
            };
            // Only a new value of the same leader comes from the event. Otherwise read the keys
            // again.
            let last = response.events.into_iter().next_back();
            match (last, &self.last_leader) {
                (Some(event), Some(last_leader)) if !is_deletion(&event) => {
                    let Some(now) = event.kv.map(leader) else { continue };
                    if now.token == last_leader.token {
                        self.last_leader = Some(now.clone());
                        return Ok(now);
                    }
                    self.changes = None;
                }
                _ => self.changes = None,
            }
        }
    }
}
