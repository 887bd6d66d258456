//! Forwards calls: unchanged, or with their keys in a namespace.

use bytes::{BufMut, Bytes, BytesMut};
use grpc::method::Method;
use grpc::wire::{self, Encoding, Messages};
use grpc::{PREFIX, Source, Status};
use http::{HeaderMap, Response, header};
use prost::Message;
use proto::Shaped;

use super::body::Body;
use super::namespace::{Namespace, NamespacedRequest, NamespacedResponse};
use super::request_body::RequestBody;
use super::responses::decode;
use super::{Proxy, sender};

/// Bytes of a client's message: the default of gRPC's library, as in etcd's proxy.
const RECEIVED_BYTES_MAX: usize = 4 << 20;

/// Forwards a call without decoding it.
pub(super) async fn passthrough(
    proxy: &Proxy,
    method: Method,
    mut headers: HeaderMap,
    body: Source,
) -> Result<Response<Body>, Status> {
    headers.remove(header::HOST);
    headers.remove(header::CONTENT_LENGTH);
    let response = proxy.upstream.call(method, headers, RequestBody::Client(body)).await?;
    Ok(response.map(Body::Member))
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
    let mut responses = proxy.upstream.ask_framed(method, &headers, asked, false).await?;
    let (sender, queue) = sender::queue();
    let namespace = proxy.namespace.clone();
    net::contain::spawn(async move {
        let ended = loop {
            let next = tokio::select! {
                next = responses.next() => next,
                () = sender.closed() => return,
            };
            let response = match next {
                Ok(Some(framed)) => (translation.leave)(&framed, &namespace),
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
    Ok(stream(queue))
}

/// A response with a stream of messages.
pub(super) fn stream(queue: sender::Queue) -> Response<Body> {
    grpc::success(grpc::Body::Empty, Encoding::Identity).map(|_| Body::Queue(queue))
}
