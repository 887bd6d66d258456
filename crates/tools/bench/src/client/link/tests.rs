//! Tests of [`Link`] against a scripted server.

use super::*;

use http2::frame::{Reason, write_goaway, write_reset};

const PATHS: [&str; 1] = ["/a.B/C"];

/// A server without I/O: its pending frames, and how much of the client's output it has read.
struct Server {
    out: Vec<u8>,
    seen: usize,
}

impl Server {
    /// Creates a connection and completes the handshake.
    fn connect(slots: usize, settings: &[(u16, u32)]) -> (Link, Server) {
        let mut link = Link::new(Heads::new(&PATHS, false, "host:1", None), slots);
        assert!(link.out.starts_with(PREFACE) && !link.is_ready);
        link.out.clear();
        let mut server = Server { out: Vec::new(), seen: 0 };
        write_settings(&mut server.out, settings);
        assert_eq!(server.send(&mut link), []);
        assert!(link.is_ready);
        assert_eq!(server.received(&link), [(Kind::Settings, 0, flag::ACK, 0)]);
        (link, server)
    }

    /// Feeds the pending frames to the client byte by byte, and returns the completed requests.
    fn send(&mut self, link: &mut Link) -> Vec<Done> {
        let mut done = Vec::new();
        let mut waiting = Vec::new();
        for byte in std::mem::take(&mut self.out) {
            waiting.push(byte);
            let used = link.receive(&waiting, &mut done).expect("valid frames");
            waiting.drain(..used);
        }
        assert!(waiting.is_empty());
        done
    }

    /// The type, stream, flags and length of each frame that the client sent since the last call.
    fn received(&mut self, link: &Link) -> Vec<(Kind, u32, u8, usize)> {
        let mut frames = Vec::new();
        while let Some(head) = link.out[self.seen..].first_chunk() {
            let head = Head::read(*head);
            self.seen += HEAD_BYTES + head.length;
            frames.push((head.kind, head.stream, head.flags, head.length));
        }
        frames
    }

    fn frame(&mut self, kind: Kind, flags: u8, stream: u32, payload: &[u8]) {
        Head { length: payload.len(), kind, flags, stream }.write(&mut self.out);
        self.out.extend_from_slice(payload);
    }

    /// Queues a response: headers, one message, and trailers.
    fn respond(&mut self, stream: u32, message: &[u8], trailers: &[u8]) {
        self.frame(Kind::Headers, flag::END_HEADERS, stream, &[0x88]);
        let body = [&[0, 0, 0, 0, message.len() as u8], message].concat();
        self.frame(Kind::Data, 0, stream, &body);
        self.frame(Kind::Headers, flag::END_HEADERS | flag::END_STREAM, stream, trailers);
    }
}

/// Encodes a literal header field. A `first` byte of 0x40 adds it to the HPACK table; 0 does not.
fn field(first: u8, name: &str, value: &str) -> Vec<u8> {
    let parts: [&[u8]; 5] =
        [&[first], &[name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()];
    parts.concat()
}

fn ended(slot: usize, error: Option<&str>) -> Done {
    Done { slot, result: error.map_or(Ok(()), |text| Err(text.to_owned())) }
}

#[test]
fn requests_end_with_their_status() {
    let (mut link, mut server) = Server::connect(2, &[]);
    let (known, named) = (field(0x40, "grpc-status", "0"), field(0, "grpc-status", "0"));
    // The trailers are added to the table twice, then sent by index twice, then sent as a literal.
    for (round, trailers) in [&known[..], &known, &[0xbe], &[0xbe], &named].iter().enumerate() {
        let streams = [4 * round as u32 + 1, 4 * round as u32 + 3];
        link.begin(0, 0, true, b"one");
        link.begin(1, 0, false, b"two");
        let sent = server.received(&link);
        assert_eq!(sent[0].0, Kind::Headers);
        assert_eq!(sent[1], (Kind::Data, streams[0], flag::END_STREAM, 8));
        server.respond(streams[1], b"unread", trailers);
        server.respond(streams[0], b"read", trailers);
        // A reset after the end of a stream is ignored.
        write_reset(&mut server.out, streams[1], Reason::NO_ERROR);
        assert_eq!(server.send(&mut link), [ended(1, None), ended(0, None)]);
        assert_eq!((link.response(0), link.response(1)), (&b"read"[..], &b""[..]));
    }
}

#[test]
fn errors_are_worded_as_in_the_go_client() {
    let (mut link, mut server) = Server::connect(1, &[]);
    let status =
        |number, text| [field(0, "grpc-status", number), field(0, "grpc-message", text)].concat();
    let last = flag::END_HEADERS | flag::END_STREAM;
    for (list, error) in [
        (
            status("11", "etcdserver: mvcc: required revision"),
            "etcdserver: mvcc: required revision",
        ),
        (status("8", "100%25 full%"), "rpc error: code = ResourceExhausted desc = 100% full%"),
        (vec![0x8d], "rpc error: code = Unknown desc = HTTP status code 404"),
        (vec![0x88], "rpc error: code = Internal desc = the response has no grpc-status"),
    ] {
        let stream = link.next_stream;
        link.begin(0, 0, false, b"");
        // Split the header block over two frames.
        let (first, rest) = list.split_at(list.len() / 2);
        server.frame(Kind::Headers, flag::END_STREAM, stream, first);
        server.frame(Kind::Continuation, flag::END_HEADERS, stream, rest);
        assert_eq!(server.send(&mut link), [ended(0, Some(error))]);
    }
    let stream = link.next_stream;
    link.begin(0, 0, false, b"");
    server.frame(Kind::Headers, last, stream, &[0x80]);
    assert!(link.receive(&server.out, &mut Vec::new()).is_err(), "a malformed list");
}

#[test]
fn messages_wait_for_windows_and_are_sent_in_order() {
    let settings = [(setting::INITIAL_WINDOW_SIZE, 20_000), (setting::MAX_CONCURRENT_STREAMS, 2)];
    let (mut link, mut server) = Server::connect(3, &settings);
    let data = |frames: Vec<(Kind, u32, u8, usize)>| -> Vec<(u32, u8, usize)> {
        let data = frames.into_iter().filter(|frame| frame.0 == Kind::Data);
        data.map(|(_, stream, flags, length)| (stream, flags, length)).collect()
    };
    link.begin(0, 0, false, &[0; 59_995]);
    assert_eq!(data(server.received(&link)), [(1, 0, 16_384), (1, 0, 3616)]);
    write_window_update(&mut server.out, 1, 1_000_000);
    server.send(&mut link);
    let rest = [(1, 0, 16_384), (1, 0, 16_384), (1, flag::END_STREAM, 7232)];
    assert_eq!(data(server.received(&link)), rest);

    assert!(link.accepts());
    link.begin(1, 0, false, &[0; 10_000]);
    assert_eq!(data(server.received(&link)), [(3, 0, 5535)], "the window of the connection");
    assert!(!link.accepts(), "two streams are open");
    write_window_update(&mut server.out, 0, 1_000_000);
    server.send(&mut link);
    assert_eq!(data(server.received(&link)), [(3, flag::END_STREAM, 4470)]);
}

#[test]
fn a_server_may_end_streams_and_the_connection() {
    let (mut link, mut server) = Server::connect(3, &[]);
    (0..3).for_each(|slot| link.begin(slot, 0, false, b""));
    write_reset(&mut server.out, 1, Reason::REFUSED_STREAM);
    write_goaway(&mut server.out, 3, Reason::NO_ERROR, b"");
    write_ping(&mut server.out, 0, &[7; 8]);
    let reset =
        "rpc error: code = Internal desc = stream terminated by RST_STREAM with error code: 7";
    let draining = "rpc error: code = Unavailable desc = the connection is draining";
    assert_eq!(server.send(&mut link), [ended(0, Some(reset)), ended(2, Some(draining))]);
    assert!(link.out.ends_with(&[7; 8]), "the ping is acknowledged");
    assert!(!link.accepts() && !link.is_over());
    server.respond(3, b"", &field(0, "grpc-status", "0"));
    assert_eq!(server.send(&mut link), [ended(1, None)]);
    assert!(link.is_over());
}

#[test]
fn a_slow_stream_does_not_hold_up_the_others() {
    let (mut link, mut server) = Server::connect(2, &[]);
    link.begin(0, 0, false, b"");
    for _ in 0..20 {
        let stream = link.next_stream;
        link.begin(1, 0, false, b"");
        // The client skips a stream ID whose table entry the slow stream occupies.
        let sent = server.received(&link).last().map_or(stream, |frame| frame.1);
        server.respond(sent, b"", &field(0, "grpc-status", "0"));
        assert_eq!(server.send(&mut link), [ended(1, None)]);
    }
    server.respond(1, b"", &field(0, "grpc-status", "0"));
    assert_eq!(server.send(&mut link), [ended(0, None)]);
}
