//! Serves gateway calls that have a single response.

use std::sync::Arc;

use grpc::{Body, Head, Item, Source, wire};
use http::{HeaderMap, Response, header};
use proto::json::{self, Form, Writer};
use proto::method::Info;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::headers::Call;
use super::response::{self, Failure, Messages, Part};
use super::{PIECE_BYTES, PIECES_AHEAD, input};
use crate::access::auth::CallOrigin;
use crate::requests::pipeline::Pipeline;
use crate::resources::pool::Pool;

/// A response above this size uses chunked encoding, as in Go's HTTP server.
const UNCHUNKED_BYTES_MAX: usize = 2048;

/// Serves a call that has one request and one response.
pub(super) async fn serve(
    pipeline: &Pipeline,
    method: &'static Info,
    call: Call,
    origin: CallOrigin,
    input: Source,
) -> Response<Body> {
    let Call { metadata, deadline, takes_trailers } = call;
    let fail = |failure: &Failure, is_from_call| {
        response::failure_with_trailers(failure, takes_trailers, is_from_call)
    };
    let request = match request(pipeline, &origin, method, metadata, input).await {
        Ok(request) => request,
        Err(failure) => return fail(&failure, false),
    };
    let mut out = Vec::new();
    let start = async {
        let response = crate::protocols::services::serve(pipeline.clone(), origin, request).await;
        let messages = Messages::of(response)?;
        let writer = Writer::new(method.response, Form::Plain, &mut out);
        let conversion = Conversion { pool: pipeline.pool().clone(), messages, writer };
        conversion.fill(&mut out, UNCHUNKED_BYTES_MAX + 1).await
    };
    response::success(match with_deadline(deadline, start).await {
        Ok(None) if takes_trailers => Body::Trailed(Some(out.into()), HeaderMap::new()),
        Ok(None) => Body::Plain(out.into()),
        Ok(Some(rest)) => rest.into_body(out, deadline),
        Err(failure) => return fail(&failure, failure != Failure::DEADLINE),
    })
}

/// Reads a body with one JSON message and converts it to a gRPC request.
pub(super) async fn request(
    pipeline: &Pipeline,
    origin: &CallOrigin,
    method: &'static Info,
    metadata: HeaderMap,
    mut input: Source,
) -> Result<grpc::Request, Failure> {
    let message = match input::value(&mut input, pipeline, origin, method).await? {
        None => Vec::new(),
        Some(value) => json::decode(method.request, &value)
            .map_err(|error| Failure::invalid(error.to_string()))?,
    };
    Ok(grpc_request(method, metadata, Source::Unary(wire::framed(&message))))
}

/// Builds the request that a gRPC client would send.
pub(super) fn grpc_request(
    method: &'static Info,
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

/// The result of `work`, or a failure when the deadline comes first.
pub(super) async fn with_deadline<T>(
    deadline: Option<Instant>,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    match deadline {
        None => work.await,
        // Work whose deadline has passed is not started.
        Some(deadline) if deadline <= Instant::now() => Err(Failure::DEADLINE),
        Some(deadline) => {
            tokio::time::timeout_at(deadline, work).await.map_err(|_| Failure::DEADLINE)?
        }
    }
}

/// The part of a gRPC response that has not been converted to JSON yet.
struct Conversion {
    pool: Pool,
    messages: Messages,
    writer: Writer,
}

impl Conversion {
    /// Converts until `out` has at least `bytes`. Returns `None` if the response is complete.
    async fn fill(mut self, out: &mut Vec<u8>, bytes: usize) -> Result<Option<Self>, Failure> {
        loop {
            match self.messages.next().await {
                Part::Piece(piece) => {
                    let converted =
                        response::convert(&self.pool, self.writer, piece, std::mem::take(out));
                    (self.writer, *out) = converted.await?;
                }
                Part::MessageEnd => {}
                Part::End(ended) => {
                    ended?;
                    self.writer.end(out).map_err(|_| Failure::UNEXPECTED_EOF)?;
                    return Ok(None);
                }
            }
            if out.len() >= bytes {
                return Ok(Some(self));
            }
        }
    }

    /// Streams `out` and then the rest of the response from a new task.
    fn into_body(self, out: Vec<u8>, deadline: Option<Instant>) -> Body {
        let (pieces, body) = mpsc::channel(PIECES_AHEAD);
        net::contain::spawn(async move {
            let sent = tokio::select! {
                sent = with_deadline(deadline, self.send(out, &pieces)) => sent,
                () = pieces.closed() => return,
            };
            // The HTTP status has been sent. The unfinished JSON makes parsers fail, and a last
            // line names the cause.
            if let Err(failure) = sent {
                let mut line = vec![b'\n'];
                failure.write_line(&mut line);
                drop(pieces.send(Item::Message(line.into())).await);
            }
        });
        Body::Stream(body)
    }

    /// Converts and sends the rest of the response.
    async fn send(self, mut out: Vec<u8>, pieces: &mpsc::Sender<Item>) -> Result<(), Failure> {
        let mut rest = Some(self);
        while let Some(conversion) = rest {
            rest = conversion.fill(&mut out, PIECE_BYTES).await?;
            let piece = Item::Message(std::mem::take(&mut out).into());
            pieces.send(piece).await.map_err(|_| Failure::GONE)?;
        }
        Ok(())
    }
}
