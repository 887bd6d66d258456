//! The server side of gRPC and plain HTTP on a client's connection, without the meaning of any
//! request.
//!
//! ```text
//!  stream ─► connection ─► early (headers) ─► Method ─► Messages ─► handler
//!  stream ◄─ connection ◄─ Body ◄─────────── EncodedResponse, Status ◄─┘
//! ```
//!
//! The messages are framed here, on our own HTTP/2, and not by a gRPC library: etcd's clients match
//! on texts and codes that such a library chooses itself, long responses are sent in bounded pieces
//! without a second copy, and a put costs little more than its system calls.
//!
//! *Absent.* Handlers: those of a member are in `server::services`, those of the proxy in
//! `proxies`. Clients: `rpc`.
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
pub mod method;
pub mod percent;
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
pub use request::{BY_GATEWAY, CLIENT_API_VERSION, Request};
pub use response::{CONTENT_TYPE, GRPC_ENCODING, blocking, failure, success};
pub use source::Source;
pub use status::{Status, ok_trailers};
pub use wire::PREFIX;
