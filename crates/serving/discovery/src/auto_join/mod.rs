//! The requests that `--auto-join` sends to other members.
//!
//! ```text
//!  survey ─► peer ports:   GET /members/auto-join, GET /members
//!  admin  ─► client ports: MemberList, MemberRemove, MemberAdd, MemberPromote
//! ```
//!
//! *Absent.* All decisions, which `node::join` makes, and the loop that executes them (`server`).

mod admin;
mod password;
mod survey;

pub use admin::Admin;
pub(crate) use survey::find_restoring;
pub use survey::{ask_all, check_versions};
