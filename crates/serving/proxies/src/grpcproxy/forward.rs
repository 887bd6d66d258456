//! Forwards calls to a member, either unchanged or with the namespace applied to their keys.

use bytes::Bytes;
use grpc::method::{Kind, Method};
use grpc::wire::{self, Encoding, Messages};
use grpc::{Source, Status};
use http::{HeaderMap, Response, header};
use prost::Message;
use proto::Shaped;

use super::body::Body;
use super::namespace::{Namespace, NamespacedRequest, NamespacedResponse};
use super::responses::{Responses, decode};
use super::{Proxy, sender};

/// The maximum size of a client's message. etcd's proxy uses the same gRPC default.
const RECEIVED_BYTES_MAX: usize = 4 << 20;

/// A client's gRPC call whose messages have not been read yet.
pub(super) struct Call {
    pub method: Method,
    pub headers: HeaderMap,
    pub body: Source,
}

impl Call {
    /// Returns the headers for an uncompressed call to a member, and a reader for the messages.
    pub(super) fn open(self) -> Result<(HeaderMap, Messages), Status> {
        let Self { mut headers, body, .. } = self;
        let encoding = Encoding::of(headers.remove("grpc-encoding").as_ref())?;
        for name in [header::HOST.as_str(), "grpc-accept-encoding", "content-length"] {
            headers.remove(name);
        }
        Ok((headers, Messages::new(body, encoding, RECEIVED_BYTES_MAX)))
    }

    /// Like [`Self::open`], but reads the single message of a unary or server-streaming call.
    pub(super) async fn only_message(self) -> Result<(HeaderMap, Bytes), Status> {
        let kind = self.method.info().kind;
        let (headers, mut messages) = self.open()?;
        let message = match kind {
            Kind::Unary => messages.only().await?,
            Kind::ServerStream | Kind::BidiStream => messages.only_of_stream().await?,
        };
        Ok((headers, message))
    }
}

/// Forwards a call with a single request message, without decoding the message.
pub(super) async fn passthrough(proxy: &Proxy, call: Call) -> Result<Response<Body>, Status> {
    let method = call.method;
    // Buffer the request, so that it can be resent if a learner rejects it.
    let (headers, message) = call.only_message().await?;
    let responses = proxy.upstream.ask_framed(method, &headers, wire::framed(&message)).await?;
    if method.info().is_endless {
        // Relay whole messages, so that a failover never cuts a message in half.
        return Ok(relay(responses, Ok));
    }
    let (_, rest) = responses.into_rest();
    Ok(grpc::success(Body::Member(None, rest), Encoding::Identity))
}

/// Builds a successful response that carries one framed message.
pub(super) fn unary_response(framed: Bytes) -> Response<Body> {
    grpc::success(grpc::Body::Message(framed), Encoding::Identity).map(Body::Own)
}

/// Applies the namespace to the messages of one method. Function pointers keep the async forwarding
/// code from being compiled once per method.
#[derive(Clone, Copy)]
pub(super) struct Translation {
    /// Turns a client's message into a framed request with the namespace prefix.
    enter: fn(&Bytes, &Namespace) -> Result<Bytes, Status>,
    /// Removes the namespace prefix from a member's framed response.
    leave: fn(&Bytes, &Namespace) -> Result<Bytes, Status>,
}

impl Translation {
    /// The translation for request type `Q` and response type `A`.
    pub(super) const fn of<Q, A>() -> Self
    where
        Q: Shaped + NamespacedRequest,
        A: Message + Default + NamespacedResponse,
    {
        Self {
            enter: |message, namespace| {
                let mut request: Q = wire::decode(message)?;
                request.enter(namespace)?;
                Ok(wire::frame(&request))
            },
            leave: leave::<A>,
        }
    }
}

/// Removes the namespace prefix from a member's framed response.
pub(super) fn leave<A: Message + Default + NamespacedResponse>(
    framed: &Bytes,
    namespace: &Namespace,
) -> Result<Bytes, Status> {
    let mut response: A = decode(framed)?;
    response.leave(namespace);
    Ok(wire::frame(&response))
}

/// Forwards a call, applying the namespace to the request and each response.
pub(super) async fn namespaced(
    proxy: &Proxy,
    call: Call,
    translation: Translation,
) -> Result<Response<Body>, Status> {
    if proxy.namespace.is_none() {
        return passthrough(proxy, call).await;
    }
    let method = call.method;
    let (headers, message) = call.only_message().await?;
    let asked = (translation.enter)(&message, &proxy.namespace)?;
    let responses = proxy.upstream.ask_framed(method, &headers, asked).await?;
    if method.info().kind == Kind::Unary {
        let response = (translation.leave)(&responses.only().await?, &proxy.namespace)?;
        return Ok(unary_response(response));
    }
    let namespace = proxy.namespace.clone();
    Ok(relay(responses, move |framed| (translation.leave)(&framed, &namespace)))
}

/// Builds a response that relays a member's messages, passing each through `translate`.
fn relay(
    mut responses: Responses,
    translate: impl Fn(Bytes) -> Result<Bytes, Status> + Send + Sync + 'static,
) -> Response<Body> {
    let (sender, queue) = sender::queue();
    net::contain::spawn(async move {
        let relayed = async {
            while let Some(framed) = responses.next().await? {
                if sender.send(translate(framed)?.into()).await.is_err() {
                    break;
                }
            }
            Ok(())
        };
        tokio::select! {
            ended = relayed => sender.end(ended),
            () = sender.closed() => {}
        }
    });
    stream(queue)
}

/// Builds a response that streams the messages of `queue`.
pub(super) fn stream(queue: sender::Queue) -> Response<Body> {
    grpc::success(Body::Queue(queue), Encoding::Identity)
}
