//! Tests crate `recipes` against a real member, including paused clients and member crashes.
#![allow(clippy::unwrap_used)]

mod isolation;
mod locks;
mod member;
#[allow(dead_code, reason = "the other tests use more of it")]
#[path = "../it/process.rs"]
mod process;
mod queues;
mod restarts;
mod rights;
mod services;
mod tls;
