//! Starts a member: finds, joins, founds or restores its cluster, and checks that its data belongs
//! there. `run` puts the stages in order, and then serves until the member stops.
//!
//! *Absent.* The decisions, which `node::start` and `node::join` make.

mod driver;
mod force;
mod liveness;
mod nesting;
mod promotion;
mod removal;
mod restore;
pub(crate) mod run;
pub(crate) mod startup;
mod wait_log;
mod witnesses;
