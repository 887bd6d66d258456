//! Opens, accepts, limits and encrypts network connections.
//!
//! ```text
//!  Listener ── accept ──► Gate (how many) ──► Executors: one single-threaded runtime a core,
//!   tcp, unix                                  a connection stays on its executor for life
//!                                                └─ Accepted::open: TLS, if configured
//!
//!  Dialer ── proxy, if any ── race of the host's addresses ──► TLS, if the URL requires it
//!
//!  dns: resolves names and SRV records; places: compares two lists of URLs by their addresses
//! ```
//!
//! *Absent.* The protocols that run on a connection; they are in the `server` and `peer` crates.

pub mod contain;
pub mod descriptors;
mod dial;
pub mod dns;
mod executors;
mod gate;
mod listener;
pub mod places;
mod stream;
pub mod tls;
mod wakes;

pub use base::url::{self, Scheme, Url, UrlError};
pub use descriptors::{Gates, TooFewDescriptors};
pub use dial::{Dialer, Dialled, Forwarder, Proxies, connect};
pub use executors::{Executor, Executors, cores};
pub use gate::{Gate, GatePermit, Lender};
pub use listener::{Accepted, BindError, BindOptions, Listener};
pub use stream::{RemoteAddress, Stream};
pub use tls::RemoteIdentity;
pub use wakes::{TaskWaker, Wakes, is_on_executor};
