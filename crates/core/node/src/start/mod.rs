//! Decides how a member starts, from its directory, its settings and what the witnesses say.

pub mod archive;
mod report;

pub use archive::Archive;
pub use report::{Report, Witness};
