//! Calls gRPC methods with tonic, over any HTTP/2 transport.
//!
//! ```text
//!  typed edge    request ─► encode ─┐                  ┌─► decode ─► response
//!  core                             └► bytes ─► bytes ─┘
//! ```
//!
//! *Invariants.* Code that does not depend on a message type is compiled once, in this crate. Such
//! functions return boxed futures, because a crate that awaits another crate's `async fn` compiles
//! that function again.
//!
//! *Absent.* Logins and retries, which [`Cluster`](crate::Cluster) adds.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf as _, BufMut as _, Bytes};
use tokio::sync::oneshot;
use tokio_stream::{Stream, StreamExt as _};
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::{self, uri::PathAndQuery};
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::transport::Channel;
use tonic::{Extensions, Request, Response, Status, Streaming};

use crate::method::{BidirectionalStreaming, EncodedRequest, Method, ServerStreaming, Unary};

/// The stream of encoded messages that forms the body of a request.
type Messages = Pin<Box<dyn Stream<Item = Bytes> + Send>>;

/// A future that resolves when the headers of the response arrive.
type Exchange = BoxFuture<http::Response<Body>, StdError>;

/// The extension of a request whose body is one message, which is available at once.
#[derive(Clone, Copy)]
pub(crate) struct SingleMessage;

/// A gRPC client. Clones share the underlying connections.
#[derive(Clone)]
pub struct Client {
    transport: Transport,
    metadata: MetadataMap,
    request_bytes_max: usize,
    response_bytes_max: usize,
}

impl Client {
    /// Creates a client that sends its requests over a tonic channel.
    pub fn new(channel: Channel) -> Client {
        Client::over(move |request| {
            let mut channel = channel.clone();
            Box::pin(async move {
                std::future::poll_fn(|context| channel.poll_ready(context))
                    .await
                    .map_err(|error| tonic::ConnectError(error.into()))?;
                Ok(channel.call(request).await?)
            })
        })
    }

    /// Creates a client from a function that sends an HTTP request and returns the response.
    pub fn over(send: impl Fn(http::Request<Body>) -> Exchange + Send + Sync + 'static) -> Client {
        let transport = Transport(Arc::new(send));
        let (request_bytes_max, response_bytes_max) = (usize::MAX, 4 << 20);
        Client { transport, metadata: MetadataMap::new(), request_bytes_max, response_bytes_max }
    }

    /// Rejects single requests above `max` bytes before sending them. The default is no limit.
    #[must_use]
    pub fn with_request_bytes_max(self, max: usize) -> Client {
        Client { request_bytes_max: max, ..self }
    }

    /// Accepts response messages of up to `max` bytes. The default is 4 MiB.
    #[must_use]
    pub fn with_response_bytes_max(self, max: usize) -> Client {
        Client { response_bytes_max: max, ..self }
    }

    /// Adds a metadata header to every request of this client.
    #[must_use]
    pub fn with_metadata(mut self, key: &'static str, value: MetadataValue<Ascii>) -> Client {
        self.metadata.insert(key, value);
        self
    }

    /// Makes a member without a leader reject this client's calls and end its streams, instead of
    /// falling silent.
    #[must_use]
    pub fn needing_leader(self) -> Client {
        self.with_metadata("hasleader", MetadataValue::from_static("true"))
    }

    /// Sends a request, and returns the response.
    pub async fn unary<Q, A>(
        &self,
        method: &Method<Unary, Q, A>,
        request: &Q,
    ) -> Result<A, Status> {
        method.decode(self.unary_encoded(method.encode(request)).await?)
    }

    /// Sends a request, and returns the stream of responses.
    pub async fn server_streaming<Q, A>(
        &self,
        method: &Method<ServerStreaming, Q, A>,
        request: &Q,
    ) -> Result<Responses<A>, Status> {
        let encoded = self.streaming_encoded(method.encode(request)).await?;
        Ok(Responses::new(method, encoded))
    }

    /// Streams requests to the server, and returns the stream of responses. Dropping the responses
    /// cancels the call.
    pub async fn streaming<Q: 'static, A>(
        &self,
        method: &Method<BidirectionalStreaming, Q, A>,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<Responses<A>, Status> {
        let encode = method.encode;
        let messages: Messages = Box::pin(requests.map(move |request| encode(&request)));
        let (sender, dropped) = oneshot::channel();
        let messages = Box::pin(UntilDropped { messages, dropped });
        let encoded = self.stream(method.path, Ok(self.request(messages))).await?;
        Ok(Responses { _requests: Some(sender), ..Responses::new(method, encoded) })
    }

    /// Like [`Client::unary`], for a request and a response that are encoded.
    pub fn unary_encoded(&self, request: EncodedRequest) -> BoxFuture<Bytes, Status> {
        let (mut grpc, path) = (self.grpc(), PathAndQuery::from_static(request.path));
        let request = self.single(request);
        Box::pin(async move {
            grpc.client_streaming(request?, path, Plain).await.map(Response::into_inner)
        })
    }

    /// Like [`Client::server_streaming`], for a request and responses that are encoded.
    pub fn streaming_encoded(
        &self,
        request: EncodedRequest,
    ) -> BoxFuture<Streaming<Bytes>, Status> {
        self.stream(request.path, self.single(request))
    }

    /// Checks the size of a request, and turns it into a stream of one message.
    fn single(&self, request: EncodedRequest) -> Result<Request<Messages>, Status> {
        let (size, max) = (request.message.len(), self.request_bytes_max);
        if size > max {
            let reason = format!("trying to send message larger than max ({size} vs. {max})");
            return Err(Status::resource_exhausted(reason));
        }
        let mut request = self.request(Box::pin(tokio_stream::once(request.message)));
        request.extensions_mut().insert(SingleMessage);
        Ok(request)
    }

    fn stream(
        &self,
        path: &'static str,
        request: Result<Request<Messages>, Status>,
    ) -> BoxFuture<Streaming<Bytes>, Status> {
        let (mut grpc, path) = (self.grpc(), PathAndQuery::from_static(path));
        Box::pin(
            async move { grpc.streaming(request?, path, Plain).await.map(Response::into_inner) },
        )
    }

    fn grpc(&self) -> Grpc<Transport> {
        Grpc::new(self.transport.clone()).max_decoding_message_size(self.response_bytes_max)
    }

    fn request(&self, messages: Messages) -> Request<Messages> {
        Request::from_parts(self.metadata.clone(), Extensions::default(), messages)
    }
}

/// The response stream of a streaming call. Dropping it cancels the call.
pub struct Responses<A> {
    encoded: Streaming<Bytes>,
    decode: fn(Bytes) -> Result<A, Status>,
    /// Dropping this sender ends the request stream of a bidirectional call.
    _requests: Option<oneshot::Sender<Infallible>>,
}

impl<A> Responses<A> {
    /// Wraps a stream of encoded responses so that they are decoded as `method` defines.
    pub fn new<Kind, Q>(method: &Method<Kind, Q, A>, encoded: Streaming<Bytes>) -> Responses<A> {
        Responses { encoded, decode: method.decode, _requests: None }
    }

    /// Returns the next response, or `None` when the server has ended the call successfully.
    pub async fn message(&mut self) -> Result<Option<A>, Status> {
        self.encoded.message().await?.map(self.decode).transpose()
    }
}

/// A request stream that ends when its responses are dropped. HTTP/2 resets a stream only when both
/// of its directions are dropped, so a request stream that never ends would keep the call open.
struct UntilDropped {
    messages: Messages,
    dropped: oneshot::Receiver<Infallible>,
}

impl Stream for UntilDropped {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if self.dropped.is_terminated() || Pin::new(&mut self.dropped).poll(context).is_ready() {
            return Poll::Ready(None);
        }
        self.messages.as_mut().poll_next(context)
    }
}

/// Adapts the send function of a [`Client`] to the `Service` trait that tonic requires.
#[derive(Clone)]
struct Transport(Arc<dyn Fn(http::Request<Body>) -> Exchange + Send + Sync>);

impl Service<http::Request<Body>> for Transport {
    type Response = http::Response<Body>;
    type Error = StdError;
    type Future = Exchange;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Exchange {
        (self.0)(request)
    }
}

/// A codec that passes already encoded messages through unchanged.
struct Plain;

impl Codec for Plain {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Plain;
    type Decoder = Plain;

    fn encoder(&mut self) -> Plain {
        Plain
    }

    fn decoder(&mut self) -> Plain {
        Plain
    }
}

impl Encoder for Plain {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for Plain {
    type Item = Bytes;
    type Error = Status;

    /// Takes the message out of the buffer without copying it.
    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
