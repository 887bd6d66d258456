//! Operating system services for the server and the proxies: ports and their TLS, signals, file
//! descriptors, memory, permissions of the data directory, systemd, and the log of rejections.
//!
//! *Absent.* Serving the ports: see `server` and `proxies`.

mod accept;
mod access;
pub mod descriptors;
pub mod directory;
mod handshake;
pub mod memory;
pub mod notify;
pub mod ports;
pub mod rejection;
pub mod signals;
mod streams;
pub mod tls;

use std::io::Write;

pub use accept::Acceptor;
pub use access::Access;
pub use handshake::{NO_GRPC, log_wrong_protocol};
pub use streams::log_limit;

/// Writes `text` to a terminal or pipe. Ignores errors, because nobody reads a closed pipe.
pub fn print(output: &mut dyn Write, text: &str) {
    drop(output.write_all(text.as_bytes()));
}
