//! Black-box tests of the binary: its ports, its output and its exit status.
#![allow(clippy::unwrap_used)]

mod bench;
mod cert;
mod cluster;
mod command_line;
mod commands;
mod deploy;
mod grpc;
mod http;
mod life;
mod memory;
mod process;
mod released;
mod serving;
mod space;
