//! Tests of loads against a minimal server that stalls or closes its connection.

use super::*;

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};

use rpc::Target;

use http2::frame::{HEAD_BYTES, Head, Kind, PREFACE, flag, write_settings};

use crate::client::Call;
use crate::endpoint::Endpoint;

/// The header `grpc-status: 0`, encoded without adding it to the HPACK table.
const STATUS_OK: &[u8] = b"\x00\x0bgrpc-status\x010";

/// Serves connections one at a time. `answer` receives the number of each request, and returns true
/// to respond or false to close the connection.
fn serve(answer: impl Fn(u32) -> bool + Send + 'static) -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    std::thread::spawn(move || {
        let mut requests = 0;
        for stream in listener.incoming().flatten() {
            // An error only means that the client has closed the connection.
            let _ = serve_one(stream, &mut requests, &answer);
        }
    });
    Endpoint::new(Target::new(&address, None), Duration::from_secs(5))
}

fn serve_one(
    mut stream: TcpStream,
    requests: &mut u32,
    answer: &impl Fn(u32) -> bool,
) -> io::Result<()> {
    let mut out = Vec::new();
    write_settings(&mut out, &[]);
    stream.write_all(&out)?;
    stream.read_exact(&mut [0; PREFACE.len()])?;
    loop {
        let mut head = [0; HEAD_BYTES];
        stream.read_exact(&mut head)?;
        let head = Head::read(head);
        stream.read_exact(&mut vec![0; head.length])?;
        if head.kind != Kind::Data {
            continue;
        }
        *requests += 1;
        if !answer(*requests) {
            return Ok(());
        }
        out.clear();
        for (flags, list) in
            [(flag::END_HEADERS, &[0x88][..]), (flag::END_HEADERS | flag::END_STREAM, STATUS_OK)]
        {
            Head { length: list.len(), kind: Kind::Headers, flags, stream: head.stream }
                .write(&mut out);
            out.extend_from_slice(list);
        }
        stream.write_all(&out)?;
    }
}

struct Empty;

impl Work for Empty {
    fn begin(&mut self, _: usize, _: u64, _: &mut Vec<u8>) -> Call {
        Call { method: 0, kind: 0, reads: false }
    }
}

async fn measured(endpoint: Endpoint, clients: usize, limits: Limits) -> Tally {
    let settings = Settings { endpoints: vec![endpoint], clients, connections: 1, threads: 1 };
    let load = Load::of("/a.B/C", limits);
    let measured = run(&settings, load, |_| Box::new(Empty)).await.expect("a server");
    measured.tallies.into_iter().next().expect("a kind")
}

#[tokio::test]
async fn a_stall_is_charged_to_every_request_that_was_due() {
    const STALL: Duration = Duration::from_millis(200);
    let slow = |tally: &Tally| -> u64 {
        let half = STALL.as_secs_f64() / 2.0;
        tally.latencies.each().filter(|(latency, _)| *latency > half).map(|(_, count)| count).sum()
    };
    for (rate, slow_min, slow_max) in [(0, 1, 10), (200, 15, 100)] {
        let endpoint = serve(|request| {
            if request == 10 {
                std::thread::sleep(STALL);
            }
            true
        });
        let limits = Limits { total: Some(100), rate, ..Limits::default() };
        let tally = measured(endpoint, 1, limits).await;
        assert_eq!((tally.latencies.count(), tally.failed()), (100, 0));
        let slow = slow(&tally);
        assert!((slow_min..=slow_max).contains(&slow), "{slow} at a rate of {rate}");
    }
}

#[tokio::test]
async fn a_connection_that_breaks_is_opened_again() {
    let endpoint = serve(|request| request % 20 != 0);
    let limits = Limits { total: Some(100), ..Limits::default() };
    let tally = measured(endpoint, 3, limits).await;
    assert_eq!(tally.latencies.count() + tally.failed(), 100);
    let errors: Vec<&String> = tally.errors.keys().collect();
    assert!(tally.failed() >= 4, "{errors:?}");
    assert!(errors.iter().all(|error| error.starts_with("rpc error: code = Unavailable desc = ")));
}

#[tokio::test]
async fn an_unreachable_server_fails_the_load() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    drop(listener);
    let endpoints = vec![Endpoint::new(Target::new(&address, None), Duration::from_secs(5))];
    let settings = Settings { endpoints, clients: 2, connections: 2, threads: 1 };
    let load = Load::of("/a.B/C", Limits::default());
    let failure = run(&settings, load, |_| Box::new(Empty)).await.err().expect("a failure");
    assert_eq!(failure.text, format!("Error: {address}: connection refused\n"));
}
