//! The standard gRPC health service. It knows only the empty service name, which means the whole
//! server.

use bytes::Bytes;
use grpc::{EncodedResponse, Status, wire};
use node::requests::Code;
use proto::health::health_check_response::ServingStatus;
use proto::health::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
};

use super::stream::Stream;

fn state(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status as i32 }
}

pub(super) fn check(request: &HealthCheckRequest) -> Result<EncodedResponse, Status> {
    if request.service.is_empty() {
        return Ok(EncodedResponse::of(&state(ServingStatus::Serving)));
    }
    Err(Status::new(Code::NotFound, "unknown service"))
}

pub(super) fn list(_: &HealthListRequest) -> Result<EncodedResponse, Status> {
    let statuses = [(String::new(), state(ServingStatus::Serving))].into();
    Ok(EncodedResponse::of(&HealthListResponse { statuses }))
}

pub(super) async fn watch(stream: &mut Stream, message: Bytes) -> Result<(), Status> {
    let request: HealthCheckRequest = wire::decode_streamed(&message)?;
    stream.call.operation.sibling().subscribe(&request, &message).await?;
    let status = if request.service.is_empty() {
        ServingStatus::Serving
    } else {
        ServingStatus::ServiceUnknown
    };
    stream.message(&state(status)).await?;
    Err(stream.output.interrupted().await)
}
