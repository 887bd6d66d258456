//! The two HTTP/2 servers that etcd uses, as far as a client can distinguish them.
//!
//! *Contract.* `internal/transport/http2_server.go` of grpc-go v1.83, and the HTTP/2 server of Go's
//! `net/http`.

use std::time::Duration;

use crate::frame::PAYLOAD_BYTES;

/// The server whose behaviour a connection reproduces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// grpc-go's own server, which etcd uses without TLS and on gRPC-only ports. It ignores many
    /// frames that RFC 9113 calls errors, and it limits the rate of pings.
    GrpcGo {
        /// The minimum interval between a client's pings while a stream is open. Zero means five
        /// minutes.
        ping_interval_min: Duration,
    },
    /// The server of `net/http`, which etcd uses on a TLS port that also serves plain HTTP. It
    /// enforces most of RFC 9113, and does not count pings.
    NetHttp,
}

impl Dialect {
    /// The largest header list that the server accepts; each field counts 32 extra bytes.
    pub fn fields_bytes_max(self) -> u32 {
        match self {
            Self::GrpcGo { .. } => 16 << 20,
            Self::NetHttp => (1 << 20) + 320,
        }
    }

    /// The largest frame payload that the server accepts.
    pub(crate) fn payload_bytes_max(self) -> usize {
        match self {
            Self::GrpcGo { .. } => PAYLOAD_BYTES,
            Self::NetHttp => 1 << 20,
        }
    }
}
