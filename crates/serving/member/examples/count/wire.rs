//! Wire hot paths: peer messages, client messages and HTTP/2.

use std::time::{Duration, Instant};

use base::MemberId;
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http2::frame::{Head, Kind, PREFACE, flag};
use http2::{Connection, Dialect, Event, Limits, Sent};
use peer::codec::{AppDecoder, AppEncoder};
use prost::Message as _;
use proto::etcdserverpb::{
    InternalRaftRequest, PutRequest, PutResponse, RequestHeader, ResponseHeader,
};
use proto::raftpb::{Message, MessageType};

use super::{Operation, consensus};

/// Builds an append message with one entry that follows the previous message's entry.
fn append(number: u64) -> Message {
    let index = 2 + number;
    Message {
        r#type: Some(MessageType::MsgApp as i32),
        to: Some(2),
        from: Some(1),
        term: Some(2),
        log_term: Some(2),
        index: Some(index - 1),
        entries: vec![consensus::entry(index)],
        commit: Some(index - 1),
        ..Message::default()
    }
}

/// Encodes an append message for a peer.
pub(super) fn encode_append(operations: u64) -> Operation {
    let messages: Vec<Message> = (0..operations).map(append).collect();
    let (mut encoder, mut out) = (AppEncoder::new(), BytesMut::with_capacity(4_096));
    Box::new(move |number| {
        out.clear();
        encoder.encode(&messages[number as usize], &mut out);
        assert!(!out.is_empty());
    })
}

/// Decodes an append message from a peer.
pub(super) fn decode_append(operations: u64) -> Operation {
    let mut encoder = AppEncoder::new();
    let encode = |number| {
        let mut out = BytesMut::new();
        encoder.encode(&append(number), &mut out);
        out.freeze()
    };
    let encoded: Vec<Bytes> = (0..operations).map(encode).collect();
    let mut decoder = AppDecoder::new(MemberId(2), MemberId(1));
    Box::new(move |number| {
        let mut input = &encoded[number as usize][..];
        let message = decoder.decode(&mut input).expect("well-formed").expect("complete");
        assert_eq!(message.entries.len(), 1);
    })
}

fn put() -> PutRequest {
    let (key, value) = (Bytes::from_static(b"/registry/pods/a"), Bytes::from(vec![b'v'; 256]));
    PutRequest { key, value, ..PutRequest::default() }
}

/// Decodes a client's put request.
pub(super) fn decode_put(_: u64) -> Operation {
    let encoded = Bytes::from(put().encode_to_vec());
    Box::new(move |_| {
        let request = PutRequest::decode(encoded.clone()).expect("well-formed");
        assert_eq!(request.value.len(), 256);
    })
}

/// Encodes a put as a log entry, and encodes its response.
pub(super) fn encode_put(_: u64) -> Operation {
    let put = put();
    Box::new(move |number| {
        let header = Some(RequestHeader { id: number, ..RequestHeader::default() });
        let request = InternalRaftRequest {
            header,
            put: Some(put.clone()),
            ..InternalRaftRequest::default()
        };
        let revision = number as i64;
        let header = ResponseHeader { cluster_id: 1, member_id: 1, revision, raft_term: 2 };
        let response = PutResponse { header: Some(header), prev_kv: None };
        assert!(request.encode_to_vec().len() > response.encode_to_vec().len());
    })
}

fn frame(kind: Kind, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    Head { length: payload.len(), kind, flags, stream }.write(&mut out);
    out.extend_from_slice(payload);
    out
}

/// The HPACK headers of a request. The first request adds them all to the dynamic table.
fn fields(is_first: bool) -> Vec<u8> {
    // The static table entries for `:method POST` and `:scheme http`.
    let mut list = vec![0x83, 0x86];
    if !is_first {
        list.extend([66, 65, 64, 63, 62].map(|number| 0x80 | number));
        return list;
    }
    let named: [(&[u8], &str); 5] = [
        (&[0x44], "/etcdserverpb.KV/Put"),
        (&[0x41], "127.0.0.1:2379"),
        (&[0x5f], "application/grpc"),
        (&[0x7a], "grpc-go/1.82.0"),
        (b"\x40\x02te", "trailers"),
    ];
    for (name, value) in named {
        list.extend_from_slice(name);
        list.push(value.len() as u8);
        list.extend_from_slice(value.as_bytes());
    }
    list
}

/// Receives one gRPC call over HTTP/2 and sends its response.
pub(super) fn request(operations: u64) -> Operation {
    let limits = Limits {
        streams_max: 100,
        stream_window: 1 << 20,
        connection_window: 1 << 20,
        fields_bytes_max: 1 << 16,
        dialect: Dialect::GrpcGo { ping_interval_min: Duration::from_secs(5) },
    };
    let mut server = Connection::new(limits);
    // No timeout matters here, so every call uses the same instant.
    let now = Instant::now();
    server.receive(&[&PREFACE[..], &frame(Kind::Settings, 0, 0, &[])].concat(), now);
    let window = (1_u32 << 30).to_be_bytes();
    server.receive(&frame(Kind::WindowUpdate, 0, 0, &window), now);
    let call = |number: u64| {
        let stream = 2 * number as u32 + 1;
        let headers = frame(Kind::Headers, flag::END_HEADERS, stream, &fields(number == 0));
        [headers, frame(Kind::Data, flag::END_STREAM, stream, &[0; 280])].concat()
    };
    let calls: Vec<Vec<u8>> = (0..operations).map(call).collect();
    let headers = HeaderMap::from_iter([(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/grpc"),
    )]);
    let status = "grpc-status".parse().expect("a name");
    let trailers = HeaderMap::from_iter([(status, HeaderValue::from_static("0"))]);
    let response = Bytes::from_static(&[0; 32]);
    Box::new(move |number| {
        server.receive(&calls[number as usize], now);
        let Some(Event::Request { stream, head }) = server.next_event() else {
            panic!("no request");
        };
        assert!(server.accept(stream, 0) && head.headers.len() > 1);
        let received = server.take(stream);
        assert!(received.is_last);
        server.consumed(stream, received.data.len());
        server.respond(stream, StatusCode::OK, &headers, false);
        assert_eq!(server.send(stream, &mut response.clone(), false), Sent::All);
        server.finish(stream, Some(&trailers));
        server.written(server.output().len());
        while server.next_event().is_some() {}
    })
}
