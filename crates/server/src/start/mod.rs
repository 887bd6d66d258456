//! Starts a member: finds, joins, founds or restores its cluster, and checks that its data belongs
//! there. `run` puts the steps in order, and then serves until the member stops.
//!
//! *Absent.* The decisions, which are in `discovery::bootstrap`, `discovery::replica` and
//! `node::join`.

mod advertised;
mod auto_join;
mod foreign_cluster;
mod origin;
mod restore;
pub(crate) mod run;
pub(crate) mod startup;
