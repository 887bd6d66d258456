//! The service Lease.

use std::collections::VecDeque;
use std::sync::Arc;

use base::LeaseId;
use grpc::wire::{self, Messages};
use grpc::{EncodedResponse, Status};
use node::requests::{Rejected, lease};
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    ResponseHeader,
};
use telemetry::metrics::Broken;
use tokio::task::JoinHandle;

use super::stream::Stream;
use crate::api::Api;
use crate::auth::Caller;
use crate::cluster::leases;

/// Grants a lease.
pub(crate) async fn grant(
    api: &Api,
    caller: &Caller,
    mut request: LeaseGrantRequest,
) -> Result<LeaseGrantResponse, Status> {
    lease::choose_id(&mut request, &api.lease_ids);
    api.write::<LeaseGrantRequest>(caller, request).await
}

pub(super) async fn time_to_live(
    api: &Api,
    caller: &Caller,
    request: &LeaseTimeToLiveRequest,
) -> Result<EncodedResponse, Status> {
    let reader = api.admit_reader(caller, request).await?;
    let remaining = leases::time_to_live(api, request).await?;
    reader.check(api, caller, request).await?;
    Ok(EncodedResponse::of(&LeaseTimeToLiveResponse { header: Some(api.header()), ..remaining }))
}

pub(super) async fn list(
    api: &Api,
    caller: &Caller,
    request: &LeaseLeasesRequest,
) -> Result<EncodedResponse, Status> {
    let reader = api.admit_reader(caller, request).await?;
    let leases = lease::leases(api.store.lessor());
    reader.check(api, caller, request).await?;
    let header = Some(api.header());
    Ok(EncodedResponse::of(&LeaseLeasesResponse { header, ..leases }))
}

/// Renewals of one stream that may be under way at once: one that waits for the log, or for the
/// leader, does not hold up the others.
const RENEWALS_MAX: usize = 256;

/// A renewal under way.
struct Renewal {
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
async fn first(
    api: &Arc<Api>,
    renewals: &mut VecDeque<Renewal>,
) -> Result<LeaseKeepAliveResponse, Status> {
    let Some(Renewal { header, id, task }) = renewals.front_mut() else {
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
    let (id, header) = (*id, header.take());
    renewals.pop_front();
    Ok(LeaseKeepAliveResponse { header, id, ttl: ttl? })
}

pub(super) async fn keep_alive(stream: &mut Stream, mut requests: Messages) -> Result<(), Status> {
    let api = Arc::clone(&stream.call.api);
    let mut renewals = VecDeque::new();
    // The audit log records one operation of a stream at a time.
    let renewals_max = if api.auditor.is_some() { 1 } else { RENEWALS_MAX };
    let ended = loop {
        let request = tokio::select! {
            biased;
            response = first(&api, &mut renewals), if !renewals.is_empty() => {
                answer(stream, response?).await?;
                continue;
            }
            status = stream.output.interrupted() => return Err(status),
            request = requests.next(), if renewals.len() < renewals_max => request,
        };
        let message = match request {
            Ok(Some(message)) => message,
            Ok(None) => break Ok(()),
            Err(status) => {
                count_broken(&api, &status);
                break Err(status);
            }
        };
        stream.call.received(message.len());
        let request: LeaseKeepAliveRequest = match wire::decode_streamed(&message) {
            Ok(request) => request,
            Err(status) => {
                count_broken(&api, &status);
                stream.call.received_invalid();
                break Err(status);
            }
        };
        stream.call.enter(&request, &message).await?;
        api.authorize(&stream.call.caller, &request).await?;
        let (id, header) = (request.id, Some(api.header()));
        let at_once = leases::renew_at_once(&api, LeaseId(id));
        if let Some(ttl) = at_once.filter(|_| renewals.is_empty()) {
            answer(stream, LeaseKeepAliveResponse { header, id, ttl }).await?;
            continue;
        }
        let task = (!api.member.is_leader()).then(|| Task::start(&api, id));
        renewals.push_back(Renewal { header, id, task });
    };
    while !renewals.is_empty() {
        let response = tokio::select! {
            biased;
            response = first(&api, &mut renewals) => response?,
            status = stream.output.interrupted() => return Err(status),
        };
        answer(stream, response).await?;
    }
    ended
}

async fn answer(stream: &mut Stream, response: LeaseKeepAliveResponse) -> Result<(), Status> {
    stream.call.leave_with(Ok(()));
    stream.message(&response).await
}

/// Counts a broken stream; a disconnect is none.
fn count_broken(api: &Api, status: &Status) {
    if *status != Rejected::Canceled.into() {
        api.metrics.broken(Broken::Lease);
    }
}
