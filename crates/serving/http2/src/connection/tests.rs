//! Tests a connection frame by frame.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, header};

use super::*;
use crate::client::{Client, frame, opening};
use crate::flood::{BUDGET, PERIOD};
use crate::frame::{Kind, flag};
use crate::hpack::put_text;

const LIMITS: Limits = Limits {
    streams_max: 3,
    stream_window: 100_000,
    connection_window: 200_000,
    fields_bytes_max: 20_000,
    dialect: Dialect::NetHttp,
};

const GRPC_GO: Limits =
    Limits { dialect: Dialect::GrpcGo { ping_interval_min: Duration::from_secs(5) }, ..LIMITS };

/// The HPACK encoding of `POST http /`.
const POST: &[u8] = &[0x83, 0x86, 0x84];

struct Pair {
    client: Client,
    server: Connection,
    now: Instant,
}

impl Pair {
    fn new() -> Self {
        Self::with(LIMITS)
    }

    fn with(limits: Limits) -> Self {
        let (client, server) = (Client::default(), Connection::new(limits));
        let mut pair = Self { client, server, now: Instant::now() };
        pair.send(&opening());
        pair.read();
        pair
    }

    fn send(&mut self, bytes: &[u8]) {
        self.server.receive(bytes, self.now);
    }

    fn read(&mut self) -> Vec<String> {
        self.client.read(&mut self.server)
    }

    /// Starts a request, and accepts it with the stream ID as its token.
    fn ask(&mut self, stream: u32, flags: u8) {
        self.send(&frame(Kind::Headers, flag::END_HEADERS | flags, stream, POST));
        let event = self.server.next_event();
        assert!(matches!(event, Some(Event::Request { stream: of, .. }) if of == stream));
        assert!(self.server.accept(stream, stream as usize));
    }

    fn events(&mut self) -> Vec<Event> {
        std::iter::from_fn(|| self.server.next_event()).collect()
    }
}

fn grpc_headers() -> HeaderMap {
    [(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"))].into_iter().collect()
}

fn ok() -> HeaderMap {
    [("grpc-status".parse().expect("a name"), HeaderValue::from_static("0"))].into_iter().collect()
}

#[test]
fn a_call_and_its_response() {
    let mut pair = Pair::new();
    for stream in [1, 3] {
        pair.ask(stream, 0);
        pair.send(&frame(Kind::Data, flag::END_STREAM, stream, b"hello"));
        assert_eq!(pair.events(), [Event::Received(stream as usize)]);
        let received = Received { data: Bytes::from_static(b"hello"), is_last: true };
        assert_eq!(pair.server.take(stream), received);
        pair.server.respond(stream, StatusCode::OK, &grpc_headers(), false);
        let mut data = Bytes::from_static(b"world!");
        assert_eq!(pair.server.send(stream, &mut data, false), Sent::All);
        pair.server.finish(stream, Some(&ok()));
        let bytes = pair.server.output().len();
        assert_eq!(
            pair.read(),
            [
                format!("{stream} headers 200 content-type=application/grpc"),
                format!("{stream} data 6"),
                format!("{stream} headers grpc-status=0 end"),
            ]
        );
        assert_eq!(bytes == 3 * 9 + 2 + 6 + 1, stream == 3, "repeated fields are a byte each");
        assert!(pair.server.is_idle());
    }
}

#[test]
fn identical_header_lists_share_a_cached_head() {
    let mut pair = Pair::new();
    let mut heads = Vec::new();
    // A field is added to the HPACK table twice, and is later referenced by its index.
    let indexed = [POST, &[0x40, 1, b'a', 1, b'b']].concat();
    let lists = [POST, POST, &indexed, &indexed, POST, &[0x83, 0x86, 0x84, 0xbe], POST];
    for (number, list) in lists.into_iter().enumerate() {
        let stream = 2 * number as u32 + 1;
        let flags = flag::END_HEADERS | flag::END_STREAM;
        pair.send(&frame(Kind::Headers, flags, stream, list));
        let Some(Event::Request { head, .. }) = pair.server.next_event() else {
            panic!("no request {number}")
        };
        heads.push(head);
        pair.server.abort(stream, Reason::CANCEL);
    }
    assert!(Arc::ptr_eq(&heads[0], &heads[1]));
    assert_eq!(heads[2], heads[3]);
    assert_eq!(heads[5], heads[3]);
    assert_eq!(heads[0], heads[4]);
    assert!(Arc::ptr_eq(&heads[4], &heads[6]));
}

#[test]
fn data_waits_for_both_windows() {
    let mut pair = Pair::new();
    pair.ask(1, flag::END_STREAM);
    pair.server.respond(1, StatusCode::OK, &HeaderMap::new(), false);
    let mut data = Bytes::from(vec![0; 70_000]);
    assert_eq!(pair.server.send(1, &mut data, true), Sent::StreamIsFull);
    let frames = ["1 headers 200", "1 data 16384", "1 data 16384", "1 data 16384", "1 data 16383"];
    assert_eq!(pair.read(), frames);
    pair.send(&frame(Kind::WindowUpdate, 0, 1, &1_000_u32.to_be_bytes()));
    assert_eq!(pair.events(), [Event::Writable(1)]);
    assert_eq!(pair.server.send(1, &mut data, true), Sent::ConnectionIsFull);
    pair.send(&frame(Kind::WindowUpdate, 0, 0, &100_000_u32.to_be_bytes()));
    assert_eq!(pair.events(), [Event::AllWritable]);
    assert_eq!(pair.server.send(1, &mut data, true), Sent::StreamIsFull);
    // A larger initial window also applies to streams that are already open.
    let settings = [&[0, 4][..], &(WINDOW_DEFAULT + 3_465).to_be_bytes()].concat();
    pair.send(&frame(Kind::Settings, 0, 0, &settings));
    assert_eq!(pair.events(), [Event::Writable(1)]);
    assert_eq!(pair.server.send(1, &mut data, true), Sent::All);
    assert_eq!(pair.read(), ["1 data 1000", "Settings ack", "1 data 3465 end"]);
    assert!(pair.server.is_idle());
}

#[test]
fn unwritten_output_blocks_further_data() {
    let mut pair = Pair::new();
    pair.send(&frame(Kind::WindowUpdate, 0, 0, &(1_u32 << 30).to_be_bytes()));
    let settings = [&[0, 4][..], &(1_u32 << 30).to_be_bytes()].concat();
    pair.send(&frame(Kind::Settings, 0, 0, &settings));
    pair.ask(1, flag::END_STREAM);
    let mut data = Bytes::from(vec![0; 1 << 20]);
    assert_eq!(pair.server.send(1, &mut data, true), Sent::ConnectionIsFull);
    let waiting = pair.server.output().len();
    assert!(waiting < LONG_OUTPUT_BYTES_MAX + 2 * PAYLOAD_BYTES);
    pair.server.written(1);
    assert_eq!(pair.events(), []);
    // Short responses are still accepted, up to their own higher limit.
    for id in (3..).step_by(2) {
        if pair.server.output().len() >= OUTPUT_BYTES_MAX {
            break;
        }
        pair.ask(id, flag::END_STREAM);
        let mut data = Bytes::from(vec![0; SHORT_BYTES_MAX]);
        assert_eq!(pair.server.send(id, &mut data, true), Sent::All);
    }
    pair.ask(1_001, flag::END_STREAM);
    assert_eq!(pair.server.send(1_001, &mut Bytes::from("short"), true), Sent::ConnectionIsFull);
    assert!(pair.server.output().len() < OUTPUT_BYTES_MAX + 2 * PAYLOAD_BYTES);
    assert!(!pair.server.is_congested(), "responses alone never stop reading");
    pair.server.written(pair.server.output().len() - LONG_OUTPUT_BYTES_MAX / 2 + 1);
    assert_eq!(pair.events(), [Event::AllWritable]);
}

#[test]
fn the_windows_of_the_client_grow_in_large_steps() {
    let mut pair = Pair::new();
    pair.ask(1, 0);
    let mut consumed = 0;
    for _ in 0..10 {
        pair.send(&frame(Kind::Data, 0, 1, &[0; 10_000]));
        let taken = pair.server.take(1).data.len();
        pair.server.consumed(1, taken);
        consumed += taken;
    }
    assert_eq!(consumed, 100_000);
    assert_eq!(pair.read(), ["1 window 50000", "0 window 100000", "1 window 50000"]);
}

#[test]
fn a_client_that_sends_more_than_allowed_loses_the_stream() {
    let mut pair = Pair::new();
    pair.ask(1, 0);
    for _ in 0..10 {
        pair.send(&frame(Kind::Data, 0, 1, &[0; 10_001]));
    }
    assert_eq!(pair.read(), ["0 window 100010", "1 reset 3"]);
    assert_eq!(pair.events(), [Event::Received(1), Event::Reset { stream: 1, token: 1 }]);
    pair.send(&frame(Kind::Data, flag::END_STREAM, 1, &[0; 10]));
    assert_eq!(pair.read(), Vec::<String>::new(), "the client may not have seen the reset");
}

#[test]
fn streams_beyond_the_limit_are_refused() {
    let mut pair = Pair::new();
    (0..3).for_each(|number| pair.ask(2 * number + 1, 0));
    pair.send(&frame(Kind::Headers, flag::END_HEADERS, 7, POST));
    assert_eq!(pair.read(), ["7 reset 7"]);
    pair.send(&frame(Kind::ResetStream, 0, 3, &[0, 0, 0, 8]));
    assert_eq!(pair.events(), [Event::Reset { stream: 3, token: 3 }]);
    pair.ask(9, 0);
}

#[test]
fn an_early_response_ends_the_request() {
    let mut pair = Pair::new();
    pair.ask(1, 0);
    pair.server.respond(1, StatusCode::NOT_FOUND, &HeaderMap::new(), true);
    assert_eq!(pair.read(), ["1 headers 404 end", "1 reset 0"]);
    pair.send(&frame(Kind::Data, 0, 1, b"more"));
    assert_eq!((pair.read(), pair.events()), (vec![], vec![]));
    assert!(pair.server.is_idle());
}

#[test]
fn header_lists_beyond_the_limit_are_refused() {
    let mut pair = Pair::new();
    // Three copies of a 10,000-byte field that is not added to the HPACK table.
    let field = [&[0, 1, b'a', 0x7f, 0x91, 0x4d][..], &[b'x'; 10_000]].concat();
    let list = [POST, &field, &field, &field].concat();
    let (first, rest) = list.split_at(16_000);
    pair.send(&frame(Kind::Headers, flag::END_STREAM, 1, first));
    pair.send(&frame(Kind::Continuation, 0, 1, &rest[..1_500]));
    assert_eq!(pair.read(), Vec::<String>::new());
    pair.send(&frame(Kind::Continuation, flag::END_HEADERS, 1, &rest[1_500..]));
    assert_eq!(pair.read(), ["1 headers 431 end"], "the last frame crosses the limit");
    pair.send(&frame(Kind::Headers, flag::END_STREAM, 3, &list));
    pair.send(&frame(Kind::Continuation, 0, 3, &field));
    assert_eq!(pair.read(), ["goaway 1 1 "], "the list continues beyond the limit");

    let mut pair = Pair::new();
    let flags = flag::END_HEADERS | flag::END_STREAM;
    let many = [POST, &vec![0x84 + 12; 500]].concat();
    pair.send(&frame(Kind::Headers, flags, 1, &many));
    assert_eq!(pair.read(), ["1 headers 431 end"], "the limit applies to the decoded size");

    let mut pair = Pair::with(GRPC_GO);
    pair.send(&frame(Kind::Headers, flags, 1, &many));
    assert_eq!(pair.read(), ["1 reset 6"]);
}

/// Encodes `POST http /` with additional header fields.
fn post_with<N: AsRef<[u8]>>(fields: impl IntoIterator<Item = (N, &'static str)>) -> Vec<u8> {
    let mut list = POST.to_vec();
    for (name, value) in fields {
        list.push(0);
        put_text(name.as_ref(), &mut list);
        put_text(value.as_bytes(), &mut list);
    }
    list
}

#[test]
fn a_request_with_very_many_names_is_served_with_its_token() {
    let mut pair = Pair::with(Limits { fields_bytes_max: 1 << 20, ..LIMITS });
    let names = (0..25_000).map(|number| (format!("{number:x}"), ""));
    let last = [("token", "first"), ("token", "second"), ("grpc-metadata-hasleader", "true")];
    let list = post_with(names.chain(last.map(|(name, value)| (name.to_owned(), value))));
    pair.send(&frame(Kind::Headers, flag::END_HEADERS, 1, &list));
    let Some(Event::Request { head, .. }) = pair.server.next_event() else { panic!("no request") };
    assert_eq!(head.headers.len(), crate::FIELDS_MAX + 2);
    assert_eq!(head.headers["token"], "first");
    assert_eq!(head.headers["grpc-metadata-hasleader"], "true");
}

#[test]
fn floods_are_throttled_and_the_connection_survives() {
    let floods = [
        frame(Kind::ResetStream, 0, 3, &[0, 0, 0, 8]),
        frame(Kind::Settings, 0, 0, &[]),
        frame(Kind::Ping, 0, 0, &[0; 8]),
        frame(Kind::Data, 0, 1, &[]),
        frame(Kind::Priority, 0, 1, &[0; 5]),
        frame(Kind::Unknown(77), 0, 0, &[]),
    ];
    for flood in floods {
        let mut pair = Pair::new();
        pair.ask(1, 0);
        pair.send(&flood.repeat(BUDGET as usize / 2));
        assert_eq!(pair.server.throttled_until(pair.now), None);
        pair.send(&flood.repeat(5 * BUDGET as usize));
        assert_eq!(pair.server.throttled_until(pair.now), Some(pair.now + PERIOD));
        assert_eq!(pair.server.throttled_until(pair.now + PERIOD), None);
        pair.events();
        pair.ask(5, 0);
    }
}

#[test]
fn any_number_of_streams_may_be_cancelled_at_once() {
    let mut pair = Pair::with(Limits { streams_max: u32::MAX, ..GRPC_GO });
    let streams = (1..100_000).step_by(2);
    streams.clone().for_each(|stream| pair.ask(stream, 0));
    streams.for_each(|stream| pair.send(&frame(Kind::ResetStream, 0, stream, &[0, 0, 0, 8])));
    assert_eq!(pair.events().len(), 50_000);
    assert!(pair.server.is_idle() && pair.read().is_empty());
    pair.ask(100_001, 0);
}

#[test]
fn frames_that_grpc_go_ignores_are_errors_only_for_net_http() {
    let largest = MAX_31.to_be_bytes();
    for (sent, of_net_http) in [
        (frame(Kind::ResetStream, 0, 3, &[0, 0, 0, 8]), None),
        (frame(Kind::Data, 0, 3, b"idle"), Some("goaway 1 1 ")),
        (frame(Kind::WindowUpdate, 0, 3, &[0, 0, 0, 1]), Some("goaway 1 1 ")),
        (frame(Kind::WindowUpdate, 0, 0, &largest), Some("goaway 1 3 ")),
        (frame(Kind::WindowUpdate, 0, 1, &largest), Some("1 reset 3")),
        (frame(Kind::Priority, 0, 1, &[0, 0, 0, 1, 9]), Some("1 reset 1")),
        (frame(Kind::PushPromise, flag::END_HEADERS, 1, &[0, 0, 0, 2]), Some("goaway 1 1 ")),
        (frame(Kind::Settings, 0, 0, &[0, 2, 0, 0, 0, 2]), Some("goaway 1 1 ")),
        (frame(Kind::Settings, 0, 0, &[0, 5, 0, 0, 0, 0]), Some("goaway 1 1 ")),
    ] {
        for (limits, expected) in [(GRPC_GO, None), (LIMITS, of_net_http)] {
            let mut pair = Pair::with(limits);
            pair.ask(1, 0);
            pair.send(&sent);
            let error = pair.read().into_iter().find(|line| line != "Settings ack");
            assert_eq!(error.as_deref(), expected, "{sent:?}");
        }
    }
}

#[test]
fn headers_of_http1_are_treated_as_each_go_server_does() {
    for (field, of_grpc_go) in [
        (("te", "gzip"), None),
        (("keep-alive", "1"), None),
        (("connection", "close"), Some("1 reset 1")),
    ] {
        for (limits, expected) in [(GRPC_GO, of_grpc_go), (LIMITS, Some("1 headers 400 end"))] {
            let mut pair = Pair::with(limits);
            let flags = flag::END_HEADERS | flag::END_STREAM;
            pair.send(&frame(Kind::Headers, flags, 1, &post_with([field])));
            assert_eq!(pair.read().first().map(String::as_str), expected, "{field:?}");
        }
    }
}

#[test]
fn a_ping_in_answer_to_headers_is_forgiven() {
    let mut pair = Pair::with(Limits { streams_max: 100, ..GRPC_GO });
    for stream in (1..20).step_by(2) {
        pair.ask(stream, flag::END_STREAM);
        pair.server.respond(stream, StatusCode::OK, &HeaderMap::new(), false);
        pair.send(&frame(Kind::Ping, 0, 0, &[0; 8]));
        assert_eq!(pair.read(), [format!("{stream} headers 200"), "Ping ack".to_owned()]);
    }
}

#[test]
fn pings_in_answer_to_data_never_end_the_connection() {
    let mut pair = Pair::with(GRPC_GO);
    for stream in (1..60_000).step_by(2) {
        pair.ask(stream, flag::END_STREAM);
        assert_eq!(pair.server.send(stream, &mut Bytes::from("x"), true), Sent::All);
        pair.send(&frame(Kind::Ping, 0, 0, &[0; 8]));
        assert_eq!(pair.read().len(), 2);
    }
    assert!(!pair.server.is_over());
}

#[test]
fn a_client_that_pings_too_often_is_cut_off() {
    let mut pair = Pair::with(GRPC_GO);
    for _ in 0..3 {
        pair.send(&frame(Kind::Ping, 0, 0, &[0; 8]));
        assert_eq!(pair.read(), ["Ping ack"]);
    }
    pair.send(&frame(Kind::Ping, flag::ACK, 0, &[0; 8]));
    assert!(!pair.server.is_over());
    pair.send(&frame(Kind::Ping, 0, 0, &[0; 8]));
    assert_eq!(pair.read(), ["Ping ack", "goaway 0 11 too_many_pings"]);
    assert!(pair.server.is_over());
}

#[test]
fn a_shutdown_finishes_requests_in_flight() {
    let mut pair = Pair::new();
    pair.ask(1, flag::END_STREAM);
    pair.server.shut_down();
    assert_eq!(pair.read(), [format!("goaway {MAX_31} 0 "), "Ping".to_owned()]);
    pair.ask(3, flag::END_STREAM);
    pair.send(&frame(Kind::Ping, flag::ACK, 0, SHUTDOWN_PING));
    assert_eq!(pair.read(), ["goaway 3 0 "]);
    pair.send(&frame(Kind::Headers, flag::END_HEADERS, 5, POST));
    pair.send(&frame(Kind::Data, flag::END_STREAM, 5, b"late"));
    assert_eq!((pair.read(), pair.events()), (vec![], vec![]));
    for stream in [1, 3] {
        assert!(!pair.server.is_over());
        pair.server.respond(stream, StatusCode::OK, &HeaderMap::new(), true);
    }
    assert!(pair.server.is_over());
}

#[test]
fn pings_beside_a_long_response_are_forgiven() {
    let mut pair = Pair::with(GRPC_GO);
    pair.ask(1, flag::END_STREAM);
    let mut data = Bytes::from(vec![0; 100_000]);
    for _ in 0..20 {
        assert_ne!(pair.server.send(1, &mut data, true), Sent::All);
        pair.read();
        // Clients send such pings to measure the round-trip time.
        pair.send(&frame(Kind::Ping, 0, 0, &[0; 8]));
        pair.send(&frame(Kind::WindowUpdate, 0, 1, &100_u32.to_be_bytes()));
        pair.send(&frame(Kind::WindowUpdate, 0, 0, &100_u32.to_be_bytes()));
    }
    assert!(!pair.server.is_over());
}

#[test]
fn late_data_for_a_forgotten_stream_does_not_end_the_connection() {
    let mut pair = Pair::new();
    let next = 2 * RESET_MAX as u32 + 3;
    for stream in (1..next).step_by(2) {
        pair.ask(stream, 0);
        pair.server.respond(stream, StatusCode::NOT_FOUND, &HeaderMap::new(), true);
        pair.read();
    }
    assert!(!pair.server.reset.contains(&1) && pair.server.reset.contains(&3));
    pair.send(&frame(Kind::Data, 0, 1, b"late"));
    pair.ask(next, 0);
}
