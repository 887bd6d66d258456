//! The gRPC client that the tools, discovery, the gRPC proxy and the recipes share. It has a static
//! for each method of etcd's services, the health service and the trace collector.
//!
//! ```text
//! let response = client.unary(&rpc::kv::PUT, &request).await?;
//! ```
//!
//! The feature `connect` adds endpoints, TLS, connections and a pool with failover. Without it, a
//! [`Client`] runs over a tonic channel, so `recipes` builds a TLS stack only on request.
//!
//! *Absent.* The message types, which are in crate `proto`. Servers, which are in crate `grpc`.
//! Retry loops, because each caller knows which of its requests are safe to repeat.

mod client;
#[cfg(feature = "connect")]
mod connect;
mod login;
mod method;
pub mod status;
#[cfg(test)]
mod tests;

pub use client::{Client, Responses};
#[cfg(feature = "connect")]
pub use connect::{
    connection::{ConnectError, Connection, Http2, ResponseBody, Unanswered, http2, root_cause},
    link::Link,
    pool::Pool,
    target::{EndpointError, Target, TlsOptions},
};
pub use login::{Credentials, Login};
pub use method::{BidirectionalStreaming, EncodedRequest, Method, ServerStreaming, Unary};

include!("generated/services.rs");
