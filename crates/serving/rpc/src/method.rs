//! Describes a gRPC method: its path, its message types, and which directions are streams.

use std::marker::PhantomData;

use bytes::Bytes;
use prost::Message;
use tonic::Status;

/// Marks a method that takes one request and returns one response.
#[derive(Debug)]
pub enum Unary {}

/// Marks a method that takes one request and returns a stream of responses.
#[derive(Debug)]
pub enum ServerStreaming {}

/// Marks a method that takes a stream of requests and returns a stream of responses.
#[derive(Debug)]
pub enum BidirectionalStreaming {}

/// A gRPC method with request type `Q` and response type `A`.
#[derive(Debug)]
pub struct Method<Kind, Q, A> {
    pub(crate) path: &'static str,
    // Function pointers, so that the codecs are compiled here and not in every calling crate.
    pub(crate) encode: fn(&Q) -> Bytes,
    pub(crate) decode: fn(Bytes) -> Result<A, Status>,
    kind: PhantomData<Kind>,
}

impl<Kind, Q: Message, A: Message + Default> Method<Kind, Q, A> {
    /// Describes the method at `path`, which has the form `/package.Service/Method`.
    pub(crate) const fn new(path: &'static str) -> Self {
        Method { path, encode: encode::<Q>, decode: decode::<A>, kind: PhantomData }
    }
}

impl<Kind, Q, A> Method<Kind, Q, A> {
    /// The HTTP path of the method, in the form `/package.Service/Method`.
    pub const fn path(&self) -> &'static str {
        self.path
    }

    /// Encodes a request to this method.
    pub fn encode(&self, request: &Q) -> EncodedRequest {
        EncodedRequest { path: self.path, message: (self.encode)(request) }
    }

    /// Decodes a response. Its `Bytes` fields share the input buffer instead of copying it.
    pub fn decode(&self, response: Bytes) -> Result<A, Status> {
        (self.decode)(response)
    }
}

/// An encoded request and the path of its method. Clones share the buffer.
#[derive(Debug, Clone)]
pub struct EncodedRequest {
    pub(crate) path: &'static str,
    pub(crate) message: Bytes,
}

impl EncodedRequest {
    /// Wraps a message that is already encoded, for the method at `path`.
    pub fn new(path: &'static str, message: Bytes) -> Self {
        Self { path, message }
    }
}

fn encode<Q: Message>(request: &Q) -> Bytes {
    request.encode_to_vec().into()
}

fn decode<A: Message + Default>(response: Bytes) -> Result<A, Status> {
    // The gRPC specification requires the code `Internal` for a response that cannot be parsed.
    A::decode(response).map_err(|error| Status::internal(error.to_string()))
}
