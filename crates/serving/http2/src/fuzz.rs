//! Fuzzes a connection with client bytes that are split at arbitrary points. `fuzz_decoders`
//! explains how to run longer and how to reproduce a failure.

use std::time::{Duration, Instant};

use fuzz_decoders::{Result, Unstructured, Verdict, fuzz, mutate, pieces};

use crate::client::{Client, Pair, drain, opening};
use crate::frame::Kind;
use crate::{Connection, Dialect, Event, Head, Limits};

fn limits() -> Limits {
    Limits {
        streams_max: 20,
        stream_window: 2_000,
        connection_window: 100_000,
        fields_bytes_max: 10_000,
        dialect: Dialect::GrpcGo { ping_interval_min: Duration::from_secs(1) },
    }
}

/// Authorities that clients send, valid and invalid.
const AUTHORITIES: [&str; 16] = [
    "localhost:2379",
    "[::1]:2379",
    "10.0.0.1",
    "a.example",
    "",
    "/",
    "%",
    "#",
    " ",
    "a%2Fb",
    "/run/etcd.sock",
    "a:b:c:1",
    "#initially=[http://10.0.0.1:2379;http://10.0.0.2:2379]",
    "[::1",
    "user@",
    "schl\u{fc}ssel",
];

/// The header fields and the body of a request.
type Request = (Vec<Pair>, Vec<u8>);

fn requests(u: &mut Unstructured<'_>) -> Result<Vec<Request>> {
    let authorities = [*u.choose(&AUTHORITIES)?, *u.choose(&AUTHORITIES)?];
    let count = u.int_in_range(1..=12)?;
    let mut requests = Vec::new();
    for _ in 0..count {
        let mut fields: Vec<Pair> = vec![
            (":method", "POST".to_owned()),
            (":scheme", "http".to_owned()),
            (":path", (*u.choose(&["/", "/etcdserverpb.KV/Range", "/x?y=1"])?).to_owned()),
            (":authority", authorities[usize::from(u.ratio(1, 5)?)].to_owned()),
        ];
        let swapped = u.int_in_range(0..=3)?;
        fields.swap(swapped, 3);
        for _ in 0..u.int_in_range(0..=4)? {
            let name = *u.choose(&["user-agent", "via", "x-long", "grpc-timeout"])?;
            // Long values evict other entries from the HPACK table.
            let length = *u.choose(&[0, 1, 30, 200, 900])?;
            let letter = *u.choose(&["a", "Z", "~", " x"])?;
            fields.push((name, letter.repeat(length).trim().to_owned()));
        }
        requests.push((fields, vec![7; u.int_in_range(0..=200)?]));
    }
    Ok(requests)
}

fn check(asked: &[Pair], head: &Head) {
    let of =
        |name| asked.iter().find(|(of, _)| *of == name).map_or("", |(_, value)| value.as_str());
    assert_eq!(head.method, of(":method"));
    assert_eq!(head.scheme, of(":scheme"));
    assert_eq!(head.path, of(":path"));
    assert_eq!(head.authority, of(":authority"));
    let plain = asked.iter().filter(|(name, _)| !name.starts_with(':'));
    let mut plain: Vec<_> = plain.map(|(name, value)| (*name, value.as_bytes())).collect();
    let mut received: Vec<_> =
        head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    // A `HeaderMap` preserves order only among values with the same name.
    plain.sort_by_key(|(name, _)| *name);
    received.sort_by_key(|(name, _)| *name);
    assert_eq!(received, plain);
}

#[test]
fn requests_arrive_as_they_were_sent() {
    let now = Instant::now();
    fuzz("requests", |u| {
        let asked = requests(u)?;
        let (mut client, mut bytes) = (Client::default(), opening());
        for (fields, body) in &asked {
            let is_last = body.is_empty() && u.arbitrary()?;
            bytes.extend(client.request(u, fields, is_last)?);
            if !is_last {
                bytes.extend(client.body(u, body)?);
            }
        }
        let mut connection = Connection::new(limits());
        let (mut heads, mut bodies) = (Vec::new(), vec![Vec::new(); asked.len()]);
        for piece in pieces(u, &bytes)? {
            connection.receive(piece, now);
            let mut ready = Vec::new();
            while let Some(event) = connection.next_event() {
                match event {
                    Event::Request { stream, head } => {
                        assert!(connection.accept(stream, heads.len()));
                        ready.push(heads.len());
                        heads.push(head);
                    }
                    Event::Received(token) => ready.push(token),
                    other => panic!("{other:?}"),
                }
            }
            for token in ready {
                let stream = 2 * token as u32 + 1;
                bodies[token].extend_from_slice(&connection.take(stream).data);
            }
        }
        assert_eq!(heads.len(), asked.len());
        for (number, (fields, body)) in asked.iter().enumerate() {
            check(fields, &heads[number]);
            assert!(bodies[number] == *body);
            assert!(connection.take(2 * number as u32 + 1).is_last);
        }
        let has_long = asked.iter().any(|(fields, _)| fields.len() > 6);
        Ok(if has_long { Verdict::Taken } else { Verdict::Refused })
    });
}

/// Feeds the pieces to a new connection, and returns its events, its output and whether it ended.
fn outcome(pieces: &[&[u8]], now: Instant) -> (Vec<String>, Vec<u8>, bool) {
    let mut connection = Connection::new(limits());
    let mut events = Vec::new();
    let mut tokens = 0;
    for piece in pieces {
        connection.receive(piece, now);
    }
    while let Some(event) = connection.next_event() {
        if let Event::Request { stream, .. } = event {
            connection.accept(stream, tokens);
            tokens += 1;
            events.push(format!("{:?}", connection.take(stream)));
        }
        events.push(format!("{event:?}"));
    }
    (events, drain(&mut connection), connection.is_over())
}

#[test]
fn any_input_gives_the_same_result_however_it_is_split() {
    let now = Instant::now();
    fuzz("HTTP/2 frames", |u| {
        let (mut client, mut bytes) = (Client::default(), opening());
        for (fields, body) in requests(u)? {
            match u.int_in_range(0..=5)? {
                0 => {
                    let kind = *u.choose(&[
                        Kind::Priority,
                        Kind::ResetStream,
                        Kind::Settings,
                        Kind::Ping,
                        Kind::WindowUpdate,
                        Kind::GoAway,
                        Kind::Unknown(77),
                    ])?;
                    let length = *u.choose(&[0, 4, 5, 6, 8, 12])?;
                    let payload = u.bytes(length)?.to_vec();
                    let stream = *u.choose(&[0, 1, client.stream, 99])?;
                    let flags = u.int_in_range(0..=1)?;
                    bytes.extend(crate::client::frame(kind, flags, stream, &payload));
                }
                _ => {
                    bytes.extend(client.request(u, &fields, false)?);
                    bytes.extend(client.body(u, &body)?);
                }
            }
        }
        if u.ratio(1, 2)? {
            mutate(u, &mut bytes)?;
        }
        let at_once = outcome(&[&bytes], now);
        let pieces = pieces(u, &bytes)?;
        assert_eq!(outcome(&pieces, now), at_once);
        Ok(if at_once.2 { Verdict::Refused } else { Verdict::Taken })
    });
}
