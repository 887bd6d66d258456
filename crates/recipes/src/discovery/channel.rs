//! A gRPC channel that balances calls over the registered instances of a service.

use tokio::sync::mpsc::Sender;
use tokio::time::sleep;
use tonic::transport::channel::Change;
use tonic::transport::{Channel, Endpoint};

use super::{Instance, Instances, Watcher};
use crate::client::Client;
use crate::error::Result;
use crate::limits;

/// Returns a channel for tonic clients that sends each call to a random instance of `service`.
/// Calls wait while the service has no instances.
pub async fn channel(client: &Client, service: &str) -> Result<Channel> {
    let plain = |instance: &Instance| Endpoint::from_shared(format!("http://{}", instance.address));
    channel_with(client, service, move |instance| plain(instance).ok()).await
}

/// Like [`channel`], but `endpoint` configures each connection (for TLS) or skips the instance.
pub async fn channel_with(
    client: &Client,
    service: &str,
    endpoint: impl Fn(&Instance) -> Option<Endpoint> + Send + Sync + 'static,
) -> Result<Channel> {
    let (channel, sender) = Channel::balance_channel(limits::ENDPOINTS_WAITING_MAX);
    let mut watcher = Watcher::new(client, service);
    let mut known = Instances::new();
    let first = watcher.next().await?.clone();
    tokio::spawn(async move {
        let mut now = first;
        // The task exits when the channel is dropped.
        while send_changes(&sender, &endpoint, &known, &now).await.is_some() {
            known = now;
            now = loop {
                let update = tokio::select! {
                    update = watcher.next() => update.cloned(),
                    () = sender.closed() => return,
                };
                match update {
                    Ok(now) => break now,
                    // Keep using the last known instances, and retry later.
                    Err(_) => sleep(limits::REFUSED_PAUSE).await,
                }
            };
        }
    });
    Ok(channel)
}

/// Sends the changed instances to the load balancer. Returns `None` if the channel was dropped.
async fn send_changes(
    sender: &Sender<Change<String, Endpoint>>,
    endpoint: &(impl Fn(&Instance) -> Option<Endpoint> + Sync),
    before: &Instances,
    now: &Instances,
) -> Option<()> {
    for key in before.keys().filter(|key| !now.contains_key(*key)) {
        sender.send(Change::Remove(key.clone())).await.ok()?;
    }
    for (key, instance) in now.iter().filter(|(key, new)| before.get(*key) != Some(*new)) {
        let change = match endpoint(instance) {
            Some(endpoint) => Change::Insert(key.clone(), endpoint),
            None => Change::Remove(key.clone()),
        };
        sender.send(change).await.ok()?;
    }
    Some(())
}
