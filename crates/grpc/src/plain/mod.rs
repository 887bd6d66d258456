//! Helpers for plain HTTP: query parameters and small responses.

mod query;
pub mod response;

pub use query::Query;
