//! Forwards calls: unchanged, or with their keys in a namespace.

use bytes::{BufMut, Bytes, BytesMut};
use grpc::method::{Kind, Method};
use grpc::wire::{self, Encoding, Messages};
use grpc::{PREFIX, Source, Status};
use http::{HeaderMap, Response, header};
use prost::Message;
use proto::Shaped;

use super::body::Body;
use super::namespace::{Namespace, NamespacedRequest, NamespacedResponse};
use super::responses::{Responses, decode};
use super::{Proxy, sender, upstream};

/// Bytes of a client's message: the default of gRPC's library, as in etcd's proxy.
const RECEIVED_BYTES_MAX: usize = 4 << 20;

/// Forwards a call that has one request without decoding it.
pub(super) async fn passthrough(
    proxy: &Proxy,
    method: Method,
    mut headers: HeaderMap,
    body: Source,
) -> Result<Response<Body>, Status> {
    // The request is read first, so that it can be sent again if a learner refuses it.
    let mut messages = messages(&mut headers, body)?;
    let message = match method.info().kind {
        Kind::Unary => messages.only().await?,
        Kind::ServerStream | Kind::BidiStream => messages.only_of_stream().await?,
    };
    let responses = proxy.upstream.ask_framed(method, &headers, framed(&message), false).await?;
    if upstream::is_endless(method) {
        // Relayed in whole messages, so that a move of the proxy does not cut one in two.
        return Ok(relay(responses, Ok));
    }
    let (_, rest) = responses.into_rest();
    Ok(grpc::success(grpc::Body::Empty, Encoding::Identity).map(|_| Body::Member(rest)))
}

/// The messages of a client, whose headers are from now on those of a call without compression.
pub(super) fn messages(headers: &mut HeaderMap, body: Source) -> Result<Messages, Status> {
    let encoding = Encoding::of(headers.remove("grpc-encoding").as_ref())?;
    for name in [header::HOST.as_str(), "grpc-accept-encoding", "content-length"] {
        headers.remove(name);
    }
    Ok(Messages::new(body, encoding, RECEIVED_BYTES_MAX))
}

/// A message with its prefix again.
pub(super) fn framed(message: &Bytes) -> Bytes {
    let mut framed = BytesMut::with_capacity(PREFIX + message.len());
    wire::put_prefix(&mut framed, 0, message.len());
    framed.put_slice(message);
    framed.freeze()
}

/// A response with one message.
pub(super) fn unary_response(framed: Bytes) -> Response<Body> {
    grpc::success(grpc::Body::Message(framed), Encoding::Identity).map(Body::Own)
}

/// How the messages of a method enter the namespace and leave it. Functions, so that what waits for
/// members is compiled once and not once a method.
#[derive(Clone, Copy)]
pub(super) struct Translation {
    /// A client's message as a framed request for the member.
    enter: fn(&Bytes, &Namespace) -> Result<Bytes, Status>,
    /// A member's framed response as one for the client.
    leave: fn(&Bytes, &Namespace) -> Result<Bytes, Status>,
}

impl Translation {
    /// For these requests and responses.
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

/// A member's framed response without the namespace.
pub(super) fn leave<A: Message + Default + NamespacedResponse>(
    framed: &Bytes,
    namespace: &Namespace,
) -> Result<Bytes, Status> {
    let mut response: A = decode(framed)?;
    response.leave(namespace);
    Ok(wire::frame(&response))
}

/// Forwards a unary call, in the namespace.
pub(super) async fn namespaced(
    proxy: &Proxy,
    method: Method,
    mut headers: HeaderMap,
    body: Source,
    translation: Translation,
) -> Result<Response<Body>, Status> {
    if proxy.namespace.is_none() {
        return passthrough(proxy, method, headers, body).await;
    }
    let message = messages(&mut headers, body)?.only().await?;
    let asked = (translation.enter)(&message, &proxy.namespace)?;
    let responses = proxy.upstream.ask_framed(method, &headers, asked, false).await?;
    let response = responses.only().await?;
    Ok(unary_response((translation.leave)(&response, &proxy.namespace)?))
}

/// The same for a call with a stream of responses.
pub(super) async fn namespaced_stream(
    proxy: &Proxy,
    method: Method,
    mut headers: HeaderMap,
    body: Source,
    translation: Translation,
) -> Result<Response<Body>, Status> {
    if proxy.namespace.is_none() {
        return passthrough(proxy, method, headers, body).await;
    }
    let message = messages(&mut headers, body)?.only_of_stream().await?;
    let asked = (translation.enter)(&message, &proxy.namespace)?;
    let responses = proxy.upstream.ask_framed(method, &headers, asked, false).await?;
    let namespace = proxy.namespace.clone();
    Ok(relay(responses, move |framed| (translation.leave)(&framed, &namespace)))
}

/// A response that passes on a member's messages, each after `translate`.
fn relay(
    mut responses: Responses,
    translate: impl Fn(Bytes) -> Result<Bytes, Status> + Send + 'static,
) -> Response<Body> {
    let (sender, queue) = sender::queue();
    net::contain::spawn(async move {
        let ended = loop {
            let next = tokio::select! {
                next = responses.next() => next,
                () = sender.closed() => return,
            };
            let response = match next {
                Ok(Some(framed)) => translate(framed),
                Ok(None) => break Ok(()),
                Err(status) => break Err(status),
            };
            match response {
                Ok(response) => {
                    if sender.send(response.into()).await.is_err() {
                        return;
                    }
                }
                Err(status) => break Err(status),
            }
        };
        sender.end(ended);
    });
    stream(queue)
}

/// A response with a stream of messages.
pub(super) fn stream(queue: sender::Queue) -> Response<Body> {
    grpc::success(grpc::Body::Empty, Encoding::Identity).map(|_| Body::Queue(queue))
}
