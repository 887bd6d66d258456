//! Serves other members on the peer port: `/raft` and all below.
//!
//! *Contract.* `http.go` in `server/etcdserver/api/rafthttp` of etcd v3.7. One response differs: a
//! message for another member gets 412 instead of 403, because an etcd member that gets 403
//! concludes that it was removed, and exits.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use base::MemberId;
use base::go::{human_bytes, parse_uint};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use prost::Message as _;
use proto::raftpb::Message;
use tokio::time::Instant;

use crate::codec::{MessageDecoder, decode};
use crate::core::{Core, Rejection, kind_name};
use crate::event::Event;
use crate::handler::ReceiveError;
use crate::limits;
use crate::local::{CLUSTER_ID, ORIGIN, PEER_URLS, RAFT_TO, SERVER_VERSION, sender, text, value};
use crate::probing;
use crate::snapshot::{SnapshotBody, next_data};
use crate::status::{Inflight, Link, count};
use crate::transport::Transport;
use crate::writer::{StreamBody, StreamKind};

const PLAIN: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const NOSNIFF: HeaderValue = HeaderValue::from_static("nosniff");

/// The body of a response to another member.
pub type Body = Either<Full<Bytes>, StreamBody>;

fn respond(status: StatusCode, kind: HeaderValue, text: String) -> Response<Body> {
    let mut response = Response::new(Either::Left(Full::from(text)));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// An error response: its text and a newline, as Go's `net/http` writes it.
fn error(status: StatusCode, what: &str) -> Response<Body> {
    let mut response = respond(status, PLAIN, format!("{what}\n"));
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, NOSNIFF);
    response
}

fn method_not_allowed(allowed: &'static str) -> Response<Body> {
    let mut response = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static(allowed));
    response
}

fn no_content() -> Response<Body> {
    let mut response = Response::new(Either::Left(Full::default()));
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

/// The response to a message that is not passed to raft.
fn rejection(rejection: Rejection) -> Response<Body> {
    let (status, what) = match rejection {
        Rejection::Removed => (StatusCode::FORBIDDEN, "from removed member"),
        Rejection::Mismatch => (StatusCode::PRECONDITION_FAILED, "to mismatch member"),
        // Respond with success, as etcd does when raft ignores a message.
        Rejection::Kind => return no_content(),
    };
    respond(status, JSON, format!("{{\"message\":\"cannot process message {what}\"}}"))
}

impl Transport {
    /// Whether the transport serves `path`: `/raft` and everything below it.
    pub fn serves(path: &str) -> bool {
        path == "/raft" || path.starts_with("/raft/")
    }

    /// Serves a request whose path [`Self::serves`] accepts. The connection must speak HTTP/1.1 and
    /// have a write timeout ([`net::Timeouts`]), and no read timeout, because the client of a
    /// stream sends nothing after its request.
    pub async fn serve(&self, request: Request<Incoming>) -> Response<Body> {
        let allowed = match request.uri().path() {
            probing::PATH => {
                return respond(StatusCode::OK, PLAIN, probing::response(SystemTime::now()));
            }
            "/raft" | "/raft/snapshot" => "POST",
            path if path.starts_with("/raft/stream/") => "GET",
            _ => return error(StatusCode::NOT_FOUND, "404 page not found"),
        };
        if request.method() != allowed {
            return method_not_allowed(allowed);
        }
        let local = &self.0.core.local;
        let mut response = match self.0.core.check(request.headers()) {
            Ok(()) => self.serve_member(request).await,
            Err(refusal) => {
                let (what, event) = *refusal;
                let from = sender(request.headers());
                self.0.core.event_throttled(from.unwrap_or(MemberId::NONE), event);
                error(StatusCode::PRECONDITION_FAILED, what)
            }
        };
        response.headers_mut().insert(CLUSTER_ID, value(&local.cluster.to_string()));
        if allowed == "GET" {
            response.headers_mut().insert(SERVER_VERSION, value(&local.version.to_string()));
        }
        response
    }

    /// Serves a request that has passed the checks of its version, cluster ID and history.
    async fn serve_member(&self, request: Request<Incoming>) -> Response<Body> {
        let (head, body) = request.into_parts();
        match head.uri.path() {
            "/raft" => {
                self.learn_sender(&head.headers);
                self.message(&head.headers, body).await
            }
            "/raft/snapshot" => {
                self.learn_sender(&head.headers);
                self.snapshot(&head.headers, body).await
            }
            path => self.stream(path, &head.headers),
        }
    }

    /// Learns the addresses of a request's sender, so that messages can be posted to it.
    fn learn_sender(&self, headers: &HeaderMap) {
        if let Some(from) = sender(headers) {
            self.learn_urls(from, headers);
        }
    }

    fn learn_urls(&self, from: MemberId, headers: &HeaderMap) {
        let urls = text(headers, &PEER_URLS).filter(|urls| !urls.is_empty());
        let is_unknown = || self.peer(from).is_none() && !self.0.core.handler.is_removed(from);
        if let Some(urls) = urls
            && is_unknown()
        {
            let urls: Vec<_> = urls.split(',').take(limits::URLS_MAX).map(str::to_owned).collect();
            self.add_remote(from, &urls);
        }
    }

    /// Handles `POST /raft`, which carries one message.
    async fn message(&self, headers: &HeaderMap, body: Incoming) -> Response<Body> {
        let core = &self.0.core;
        let failed = |what: &'static str, why: String, response| {
            let event = Event::warn(what).text("local-member-id", core.local.id).text("error", why);
            core.event_throttled(MemberId::NONE, event);
            error(StatusCode::BAD_REQUEST, response)
        };
        let bytes = match read_post(body, &self.0.posts_bytes, core.timeouts.read()).await {
            Ok(bytes) => bytes,
            Err(why) => {
                return failed("failed to read Raft message", why, "error reading raft message");
            }
        };
        let length = bytes.len() as u64;
        let message = match decode(bytes) {
            Ok(message) => message,
            Err(error) => {
                let what = "failed to unmarshal Raft message";
                return failed(what, error.to_string(), "error unmarshalling raft message");
            }
        };
        if let Some(peer) = self.peer(MemberId(message.from())) {
            count(&peer.link.counters.received_bytes, length);
        }
        match core.admit_posted(headers, &message, false) {
            Err(why) => rejection(why),
            Ok(()) => {
                core.handler.message(message);
                no_content()
            }
        }
    }

    /// Handles `POST /raft/snapshot`, which carries a `MsgSnap` followed by a database.
    async fn snapshot(&self, headers: &HeaderMap, mut body: Incoming) -> Response<Body> {
        let core = &self.0.core;
        let (message, rest) = match read_snapshot_message(&mut body, core.timeouts.read()).await {
            Ok(read) => read,
            Err(why) => {
                let event = Event::warn("failed to decode Raft message")
                    .text("local-member-id", core.local.id)
                    .text("error", &why);
                core.event_throttled(MemberId::NONE, event);
                let what = format!("failed to decode raft message ({why})");
                return error(StatusCode::BAD_REQUEST, &what);
            }
        };
        let body = SnapshotBody::new(rest, body, core.timeouts.read());
        let from = MemberId(message.from());
        let has_metadata =
            message.snapshot.as_ref().is_some_and(|snapshot| snapshot.metadata.is_some());
        match core.admit_posted(headers, &message, true) {
            Ok(()) if has_metadata => {}
            Ok(()) | Err(Rejection::Kind) => {
                let event = Event::warn("unexpected Raft message type")
                    .text("local-member-id", core.local.id)
                    .text("remote-snapshot-sender-id", from)
                    .text("message-type", kind_name(&message));
                core.event_throttled(from, event);
                return error(StatusCode::BAD_REQUEST, "wrong raft message type");
            }
            Err(why) => return rejection(why),
        }
        let Ok(permit) = Arc::clone(&self.0.receiving).try_acquire_owned() else {
            let what = "failed to save KV snapshot (too many snapshots are being received)";
            return error(StatusCode::INTERNAL_SERVER_ERROR, what);
        };
        // Receive in a separate task. If the connection breaks, this future is dropped, but the
        // handler continues, gets an error from the body, and can clean up.
        let receiving = receive(Arc::clone(core), message, body);
        let link = self.peer(from).map(|peer| Arc::clone(&peer.link));
        let received = tokio::spawn(async move {
            let _permit = permit;
            match link {
                Some(link) => measure(&link, receiving).await,
                // A member that is not known yet has no counters.
                None => receiving.await,
            }
        });
        match received.await {
            Ok(Ok(_)) => no_content(),
            Ok(Err(why)) => error(StatusCode::INTERNAL_SERVER_ERROR, &why.to_string()),
            Err(_) => error(StatusCode::INTERNAL_SERVER_ERROR, "failed to save KV snapshot ()"),
        }
    }

    /// Handles `GET /raft/stream/KIND/ID`, whose response is the stream of messages to member `ID`.
    fn stream(&self, path: &str, headers: &HeaderMap) -> Response<Body> {
        let core = &self.0.core;
        let local = core.local.id;
        let describe = |what| {
            Event::warn(what)
                .text("local-member-id", local)
                .text("remote-peer-id-stream-handler", local)
        };
        let parts = path.strip_prefix("/raft/stream/").and_then(|rest| rest.rsplit_once('/'));
        let Some((kind, from)) =
            parts.and_then(|(kind, from)| Some((StreamKind::of_path(kind)?, from)))
        else {
            return error(StatusCode::NOT_FOUND, "invalid path");
        };
        let Ok(from) = parse_uint(from, 16).map(MemberId) else {
            let event = describe("failed to parse path into ID").text("path", from);
            core.event_throttled(MemberId::NONE, event);
            return error(StatusCode::NOT_FOUND, "invalid from");
        };
        let describe = |what| describe(what).text("remote-peer-id-from", from);
        if core.handler.is_removed(from) {
            let what = "rejected stream from remote peer because it was removed";
            core.event_throttled(from, describe(what));
            return error(StatusCode::GONE, "removed member");
        }
        let Some(peer) = self.peer(from) else {
            // The sender may have joined in an entry that this member has not applied yet.
            self.learn_urls(from, headers);
            let event = describe("failed to find remote peer in cluster")
                .text("cluster-id", core.local.cluster);
            core.event_throttled(from, event);
            return error(StatusCode::NOT_FOUND, "error sender not found");
        };
        let to = text(headers, &RAFT_TO).unwrap_or_default();
        if to != local.to_string() {
            let event = describe("ignored streaming request; ID mismatch")
                .text("remote-peer-id-header", to)
                .text("cluster-id", core.local.cluster);
            core.event_throttled(from, event);
            return error(StatusCode::PRECONDITION_FAILED, "to field mismatch");
        }
        let mut response = Response::new(Either::Right(peer.attach(kind)));
        // Read the history after attaching, because only a later change ends the stream.
        if let Some(history) = core.handler.history(from) {
            response.headers_mut().insert(ORIGIN, value(&history));
        }
        response
    }
}

/// Reads the whole body of a `POST /raft` request.
async fn read_post(
    mut body: Incoming,
    all: &AtomicU64,
    timeout: Duration,
) -> Result<Bytes, String> {
    let mut reservation = Inflight::begin(all, 0);
    let mut bytes = Vec::new();
    while let Some(data) = next_data(&mut body, timeout).await {
        let data = data.map_err(|error| error.to_string())?;
        if reservation.add(data.len() as u64) > limits::POSTS_BYTES_MAX {
            return Err("the messages being read exceed the memory limit".to_owned());
        }
        bytes.extend_from_slice(&data);
    }
    bytes.shrink_to_fit();
    Ok(bytes.into())
}

/// Updates the sender's metrics while a snapshot is received.
async fn measure(
    link: &Link,
    receiving: impl Future<Output = Result<u64, ReceiveError>>,
) -> Result<u64, ReceiveError> {
    let counters = &link.counters;
    let (begun, _receiving) = (Instant::now(), Inflight::begin(&counters.snapshots_receiving, 1));
    let received = receiving.await;
    match &received {
        Ok(size) => {
            count(&counters.received_bytes, *size);
            counters.snapshot_receipts.lock().observe(begun.elapsed());
        }
        Err(_) => count(&counters.snapshot_receive_failures, 1),
    }
    received
}

/// Lets the handler save a snapshot, logs the outcome, and returns the size in bytes.
async fn receive(
    core: Arc<Core>,
    message: Message,
    body: SnapshotBody,
) -> Result<u64, ReceiveError> {
    let started = Instant::now();
    let from = MemberId(message.from());
    let metadata = message.snapshot.as_ref().and_then(|snapshot| snapshot.metadata.as_ref());
    let index = metadata.map_or(0, |metadata| metadata.index());
    let describe = |event: Event| {
        event
            .text("local-member-id", core.local.id)
            .text("remote-snapshot-sender-id", from)
            .number("incoming-snapshot-index", index)
    };
    let length = message.encoded_len() as u64;
    let event = describe(Event::info("receiving database snapshot"))
        .number("incoming-snapshot-message-size-bytes", length)
        .text("incoming-snapshot-message-size", human_bytes(length));
    core.event(event);
    let received = body.counter();
    if let Err(why) = core.handler.receive_snapshot(message, body).await {
        let event = describe(Event::warn(match why {
            ReceiveError::Save(_) => "failed to save incoming database snapshot",
            ReceiveError::Process(_) => "failed to process Raft message",
        }));
        core.event(event.text("error", &why));
        return Err(why);
    }
    let size = received.load(Ordering::Relaxed);
    let event = describe(Event::info("received and saved database snapshot"))
        .number("incoming-snapshot-size-bytes", size)
        .text("incoming-snapshot-size", human_bytes(size))
        .duration("download-took", started.elapsed());
    core.event(event);
    Ok(size)
}

/// Reads the message at the start of a snapshot request. Also returns the database bytes that
/// arrived in the same chunk.
async fn read_snapshot_message(
    body: &mut Incoming,
    timeout: Duration,
) -> Result<(Message, Bytes), String> {
    let mut decoder = MessageDecoder::of_snapshot();
    while let Some(data) = next_data(body, timeout).await {
        let data = data.map_err(|error| error.to_string())?;
        let mut input = &data[..];
        let read = decoder.decode(&mut input).map_err(|error| error.to_string())?;
        if let Some(message) = read {
            let rest = data.slice(data.len() - input.len()..);
            return Ok((message, rest));
        }
    }
    Err("unexpected EOF".to_owned())
}

#[cfg(test)]
mod tests {

    use hyper::server::conn::http1::Builder;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn a_post_beyond_the_memory_limit_fails_and_frees_its_share() {
        let others = &AtomicU64::new(limits::POSTS_BYTES_MAX - 2);
        for (body, expected) in [("abc", "rejected"), ("ab", "read"), ("ab", "read")] {
            let (mut client, server) = tokio::io::duplex(1_024);
            let request =
                format!("POST / HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            client.write_all(request.as_bytes()).await.unwrap();
            let service = service_fn(|request: Request<Incoming>| async move {
                let read = read_post(request.into_body(), others, Duration::from_secs(60)).await;
                Response::builder().body(read.map_or("rejected", |_| "read").to_owned())
            });
            Builder::new().serve_connection(TokioIo::new(server), service).await.unwrap();
            let mut response = String::new();
            client.read_to_string(&mut response).await.unwrap();
            assert!(response.ends_with(expected), "{response}");
        }
    }
}
