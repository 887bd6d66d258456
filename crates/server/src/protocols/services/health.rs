//! The standard gRPC health service.
//!
//! The empty service name means the whole server. Load balancers send requests wherever it is
//! `SERVING`, so it is `NOT_SERVING` on a learner that is no replica.

use std::time::Duration;

use bytes::Bytes;
use grpc::{EncodedResponse, Status, wire};
use node::requests::Code;
use proto::health::health_check_response::ServingStatus;
use proto::health::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
};

use super::Admitted;
use super::stream::Stream;

/// The service name for probes that restart a member. It is `SERVING` on a learner too.
const LIVENESS: &str = "liveness";

/// How often a stream on a learner checks whether the member has been promoted.
const PROMOTION_CHECK_INTERVAL: Duration = Duration::from_millis(250);

fn status_of(service: &str, serves_clients: bool) -> ServingStatus {
    match service {
        "" if !serves_clients => ServingStatus::NotServing,
        "" | LIVENESS => ServingStatus::Serving,
        _ => ServingStatus::ServiceUnknown,
    }
}

fn state(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status as i32 }
}

pub(super) fn check(
    (permit, request): Admitted<'_, HealthCheckRequest>,
) -> Result<EncodedResponse, Status> {
    match status_of(&request.service, permit.pipeline.serves_clients()) {
        ServingStatus::ServiceUnknown => Err(Status::new(Code::NotFound, "unknown service")),
        status => Ok(EncodedResponse::of(&state(status))),
    }
}

/// Lists only the empty service name, as etcd does.
pub(super) fn list((permit, _): Admitted<'_, HealthListRequest>) -> EncodedResponse {
    let statuses = [(String::new(), state(status_of("", permit.pipeline.serves_clients())))].into();
    EncodedResponse::of(&HealthListResponse { statuses })
}

pub(super) async fn watch(stream: &mut Stream, message: Bytes) -> Result<(), Status> {
    let request: HealthCheckRequest = wire::decode_streamed(&message)?;
    stream.call.operation.sibling().subscribe(&request, &message).await?;
    let mut sent = None;
    loop {
        let serves_clients = stream.call.pipeline().serves_clients();
        let status = status_of(&request.service, serves_clients);
        if sent.replace(status) != Some(status) {
            stream.message(&state(status)).await?;
        }
        tokio::select! {
            status = stream.output.interrupted() => return Err(status),
            () = tokio::time::sleep(PROMOTION_CHECK_INTERVAL), if !serves_clients => {}
        }
    }
}
