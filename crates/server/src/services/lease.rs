//! The service Lease.

use std::collections::VecDeque;
use std::sync::Arc;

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

use super::Admitted;
use super::call::Call;
use super::stream::Stream;
use crate::api::Api;
use crate::cluster::leases;
use crate::pipeline::{Operation, Permit, Pipeline};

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

/// Renewals of one stream that may be under way at once: one that waits for the log, or for the
/// leader, does not hold up the others.
const RENEWALS_MAX: usize = 256;

/// A renewal under way.
struct Renewal {
    operation: Operation,
    permit: Permit,
    /// From before the renewal, so that a lease seen alive at a revision was alive at it.
    header: Option<ResponseHeader>,
    id: i64,
    /// Waits for the renewal. Without one, this member leads, and the log may be told of the
    /// renewal together with others.
    task: Option<Task>,
}

/// A task that ends when nobody waits for it.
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

/// Waits for the first renewal, and takes it out. May be dropped while it waits.
async fn first(renewals: &mut VecDeque<Renewal>) -> Result<LeaseKeepAliveResponse, Status> {
    let Some(Renewal { operation, permit: api, header, id, task }) = renewals.front_mut() else {
        return std::future::pending().await;
    };
    // Those behind one that waited for the log need not wait any more.
    let at_once = if task.is_none() { leases::renew_at_once(api, LeaseId(*id)) } else { None };
    let ttl = match at_once {
        Some(ttl) => Ok(ttl),
        None => {
            let task = task.get_or_insert_with(|| Task::start(api, *id));
            (&mut task.0).await.unwrap_or(Err(Rejected::Stopped))
        }
    };
    operation.end_with(&ttl);
    let (id, header) = (*id, header.take());
    renewals.pop_front();
    Ok(LeaseKeepAliveResponse { header, id, ttl: ttl? })
}

pub(super) async fn keep_alive(stream: &mut Stream, mut requests: Messages) -> Result<(), Status> {
    let mut renewals = VecDeque::new();
    let ended = loop {
        let request = tokio::select! {
            biased;
            response = first(&mut renewals), if !renewals.is_empty() => {
                stream.message(&response?).await?;
                continue;
            }
            status = stream.output.interrupted() => return Err(status),
            request = requests.next(), if renewals.len() < RENEWALS_MAX => request,
        };
        let message = match request {
            Ok(Some(message)) => message,
            Ok(None) => break Ok(()),
            Err(status) => {
                count_broken(stream.call.pipeline(), &status);
                break Err(status);
            }
        };
        stream.call.received(message.len());
        let request: LeaseKeepAliveRequest = match wire::decode_streamed(&message) {
            Ok(request) => request,
            Err(status) => {
                count_broken(stream.call.pipeline(), &status);
                stream.call.received_invalid();
                break Err(status);
            }
        };
        let mut operation = stream.call.operation.sibling();
        let admitted = operation.admit(&request, &message).await.cloned();
        let permit =
            admitted.inspect_err(|reason| operation.end_with(&Err::<(), _>(reason.clone())))?;
        let (id, header) = (request.id, Some(permit.header()));
        let at_once = leases::renew_at_once(&permit, LeaseId(id));
        if let Some(ttl) = at_once.filter(|_| renewals.is_empty()) {
            operation.end_with(&Ok(()));
            stream.message(&LeaseKeepAliveResponse { header, id, ttl }).await?;
            continue;
        }
        let task = (!permit.member.is_leader()).then(|| Task::start(&permit, id));
        renewals.push_back(Renewal { operation, permit, header, id, task });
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

/// Counts a broken stream; a disconnect is none.
fn count_broken(pipeline: &Pipeline, status: &Status) {
    if *status != Rejected::Canceled.into() {
        pipeline.metrics().broken(Broken::Lease);
    }
}
