//! etcd's protobuf messages, generated from our own `.proto` files by `cargo xtask codegen`.
//!
//! *Invariants.* A `bytes` field has the type [`bytes::Bytes`], so decoding shares the input buffer
//! instead of copying values. The proto2 packages (`raftpb`, `walpb`, `snappb`) preserve field
//! presence.
//!
//! [`method`] lists the methods of the API, and [`Rejected`] its errors. [`json`] converts requests
//! and responses to and from JSON.
//!
//! *Absent.* The gRPC client is in the `rpc` crate. This crate defines only the structure of
//! messages, not their semantics.
//!
//! *Contract.* `api/` and `server/storage/wal/walpb` of etcd v3.7, `raftpb` of raft v3.7.0.

mod depth;
pub mod json;
mod member;
pub mod method;
mod rejected;
#[cfg(feature = "search")]
mod search;
mod shape;
mod wire;

pub use depth::{DepthError, check_nesting};
pub use member::{Member, or_default};
pub use rejected::Rejected;
pub use shape::{DecodeError, GROUPS_MAX, LEVELS_MAX, Shape, Shaped, check_depth, decode};
pub use wire::next_field;

macro_rules! package {
    ($name:ident, $file:literal, $doc:literal) => {
#[doc = $doc]
        #[allow(missing_docs, unreachable_pub, clippy::all)]
        #[rustfmt::skip]
        pub mod $name {
            include!(concat!("generated/", $file, ".rs"));
        }
    };
}

package!(authpb, "authpb", "Users, roles and permissions.");
package!(etcdserverpb, "etcdserverpb", "The client API, and the payload of log entries.");
package!(health, "grpc.health.v1", "The standard gRPC health service.");
package!(leasepb, "leasepb", "Rows of the `lease` bucket, and lease queries between members.");
package!(membershippb, "membershippb", "Membership requests inside the replicated log.");
package!(mvccpb, "mvccpb", "Key-value rows and change events.");
package!(
    otlp,
    "opentelemetry.proto.collector.trace.v1",
    "The OTLP messages that export spans to a trace collector."
);
/// Quorate's own services.
pub mod quorate {
    package!(v1, "quorate.v1", "The service for exploring keys, traffic and members.");
}
package!(raftpb, "raftpb", "Consensus messages, entries and snapshots.");
package!(snappb, "snappb", "The envelope of a `.snap` file.");
package!(v3electionpb, "v3electionpb", "The election service.");
package!(v3lockpb, "v3lockpb", "The lock service.");
package!(walpb, "walpb", "Records of the write-ahead log.");
