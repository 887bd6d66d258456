//! Service discovery: registers the instances of a service and watches their addresses.
//!
//! ```text
//!  SERVICE/10.0.0.7:8080    {"Op":0,"Addr":"10.0.0.7:8080","Metadata":null}
//! ```
//!
//! *Invariants.* The key of an instance is attached to its session's lease, so it disappears within
//! one TTL after the process dies.
//!
//! *Contract.* `client/v3/naming/endpoints` of etcd v3.7: keys and JSON are the same, so Go's gRPC
//! resolver finds these instances, and this module finds instances registered from Go.

mod channel;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use channel::{channel, channel_with};

use crate::client::Client;
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::follow::{Follower, KeyValue, News, value_of};
use crate::session::Session;

/// One process that offers a service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Instance {
    /// The operation code in Go's format. Always 0, which means "add".
    #[serde(rename = "Op", default)]
    op: u8,
    /// The address that the instance listens on, as `host:port`.
    #[serde(rename = "Addr", default)]
    pub address: String,
    /// Arbitrary application data for clients of the service.
    #[serde(rename = "Metadata", default)]
    pub metadata: serde_json::Value,
}

/// A guard that keeps an instance registered until it is dropped or the session ends.
#[must_use = "the instance is unregistered when this is dropped"]
pub struct Registration(Entry);

/// The instances of a service, by their keys.
pub type Instances = BTreeMap<String, Instance>;

impl Instance {
    /// Creates an instance with this address and no metadata.
    pub fn new(address: &str) -> Instance {
        Instance { op: 0, address: address.to_owned(), metadata: serde_json::Value::Null }
    }

    fn parse(kv: &KeyValue) -> Option<(String, Instance)> {
        let instance = serde_json::from_slice(&kv.value).ok()?;
        Some((String::from_utf8(kv.key.to_vec()).ok()?, instance))
    }
}

/// Registers an instance under the key `SERVICE/ADDRESS`, replacing any earlier registration.
pub async fn register(
    session: &Session,
    service: &str,
    instance: &Instance,
) -> Result<Registration> {
    if instance.address.is_empty() {
        return Err(Error::Invalid(format!("service {service:?}: the instance has no address")));
    }
    let json = serde_json::to_vec(instance).map_err(|error| Error::Invalid(error.to_string()))?;
    let key = format!("{service}/{}", instance.address);
    Entry::replace(session, &key, &json).await.map(Registration)
}

impl Registration {
    /// Unregisters the instance, and waits until the cluster has confirmed the removal.
    pub async fn withdraw(self) -> Result<()> {
        self.0.leave().await
    }
}

/// Watches the instances of a service.
pub struct Watcher {
    follower: Follower,
    instances: Instances,
}

impl Watcher {
    /// Watches the service with this name.
    pub fn new(client: &Client, service: &str) -> Watcher {
        let follower = Follower::prefix(client, format!("{service}/"));
        Watcher { follower, instances: Instances::new() }
    }

    /// Returns all instances: immediately on the first call, then after each change. Keys with
    /// invalid values are skipped. This is cancel-safe, and can be called again after an error.
    pub async fn next(&mut self) -> Result<&Instances> {
        match self.follower.next().await? {
            News::State(kvs) => self.instances = kvs.iter().filter_map(Instance::parse).collect(),
            News::Changes(events) => {
                for event in &events {
                    if let Some(kv) = &event.kv {
                        self.instances.remove(&*String::from_utf8_lossy(&kv.key));
                    }
                    self.instances.extend(value_of(event).and_then(Instance::parse));
                }
            }
        }
        Ok(&self.instances)
    }
}
