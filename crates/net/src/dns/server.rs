//! Sends one query to one name server through hickory-resolver, which encodes and validates the
//! messages, retransmits datagrams and repeats a truncated response over TCP.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use base::go::error_text;
use futures_util::future::BoxFuture;
use hickory_resolver::config::{NameServerConfig, ResolverOpts, ServerOrderingStrategy};
use hickory_resolver::net::runtime::{
    DnsUdpSocket, RuntimeProvider, TokioHandle, TokioRuntimeProvider, TokioTime,
};
use hickory_resolver::net::xfer::{DnsHandle as _, FirstAnswer as _};
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::{DnsRequestOptions, Query, ResponseCode};
use hickory_resolver::proto::rr::RData;
use hickory_resolver::{NameServerPool, PoolContext, TlsConfig};
use tokio::net::UdpSocket;

use super::Settings;

/// Why a server gave no usable response. The texts are Go's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error("i/o timeout")]
    Timeout,
    #[error("server misbehaving")]
    Misbehaving,
    #[error("lame referral")]
    Referral,
    #[error("{0}")]
    Transport(String),
}

/// Returns the records of the requested type, including those under an alias. The list is empty if
/// the name does not exist or has no such records.
pub(super) async fn ask(
    server: SocketAddr,
    query: &Query,
    settings: &Settings,
) -> Result<Vec<RData>, Failure> {
    let answers = tokio::time::timeout(settings.timeout, exchange(server, query, settings)).await;
    match answers.unwrap_or(Err(NetError::Timeout)) {
        Ok(answers) => Ok(answers),
        Err(NetError::Dns(DnsError::NoRecordsFound(empty))) => {
            let is_referral = empty.response_code == ResponseCode::NoError
                && empty.ns.is_some()
                && empty.soa.is_none();
            if is_referral { Err(Failure::Referral) } else { Ok(Vec::new()) }
        }
        Err(NetError::Dns(_)) => Err(Failure::Misbehaving),
        Err(NetError::Timeout) => Err(Failure::Timeout),
        Err(NetError::Io(error)) => Err(Failure::Transport(error_text(&error))),
        Err(error) => Err(Failure::Transport(error.to_string())),
    }
}

async fn exchange(
    server: SocketAddr,
    query: &Query,
    settings: &Settings,
) -> Result<Vec<RData>, NetError> {
    let mut config = match settings.is_tcp_only {
        true => NameServerConfig::tcp(server.ip()),
        false => NameServerConfig::udp_and_tcp(server.ip()),
    };
    config.connections.iter_mut().for_each(|connection| connection.port = server.port());
    let mut options = ResolverOpts::default();
    options.timeout = settings.timeout;
    // Firewalls may admit responses only to the system's ephemeral ports.
    options.os_port_selection = true;
    options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
    let context = Arc::new(PoolContext::new(options, TlsConfig::new()?));
    let sockets = Sockets { server, runtime: TokioRuntimeProvider::new() };
    let pool = NameServerPool::from_config([config], context, sockets);
    let response = pool.lookup(query.clone(), DnsRequestOptions::default()).first_answer().await?;
    let answers = response.into_message().answers.into_iter().map(|record| record.data);
    Ok(answers.filter(|data| data.record_type() == query.query_type()).collect())
}

/// Opens connected sockets to one server. The library's own sockets lose the zone of a link-local
/// address, and wait for the full timeout when nothing listens on the server's UDP port.
#[derive(Clone)]
struct Sockets {
    server: SocketAddr,
    runtime: TokioRuntimeProvider,
}

impl RuntimeProvider for Sockets {
    type Handle = TokioHandle;
    type Timer = TokioTime;
    type Udp = Connected;
    type Tcp = <TokioRuntimeProvider as RuntimeProvider>::Tcp;

    fn create_handle(&self) -> TokioHandle {
        self.runtime.create_handle()
    }

    fn connect_tcp(
        &self,
        _: SocketAddr,
        local: Option<SocketAddr>,
        timeout: Option<Duration>,
    ) -> BoxFuture<'static, io::Result<Self::Tcp>> {
        self.runtime.connect_tcp(self.server, local, timeout)
    }

    fn bind_udp(
        &self,
        local: SocketAddr,
        _: SocketAddr,
    ) -> BoxFuture<'static, io::Result<Connected>> {
        let server = self.server;
        Box::pin(async move {
            let socket = UdpSocket::bind(local).await?;
            socket.connect(server).await?;
            Ok(Connected(socket))
        })
    }
}

struct Connected(UdpSocket);

impl DnsUdpSocket for Connected {
    type Time = TokioTime;

    fn poll_recv_from(
        &self,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        DnsUdpSocket::poll_recv_from(&self.0, context, buffer)
    }

    // Unlike the polling form, tokio's `recv_from` also wakes up for an ICMP error.
    fn recv_from<'socket: 'call, 'buffer: 'call, 'call>(
        &'socket self,
        buffer: &'buffer mut [u8],
    ) -> BoxFuture<'call, io::Result<(usize, SocketAddr)>> {
        Box::pin(self.0.recv_from(buffer))
    }

    fn poll_send_to(
        &self,
        context: &mut Context<'_>,
        buffer: &[u8],
        _: SocketAddr,
    ) -> Poll<io::Result<usize>> {
        self.0.poll_send(context, buffer)
    }
}
