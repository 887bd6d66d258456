//! The watches of the simulated API servers, which measure the delay from a write to its event.

use std::time::Instant;

use base::key::prefix_end;
use cli::failure::Outcome;
use proto::etcdserverpb as pb;
use tonic::Status;

use super::objects::{PREFIX, RESOURCES, sent_at};
use crate::commands::{Context, Tasks, Watchers};
use crate::endpoint::Endpoint;
use crate::global::Settings;
use crate::tally::Tally;

/// The sentinel key that is written last under each resource, and ends its watchers.
const END: &str = "~end";

/// Starts one watch for each API server and resource. Each task reports twice: when its watch
/// exists, and with its measurements when it sees the sentinel key.
pub(super) fn start(settings: &Settings, api_servers: usize, epoch: Instant) -> Outcome<Tasks> {
    let count = api_servers * RESOURCES.len();
    Tasks::start(settings, count, move |context| watch(context, epoch))
}

async fn watch(context: Context, epoch: Instant) -> Result<(), Status> {
    let prefix = format!("{PREFIX}{}", RESOURCES[context.number % RESOURCES.len()]);
    let create = pb::WatchCreateRequest {
        range_end: prefix_end(prefix.as_bytes()).into(),
        key: prefix.into(),
        prev_kv: true,
        progress_notify: true,
        ..Default::default()
    };
    let mut watchers = Watchers::open(&context, [create]).await?;
    watchers.created().await?;
    context.report(Tally::default());

    let began = epoch.elapsed();
    let mut tally = Tally::default();
    loop {
        let response = watchers.next().await?;
        let now = epoch.elapsed();
        for kv in response.events.iter().filter_map(|event| event.kv.as_ref()) {
            if kv.key.ends_with(END.as_bytes()) {
                context.report(tally);
                return Ok(());
            }
            // A delete event has no value, and therefore no send time.
            if let Some(sent) = sent_at(&kv.value).filter(|sent| *sent <= now) {
                tally.add(sent.saturating_sub(began), now.saturating_sub(sent));
            }
        }
    }
}

/// Writes the sentinel keys, which end the watchers.
pub(super) async fn end(endpoint: &Endpoint) -> Result<(), Status> {
    let client = endpoint.client()?;
    for resource in RESOURCES {
        let key = format!("{PREFIX}{resource}{END}").into();
        let put = pb::PutRequest { key, ..Default::default() };
        client.unary(&rpc::kv::PUT, &put).await?;
    }
    Ok(())
}
