//! Stores the objects of a backup in S3, Google Cloud Storage, Azure or a directory.
//!
//! ```text
//!  Location ─► open ─┬─► directory: files, on a thread for each operation
//!                    └─► remote ─► runtime ─► object_store ─► http ─► net::Dialer
//!                        parts,    a thread   signatures,     retries, timeouts,
//!                        resuming  of its own credentials     explanations
//! ```
//!
//! *Invariants.*
//! 1. Every call blocks. Any thread may call or drop a bucket, also inside a tokio runtime.
//! 2. Every call has a timeout, which measures the time without progress, not that of a transfer.
//! 3. An error is one line with the request, the cause and the remedy, and without credentials.
//!
//! *Absent.* Conditional writes, object versions, AWS profile files and redirects.

mod directory;
mod failure;
mod http;
mod location;
mod remote;
mod runtime;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use backup::{Bucket, BucketError};

pub use location::{Location, LocationError};

use crate::directory::Directory;
use crate::failure::Failure;
use crate::http::Policy;
use crate::remote::Remote;

/// Who uses a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// A member, which has its own backoff. A request is repeated at most twice, unless it is a
    /// part of a large upload. A missing directory is created.
    Member,
    /// A command-line tool. A request is repeated for about a minute, and a missing directory is an
    /// error.
    Tool,
}

/// Opens a location, with credentials from the environment. No request is sent.
pub fn open(location: &Location, access: Access) -> Result<Arc<dyn Bucket>, BucketError> {
    let Some(service) = location.service else {
        return Ok(Arc::new(Directory::open(location, access)?));
    };
    let variables: Vec<_> = std::env::vars_os().collect();
    Ok(Arc::new(Remote::open(location, service, Policy::of(access), &variables)?))
}

/// Accepts the names that mean the same in every store and stay below the location.
fn check_name(name: &str) -> Result<(), Failure> {
    let is_odd = |part: &str| ["", ".", ".."].contains(&part) || part.contains(char::is_control);
    if name.split('/').any(is_odd) {
        return Err(Failure::refused("the name is not a plain relative path"));
    }
    Ok(())
}
