//! The Lock and Election services.

use std::sync::Arc;

use bytes::Bytes;
use grpc::method::Method;
use grpc::{EncodedResponse, Status, wire};
use proto::v3electionpb::LeaderRequest;

use super::call::Call;
use super::stream::Stream;
use crate::services::concurrency::{Client, Observer, election, lock, without_inner_code};

/// Serves a unary call of them.
pub(super) async fn unary(call: &mut Call, message: Bytes) -> Result<EncodedResponse, Status> {
    let client = Client { api: Arc::clone(&call.api), caller: call.caller.clone() };
    let response = match call.method {
        Method::Lock => lock::lock(&client, call.open(message).await?)
            .await
            .map(|response| EncodedResponse::of(&response)),
        Method::Unlock => lock::unlock(&client, call.open(message).await?)
            .await
            .map(|response| EncodedResponse::of(&response)),
        Method::Campaign => election::campaign(&client, call.open(message).await?)
            .await
            .map(|response| EncodedResponse::of(&response)),
        Method::Proclaim => election::proclaim(&client, call.open(message).await?)
            .await
            .map(|response| EncodedResponse::of(&response)),
        Method::Leader => election::leader(&client, call.open(message).await?)
            .await
            .map(|response| EncodedResponse::of(&response)),
        _ => election::resign(&client, call.open(message).await?)
            .await
            .map(|response| EncodedResponse::of(&response)),
    };
    response.map_err(without_inner_code)
}

/// Sends an observer every leader until it disconnects.
pub(super) async fn observe(stream: &mut Stream, message: Bytes) -> Result<(), Status> {
    let request: LeaderRequest = wire::decode_streamed(&message)?;
    stream.call.enter(&request, &message).await?;
    let client = Client { api: Arc::clone(&stream.call.api), caller: stream.call.caller.clone() };
    let mut observer = Observer::start(client, request).await.map_err(without_inner_code)?;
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
