//! Tests the transport through its public API, over loopback connections.

mod client;
mod codec;
mod dial;
mod fuzz;
mod hostile;
mod member;
mod pool;
mod raw;
mod two_members;
