//! Serves v2 watches, as long polls or as streams.

use std::future::poll_fn;

use grpc::connection::OpenEnded;
use grpc::method::Method as Rpc;
use grpc::{Body, Item};
use http::Response;
use node::requests::Rejected;
use store::v2::{Watched, Watcher};
use tokio::sync::mpsc;

use super::Demand;
use super::response::{Failure, indexed, show_event};
use crate::requests::api::Api;
use crate::requests::pipeline::Permit;
use crate::state::core::Phase;

/// The number of events that may be queued for the connection. Further events wait in the store.
const EVENTS_AHEAD: usize = 4;

/// Watches a key. The headers, which include the index, are sent immediately. If the caller has
/// lost permission when an event arrives, the response is aborted.
pub(super) fn respond(
    api: &Api,
    permit: Permit,
    path: &[u8],
    watched: Watched,
) -> Result<Response<Body>, Failure> {
    let watcher = api.store.v2().watch(path, watched)?;
    let (events, body) = mpsc::channel(EVENTS_AHEAD);
    let mut response = indexed(api, Body::Stream(body), watcher.index);
    response.extensions_mut().insert(OpenEnded);
    let mut phase = api.phase.clone();
    net::contain::spawn(async move {
        tokio::select! {
            () = forward(&watcher, watched.is_stream, &permit, &events) => {}
            () = events.closed() => {}
            () = Phase::WindingDown.reached(&mut phase) => {
                // Abort the response: clients then try another member, which they do not after an
                // empty response.
                drop(events.send(Item::Cut(Rejected::Canceled.into())).await);
            }
        }
    });
    Ok(response)
}

async fn forward(watcher: &Watcher, is_stream: bool, permit: &Permit, events: &mpsc::Sender<Item>) {
    while let Some(event) = poll_fn(|context| watcher.poll_next(context)).await {
        // The permit holds the v2 permission of the admitted request.
        let Ok(line) = permit.view(&Demand::open(Rpc::Watch), |_| show_event(&event)).await else {
            drop(events.send(Item::Cut(Rejected::Canceled.into())).await);
            return;
        };
        if events.send(Item::Message(line.into())).await.is_err() || !is_stream {
            return;
        }
    }
}
