//! The Lease service.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base::LeaseId;
use bytes::Bytes;
use grpc::wire::{self, Messages};
use grpc::{EncodedResponse, Status};
use node::requests::{Rejected, lease};
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, ResponseHeader,
};
use telemetry::metrics::Broken;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use super::Admitted;
use super::call::Call;
use super::output::stopped;
use super::stream::Stream;
use crate::api::Api;
use crate::cluster::leases;
use crate::pipeline::Operation;

pub(super) async fn grant(call: &mut Call, message: Bytes) -> Result<EncodedResponse, Status> {
    let (permit, mut request) = call.open::<LeaseGrantRequest>(message).await?;
    lease::choose_id(&mut request, &permit.lease_ids);
    let (id, permit) = (request.id, permit.clone());
    if let Some(record) = call.operation.record() {
        record.about_lease = id;
    }
    Ok(EncodedResponse::of(&permit.write(request).await?))
}

pub(super) async fn time_to_live(
    (permit, request): Admitted<'_, LeaseTimeToLiveRequest>,
) -> Result<EncodedResponse, Status> {
    let remaining = leases::time_to_live(permit, &request).await?;
    if !remaining.keys.is_empty() {
        // The leader may know keys, and changes of users, that the admission did not see.
        permit.bounded_read_index().await?;
        let readable = permit.for_long_call().readable(&request).await?;
        if !remaining.keys.iter().all(|key| readable.holds(key)) {
            return Err(Rejected::PermissionDenied.into());
        }
    }
    permit.recheck(&request).await?;
    Ok(EncodedResponse::of(&LeaseTimeToLiveResponse { header: Some(permit.header()), ..remaining }))
}

pub(super) async fn list(
    (permit, request): Admitted<'_, LeaseLeasesRequest>,
) -> Result<EncodedResponse, Status> {
    let leases = lease::leases(permit.store.lessor());
    permit.recheck(&request).await?;
    Ok(EncodedResponse::of(&LeaseLeasesResponse { header: Some(permit.header()), ..leases }))
}

/// The maximum number of concurrent renewals on one stream. Concurrency keeps a renewal that waits
/// for the log or the leader from delaying the others.
const RENEWALS_MAX: usize = 256;

/// A stop does not end a stream that is younger than this. Clients open a stream for a single
/// renewal, and do not retry it if the stream ends first.
const STREAM_AGE_MIN: Duration = Duration::from_millis(500);

/// A renewal in progress.
struct Renewal {
    operation: Operation,
    /// The header is taken before the renewal, so a lease reported as alive was alive at the
    /// header's revision.
    header: Option<ResponseHeader>,
    id: i64,
    task: Task,
}

/// A renewal task that is aborted on drop.
struct Task(JoinHandle<Result<i64, Rejected>>);

impl Task {
    fn start(api: &Arc<Api>, id: i64) -> Self {
        let api = Arc::clone(api);
        Self(tokio::spawn(async move { leases::renew(&api, LeaseId(id)).await }))
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Waits for the oldest renewal and removes it from the queue. This function is cancel safe.
async fn first(renewals: &mut VecDeque<Renewal>) -> Result<LeaseKeepAliveResponse, Status> {
    let Some(Renewal { operation, header, id, task }) = renewals.front_mut() else {
        return std::future::pending().await;
    };
    let ttl = (&mut task.0).await.unwrap_or(Err(Rejected::Stopped));
    operation.end_with(&ttl);
    let (id, header) = (*id, header.take());
    renewals.pop_front();
    Ok(LeaseKeepAliveResponse { header, id, ttl: ttl? })
}

pub(super) async fn keep_alive(stream: &mut Stream, mut requests: Messages) -> Result<(), Status> {
    let mut renewals = VecDeque::new();
    let _delays_stop = stream.call.pipeline().keepalive_guard();
    let (stop, opened) = (stream.output.wind_down_at_stop(), Instant::now());
    let mut stop = pin!(async {
        stop.await;
        sleep_until(opened + STREAM_AGE_MIN).await;
    });
    let ended = loop {
        let request = tokio::select! {
            biased;
            response = first(&mut renewals), if !renewals.is_empty() => {
                stream.message(&response?).await?;
                continue;
            }
            status = stream.output.interrupted() => return Err(status),
            request = requests.next(), if renewals.len() < RENEWALS_MAX => request,
            () = &mut stop => break Err(stopped()),
        };
        let message = match request {
            Ok(Some(message)) => message,
            Ok(None) => break Ok(()),
            Err(status) => {
                stream.call.stream_failed(Broken::Lease, &status);
                break Err(status);
            }
        };
        stream.call.received(message.len());
        let request: LeaseKeepAliveRequest = match wire::decode_streamed(&message) {
            Ok(request) => request,
            Err(status) => {
                stream.call.stream_failed(Broken::Lease, &status);
                stream.call.received_invalid();
                break Err(status);
            }
        };
        let mut operation = stream.call.operation.sibling();
        let admitted = operation.admit(&request, &message).await.cloned();
        let permit =
            admitted.inspect_err(|reason| operation.end_with(&Err::<(), _>(reason.clone())))?;
        let (id, header) = (request.id, Some(permit.header()));
        renewals.push_back(Renewal { operation, header, id, task: Task::start(&permit, id) });
    };
    while !renewals.is_empty() {
        let response = tokio::select! {
            biased;
            response = first(&mut renewals) => response?,
            status = stream.output.interrupted() => return Err(status),
        };
        stream.message(&response).await?;
    }
    ended
}
