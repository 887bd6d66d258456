//! What a member is configured with: its data directory, the sizes that have no flag, and the
//! settings that a reload changes.
//!
//! `StartError` is here and not in `start`, because every layer returns it for a setting that it
//! cannot use.

pub(crate) mod capacities;
pub(crate) mod data_dir;
pub(crate) mod notices;
pub(crate) mod refusal;
pub(crate) mod reload;
pub(crate) mod start_error;
