//! Basic types that every crate shares: IDs and counts, the clock, seeded randomness, the limits of
//! queues and loops, memory-mapped buffers, URLs, timestamps, gRPC status codes, and Go's text
//! formats.
//!
//! *Absent.* This crate never touches a file, a socket, a thread or the wall clock. Callers pass
//! time in through [`Clock`] and randomness through [`Rng`].

pub mod cases;
mod clock;
pub mod etcd;
pub mod go;
pub mod grpc;
mod hash_kv;
mod id;
pub mod invariant;
pub mod key;
pub mod limits;
pub mod mapped;
pub mod mutant;
pub mod percent;
mod policy;
mod request_id;
mod rng;
pub mod time;
pub mod url;

pub use clock::{Clock, Moment};
pub use hash_kv::{Comparison, HashKv};
pub use id::{
    ClusterId, Generation, LeaseId, LogIndex, MemberId, RequestId, Revision, Term, WatchId,
};
pub use policy::{Priority, Retention};
pub use request_id::RequestIds;
pub use rng::Rng;
