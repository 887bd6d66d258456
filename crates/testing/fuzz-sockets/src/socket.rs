//! The fuzzer's side of a connection, and the ordinary requests that check the member.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

/// How long a read or write waits. Many inputs are incomplete and never get a response.
const WAIT_MAX: Duration = Duration::from_millis(4);

/// A long segment gets one more [`WAIT_MAX`] per this many bytes, because closing the connection
/// cancels the requests that have not been handled yet.
const BYTES_PER_WAIT: usize = 16 << 10;

/// The maximum number of additional waits for a long segment.
const EXTRA_WAITS_MAX: usize = 32;

/// How long one segment is offered to a member that reads slowly.
const SEND_TIME_MAX: Duration = Duration::from_secs(1);

/// How long a response is read after the last segment.
const CLOSE_TIME_MAX: Duration = Duration::from_millis(200);

/// The maximum size of the returned response. The rest is read and dropped.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// How long an ordinary request waits for each read.
const POST_TIME_MAX: Duration = Duration::from_secs(10);

/// A connection that carries one input. The member may close it at any time.
pub(crate) struct Connection {
    stream: TcpStream,
    response: Vec<u8>,
}

impl Connection {
    pub(crate) fn open(address: &str) -> Self {
        let stream = connect(address, WAIT_MAX).expect("the member accepts connections");
        Self { stream, response: Vec::new() }
    }

    /// Writes a segment, then waits briefly for a response.
    pub(crate) fn send(&mut self, mut bytes: &[u8]) {
        let deadline = Instant::now() + SEND_TIME_MAX;
        let extra_waits = (bytes.len() / BYTES_PER_WAIT).min(EXTRA_WAITS_MAX);
        while !bytes.is_empty() && Instant::now() < deadline {
            match self.stream.write(bytes) {
                Ok(written) => bytes = &bytes[written..],
                // The member may have stopped reading until its responses are read.
                Err(error) if is_transient(&error) => drop(self.receive()),
                Err(_) => break,
            }
        }
        for _ in 0..=extra_waits {
            self.receive();
        }
    }

    /// Ends the input, and reads until the member closes the connection or falls silent.
    pub(crate) fn close(mut self) -> Vec<u8> {
        let deadline = Instant::now() + CLOSE_TIME_MAX;
        let _already_closed = self.stream.shutdown(Shutdown::Write);
        while self.receive() && Instant::now() < deadline {}
        self.response
    }

    /// Reads once. Returns whether any bytes arrived.
    fn receive(&mut self) -> bool {
        let mut buffer = vec![0; RESPONSE_BYTES_MAX];
        let length = self.stream.read(&mut buffer).unwrap_or(0);
        let room = RESPONSE_BYTES_MAX - self.response.len();
        self.response.extend_from_slice(&buffer[..length.min(room)]);
        length > 0
    }
}

fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

fn connect(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(stream)
}

/// Calls the JSON gateway on a new connection. The error is the body of any response but 200, or
/// the text of an I/O error.
pub(crate) fn post(address: &str, path: &str, timeout: &str, body: &str) -> Result<String, String> {
    let request = format!(
        "POST /v3/{path} HTTP/1.0\r\nHost: {address}\r\nGrpc-Timeout: {timeout}\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut response = Vec::new();
    let exchange = connect(address, POST_TIME_MAX).and_then(|mut stream| {
        stream.write_all(request.as_bytes())?;
        stream.read_to_end(&mut response)
    });
    exchange.map_err(|error| error.to_string())?;
    let response = String::from_utf8_lossy(&response);
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    if head.split(' ').nth(1) == Some("200") { Ok(body.to_owned()) } else { Err(body.to_owned()) }
}
