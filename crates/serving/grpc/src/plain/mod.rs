//! Helpers for plain HTTP: query parameters and small responses.

pub mod gzip;
pub mod origin;
mod path;
mod query;
pub mod response;

use http::{HeaderMap, HeaderName};

pub use path::Path;
pub use query::Query;

/// The comma-separated items of all headers with this name.
pub fn header_items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}
