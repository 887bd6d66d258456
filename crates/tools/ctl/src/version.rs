//! `version`: prints the etcdctl version that this tool is compatible with.

use cli::command::{Args, Command, Group};
use cli::output::print_version;

pub(crate) static VERSION: Command = Command {
    name: "version",
    short: "Print the etcdctl version that this tool is compatible with",
    group: Group::Utility,
    args: Args::AtMost(0),
    run: Some(|_| Box::pin(async { print_version("etcdctl") })),
    ..Command::EMPTY
};
