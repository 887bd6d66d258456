//! Requests against a real store, and scripts that drive a node.

mod fuzz;
mod node;
mod store;
mod watch;
mod watch_scripts;
