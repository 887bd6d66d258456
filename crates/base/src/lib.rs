//! Names and bounds everything: newtypes for ids and counts, the clock, seeded randomness, the
//! limits of every queue and loop, memory that is given back, addresses, gRPC's status codes, and
//! texts in Go's formats.
//!
//! *Absent.* Anything that touches a file, a socket, a thread or the wall clock: time comes in
//! through [`Clock`], randomness through [`Rng`].

pub mod calendar;
pub mod cases;
mod clock;
pub mod etcd;
pub mod go;
pub mod grpc;
mod id;
pub mod key;
pub mod limits;
pub mod mapped;
pub mod mutant;
mod request_id;
mod rng;
pub mod url;

pub use clock::{Clock, Moment};
pub use id::{ClusterId, LeaseId, LogIndex, MemberId, RequestId, Revision, Term, WatchId};
pub use request_id::RequestIds;
pub use rng::Rng;
