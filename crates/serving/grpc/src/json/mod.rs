//! The routes and the errors of the JSON API, which a member's gateway and the console share.
//!
//! *Contract.* grpc-gateway v2.29 with etcd v3.7's options.

mod failure;
pub mod routes;

pub use failure::{Failure, failure};
