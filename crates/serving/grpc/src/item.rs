//! One piece of a streamed response.

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;

use crate::status::{Status, ok_trailers};

/// An item that a response stream sends.
#[derive(Debug)]
pub enum Item {
    /// A gRPC message with its prefix, or a piece of one.
    Message(Bytes),
    /// The end of the stream, with the status of the call.
    End(Result<(), Status>),
    /// The call has failed in the middle of a message.
    Cut(Status),
}

impl Item {
    /// Converts a message to a data frame, and a status to trailers.
    pub fn into_frame(self) -> Frame<Bytes> {
        let mut trailers = HeaderMap::new();
        match self {
            Self::Message(bytes) => return Frame::data(bytes),
            Self::End(Ok(())) => trailers = ok_trailers(),
            Self::End(Err(status)) => status.put(&mut trailers),
            Self::Cut(status) => status.put_as_reset(&mut trailers),
        }
        Frame::trailers(trailers)
    }
}
