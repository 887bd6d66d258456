//! Tests the transport through its public API, over loopback connections.

mod client;
mod codec;
mod dial;
mod fuzz;
mod hostile;
mod link_state;
mod member;
mod pool;
mod raw;
mod routers;
mod two_members;
