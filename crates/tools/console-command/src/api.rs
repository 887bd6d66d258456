//! Translates the console's JSON requests to gRPC calls, and their responses to JSON.
//!
//! *Invariants.* A stream is read only as fast as the browser reads, and its call is cancelled when
//! the browser leaves.
//!
//! *Absent.* Streams of requests. A watch or a keepalive has exactly one request.

use std::sync::Arc;

use bytes::Bytes;
use explore::{Explorer, Pending};
use grpc::json::Failure;
use grpc::plain::response::{self, JSON};
use grpc::{Body, Item};
use http::{Response, StatusCode, header};
use prost::Message;
use proto::etcdserverpb::{AuthenticateRequest, WatchResponse};
use proto::json::{self, Form, Writer};
use proto::method::{Info, Kind};
use rpc::status::{Cause, of_cancel_reason};
use rpc::{Client, EncodedRequest, Repeat};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};
use webapp::read_only;

use crate::cluster::{Cluster, Identity};
use crate::overview::Overview;

/// The number of lines of a stream that may be queued for the browser.
const LINES_AHEAD: usize = 2;

const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
const COMPACT: &str = "/etcdserverpb.KV/Compact";

/// Makes a call with an encoded request.
pub(crate) async fn call(
    cluster: Cluster,
    overview: &Overview,
    method: &'static Info,
    request: Bytes,
) -> Result<Response<Body>, Failure> {
    let cluster =
        if matches!(method.path, SNAPSHOT | COMPACT) { cluster.for_long_call() } else { cluster };
    if method.kind != Kind::Unary {
        let messages = Messages::open(cluster, method, request).await.map_err(failure_of)?;
        return Ok(stream(method, messages));
    }
    let message = unary(cluster, overview, method, request).await.map_err(failure_of)?;
    let mut text = Vec::new();
    write_json(method, &message, &mut text)?;
    Ok(response::json(StatusCode::OK, text))
}

async fn unary(
    cluster: Cluster,
    overview: &Overview,
    method: &'static Info,
    request: Bytes,
) -> Result<Bytes, Status> {
    let explorer = Explorer::new(Arc::new(cluster.clone()));
    let response = match method.path {
        "/quorate.v1.Explorer/List" => explorer.list(&decode(request)?).await?.encode_to_vec(),
        "/quorate.v1.Explorer/Usage" => explorer.usage(&decode(request)?).await?.encode_to_vec(),
        "/quorate.v1.Explorer/Find" => explorer.find(&decode(request)?).await?.encode_to_vec(),
        "/quorate.v1.Explorer/History" => {
            explorer.history(&decode(request)?).await?.encode_to_vec()
        }
        "/quorate.v1.Explorer/Overview" => overview.read(&cluster).await?.encode_to_vec(),
        "/etcdserverpb.Auth/Authenticate" => {
            let request: AuthenticateRequest = decode(request)?;
            let anonymous = cluster.with_identity(Identity::Anonymous);
            let response = anonymous.ask(&rpc::auth::AUTHENTICATE, &request).await?;
            cluster.remember_login(response.token.clone(), request.name);
            response.encode_to_vec()
        }
        path => {
            let effect = effect(method, &request);
            return cluster.unary(effect, EncodedRequest::new(path, request)).await;
        }
    };
    Ok(response.into())
}

fn effect(method: &Info, request: &[u8]) -> Repeat {
    let is_read = method.path == SNAPSHOT || read_only::check(method, request).is_ok();
    if is_read { Repeat::Read } else { Repeat::Never }
}

/// The encoded responses of a streaming call.
enum Messages {
    Member { first: Option<Bytes>, rest: Box<Streaming<Bytes>> },
    Top(Box<explore::Top>),
}

impl Messages {
    async fn open(cluster: Cluster, method: &Info, request: Bytes) -> Result<Self, Status> {
        if method.path == rpc::explorer::TOP.path() {
            let top = Explorer::new(Arc::new(cluster)).top(&decode(request)?).await?;
            return Ok(Self::Top(Box::new(top)));
        }
        let (effect, path) = (effect(method, &request), method.path);
        let request = EncodedRequest::new(method.path, request);
        cluster.send(effect, |client| Self::attempt(client, request.clone(), path)).await
    }

    /// Starts a call and waits for its first message, which shows whether the token was accepted.
    fn attempt(mut client: Client, request: EncodedRequest, path: &str) -> Pending<'static, Self> {
        // A member that is cut off from the leader then ends the stream instead of going silent.
        // A snapshot is most needed when the quorum is lost.
        if path != SNAPSHOT {
            client = client.needing_leader();
        }
        let is_watch = path == rpc::watch::WATCH.path();
        Box::pin(async move {
            let mut rest = Box::new(client.streaming_encoded(request).await?);
            let first = rest.message().await?;
            if let Some(first) = first.clone().filter(|_| is_watch) {
                // A watch reports an outdated token in a message, not in the call's status.
                let status = of_cancel_reason(&decode::<WatchResponse>(first)?.cancel_reason);
                if Cause::of(&status) == Cause::OutdatedToken {
                    return Err(Status::unauthenticated(status.message()));
                }
            }
            Ok(Self::Member { first, rest })
        })
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        match self {
            Self::Member { first, .. } if first.is_some() => Ok(first.take()),
            Self::Member { rest, .. } => rest.message().await,
            Self::Top(top) => Ok(Some(top.next().await?.encode_to_vec().into())),
        }
    }
}

/// Responds with one line for each message, and a last line for an error.
fn stream(method: &'static Info, mut messages: Messages) -> Response<Body> {
    let (lines, body) = mpsc::channel(LINES_AHEAD);
    tokio::spawn(async move {
        let sent = tokio::select! {
            sent = send_lines(method, &mut messages, &lines) => sent,
            () = lines.closed() => return,
        };
        if let Err(failure) = sent {
            let mut line = Vec::new();
            failure.write_line(&mut line);
            drop(lines.send(Item::Message(line.into())).await);
        }
    });
    let mut response = Response::new(Body::Stream(body));
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response
}

async fn send_lines(
    method: &Info,
    messages: &mut Messages,
    lines: &mpsc::Sender<Item>,
) -> Result<(), Failure> {
    while let Some(message) = messages.next().await.map_err(failure_of)? {
        let mut line = b"{\"result\":".to_vec();
        write_json(method, &message, &mut line)?;
        line.extend_from_slice(b"}\n");
        lines.send(Item::Message(line.into())).await.map_err(|_| Failure::GONE)?;
    }
    Ok(())
}

fn write_json(method: &Info, message: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
    let mut writer = Writer::new(method.response, Form::Plain, out);
    let written = writer.push(message, out).and_then(|()| writer.end(out));
    written.map_err(|error: json::Malformed| failure_of(Status::internal(error.to_string())))
}

fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| Status::internal(error.to_string()))
}

/// Converts a status. Every failure that a reconnect may cure has the code `Unavailable`.
fn failure_of(status: Status) -> Failure {
    let is_temporary = crate::cluster::is_temporary(&status);
    let code = if is_temporary { tonic::Code::Unavailable } else { status.code() };
    Failure { code: code as u32, message: status.message().to_owned().into() }
}
