//! HTTP/2 as gRPC needs it, without I/O.
//!
//! ```text
//!  bytes ─► Connection::receive ─► events: a request, more of its body, its end
//!  bytes ◄─ Connection::output ◄── respond, send, finish
//! ```
//!
//! The crate implements the whole server side of a connection. Clients can use [`frame`] and
//! [`hpack`] too.
//!
//! *Invariants.* The memory and the work that a client can cause are bounded: see [`Limits`] and
//! `flood`. Input may be split at any point.
//!
//! *Absent.* Sockets and timers; priorities; pushed responses; upgrades from HTTP/1.
//!
//! *Contract.* RFC 9113 and RFC 7541, with the leniencies of the Go server that etcd uses on the
//! same port: see [`Dialect`].

#[cfg(test)]
mod client;
mod connection;
mod dialect;
mod flood;
pub mod frame;
#[cfg(test)]
mod fuzz;
pub mod hpack;
mod output;
mod request;
mod stream;

pub use connection::{Connection, Event, Limit, Limits, Received, SHORT_BYTES_MAX, Sent};
pub use dialect::Dialect;
pub use frame::{PREFACE, Reason};
pub use output::Output;
pub use request::{FIELDS_MAX, Head, has_grpc_type};
