//! Decides how a member starts, from its directory, its settings and what the witnesses say.

mod report;

pub use report::{Report, Witness};
