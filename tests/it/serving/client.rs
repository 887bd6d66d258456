//! A gRPC client that can stop reading in the middle of a response.

use bytes::{Buf, BufMut, Bytes};
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use proto::etcdserverpb::{PutRequest, PutResponse, RangeRequest, RangeResponse};
use tokio::net::TcpStream;
use tonic::Status;

use super::finishes;

/// The number of bytes that the server may send on a stream that the test does not read.
const STREAM_WINDOW: u32 = 16 * 1024;

/// A client with one HTTP/2 connection.
#[derive(Clone)]
pub(super) struct Client(http2::SendRequest<Full<Bytes>>);

/// A response whose headers have arrived. The flow-control window stays closed until
/// [`Begun::finish`] reads the rest. Dropping the response cancels the call.
pub(super) struct Begun(http::Response<Incoming>);

impl Client {
    pub(super) async fn connect(address: &str) -> Self {
        let socket = TcpStream::connect(address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(1 << 30)
            .max_concurrent_reset_streams(usize::MAX)
            .handshake(TokioIo::new(socket))
            .await
            .unwrap();
        tokio::spawn(connection);
        Self(sender)
    }

    /// Starts a call. `encoding` is the compression that the response may use.
    pub(super) async fn begin(
        &self,
        method: &str,
        encoding: &str,
        request: &impl Message,
    ) -> Begun {
        let mut framed = vec![0];
        framed.put_u32(request.encoded_len() as u32);
        request.encode(&mut framed).unwrap();
        let service = match method {
            "MemberList" => "Cluster",
            "Snapshot" => "Maintenance",
            "Watch" => "Watch",
            _ => "KV",
        };
        let request = Request::post(format!("http://member/etcdserverpb.{service}/{method}"))
            .header("content-type", "application/grpc")
            .header("grpc-encoding", encoding)
            .body(Full::new(framed.into()))
            .unwrap();
        Begun(finishes(self.0.clone().send_request(request)).await.unwrap())
    }

    pub(super) async fn call<R: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<R, Status> {
        self.begin(method, "identity", request).await.finish().await
    }

    pub(super) async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Status> {
        self.call("Range", request).await
    }

    /// Puts a key and returns the revision of the write.
    pub(super) async fn put(&self, key: &str, value: Vec<u8>) -> i64 {
        let (key, value) = (key.to_owned().into(), value.into());
        let put = PutRequest { key, value, ..PutRequest::default() };
        self.call::<PutResponse>("Put", &put).await.unwrap().header.unwrap().revision
    }
}

impl Begun {
    /// Reads the rest of a unary response.
    pub(super) async fn finish<R: Message + Default>(self) -> Result<R, Status> {
        let mut messages = self.finish_stream().await?;
        assert_eq!(messages.len(), 1);
        Ok(messages.remove(0))
    }

    /// Reads the first `count` messages of an endless stream.
    pub(super) async fn first<R: Message + Default>(self, count: usize) -> Vec<R> {
        let (mut body, mut bytes) = (self.0.into_body(), bytes::BytesMut::new());
        let mut messages = Vec::new();
        while messages.len() < count {
            let length = bytes.get(1..5).map(|mut length| length.get_u32() as usize);
            match length.filter(|length| bytes.len() >= 5 + length) {
                Some(length) => messages.push(R::decode(&bytes.split_to(5 + length)[5..]).unwrap()),
                None => {
                    bytes.put(finishes(body.frame()).await.unwrap().unwrap().into_data().unwrap())
                }
            }
        }
        messages
    }

    /// Reads all messages. Like grpc-go, this requires complete and valid messages before it checks
    /// the status.
    pub(super) async fn finish_stream<R: Message + Default>(self) -> Result<Vec<R>, Status> {
        let (head, body) = self.0.into_parts();
        let body = finishes(body.collect()).await.map_err(|reset| status_of_reset(&reset))?;
        let trailers: HeaderMap = body.trailers().cloned().unwrap_or(head.headers);
        let (mut bytes, mut messages) = (body.to_bytes(), Vec::new());
        while !bytes.is_empty() {
            let (is_compressed, length) = (bytes.get_u8() == 1, bytes.get_u32() as usize);
            assert!(length <= bytes.len(), "the response ends in the middle of a message");
            let mut message = bytes.split_to(length);
            if is_compressed {
                let mut plain = Vec::new();
                std::io::copy(&mut flate2::read::GzDecoder::new(&message[..]), &mut plain).unwrap();
                message = plain.into();
            }
            messages.push(R::decode(message).unwrap());
        }
        let status = Status::from_header_map(&trailers).expect("a status");
        if status.code() == tonic::Code::Ok { Ok(messages) } else { Err(status) }
    }
}

/// Maps a stream reset to the status that the gRPC specification assigns to it.
fn status_of_reset(error: &hyper::Error) -> Status {
    let text = format!("{error:?}");
    if text.contains("REFUSED_STREAM") {
        Status::unavailable(text)
    } else if text.contains("ENHANCE_YOUR_CALM") {
        Status::resource_exhausted(text)
    } else {
        Status::internal(text)
    }
}
