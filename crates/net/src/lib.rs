//! Opens and guards connections.
//!
//! ```text
//!  Listener ── accept ──► Gate (how many) ──► Executors: one single-threaded runtime a core,
//!   tcp, unix                                  a connection stays on its executor for life
//!                                                └─ Accepted::open: TLS, where there is some
//!
//!  Dialer ── a proxy? ── the name's addresses in a race ──► TLS, where the URL asks for it
//!
//!  dns: where members are, by SRV records; places: whether two lists of URLs are the same
//! ```
//!
//! *Absent.* Requests and protocols on a connection: they are `server`'s and `peer`'s.

pub mod contain;
pub mod descriptors;
mod dial;
pub mod dns;
mod executors;
mod listener;
pub mod places;
mod stream;
pub mod tls;
mod wakes;

pub use base::url::{self, Scheme, Url, UrlError};
pub use descriptors::{Gates, TooFewDescriptors};
pub use dial::{Dialer, Dialled, Forwarder, Proxies, connect};
pub use executors::{Executor, Executors, cores};
pub use listener::{Accepted, BindError, BindOptions, Gate, Listener};
pub use stream::{RemoteAddress, Stream};
pub use tls::RemoteIdentity;
pub use wakes::{TaskWaker, Wakes, is_on_executor};
