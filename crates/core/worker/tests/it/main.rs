//! Tests a complete member on a simulated disk with power losses, full space and failing syncs.

#![allow(
    clippy::unwrap_used,
    reason = "clippy.toml allows it in test functions, not in their helpers"
)]

mod crash;
mod create;
mod driver;
mod durable;
mod judge;
mod lives;
mod oracle;
mod passes;
mod received;
mod space;
mod untouched;
mod v2_migration;
mod workload;
