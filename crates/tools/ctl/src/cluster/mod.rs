//! `cluster`: commands that concern all members at once. etcdctl does not have them.

pub(crate) mod findings;
pub(crate) mod render;
mod shrink;
pub(crate) mod status;

use cli::command::{Command, Group};

pub(crate) static CLUSTER: Command = Command {
    name: "cluster",
    short: "Inspect or shrink the cluster as a whole",
    group: Group::Maintenance,
    commands: &[&shrink::SHRINK, &status::STATUS],
    ..Command::EMPTY
};
