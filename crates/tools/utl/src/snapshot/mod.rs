//! `snapshot status` describes a snapshot file; `snapshot restore` builds a data directory from it.
//!
//! A snapshot file is a database. If a member sent it, the database's SHA-256 digest follows.

mod build;
pub mod bump;
mod cluster;
mod directory;
mod file;
pub(crate) mod restore;
pub(crate) mod settings;
mod sorter;
mod status;
#[cfg(test)]
mod tests;

use cli::command::Command;

pub use build::{KeySorter, SnapshotBuilder};
pub(super) use cluster::Cluster;
pub use directory::Directory;
pub(super) use directory::check_free;
pub use file::SnapshotFile;
pub(super) use restore::VERSION_MAX;
pub(crate) use status::describe;
pub(super) use status::{Status, status, storage_version, too_new};

pub(super) static SNAPSHOT: Command = Command {
    name: "snapshot",
    short: "Check or restore a snapshot file",
    commands: &[&restore::RESTORE, &status::STATUS],
    ..Command::EMPTY
};
