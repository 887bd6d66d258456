//! `rm` and `rmdir`: delete keys and directories.

use cli::failure::Outcome;

use super::client::Client;
use super::command::{Call, Command, Flag};
use super::keys::Delete;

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
    let key = call.key()?;
    let delete = Delete {
        is_dir: is_dir || call.values.bool("dir"),
        is_recursive: call.values.bool("recursive"),
        prev_value: call.values.bytes("with-value").to_vec(),
        prev_index: call.values.int("with-index").cast_unsigned(),
    };
    let response = client.delete(key, &delete).await?;
    match call.output().as_str() {
        "simple" if response.node.dir => Ok(()),
        format => response.print(format),
    }
}
