//! Runs a Quorate member inside a program, for example to give a test its own etcd.
//!
//! [`Server::start`] takes a [`Config`], which has a field for each flag, and returns a [`Handle`].
//! [`Config::loopback`] configures one member on free ports, and any etcd client can connect to
//! [`Handle::client_addresses`]. Dropping the handle stops the member. `docs/tasks/embedding.md`
//! has complete examples and the limits.
//!
//! # Inside the crate
//!
//! The `quorate` command runs the same code. It translates gRPC and HTTP to the node's typed calls.
//!
//! ```text
//!  Server::start (library) ─┐
//!  main (command) ──────────┤
//!                     ┌─────┘
//!                    run ─► discovery, startup ─► member (threads: pump, log, apply, commit)
//!                     │                      ▲   └─► peer ─► other members
//!                     ├─► net ─► connection ─► services, http (gateway, v2) ─► pipeline ─► api
//!                     ├─► tasks: periodic and leader-only work
//!                     └─► proxies::httpproxy, where there is no member
//!  SIGHUP ─► reload: reads the configuration file again
//! ```
//!
//! *Invariants.* This crate adds no semantics. `node` and `store` decide what a request does. Each
//! folder is a layer, and uses only those before it: `settings`, `resources`, `state`, `access`,
//! `features`, `requests`, `protocols`, `ports`, `tasks`, `start`. The modules within a folder have
//! an order too, in `xtask/src/tidy/layers.rs`.
//!
//! *Absent.* Flags are in `config`. Ports, TLS and signals are in `process`. The log is in
//! `logging`, and metrics and traces are in `telemetry`.

mod access;
mod command;
mod features;
mod library;
mod ports;
mod protocols;
mod requests;
mod resources;
mod settings;
mod start;
mod state;
mod tasks;
#[cfg(test)]
mod tests;

pub use command::main;
pub use config::{AutoJoin, CertificateUser, ClusterState, Config, Discovery, Tls};
pub use features::overview_state::obstacles::{StartPart, start_obstacles};
pub use library::{Handle, ServeError, Server};
pub use logging::{Level as LogLevel, forward_log, set_level as set_log_level};
pub use net::Url;
pub use node::Priority;
pub use protocols::http::is_probe;
pub use settings::capacities::Capacities;
pub use settings::start_error::StartError;

/// Runs the code examples in `docs/tasks/embedding.md` as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/tasks/embedding.md")]
struct Page;
