//! Connects to members: parses endpoints, opens HTTP/2 connections, and fails over between them.

pub(crate) mod connection;
pub(crate) mod link;
pub(crate) mod pool;
pub(crate) mod target;
