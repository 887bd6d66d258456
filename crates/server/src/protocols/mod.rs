//! Translates each protocol to calls of `requests`: gRPC (`services`), JSON (`gateway`), the v2 API
//! and plain HTTP.

mod cluster_header;
pub(crate) mod gateway;
pub(crate) mod http;
pub(crate) mod services;
pub(crate) mod v2;
