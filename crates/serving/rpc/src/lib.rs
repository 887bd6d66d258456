//! The gRPC client that the tools, discovery, the gRPC proxy and the recipes share. It has a static
//! for each method of etcd's services, the health service and the trace collector.
//!
//! ```text
//! let response = client.unary(&rpc::kv::PUT, &request).await?;
//! ```
//!
//! A [`Client`] sends each request once. A [`Cluster`] adds the choice of a member, the login and
//! the retries, and carries a [`Watch`], a [`Renewer`] and the [`queue`] of a lock.
//!
//! The feature `connect` adds endpoints, TLS, connections and a pool with failover. Without it, a
//! [`Client`] runs over a tonic channel, so `recipes` builds a TLS stack only on request.
//!
//! *Absent.* The message types, which are in crate `proto`. Servers, which are in crate `grpc`.

mod client;
#[cfg(feature = "connect")]
mod connect;
pub mod events;
mod failover;
mod login;
mod method;
pub mod queue;
mod renewal;
pub mod status;
#[cfg(test)]
mod tests;

pub use client::{Client, Responses};
#[cfg(feature = "connect")]
pub use connect::{
    connection::{ConnectError, Connection, Http2, ResponseBody, Unanswered, http2, root_cause},
    link::{Link, Sticky, Unreached},
    pool::Pool,
    target::{EndpointError, Target, TlsOptions},
};
pub use events::Watch;
pub use failover::{Answer, Balanced, Cluster, Failure, Members, Pending, Repeat, Retries};
pub use login::{Credentials, Login};
pub use method::{BidirectionalStreaming, EncodedRequest, Method, ServerStreaming, Unary};
pub use renewal::{Lost, Renewer, Validity};

include!("generated/services.rs");
