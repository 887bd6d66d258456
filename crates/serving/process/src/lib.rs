//! Operating system services for the server and the proxies: ports and their TLS, signals, file
//! descriptors, memory, permissions of the data directory, and systemd.
//!
//! *Absent.* Serving the ports: see `server` and `proxies`.

mod accept;
mod access;
pub mod descriptors;
pub mod directory;
pub mod memory;
pub mod notify;
pub mod ports;
pub mod signals;
pub mod tls;

use std::io::Write;

pub use accept::Acceptor;
pub use access::Access;

/// Writes `text` to a terminal or pipe. Ignores errors, because nobody reads a closed pipe.
pub fn print(output: &mut dyn Write, text: &str) {
    drop(output.write_all(text.as_bytes()));
}
