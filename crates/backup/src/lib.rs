//! The format of a continuous backup, and the logic that writes, prunes and restores it.

mod bucket;

pub use bucket::{Bucket, BucketError, Cause, Object};
