//! The product from outside: the binary, its ports, its exit.
#![allow(clippy::unwrap_used)]

mod cluster;
mod deploy;
mod grpc;
mod http;
mod life;
mod memory;
mod process;
mod released;
mod serving;
mod space;
