//! `rm` and `rmdir`: delete keys and directories.

use cli::failure::Outcome;

use super::client::Client;
use super::command::{Call, Command, Flag};

pub(super) static RM: Command =
    Command::new("rm", "Delete a key or a directory", "<key>", |call| {
        Box::pin(remove(call, false))
    })
    .with_flags(&[
        Flag::bool(&["dir"], "Allow <key> to be an empty directory"),
        Flag::bool(&["recursive", "r"], "Delete a directory with everything in it"),
        Flag::text(&["with-value"], "Delete only if the key has this value"),
        Flag::int(&["with-index"], "Delete only if the key was last modified at this index"),
    ])
    .with_example("{tool} rm /config/mode\n{tool} rm /cache --recursive");

pub(super) static RMDIR: Command =
    Command::new("rmdir", "Delete an empty directory or a key", "<key>", |call| {
        Box::pin(remove(call, true))
    });

async fn remove(call: &Call, is_dir: bool) -> Outcome {
    let mut client = Client::connect(call).await?;
    let response = client.delete(call.key()?, is_dir, &call.values).await?;
    match call.output().as_str() {
        "simple" if response.node.dir => Ok(()),
        format => response.print(format),
    }
}
