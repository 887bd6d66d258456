//! Streaming calls: one line of JSON for each message.
//!
//! *Invariants.* One task runs the call. If the client disconnects, the task ends and cancels the
//! call. The HTTP status depends on the first line, so the headers wait for that line.

use bytes::Bytes;
use grpc::source::Reset;
use grpc::wire::framed;
use grpc::{Body, Item, Source};
use http::{Response, header};
use proto::json::{self, Form, Method, Values, Writer};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::headers::Call;
use super::input;
use super::response::{self, Failure, Messages, Part};
use super::unary::{grpc_request, request, with_deadline};
use super::{PIECE_BYTES, PIECES_AHEAD, convert};
use crate::auth::Origin;
use crate::pipeline::Pipeline;
use crate::pool::Pool;

/// The number of client messages that may be queued for the call.
const MESSAGES_AHEAD: usize = 4;

/// Sends a stream of responses to a client.
struct ResponseSender {
    pool: Pool,
    /// Takes the first result, which determines the HTTP status. Unused if the call has no message.
    head: Option<oneshot::Sender<Result<(), Failure>>>,
    pieces: mpsc::Sender<Item>,
    out: Vec<u8>,
    /// The client has received the start of a line, but not its end.
    is_line_open: bool,
}

impl ResponseSender {
    /// Decides the status line, unless that was done before.
    fn set_head(&mut self, head: Result<(), Failure>) {
        if let Some(sender) = self.head.take() {
            // Sending fails only if the client has disconnected.
            drop(sender.send(head));
        }
    }

    /// Sends the buffered output. Returns false if the client has disconnected.
    async fn flush(&mut self) -> bool {
        let piece = Bytes::from(std::mem::take(&mut self.out));
        self.is_line_open = piece.last().map_or(self.is_line_open, |last| *last != b'\n');
        piece.is_empty() || self.pieces.send(Item::Message(piece)).await.is_ok()
    }

    /// Ends the response with an error line.
    async fn fail(mut self, failure: Failure) {
        if self.is_line_open {
            self.out.push(b'\n');
        }
        failure.write_line(&mut self.out);
        self.set_head(Err(failure));
        self.flush().await;
    }
}

/// Serves a streaming call.
pub(super) async fn serve(
    pipeline: &Pipeline,
    method: &'static Method,
    call: Call,
    origin: Origin,
    input: Source,
) -> Response<Body> {
    let Call { metadata, deadline, takes_trailers } = call;
    let (request, feeding) = if method.is_client_stream {
        let (sender, messages) = mpsc::channel(MESSAGES_AHEAD);
        let request = grpc_request(method, metadata, Source::Stream(messages));
        (request, Some(feed(input, method, input::bytes_max(pipeline), sender)))
    } else {
        match request(pipeline, method, metadata, input).await {
            Ok(request) => (request, None),
            Err(failure) => {
                return response::failure_with_trailers(&failure, takes_trailers, false);
            }
        }
    };
    let (head, first_head) = oneshot::channel();
    let (pieces, body) = mpsc::channel(PIECES_AHEAD);
    let sender = ResponseSender {
        pool: pipeline.pool().clone(),
        head: Some(head),
        pieces,
        out: Vec::new(),
        is_line_open: false,
    };
    let called = crate::services::serve(pipeline.clone(), origin, request);
    net::contain::spawn(async move {
        let gone = sender.pieces.clone();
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
            () = Box::pin(send(called, method, deadline, sender)) => {}
        }
    });
    let body = Body::Stream(body);
    match first_head.await {
        Ok(Ok(())) => {
            let mut response = response::success(body);
            if let Some(method) = grpc::method::Method::find(method.path) {
                crate::services::mark_if_open_ended(&mut response, method);
            }
            response
        }
        Ok(Err(failure)) => {
            let mut response = Response::new(body);
            *response.status_mut() = failure.http_status();
            response.headers_mut().insert(header::CONTENT_TYPE, grpc::plain::response::JSON);
            response
        }
        Err(_) => Response::new(body),
    }
}

/// Sends all responses of the call, followed by an error line if the call fails.
async fn send(
    called: impl Future<Output = Response<Body>>,
    method: &'static Method,
    deadline: Option<Instant>,
    mut sender: ResponseSender,
) {
    if let Err(failure) = with_deadline(deadline, send_all(called, method, &mut sender)).await {
        // An incomplete line cannot be finished, so its unsent part is dropped.
        sender.out.clear();
        sender.fail(failure).await;
    }
}

async fn send_all(
    called: impl Future<Output = Response<Body>>,
    method: &'static Method,
    sender: &mut ResponseSender,
) -> Result<(), Failure> {
    let mut messages = Messages::of(called.await)?;
    let mut writer: Option<Writer> = None;
    loop {
        let part = messages.next().await;
        if let Part::End(ended) = part {
            return ended;
        }
        let current = match writer.take() {
            Some(writer) => writer,
            None => {
                sender.out.extend_from_slice(b"{\"result\":");
                Writer::new(method.response, Form::Html, &mut sender.out)
            }
        };
        let is_complete = matches!(part, Part::MessageEnd);
        if let Part::Piece(piece) = part {
            let out = std::mem::take(&mut sender.out);
            let (current, out) = convert::push(&sender.pool, current, piece, out).await?;
            (writer, sender.out) = (Some(current), out);
        } else {
            current.end(&mut sender.out).map_err(|_| Failure::UNEXPECTED_EOF)?;
            sender.out.extend_from_slice(b"}\n");
        }
        if is_complete || sender.out.len() >= PIECE_BYTES {
            sender.set_head(Ok(()));
            if !sender.flush().await {
                return Ok(());
            }
        }
    }
}

/// Decodes the messages of the request body and passes them to the call. As in etcd, invalid JSON
/// ends the request stream without an error.
async fn feed(
    mut input: Source,
    method: &'static Method,
    bytes_max: usize,
    sender: mpsc::Sender<Bytes>,
) -> Result<(), Reset> {
    let mut values = Values::new();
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
            _ => return discard_rest(input, sender).await,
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
