//! Streaming calls: one line of JSON for each message.
//!
//! *Invariants.* One task runs the call. If the client disconnects, the task ends and cancels the
//! call. The HTTP status depends on the first line, so the headers wait for that line.

use bytes::Bytes;
use grpc::connection::OwnChunks;
use grpc::source::Reset;
use grpc::wire::framed;
use grpc::{Body, Source};
use http::{Response, header};
use proto::json::{self, Values};
use proto::method::{Info, Kind};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::headers::Call;
use super::lines::Lines;
use super::response::{self, Messages};
use super::unary::{grpc_request, request, with_deadline};
use super::{PIECES_AHEAD, input};
use crate::access::auth::CallOrigin;
use crate::requests::pipeline::Pipeline;

/// The number of client messages that may be queued for the call.
const MESSAGES_AHEAD: usize = 4;

/// Serves a streaming call.
pub(super) async fn serve(
    pipeline: &Pipeline,
    method: &'static Info,
    call: Call,
    origin: CallOrigin,
    input: Source,
) -> Response<Body> {
    let Call { metadata, deadline, takes_trailers } = call;
    let (request, feeding) = if method.kind == Kind::BidiStream {
        let (sender, messages) = mpsc::channel(MESSAGES_AHEAD);
        let request = grpc_request(method, metadata, Source::Stream(messages));
        (request, Some(feed(input, method, pipeline.clone(), origin.clone(), sender)))
    } else {
        match request(pipeline, &origin, method, metadata, input).await {
            Ok(request) => (request, None),
            Err(failure) => {
                return response::failure_with_trailers(&failure, takes_trailers, false);
            }
        }
    };
    let (head, first_head) = oneshot::channel();
    let (pieces, body) = mpsc::channel(PIECES_AHEAD);
    let (gone, is_chunked) = (pieces.clone(), origin.is_chunked());
    let lines = Lines::new(pipeline.pool().clone(), method, is_chunked, head, pieces);
    let called = crate::protocols::services::serve(pipeline.clone(), origin, request);
    net::contain::spawn(async move {
        let feeding = async {
            if let Some(feeding) = feeding {
                feeding.await?;
            }
            // Responses continue after the request body has ended.
            std::future::pending::<Result<(), Reset>>().await
        };
        tokio::select! {
            _disconnected = feeding => {}
            () = gone.closed() => {}
            () = Box::pin(send(called, deadline, lines)) => {}
        }
    });
    let body = Body::Stream(body);
    let mut response = match first_head.await {
        Ok(Ok(())) => {
            let mut response = response::success(body);
            crate::protocols::services::mark_if_open_ended(&mut response, method.method);
            response
        }
        Ok(Err(failure)) => {
            let mut response = Response::new(body);
            *response.status_mut() = failure.http_status();
            response.headers_mut().insert(header::CONTENT_TYPE, grpc::plain::response::JSON);
            response
        }
        Err(_) => Response::new(body),
    };
    if is_chunked {
        response.extensions_mut().insert(OwnChunks);
    }
    response
}

/// Sends all responses of the call, followed by an error line if the call fails.
async fn send(
    called: impl Future<Output = Response<Body>>,
    deadline: Option<Instant>,
    mut lines: Lines,
) {
    let sending = async { lines.send_all(Messages::of(called.await)?).await };
    if let Err(failure) = with_deadline(deadline, sending).await {
        lines.fail(failure).await;
    }
}

/// Decodes the messages of the request body and passes them to the call. As in etcd, invalid JSON
/// ends the request stream without an error.
async fn feed(
    mut input: Source,
    method: &'static Info,
    pipeline: Pipeline,
    origin: CallOrigin,
    sender: mpsc::Sender<Bytes>,
) -> Result<(), Reset> {
    let (mut values, bytes_max) = (Values::new(), input::bytes_max(&pipeline));
    loop {
        let value = match values.next_value() {
            Ok(Some(value)) => value,
            Ok(None) if values.waiting() <= bytes_max => match input.next().await? {
                Some(bytes) => {
                    values.push(&bytes);
                    continue;
                }
                None => break,
            },
            Ok(None) => {
                input::log_too_long(&pipeline, &origin, method.path, values.waiting(), &[]);
                return discard_rest(input, sender).await;
            }
            Err(_) => return discard_rest(input, sender).await,
        };
        let Ok(message) = json::decode(method.request, &value) else {
            return discard_rest(input, sender).await;
        };
        if sender.send(framed(&message)).await.is_err() {
            return Ok(());
        }
    }
    if let Ok(Some(value)) = values.end()
        && let Ok(message) = json::decode(method.request, &value)
    {
        // Sending fails only if the call has already ended.
        drop(sender.send(framed(&message)).await);
    }
    Ok(())
}

/// Closes the call's request stream, then reads the body to its end to detect a disconnect.
async fn discard_rest(mut input: Source, sender: mpsc::Sender<Bytes>) -> Result<(), Reset> {
    drop(sender);
    while input.next().await?.is_some() {}
    Ok(())
}
