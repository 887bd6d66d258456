//! Serves the gateway over websockets. Each client message is a piece of the request body, and each
//! line of the response is sent as one message.
//!
//! *Invariants.*
//! 1. Each websocket runs as one task, and its connection ends with that task ([`Sockets::end`]).
//! 2. Client messages are read only as fast as the call consumes them, but reading continues while
//!    the client is not reading responses.
//!
//! *Absent.* As in etcd, the server sends no pings and no close frame. It closes the connection
//! when the call ends.
//!
//! *Contract.* grpc-websocket-proxy, and gorilla/websocket v1.5 under it.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::{Buf, Bytes, BytesMut};
use grpc::{Body, Source};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use http_body_util::BodyExt;
use hyper::Request;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use proto::json::read_base64;
use sha1::{Digest, Sha1};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::error::CapacityError;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig, WebSocketContext};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::input;
use super::{PIECES_AHEAD, RequestHead};
use crate::requests::pipeline::Pipeline;
use crate::state::core::Phase;

/// The GUID that RFC 6455 appends to the client's key in the handshake.
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The length of the client's handshake key after base64 decoding.
const KEY_BYTES: usize = 16;

/// The number of bytes that are read from the socket at a time.
const READ_BYTES: usize = 4096;

/// How long a websocket may take to close after the server ends its streams or the client closes.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

const BEARER: &str = "Bearer";
const TOKEN_COOKIE: &str = "token";

/// The websocket task of a connection, if the connection was upgraded.
#[derive(Clone, Default)]
pub(crate) struct Sockets(Arc<Mutex<Option<JoinHandle<()>>>>);

impl Sockets {
    /// Waits until the websocket task, if any, has finished.
    pub(crate) async fn end(&self) {
        let socket = self.0.lock().take();
        if let Some(socket) = socket {
            // A panic in the task has already been reported, so the result is of no interest.
            drop(socket.await);
        }
    }
}

/// Whether a request asks for a websocket.
pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    has_word(headers, header::CONNECTION, "upgrade")
        && has_word(headers, header::UPGRADE, "websocket")
}

fn has_word(headers: &HeaderMap, name: header::HeaderName, word: &str) -> bool {
    grpc::plain::header_items(headers, name).any(|given| given.eq_ignore_ascii_case(word))
}

/// Upgrades a connection to a websocket, and serves it.
pub(super) fn upgrade(
    pipeline: &Pipeline,
    head: RequestHead,
    mut request: Request<Source>,
    sockets: &Sockets,
) -> Response<Body> {
    let key = match check(&head) {
        Ok(key) => key,
        Err(status) => return refusal(status),
    };
    let is_bearer = protocol(&head.headers).is_some_and(|given| given.starts_with(BEARER));
    let head = RequestHead { method: Method::POST, headers: forwarded(&head.headers), ..head };
    let upgraded = hyper::upgrade::on(&mut request);
    let task =
        net::contain::spawn(net::caller::without_pings(run(pipeline.clone(), head, upgraded)));
    *sockets.0.lock() = Some(task);
    let mut response = Response::new(Body::Empty);
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept(&key));
    if is_bearer {
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
    }
    response
}

/// Validates the handshake and returns the client's key.
fn check(head: &RequestHead) -> Result<String, StatusCode> {
    if head.method != Method::GET {
        return Err(StatusCode::METHOD_NOT_ALLOWED);
    }
    if !has_word(&head.headers, header::SEC_WEBSOCKET_VERSION, "13") {
        return Err(StatusCode::BAD_REQUEST);
    }
    let key = head.headers.get(header::SEC_WEBSOCKET_KEY).and_then(|key| key.to_str().ok());
    key.filter(|key| read_base64(key).is_some_and(|key| key.len() == KEY_BYTES))
        .map(str::to_owned)
        .ok_or(StatusCode::BAD_REQUEST)
}

fn refusal(status: StatusCode) -> Response<Body> {
    let mut response =
        grpc::plain::response::error(status, status.canonical_reason().unwrap_or_default());
    response.headers_mut().insert(header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
    response
}

/// The value of `Sec-WebSocket-Accept`.
fn accept(key: &str) -> HeaderValue {
    let text = BASE64_STANDARD.encode(Sha1::digest([key, KEY_SUFFIX].concat()));
    // Base64 is always a valid header value.
    HeaderValue::try_from(text).unwrap_or_else(|_| HeaderValue::from_static(""))
}

fn protocol(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()
}

/// Builds the headers of the gRPC call. Browsers cannot set `Authorization` on a websocket, so the
/// token comes from the subprotocol or from a cookie.
fn forwarded(given: &HeaderMap) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for name in [header::ORIGIN, header::REFERER] {
        if let Some(value) = given.get(&name) {
            headers.insert(name, value.clone());
        }
    }
    let mut authorization = None;
    if let Some(protocol) = protocol(given) {
        let token = protocol.split_once("Bearer,").map(|(_, token)| token.trim_matches(' '));
        authorization = token.map(|token| format!("Bearer {token}"));
    }
    let cookies = given.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|value| value.split(';')).filter_map(|it| it.split_once('='));
    if let Some((_, token)) = pairs.find(|(name, _)| name.trim() == TOKEN_COOKIE) {
        authorization = Some(format!("Bearer {}", token.trim().trim_matches('"')));
    }
    if let Some(value) = authorization.and_then(|text| HeaderValue::try_from(text).ok()) {
        headers.insert(header::AUTHORIZATION, value);
    }
    headers
}

/// The frame size for long messages, without and with a memory limit. Frames must be large, because
/// some clients copy the whole partial message for each frame.
const FRAME_BYTES: usize = 4 << 20;
const FRAME_BYTES_LIMITED: usize = 512 << 10;

/// The in-memory buffers that the websocket library reads frames from and writes frames to.
#[derive(Default)]
struct Pipe {
    received: BytesMut,
    outgoing: Vec<u8>,
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.received.is_empty() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let count = buffer.len().min(self.received.len());
        self.received.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.outgoing.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Encodes and decodes the frames of one websocket.
struct Frames {
    context: WebSocketContext,
    pipe: Pipe,
    /// Whether a message to the client is partly sent.
    is_begun: bool,
    /// The bytes collected for the next frame.
    unsent: Vec<u8>,
    /// A long message is cut into frames of at least this size.
    frame_bytes: usize,
    /// The size of the client message that has ended the websocket by being too long.
    too_long: Option<usize>,
}

impl Frames {
    fn new(message_bytes_max: usize, frame_bytes: usize) -> Self {
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES)
            .write_buffer_size(0)
            .max_message_size(Some(message_bytes_max))
            .max_frame_size(Some(message_bytes_max));
        let context = WebSocketContext::new(Role::Server, Some(config));
        Self {
            context,
            pipe: Pipe::default(),
            is_begun: false,
            unsent: Vec::new(),
            frame_bytes,
            too_long: None,
        }
    }

    /// Moves all complete client messages to `messages`. Returns false if the client closed the
    /// websocket or broke the protocol.
    fn received(&mut self, messages: &mut VecDeque<Bytes>) -> bool {
        loop {
            match self.context.read(&mut self.pipe) {
                Ok(Message::Text(text)) => messages.push_back(line(text.as_bytes())),
                Ok(Message::Binary(bytes)) => messages.push_back(line(&bytes)),
                Ok(Message::Close(_)) => return false,
                Ok(_) => {}
                Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => return true,
                Err(Error::Capacity(CapacityError::MessageTooLong { size, .. })) => {
                    self.too_long = Some(size);
                    return false;
                }
                Err(_) => return false,
            }
        }
    }

    /// Writes part of the response, with one message per line. Returns false if the websocket is
    /// closed.
    fn send(&mut self, mut part: Bytes) -> bool {
        while !part.is_empty() {
            let end = part.iter().position(|byte| *byte == b'\n');
            let text = part.split_to(end.unwrap_or(part.len()));
            if end.is_some() {
                part.advance(1);
            }
            self.unsent.extend_from_slice(&text);
            let is_written = match end {
                Some(_) => self.finish(),
                None => self.unsent.len() < self.frame_bytes || self.frame(false),
            };
            if !is_written {
                return false;
            }
        }
        true
    }

    /// Ends the current message, if there is one.
    fn finish(&mut self) -> bool {
        !self.is_begun && self.unsent.is_empty() || self.frame(true)
    }

    fn frame(&mut self, is_last: bool) -> bool {
        let text = Bytes::from(std::mem::take(&mut self.unsent));
        let data = if self.is_begun { Data::Continue } else { Data::Text };
        self.is_begun = !is_last;
        let frame = Frame::message(text, OpCode::Data(data), is_last);
        self.context.write(&mut self.pipe, Message::Frame(frame)).is_ok()
    }

    /// Takes the encoded frames, including pongs, that must be written to the connection.
    fn outgoing(&mut self) -> Vec<u8> {
        // Flushing to memory cannot fail, and a closed websocket has nothing to flush.
        drop(self.context.flush(&mut self.pipe));
        std::mem::take(&mut self.pipe.outgoing)
    }
}

/// Appends a newline to a client message, so that the message becomes a line of the request body.
fn line(message: &[u8]) -> Bytes {
    Bytes::from([message, b"\n"].concat())
}

async fn run(pipeline: Pipeline, head: RequestHead, upgraded: OnUpgrade) {
    let Ok(upgraded) = upgraded.await else { return };
    let mut phase = pipeline.phase();
    let frame_bytes = if pipeline.is_memory_limited() { FRAME_BYTES_LIMITED } else { FRAME_BYTES };
    let frames = Frames::new(input::bytes_max(&pipeline), frame_bytes);
    let (sender, messages) = mpsc::channel(1);
    let (parts, lines) = mpsc::channel(PIECES_AHEAD);
    let (reporter, origin, path) = (pipeline.clone(), head.origin.clone(), head.path.clone());
    let too_long = move |size| input::log_too_long(&reporter, &origin, &path, size, &[]);
    let responding = async move {
        let response = super::respond(&pipeline, head, Source::Stream(messages)).await;
        let mut body = response.into_body();
        while let Some(Ok(frame)) = body.frame().await {
            if let Ok(data) = frame.into_data()
                && parts.send(data).await.is_err()
            {
                return;
            }
        }
    };
    let mut transfer = pin!(async {
        // Only `transfer` ends this block: after the last response line, or when the client
        // disconnects.
        let responding = async {
            Box::pin(responding).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = transfer(TokioIo::new(upgraded), frames, sender, lines, too_long) => {}
            () = responding => {}
        }
    });
    tokio::select! {
        () = transfer.as_mut() => return,
        () = Phase::WindingDown.reached(&mut phase) => {}
    }
    // Streams end by themselves at shutdown, but a call that waits for its client needs a timeout.
    let _cut = timeout(CLOSE_TIMEOUT, transfer).await;
}

/// Passes client messages to the call and response lines to the client, until either side ends.
/// `too_long` gets the size of a message that exceeds the limit.
async fn transfer(
    io: TokioIo<Upgraded>,
    mut frames: Frames,
    sender: mpsc::Sender<Bytes>,
    mut lines: mpsc::Receiver<Bytes>,
    too_long: impl FnOnce(usize),
) {
    let (mut reader, mut writer) = tokio::io::split(io);
    let (mut waiting, mut unwritten) = (VecDeque::new(), None::<Bytes>);
    let has_client_closed = loop {
        if unwritten.is_none() {
            unwritten = Some(Bytes::from(frames.outgoing())).filter(|bytes| !bytes.is_empty());
        }
        frames.pipe.received.reserve(READ_BYTES);
        // Stop reading when pongs pile up in `outgoing` behind a blocked write.
        let may_read = waiting.is_empty() && frames.pipe.outgoing.len() < READ_BYTES;
        let is_writing = unwritten.is_some();
        let write = async {
            if let Some(bytes) = &mut unwritten {
                // This call advances `bytes`, so the write can be cancelled and resumed.
                writer.write_all_buf(bytes).await?;
            }
            writer.flush().await
        };
        tokio::select! {
            written = write, if is_writing => {
                unwritten = None;
                if written.is_err() {
                    break false;
                }
            }
            part = lines.recv(), if !is_writing => {
                let Some(part) = part else {
                    frames.finish();
                    break false;
                };
                if !frames.send(part) {
                    break false;
                }
            }
            permit = sender.reserve(), if !waiting.is_empty() => {
                // If the call accepts no more messages, drop them but keep sending the response.
                match (permit, waiting.pop_front()) {
                    (Ok(permit), Some(message)) => permit.send(message),
                    _ => waiting.clear(),
                }
            }
            read = reader.read_buf(&mut frames.pipe.received), if may_read => {
                if !matches!(read, Ok(1..)) || !frames.received(&mut waiting) {
                    break true;
                }
            }
        }
    };
    if let Some(size) = frames.too_long {
        too_long(size);
    }
    let mut rest = Buf::chain(unwritten.unwrap_or_default(), Bytes::from(frames.outgoing()));
    let close = async {
        // Errors are ignored, because the client may have disconnected.
        drop(writer.write_all_buf(&mut rest).await);
        drop(writer.shutdown().await);
    };
    if has_client_closed {
        // A client that has closed may never read again, so the write needs a timeout.
        let _cut = timeout(CLOSE_TIMEOUT, close).await;
    } else {
        close.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_answered_as_in_the_standard() {
        assert_eq!(accept("dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn a_token_comes_by_protocol_or_cookie() {
        let token = |pairs: &[(header::HeaderName, &'static str)]| {
            let pair = |(name, value): &(header::HeaderName, &'static str)| {
                (name.clone(), HeaderValue::from_static(value))
            };
            let headers = forwarded(&pairs.iter().map(pair).collect());
            headers.get(header::AUTHORIZATION).map(|it| it.to_str().unwrap_or("").to_owned())
        };
        let (protocol, cookie) = (header::SEC_WEBSOCKET_PROTOCOL, header::COOKIE);
        let is = |text: &str| Some(text.to_owned());
        assert_eq!(token(&[(protocol.clone(), "Bearer, t")]), is("Bearer t"));
        assert_eq!(token(&[(protocol.clone(), "Bearer,t")]), is("Bearer t"));
        assert_eq!(token(&[(protocol.clone(), "chat")]), None);
        let both = [(protocol, "Bearer, t"), (cookie, "a=b; token=c; d=e")];
        assert_eq!(token(&both), is("Bearer c"));
        // The client's own `Authorization` header is not forwarded.
        assert_eq!(token(&[(header::AUTHORIZATION, "Bearer x")]), None);
    }

    #[test]
    fn small_parts_of_a_line_are_gathered_into_few_frames() {
        let mut frames = Frames::new(1 << 20, 100);
        (0..250).for_each(|_| assert!(frames.send(Bytes::from("x"))));
        assert!(frames.send(Bytes::from("\n")));
        // Each frame has a header of two bytes.
        assert_eq!(frames.outgoing().len(), 250 + 3 * 2);
    }

    #[test]
    fn each_line_is_one_message_however_it_is_split() {
        let mut frames = Frames::new(1 << 20, 4);
        for part in ["{\"a\":", "1}\n{}", "\n\n\n[", "]"] {
            assert!(frames.send(Bytes::from(part)));
        }
        assert!(frames.finish());
        let bytes = frames.outgoing();
        let mut client = WebSocketContext::new(Role::Client, None);
        let mut pipe = Pipe { received: BytesMut::from(&bytes[..]), outgoing: Vec::new() };
        let mut seen = Vec::new();
        while let Ok(Message::Text(text)) = client.read(&mut pipe) {
            seen.push(text.as_str().to_owned());
        }
        assert_eq!(seen, ["{\"a\":1}", "{}", "[]"]);
    }
}
