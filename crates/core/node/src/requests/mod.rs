//! The semantics of requests before and after consensus: validation, watch streams and
//! keepalives.
//!
//! The front ends (gRPC, gateway, simulator) only decode requests, call these modules, and encode
//! the responses.
//!
//! *Absent.* Sockets, threads, clocks, and the order of effects (`crate::node`).

pub mod authorization;
pub mod check;
pub mod compactor;
pub mod corrupt;
pub mod divergence;
pub mod lease;
pub mod membership;
pub mod plan;
pub mod queue;
pub mod reclaim;
pub mod versions;
pub mod watch;
pub mod when_full;

pub use base::grpc::Code;
pub use proto::Rejected;
