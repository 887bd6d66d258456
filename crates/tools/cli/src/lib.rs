//! Code that all command-line tools share: argument parsing, help, shell completion, output and
//! exit codes.
//!
//! ```text
//!  arguments ─► tool ─► command, flag      find the command and parse its flags
//!                ├─────► help, completion
//!                └─────► the command ─► output, table, bar, failure
//! ```
//!
//! *Absent.* The commands themselves and the names of the tools: `ctl`, `utl`, `bench` and the
//! binary each pass in their own tree of commands.

pub mod bar;
pub mod child;
pub mod cleanup;
pub mod command;
pub mod completion;
pub mod discover;
pub mod failure;
pub mod flag;
pub mod help;
pub mod output;
pub mod password;
pub mod table;
pub mod tool;

pub use process::signals;
