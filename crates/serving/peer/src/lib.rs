//! The transport between members, which speaks etcd's rafthttp protocol. The codecs and the queue
//! state do no I/O, and the socket code around them is thin.
//!
//! ```text
//!            send ──► stream_queue ──► body of a response ──► other member    (it dials, we write)
//!                ├──► pipeline ──► POST /raft ───────► other member       (no stream yet)
//!                └──► snapshot ──► POST /raft/snapshot
//!
//!  Handler ◄── reader ◄── codec ◄── body of a response ◄── other member   (we dial, it writes)
//!          ◄── serve  ◄── POST /raft, POST /raft/snapshot
//! ```
//!
//! *Invariants.*
//! 1. No caller waits for another member. `send` returns at once; if a queue is full, the message
//!    is dropped and raft is notified.
//! 2. Every queue, buffer and wait has a bound in [`limits`].
//! 3. Input from other members can neither crash this process nor exhaust its memory.
//! 4. A status code alone means nothing, because a router may answer in a member's place. A
//!    response counts only with a header or a body that identifies it as a member's.
//!
//! *Absent.* TLS policy (see [`net::Dialer`]), writing the log (see [`Event`]), files (see
//! [`SnapshotBody`]), and the server side of the peer API outside raft, which is in `server`.
//!
//! *Contract.* `server/etcdserver/api/rafthttp` of etcd v3.7.

pub mod client;
pub mod codec;
mod dial;
mod event;
#[cfg(test)]
mod fuzz;
mod handler;
pub mod limits;
mod serve;
mod snapshot;
mod snapshot_sender;
mod status;
mod transport;
mod version;

mod call;
mod core;
mod local;
mod loss;
mod peer;
mod pipeline;
mod pool;
mod probing;
mod read_timer;
mod reader;
mod silence;
mod stream_queue;
mod writer;

pub use client::Client;
pub use core::is_proposal;
pub use dial::{BoxFuture, ConnectionTimeouts, Dial};
pub use event::{Event, Level, Value};
pub use handler::{Handler, ReceiveError, SnapshotReader};
pub use serve::Body;
pub use snapshot::SnapshotBody;
pub use status::{Histogram, Latency, PeerFigures};
pub use transport::{Transport, TransportConfig};
pub use version::{Version, VersionError};
