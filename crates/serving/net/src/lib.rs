//! Opens, accepts, limits and encrypts network connections.
//!
//! ```text
//!  Listener ── accept ──► Gate (how many) ──► Executors: one single-threaded runtime a core,
//!   tcp, unix                                  a connection stays on its executor for life
//!                                                └─ Accepted::open: TLS, if configured
//!
//!  Dialer ── proxy, if any ── race of the host's addresses ──► TLS, if required ──► http1
//!
//!  dns: resolves names and SRV records; places: compares two lists of URLs by their addresses
//! ```
//!
//! *Absent.* HTTP servers and gRPC, which are in the crates `grpc` and `rpc`.

pub mod caller;
pub mod contain;
pub mod descriptors;
mod dial;
pub mod dns;
mod executors;
mod gate;
pub mod http1;
mod listener;
pub mod places;
mod read_ahead;
mod stream;
mod timeouts;
pub mod tls;
mod wakes;

pub use base::url::{self, Scheme, Url, UrlError};
pub use descriptors::{Gates, TooFewDescriptors};
pub use dial::{Dialer, Dialled, Forwarder, Proxies, ProxyError, connect, proxy_for_grpc};
pub use executors::{Executor, Executors, cores, spawn};
pub use gate::{Gate, GatePermit, HostCount, Lender};
pub use listener::{Accepted, BindError, BindOptions, Listener};
pub use stream::{Protocol, RemoteAddress, Stream};
pub use timeouts::{Timed, Timeouts};
pub use tls::RemoteIdentity;
pub use wakes::{TaskWaker, Wakes, is_on_executor};
