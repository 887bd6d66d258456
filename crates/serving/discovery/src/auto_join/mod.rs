//! The requests that `--auto-join` sends to the client ports of other members: `MemberList`,
//! `MemberRemove`, `MemberAdd` and `MemberPromote`.
//!
//! *Absent.* All decisions, which `node::join` makes, and the loop that executes them (`server`).

mod admin;
mod password;

pub use admin::Admin;
