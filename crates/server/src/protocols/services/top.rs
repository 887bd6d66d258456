//! Serves `Top`: sends a report of this member's traffic after every interval.
//!
//! *Invariants.* The viewer's permissions are read again before every report. While a viewer does
//! not read, no reports queue up: the current interval just gets longer.

use std::time::Duration;

use bytes::Bytes;
use grpc::{Status, wire};
use keyspace::Grouping;
use node::requests::Code;
use proto::quorate::v1::{TopRequest, TopResponse};
use tokio::time::{sleep, timeout};

use super::stream::Stream;
use crate::requests::api::Api;
use crate::requests::pipeline::Permit;

/// A viewer that takes no report for this long loses its place.
const STALL_MAX: Duration = Duration::from_secs(60);

pub(super) async fn run(stream: &mut Stream, message: Bytes) -> Result<(), Status> {
    let request: TopRequest = wire::decode_streamed(&message)?;
    let permit = stream.call.operation.sibling().subscribe(&request, &message).await?;
    permit.stream(&request, |api| report(api, &permit, &request, stream)).await
}

async fn report(
    api: &Api,
    permit: &Permit,
    request: &TopRequest,
    stream: &mut Stream,
) -> Result<(), Status> {
    let grouping = Grouping::of(request);
    let interval = grouping.interval;
    let subscription = api.top.subscribe(grouping, permit.traffic_scope(request).await?)?;
    let (viewer, mut rights) = (&subscription.viewer, api.rights.clone());
    loop {
        let mut end = std::pin::pin!(sleep(interval));
        let mut has_ended = false;
        while !has_ended {
            tokio::select! {
                biased;
                status = stream.output.interrupted() => return Err(status),
                () = &mut end => has_ended = true,
                Ok(()) = rights.changed() => {}
            }
            viewer.set_scope(permit.traffic_scope(request).await?);
        }
        let report = TopResponse { header: Some(api.header()), ..viewer.report() };
        timeout(STALL_MAX, stream.message(&report)).await.map_err(|_| {
            Status::new(Code::Unavailable, "the client has stopped reading: start top again")
        })??;
    }
}
