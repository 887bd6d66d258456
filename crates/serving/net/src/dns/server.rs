//! Sends one query to one name server, over UDP and, if the response is truncated, over TCP.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use base::go::error_text;
use hickory_proto::op::{Edns, Message, Query};
use hickory_proto::rr::RData;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::Settings;
use super::response::{Failure, Response};

/// The size of response that a query asks for. It needs no fragments on common links.
const PAYLOAD_BYTES: u16 = 1232;

/// The part of a datagram that is read. Some servers send more than they were asked for.
const DATAGRAM_BYTES_MAX: usize = 4096;

/// How often an unanswered datagram is sent again, and after how long.
const RESENDS: usize = 2;
const RESEND_INTERVAL: Duration = Duration::from_millis(333);

/// Returns the records of the requested type, including those under an alias. The list is empty if
/// the name does not exist or has no such records.
pub(super) async fn ask(
    server: SocketAddr,
    query: &Query,
    settings: &Settings,
) -> Result<Vec<RData>, Failure> {
    // The library chooses a random ID.
    let mut request = Message::query();
    let mut edns = Edns::new();
    edns.set_max_payload(PAYLOAD_BYTES);
    request.add_query(query.clone()).set_edns(edns).metadata.recursion_desired = true;
    let exchange = async {
        if !settings.is_tcp_only {
            let response = over_udp(server, &request).await?;
            if !response.is_truncated {
                return Ok(response);
            }
        }
        over_tcp(server, &request).await
    };
    let response = timeout(settings.timeout, exchange).await.or(Err(Failure::Timeout))?;
    response.map_err(|error| Failure::Transport(error_text(&error)))?.records
}

async fn over_udp(server: SocketAddr, request: &Message) -> io::Result<Response> {
    let socket = match server {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).await?,
    };
    // A connected socket receives only from the server, and notices a closed port.
    socket.connect(server).await?;
    let bytes = request.to_vec().map_err(io::Error::other)?;
    for _ in 0..RESENDS {
        if let Ok(result) = timeout(RESEND_INTERVAL, round_trip(&socket, request, &bytes)).await {
            return result;
        }
    }
    round_trip(&socket, request, &bytes).await
}

/// Sends the encoded request, and skips datagrams that do not answer it, which may be forged.
async fn round_trip(socket: &UdpSocket, request: &Message, bytes: &[u8]) -> io::Result<Response> {
    socket.send(bytes).await?;
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let (len, _) = socket.recv_from(&mut buffer).await?;
        if let Some(response) = Response::read(&buffer[..len], request) {
            return Ok(response);
        }
    }
}

async fn over_tcp(server: SocketAddr, request: &Message) -> io::Result<Response> {
    let bytes = request.to_vec().map_err(io::Error::other)?;
    let len = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&len.to_be_bytes()[..], &bytes].concat()).await?;
    let mut buffer = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut buffer).await?;
    Response::read(&buffer, request).ok_or_else(|| io::Error::other("invalid DNS response"))
}
