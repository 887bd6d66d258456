//! Tests the encoding of requests and the decoding of responses, over a mock transport.

mod failover;

use std::sync::{Arc, Mutex};

use bytes::{BufMut as _, Bytes};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use prost::Message as _;
use proto::etcdserverpb::{
    AuthenticateResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, PutRequest, RangeRequest,
    RangeResponse,
};
use proto::mvccpb::KeyValue;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::{Code, Status};

use crate::kv::{PUT, RANGE};
use crate::lease::LEASE_KEEP_ALIVE;
use crate::{Client, Credentials, Login, Responses};

/// Adds the five-byte gRPC length prefix to a message.
fn framed(message: &[u8]) -> Bytes {
    let mut framed = vec![0];
    framed.put_u32(message.len() as u32);
    framed.extend_from_slice(message);
    framed.into()
}

/// Builds a server response that carries `messages` and ends with the given status.
fn response(messages: Vec<Bytes>, code: Code, text: &str) -> http::Response<Body> {
    let mut trailers = http::HeaderMap::new();
    Status::new(code, text).add_header(&mut trailers).unwrap();
    let frames = messages.into_iter().map(Frame::data).chain([Frame::trailers(trailers)]);
    let frames = tokio_stream::iter(frames.map(Ok::<_, Status>));
    http::Response::new(Body::new(StreamBody::new(frames)))
}

type Sent = Arc<Mutex<Vec<(http::request::Parts, Bytes)>>>;

/// Returns a client whose mock server always calls `respond`, and a log of the requests.
fn client(
    respond: impl Fn() -> http::Response<Body> + Send + Sync + Copy + 'static,
) -> (Client, Sent) {
    let sent = Sent::default();
    let log = Arc::clone(&sent);
    let client = Client::over(move |request| {
        let log = Arc::clone(&log);
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            log.lock().unwrap().push((head, body));
            Ok(respond())
        })
    });
    (client, sent)
}

fn one() -> RangeResponse {
    let kvs = vec![KeyValue { value: vec![b'x'; 1000].into(), ..KeyValue::default() }];
    RangeResponse { kvs, count: 1, ..RangeResponse::default() }
}

#[tokio::test]
async fn a_request_has_its_path_message_and_metadata() {
    let (client, sent) = client(|| response(vec![framed(&[])], Code::Ok, ""));
    let client = client.with_metadata("token", "t".parse().unwrap());
    let put = PutRequest { key: "k".into(), ..PutRequest::default() };
    client.unary(&PUT, &put).await.unwrap();
    let (head, body) = sent.lock().unwrap().remove(0);
    assert_eq!((head.method, head.uri.path()), (http::Method::POST, "/etcdserverpb.KV/Put"));
    assert_eq!(head.headers["token"], "t");
    assert_eq!(head.headers["te"], "trailers");
    assert_eq!(body, framed(&put.encode_to_vec()));
}

#[tokio::test]
async fn errors_keep_their_codes_and_texts() {
    type Respond = fn() -> http::Response<Body>;
    let cases: [(Respond, Code, &str); 5] = [
        (|| response(vec![], Code::NotFound, "nothing there"), Code::NotFound, "nothing there"),
        (|| response(vec![], Code::Ok, ""), Code::Internal, "Missing response message."),
        (
            || response(vec![framed(&one().encode_to_vec())], Code::Aborted, "late"),
            Code::Aborted,
            "late",
        ),
        (
            || response(vec![framed(&[0xff])], Code::Ok, ""),
            Code::Internal,
            "failed to decode Protobuf message: invalid varint",
        ),
        (
            || response(vec![framed(&[0; 2000])], Code::Ok, ""),
            Code::OutOfRange,
            "Error, decoded message length too large: found 2000 bytes, the limit is: 1500 bytes",
        ),
    ];
    for (respond, code, text) in cases {
        let client = client(respond).0.with_response_bytes_max(1500);
        let status = client.unary(&RANGE, &RangeRequest::default()).await.unwrap_err();
        assert_eq!((status.code(), status.message()), (code, text));
    }
    let client = Client::over(|_| Box::pin(async { Err(Status::aborted("no way").into()) }));
    let status = client.unary(&RANGE, &RangeRequest::default()).await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::Aborted, "no way"));
}

#[tokio::test]
async fn an_oversized_request_is_not_sent() {
    let (client, sent) = client(|| response(vec![framed(&[])], Code::Ok, ""));
    let put = PutRequest { key: "key".into(), ..PutRequest::default() };
    let status = client.clone().with_request_bytes_max(4).unary(&PUT, &put).await.unwrap_err();
    assert_eq!(status.message(), "trying to send message larger than max (5 vs. 4)");
    assert!(sent.lock().unwrap().is_empty());
    client.with_request_bytes_max(5).unary(&PUT, &put).await.unwrap();
}

#[tokio::test]
async fn a_login_holds_a_token_only_while_authentication_is_enabled() {
    let login = Login::new(Credentials::password("u".into(), "p".into()));
    let (enabled, sent) = client(|| {
        let issued = AuthenticateResponse { header: None, token: "t".to_owned() };
        response(vec![framed(&issued.encode_to_vec())], Code::Ok, "")
    });
    login.refresh(&enabled).await.unwrap();
    login.refresh(&login.authorize(enabled)).await.unwrap();
    let token_of = |index: usize| sent.lock().unwrap()[index].0.headers.get("token").cloned();
    assert_eq!((token_of(0), token_of(1)), (None, "t".parse().ok()));

    let (rejecting, _) = client(|| response(vec![], Code::InvalidArgument, "wrong password"));
    assert_eq!(login.refresh(&rejecting).await.unwrap_err().message(), "wrong password");

    let (disabled, _) = client(|| {
        response(vec![], Code::FailedPrecondition, "etcdserver: authentication is not enabled")
    });
    login.refresh(&disabled).await.unwrap();
    assert_eq!(login.current_token(), None);
}

#[test]
fn a_value_is_a_slice_of_its_response() {
    let bytes = Bytes::from(one().encode_to_vec());
    let response = RANGE.decode(bytes.clone()).unwrap();
    assert!(bytes.as_ptr_range().contains(&response.kvs[0].value.as_ptr()));
}

#[tokio::test]
async fn a_stream_gives_every_response_and_then_its_end() {
    let renewed = |ttl| LeaseKeepAliveResponse { ttl, ..LeaseKeepAliveResponse::default() };
    let respond = move || {
        // Split the data inside a message: HTTP/2 frames need not align with gRPC messages.
        let bytes = [1, 2].map(|ttl| framed(&renewed(ttl).encode_to_vec())).concat();
        let (first, rest) = bytes.split_at(7);
        let frames = [first, rest].map(Bytes::copy_from_slice).to_vec();
        response(frames, Code::Unavailable, "gone")
    };
    let (client, sent) = client(respond);
    let requests = [7, 8].map(|id| LeaseKeepAliveRequest { id });
    let opened = client.streaming(&LEASE_KEEP_ALIVE, tokio_stream::iter(requests));
    let mut responses: Responses<LeaseKeepAliveResponse> = opened.await.unwrap();
    assert_eq!(responses.message().await.unwrap(), Some(renewed(1)));
    assert_eq!(responses.message().await.unwrap(), Some(renewed(2)));
    assert_eq!(responses.message().await.unwrap_err().message(), "gone");
    let expected = requests.map(|request| framed(&request.encode_to_vec())).concat();
    assert_eq!(sent.lock().unwrap()[0].1, expected);
}
