//! Serves gateway calls that have a single response.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use grpc::{Body, Head, Item, PREFIX, Source};
use http::{HeaderMap, Response, header};
use proto::json::{self, Form, Method, Writer};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::headers::Call;
use super::input::Input;
use super::response::{self, Failure, Messages, Part};
use super::{PIECE_BYTES, PIECES_AHEAD, convert};
use crate::auth::Origin;
use crate::pipeline::Pipeline;
use crate::pool::Pool;

/// A response above this size uses chunked encoding, as in Go's HTTP server.
const UNCHUNKED_BYTES_MAX: usize = 2048;

/// The result of a unary call.
enum Outcome {
    /// The complete JSON response.
    Complete(Vec<u8>),
    /// The beginning of a long response.
    Long(Box<Long>),
    Failed(Failure),
    /// The request was rejected before the gRPC call started.
    Refused(Failure),
}

/// Serves a call that has one request and one response.
pub(super) async fn serve(
    pipeline: &Pipeline,
    method: &'static Method,
    call: Call,
    origin: Origin,
    input: Input,
) -> Response<Body> {
    let (deadline, takes_trailers) = (call.deadline, call.takes_trailers);
    let outcome = match request(pipeline, method, call.metadata, input).await {
        Err(failure) => Outcome::Refused(failure),
        Ok(request) => {
            let asked = ask(pipeline, method, origin, request);
            before(deadline, asked).await.unwrap_or(Outcome::Failed(Failure::DEADLINE))
        }
    };
    match outcome {
        Outcome::Complete(text) if takes_trailers => {
            response::success(Body::Trailed(Some(text.into()), HeaderMap::new()))
        }
        Outcome::Complete(text) => response::success(Body::Plain(text.into())),
        Outcome::Long(long) => response::success(long.into_body(deadline)),
        Outcome::Failed(failure) if takes_trailers => {
            response::failure_with_trailers(&failure, failure != Failure::DEADLINE)
        }
        Outcome::Refused(failure) if takes_trailers => {
            response::failure_with_trailers(&failure, false)
        }
        Outcome::Failed(failure) | Outcome::Refused(failure) => response::failure(&failure),
    }
}

/// Reads a body with one JSON message and converts it to a gRPC request.
pub(super) async fn request(
    pipeline: &Pipeline,
    method: &'static Method,
    metadata: HeaderMap,
    mut input: Input,
) -> Result<grpc::Request, Failure> {
    let message = match input.value(pipeline).await? {
        None => Vec::new(),
        Some(value) => json::decode(method.request, &value)
            .map_err(|error| Failure::invalid(error.to_string()))?,
    };
    Ok(grpc_request(method, metadata, Source::Unary(framed(&message))))
}

/// Adds the gRPC length prefix to a message.
pub(super) fn framed(message: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(PREFIX + message.len());
    bytes.put_u8(0);
    // The limit on request bodies is far below 4 GiB, so the length always fits.
    bytes.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    bytes.extend_from_slice(message);
    bytes.freeze()
}

/// Builds the request that a gRPC client would send.
pub(super) fn grpc_request(
    method: &'static Method,
    metadata: HeaderMap,
    body: Source,
) -> grpc::Request {
    let mut headers = metadata;
    headers.insert(header::CONTENT_TYPE, grpc::CONTENT_TYPE);
    let head = Head {
        method: http::Method::POST,
        scheme: "http".to_owned(),
        authority: String::new(),
        path: method.path.to_owned(),
        headers,
    };
    grpc::Request { head: Arc::new(head), body }
}

/// The result of `work`, or `None` when the deadline comes first.
pub(super) async fn before<T>(
    deadline: Option<Instant>,
    work: impl Future<Output = T>,
) -> Option<T> {
    match deadline {
        None => Some(work.await),
        // Work whose deadline has passed is not started.
        Some(deadline) if deadline <= Instant::now() => None,
        Some(deadline) => tokio::time::timeout_at(deadline, work).await.ok(),
    }
}

async fn ask(
    pipeline: &Pipeline,
    method: &'static Method,
    origin: Origin,
    request: grpc::Request,
) -> Outcome {
    let response = crate::services::serve(pipeline.clone(), origin, request).await;
    let mut messages = match Messages::of(response) {
        Ok(messages) => messages,
        Err(failure) => return Outcome::Failed(failure),
    };
    let mut out = Vec::new();
    let mut writer = Writer::new(method.response, Form::Plain, &mut out);
    loop {
        match messages.next().await {
            Part::Piece(piece) => {
                (writer, out) = match convert::push(pipeline.pool(), writer, piece, out).await {
                    Ok(converted) => converted,
                    Err(failure) => return Outcome::Failed(failure),
                };
                if out.len() > UNCHUNKED_BYTES_MAX {
                    return Outcome::Long(Box::new(Long {
                        pool: pipeline.pool().clone(),
                        messages,
                        writer,
                        out,
                    }));
                }
            }
            Part::MessageEnd => {}
            Part::End(Err(failure)) => return Outcome::Failed(failure),
            Part::End(Ok(())) => {
                return match writer.end(&mut out) {
                    Ok(()) => Outcome::Complete(out),
                    Err(_) => Outcome::Failed(Failure::UNEXPECTED_EOF),
                };
            }
        }
    }
}

/// A response that is converted while it is sent.
struct Long {
    pool: Pool,
    messages: Messages,
    writer: Writer,
    out: Vec<u8>,
}

impl Long {
    fn into_body(self, deadline: Option<Instant>) -> Body {
        let (pieces, body) = mpsc::channel(PIECES_AHEAD);
        net::contain::spawn(async move {
            let sent = tokio::select! {
                sent = before(deadline, self.send(&pieces)) => sent,
                () = pieces.closed() => return,
            };
            // The HTTP status has been sent. The unfinished JSON makes parsers fail, and a last
            // line names the cause.
            if let Err(failure) = sent.unwrap_or(Err(Failure::DEADLINE)) {
                let mut line = vec![b'\n'];
                failure.write_line(&mut line);
                drop(pieces.send(Item::Message(line.into())).await);
            }
        });
        Body::Stream(body)
    }

    /// Converts and sends the rest of the response.
    async fn send(self, pieces: &mpsc::Sender<Item>) -> Result<(), Failure> {
        let Self { pool, mut messages, mut writer, mut out } = self;
        loop {
            match messages.next().await {
                Part::Piece(piece) => {
                    (writer, out) = convert::push(&pool, writer, piece, out).await?;
                }
                Part::MessageEnd => {}
                Part::End(ended) => {
                    ended?;
                    writer.end(&mut out).map_err(|_| Failure::UNEXPECTED_EOF)?;
                    return pieces.send(Item::Message(out.into())).await.map_err(|_| Failure::GONE);
                }
            }
            if out.len() >= PIECE_BYTES {
                let piece = std::mem::take(&mut out);
                pieces.send(Item::Message(piece.into())).await.map_err(|_| Failure::GONE)?;
            }
        }
    }
}
