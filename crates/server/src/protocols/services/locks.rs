//! The Lock and Election services.

use bytes::Bytes;
use grpc::method::Method;
use grpc::{EncodedResponse, Status, wire};
use node::requests::plan::Request;
use proto::Shaped;
use proto::v3electionpb::LeaderRequest;

use super::Admitted;
use super::call::Call;
use super::stream::Stream;
use crate::protocols::services::concurrency::{Observer, election, lock, without_inner_code};

/// Serves a unary call of the Lock or Election service.
pub(super) async fn unary(call: &mut Call, message: Bytes) -> Result<EncodedResponse, Status> {
    let response = match call.method() {
        Method::Lock => lock::lock(open(call, message).await?).await.map(encode),
        Method::Unlock => lock::unlock(open(call, message).await?).await.map(encode),
        Method::Campaign => election::campaign(open(call, message).await?).await.map(encode),
        Method::Proclaim => election::proclaim(open(call, message).await?).await.map(encode),
        Method::Leader => election::leader(open(call, message).await?).await.map(encode),
        _ => election::resign(open(call, message).await?).await.map(encode),
    };
    response.map_err(without_inner_code)
}

/// Decodes and admits a request. etcd checks permissions in the inner requests, so a rejection has
/// the code `Unknown`.
async fn open<M: Shaped + Request>(
    call: &mut Call,
    message: Bytes,
) -> Result<Admitted<'_, M>, Status> {
    let request: M = call.decode(&message)?;
    let permit = call.operation.admit(&request, &message).await;
    Ok((permit.map_err(|reason| without_inner_code(reason.into()))?, request))
}

fn encode(response: impl prost::Message) -> EncodedResponse {
    EncodedResponse::of(&response)
}

/// Streams every leader change to an observer until the observer disconnects.
pub(super) async fn observe(stream: &mut Stream, message: Bytes) -> Result<(), Status> {
    let request: LeaderRequest = wire::decode_streamed(&message)?;
    let permit = stream.call.operation.sibling().subscribe(&request, &message).await;
    let permit = permit.map_err(|reason| without_inner_code(reason.into()))?;
    let mut observer = Observer::new(permit, request);
    drop(message);
    loop {
        let leader = tokio::select! {
            biased;
            status = stream.output.interrupted() => return Err(status),
            leader = observer.next() => leader.map_err(without_inner_code)?,
        };
        stream.message(&leader).await?;
    }
}
