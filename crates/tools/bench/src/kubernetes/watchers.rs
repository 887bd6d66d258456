//! The watches of the simulated API servers, which measure the delay from a write to its event.

use std::sync::Arc;

use base::key::prefix_end;
use cli::failure::Outcome;
use proto::etcdserverpb as pb;
use tonic::Status;

use super::Source;
use super::cache::Caches;
use super::objects::{Objects, PREFIX, RESOURCES, sent_at};
use crate::commands::{Context, Tasks, Watchers};
use crate::endpoint::Endpoint;
use crate::global::Settings;
use crate::tally::Tally;

/// The sentinel key that is written last under each resource, and ends its watchers.
const END: &str = "~end";

/// Starts one watch for each API server and resource. Each task reports twice: when its watch
/// exists, and with its measurements when it sees the sentinel key.
pub(super) fn start(settings: &Settings, objects: Arc<Objects>, caches: Caches) -> Outcome<Tasks> {
    let count = caches.len() * RESOURCES.len();
    Tasks::start(settings, count, move |context| {
        watch(context, Arc::clone(&objects), Arc::clone(&caches))
    })
}

async fn watch(context: Context, objects: Arc<Objects>, caches: Caches) -> Result<(), Status> {
    let (server, resource) = (context.number / RESOURCES.len(), context.number % RESOURCES.len());
    let prefix = format!("{PREFIX}{}", RESOURCES[resource]);
    let create = pb::WatchCreateRequest {
        range_end: prefix_end(prefix.as_bytes()).into(),
        key: prefix.into(),
        prev_kv: objects.source == Source::Store,
        progress_notify: true,
        ..Default::default()
    };
    let mut watchers = Watchers::open(&context, [create]).await?;
    let cache = &caches[server][resource];
    // The first response confirms the watcher.
    cache.advance(watchers.next().await?.header.unwrap_or_default().revision);
    let (shared, request) = (Arc::clone(&caches), watchers.progress_requester());
    tokio::spawn(async move { shared[server][resource].request_progress(request).await });
    context.report(Tally::default());

    let began = objects.epoch.elapsed();
    let mut tally = Tally::default();
    loop {
        let response = watchers.next().await?;
        let now = objects.epoch.elapsed();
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
        if objects.source == Source::Cache {
            // Only the header of a progress notification promises that no event is outstanding.
            let mut revision = response.header.as_ref().map_or(0, |header| header.revision);
            for kv in response.events.iter().filter_map(|event| event.kv.as_ref()) {
                objects.note_event(resource, kv);
                revision = kv.mod_revision;
            }
            cache.advance(revision);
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
