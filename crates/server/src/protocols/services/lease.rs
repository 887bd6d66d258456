//! The Lease service.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use base::LeaseId;
use bytes::Bytes;
use grpc::wire::Messages;
use grpc::{EncodedResponse, Status};
use node::requests::plan::ListedKeys;
use node::requests::{Rejected, lease};
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use telemetry::metrics::Broken;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use super::Admitted;
use super::call::Call;
use super::output::stopped;
use super::stream::Stream;
use crate::access::rejections;
use crate::requests::api::Api;
use crate::requests::cluster::leases;
use crate::requests::pipeline::{Operation, Permit};

pub(super) async fn grant(call: &mut Call, message: Bytes) -> Result<EncodedResponse, Status> {
    let (permit, mut request) = call.open::<LeaseGrantRequest>(message).await?;
    lease::choose_id(&mut request, permit.pipeline.lease_ids());
    let (id, permit) = (request.id, permit.clone());
    if let Some(record) = call.operation.record() {
        record.about_lease = id;
    }
    Ok(EncodedResponse::of(&permit.write(request).await?))
}

pub(super) async fn time_to_live(
    (permit, request): Admitted<'_, LeaseTimeToLiveRequest>,
) -> Result<EncodedResponse, Status> {
    let read = permit.read(&request, |api| async {
        let found = leases::time_to_live(api, &request).await?;
        let header =
            permit.for_long_call().view(&ListedKeys(&found.keys), |api| api.header()).await?;
        Ok(EncodedResponse::of(&LeaseTimeToLiveResponse { header: Some(header), ..found }))
    });
    read.await
}

pub(super) fn list(api: &Api, _: &LeaseLeasesRequest) -> Result<LeaseLeasesResponse, Rejected> {
    let leases = lease::leases(api.store.lessor());
    Ok(LeaseLeasesResponse { header: Some(api.header()), ..leases })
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
    task: Task,
}

/// A renewal task that is aborted on drop.
struct Task(JoinHandle<Result<LeaseKeepAliveResponse, Rejected>>);

impl Task {
    fn start(permit: Permit, request: LeaseKeepAliveRequest) -> Self {
        Self(tokio::spawn(async move {
            let renewal = permit.act(&request, |api| async {
                // The header comes first, so a lease reported as alive was alive at its revision.
                let (header, id) = (Some(api.header()), request.id);
                let ttl = leases::renew(api, LeaseId(id)).await?;
                Ok(LeaseKeepAliveResponse { header, id, ttl })
            });
            let renewed: Result<LeaseKeepAliveResponse, Rejected> = renewal.await;
            if renewed.as_ref().is_ok_and(|it| it.ttl <= 0) {
                permit.caller.origin().log(
                    rejections::LATE_RENEWAL,
                    permit.user_name(),
                    |fields| fields.text("lease-id", format_args!("{:016x}", request.id)),
                );
            }
            renewed
        }))
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Waits for the oldest renewal and removes it from the queue. This function is cancel safe.
async fn first(renewals: &mut VecDeque<Renewal>) -> Result<LeaseKeepAliveResponse, Status> {
    let Some(Renewal { operation, task }) = renewals.front_mut() else {
        return std::future::pending().await;
    };
    let response = (&mut task.0).await.unwrap_or(Err(Rejected::Stopped));
    operation.end_with(&response);
    renewals.pop_front();
    Ok(response?)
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
        let received = stream.call.receive::<LeaseKeepAliveRequest>(Broken::Lease, request);
        let (request, message) = match received {
            Ok(Some(received)) => received,
            Ok(None) => break Ok(()),
            Err(status) => break Err(status),
        };
        let mut operation = stream.call.operation.sibling();
        let admitted = operation.admit(&request, &message).await.cloned();
        let permit =
            admitted.inspect_err(|reason| operation.end_with(&Err::<(), _>(reason.clone())))?;
        renewals.push_back(Renewal { operation, task: Task::start(permit, request) });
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
