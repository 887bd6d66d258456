//! Tests that simulator runs are reproducible, and runs the scenarios.

mod backups;
mod scenarios;
