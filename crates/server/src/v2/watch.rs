//! Long polls and streams of changes.

use std::future::poll_fn;
use std::sync::Arc;

use grpc::{Body, Item};
use http::Response;
use node::requests::Rejected;
use store::v2::{Watched, Watcher};
use tokio::sync::mpsc;

use super::response::{Failure, indexed, show_event};
use crate::api::Api;
use crate::core::Phase;

/// Events that may wait on their way to the connection; others wait in the store.
const EVENTS_AHEAD: usize = 4;

/// Watches a key. The headers, with the index, are sent at once. The response is broken off
/// instead of an event that the caller may no longer read.
pub(super) fn respond(
    api: &Arc<Api>,
    path: &[u8],
    watched: Watched,
    is_permitted: impl Fn() -> bool + Send + 'static,
) -> Result<Response<Body>, Failure> {
    let watcher = api.store.v2().watch(path, watched)?;
    let (events, body) = mpsc::channel(EVENTS_AHEAD);
    let response = indexed(api, Body::Stream(body), watcher.index);
    let mut phase = api.phase.clone();
    net::contain::spawn(async move {
        tokio::select! {
            () = forward(&watcher, watched.is_stream, is_permitted, &events) => {}
            () = events.closed() => {}
            () = async { drop(phase.wait_for(|phase| *phase == Phase::Stopping).await) } => {
                // Clients try another member after a broken response, but not after an empty one.
                drop(events.send(Item::Cut(Rejected::Canceled.into())).await);
            }
        }
    });
    Ok(response)
}

async fn forward(
    watcher: &Watcher,
    is_stream: bool,
    is_permitted: impl Fn() -> bool,
    events: &mpsc::Sender<Item>,
) {
    while let Some(event) = poll_fn(|context| watcher.poll_next(context)).await {
        if !is_permitted() {
            drop(events.send(Item::Cut(Rejected::Canceled.into())).await);
            return;
        }
        let line = show_event(&event).into();
        if events.send(Item::Message(line)).await.is_err() || !is_stream {
            return;
        }
    }
}
