//! Three proxies that forward client traffic to the members of a cluster.
//!
//! - [`grpcproxy`]: `quorate grpc-proxy`, which decodes calls and merges watches and leases.
//! - [`httpproxy`]: `--proxy`, which forwards HTTP requests of the v2 API.
//! - [`tcpproxy`]: `quorate gateway`, which forwards TCP connections.

mod accept;
pub mod grpcproxy;
pub mod httpproxy;
pub mod tcpproxy;
