//! The server side of gRPC and plain HTTP on client connections. This crate handles the protocols,
//! but not the semantics of any request.
//!
//! ```text
//!  stream ─► connection ─► early (headers) ─► Method ─► Messages ─► handler
//!  stream ◄─ connection ◄─ Body ◄─────────── EncodedResponse, Status ◄─┘
//! ```
//!
//! Messages are framed here, on Quorate's own HTTP/2, and not by a gRPC library. There are three
//! reasons: etcd's clients match on error texts and codes that a library would choose itself, long
//! responses must be sent in bounded pieces without a second copy, and a put should cost little
//! more than its system calls.
//!
//! *Absent.* The member's handlers are in the server's `services`, and the proxy's handlers
//! are in `proxies`. The gRPC client is in `rpc`.
//!
//! *Contract.* grpc-go v1.82 under etcd v3.7.

pub mod blocks;
mod body;
pub mod connection;
pub mod early;
pub mod encoded;
#[cfg(test)]
mod fuzz;
mod item;
pub mod json;

pub mod plain;
mod request;
mod response;
pub mod source;
mod status;
pub mod text;
pub mod wire;

pub use body::Body;
pub use encoded::EncodedResponse;
pub use http2::Head;
pub use item::Item;
pub use proto::method;
pub use request::{BY_GATEWAY, BY_PROXY, CLIENT_API_VERSION, NO_EARLY_PROGRESS, Request};
pub use response::{CONTENT_TYPE, GRPC_ENCODING, blocking, failure, success};
pub use source::Source;
pub use status::{Interruption, Status, ok_trailers};
pub use wire::PREFIX;

/// The error of a member that rejects all requests because of `--audit-strict`. Like etcd's errors,
/// the text is part of the protocol: it makes proxies of every release switch to another member.
pub const AUDIT_OUTAGE: &str = "etcdserver: the audit log takes no more lines, so --audit-strict \
                                rejects requests; check the disk that holds --audit-log-path";
