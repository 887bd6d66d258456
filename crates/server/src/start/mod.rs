//! Starts a member: finds, joins, founds or restores its cluster, and checks that its data belongs
//! there. `run` puts the steps in order, and then serves until the member stops.
//!
//! *Absent.* The decision, which `node::start` makes.

mod advertised;
mod auto_join;
mod nesting;
mod origin;
mod removal;
mod restore;
pub(crate) mod run;
pub(crate) mod startup;
mod witnesses;
