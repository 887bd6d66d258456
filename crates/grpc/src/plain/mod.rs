//! Helpers for plain HTTP: query parameters and small responses.

mod path;
mod query;
pub mod response;

pub use path::Path;
pub use query::Query;
