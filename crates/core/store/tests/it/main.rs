//! Integration tests that drive the store with log entries, on an in-memory disk.

mod alarms;
mod auth;
mod compaction;
mod digest;
mod fixtures;
mod fuzz;
mod history;
mod hub;
mod inventory;
mod member;
mod model;
mod open;
mod order;
mod pages;
mod prefetch;
mod replace;
mod scripts;
mod settings;
mod threads;
mod v2;
