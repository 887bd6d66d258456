//! A minimal gRPC client, built to send many short calls over few connections with little CPU.
//!
//! ```text
//!  Work: encodes a request ─► Link: HEADERS, DATA ─► one write for all clients of a connection
//!  Tally ◄─ status, latency ◄─ Link: frames       ◄─ one read for all clients of a connection
//! ```
//!
//! *Invariants.* A client is one slot of a connection, and has at most one request in flight.
//!
//! *Absent.* Bidirectional streams: those use the crate `rpc`.

mod alarm;
mod drive;
mod heads;
mod link;

pub(crate) use alarm::Alarm;
pub(crate) use drive::{Call, Common, Driver, Next, Wait, Work, connect, decode, single};
