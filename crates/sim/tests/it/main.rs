//! Tests that simulator runs are reproducible, and runs the scenarios.

mod scenarios;
