//! Opens a tunnel to a server through an HTTP or SOCKS proxy.
//!
//! *Contract.* RFC 9110, section 9.3.6 (`CONNECT`); RFC 1928 and 1929 (SOCKS 5).

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::proxy::{Kind, Proxy};
use crate::stream::{Stream, timed_out};
use crate::url::split_host_port;

/// How long a proxy may take to connect. A member gives up its dial a little later, with an error
/// that would not name the proxy.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(20);

/// The maximum size of the status line and headers of a proxy's response.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// Asks the proxy for a tunnel to `authority`, and returns the tunnelled stream.
pub(super) async fn open(mut stream: Stream, proxy: &Proxy, authority: &str) -> io::Result<Stream> {
    let opened = async {
        match proxy.kind {
            Kind::Http | Kind::Https => by_http(&mut stream, proxy, authority).await,
            Kind::Socks => by_socks(&mut stream, proxy, authority).await,
        }
    };
    let opened = timeout(TUNNEL_TIMEOUT, opened).await.map_err(|_| timed_out()).flatten();
    opened.map_err(|error| proxy.failed(&error))?;
    Ok(stream)
}

async fn by_http(stream: &mut Stream, proxy: &Proxy, authority: &str) -> io::Result<()> {
    let authorization = proxy.authorization();
    let authorization =
        authorization.map_or(String::new(), |value| format!("Proxy-Authorization: {value}\r\n"));
    let request =
        format!("CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n{authorization}\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    // Read one byte at a time, because the bytes after the headers belong to the server.
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() >= HEAD_BYTES_MAX {
            return Err(io::Error::other("the response headers are too long"));
        }
        head.push(stream.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head);
    let status = head.lines().next().unwrap_or_default();
    match status.split_once(' ') {
        Some((version, code)) if version.starts_with("HTTP/1.") && code.starts_with("200") => {
            Ok(())
        }
        Some((_, refusal)) => Err(io::Error::other(refusal.trim().to_owned())),
        None => Err(io::Error::other("malformed HTTP response")),
    }
}

async fn by_socks(stream: &mut Stream, proxy: &Proxy, authority: &str) -> io::Result<()> {
    const VERSION: u8 = 5;
    const NO_AUTHENTICATION: u8 = 0;
    const PASSWORD: u8 = 2;
    let refused = |text: &str| io::Error::other(text.to_owned());
    let short = |text: &str| {
        u8::try_from(text.len()).map_err(|_| refused("a name or password is too long for SOCKS"))
    };
    let method = if proxy.user.is_some() { PASSWORD } else { NO_AUTHENTICATION };
    stream.write_all(&[VERSION, 1, method]).await?;
    let mut chosen = [0; 2];
    stream.read_exact(&mut chosen).await?;
    if chosen != [VERSION, method] {
        return Err(refused("no acceptable authentication methods"));
    }
    if let Some(user) = &proxy.user {
        let (name, password) = user.split_once(':').unwrap_or((user, ""));
        let (name_len, password_len) = ([1, short(name)?], [short(password)?]);
        let request = [&name_len[..], name.as_bytes(), &password_len, password.as_bytes()].concat();
        stream.write_all(&request).await?;
        stream.read_exact(&mut chosen).await?;
        if chosen[1] != 0 {
            return Err(refused("username/password authentication failed"));
        }
    }
    let (host, port) =
        split_host_port(authority).ok_or_else(|| refused("the address has no valid port"))?;
    let port: u16 = port.parse().map_err(|_| refused("the address has no valid port"))?;
    // Send the host name, because the proxy may resolve names that this machine cannot.
    let head = [VERSION, 1, 0, 3, short(host)?];
    stream.write_all(&[&head[..], host.as_bytes(), &port.to_be_bytes()].concat()).await?;
    let mut response = [0; 4];
    stream.read_exact(&mut response).await?;
    if response[1] != 0 {
        return Err(refused(&format!("failed with SOCKS error {}", response[1])));
    }
    let address_len = match response[3] {
        1 => 4,
        4 => 16,
        _ => usize::from(stream.read_u8().await?),
    };
    let mut bound = vec![0; address_len + 2];
    stream.read_exact(&mut bound).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Runs against a mock proxy that sends `responses`. Returns the bytes sent and the outcome.
    async fn open_through(
        kind: Kind,
        user: Option<&str>,
        responses: &[&[u8]],
    ) -> (Vec<u8>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let responses: Vec<Vec<u8>> = responses.iter().map(|response| response.to_vec()).collect();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut sent = Vec::new();
            for response in responses {
                let mut buffer = [0; 1024];
                let count = stream.read(&mut buffer).await.unwrap();
                sent.extend_from_slice(&buffer[..count]);
                stream.write_all(&response).await.unwrap();
            }
            (sent, stream)
        });
        let proxy = Proxy { kind, address: address.clone(), user: user.map(str::to_owned) };
        let stream = Stream::Tcp(TcpStream::connect(&address).await.unwrap());
        let opened = open(stream, &proxy, "member.example:2380").await;
        let (sent, _stream) = server.await.unwrap();
        let outcome = match opened {
            Ok(mut stream) => {
                let mut first = [0; 1];
                stream.read_exact(&mut first).await.unwrap();
                format!("open, then {}", first[0])
            }
            Err(error) => error.to_string().replace(&address, "P"),
        };
        (sent, outcome)
    }

    #[tokio::test]
    async fn a_proxy_connects_or_gives_a_reason() {
        let good = b"HTTP/1.1 200 Connection established\r\nVia: x\r\n\r\n\x07";
        let (sent, outcome) = open_through(Kind::Http, Some("a:b"), &[good]).await;
        let request = "CONNECT member.example:2380 HTTP/1.1\r\nHost: member.example:2380\r\n\
                     Proxy-Authorization: Basic YTpi\r\n\r\n";
        assert_eq!(
            (String::from_utf8(sent).unwrap().as_str(), outcome.as_str()),
            (request, "open, then 7")
        );
        let bad = b"HTTP/1.1 403 Forbidden\r\n\r\n";
        assert_eq!(open_through(Kind::Http, None, &[bad]).await.1, "proxy P: 403 Forbidden");
        let responses: [&[u8]; 3] = [&[5, 2], &[1, 0], &[5, 0, 0, 1, 0, 0, 0, 0, 0, 0, 7]];
        let (sent, outcome) = open_through(Kind::Socks, Some("a:b"), &responses).await;
        let host = [&[5, 1, 0, 3, 14][..], b"member.example", &2380_u16.to_be_bytes()].concat();
        assert_eq!(sent, [&[5, 1, 2, 1, 1, b'a', 1, b'b'][..], &host].concat());
        assert_eq!(outcome, "open, then 7");
        let refused: [&[u8]; 2] = [&[5, 0], &[5, 5, 0, 1]];
        assert_eq!(
            open_through(Kind::Socks, None, &refused).await.1,
            "proxy P: failed with SOCKS error 5"
        );
    }
}
