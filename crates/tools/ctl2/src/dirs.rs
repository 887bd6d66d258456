//! `mkdir`, `setdir` and `updatedir`: create directories and set their TTL.

use cli::failure::Outcome;

use super::client::Client;
use super::command::{Call, Command};
use super::write::TTL;

pub(super) static MKDIR: Command =
    Command::new("mkdir", "Create a directory, and fail if it exists", "<key>", |call| {
        Box::pin(write(call, Some(false)))
    })
    .with_flags(&[TTL])
    .with_example("{tool} mkdir /sessions --ttl 3600");

pub(super) static SETDIR: Command =
    Command::new("setdir", "Create a directory, replacing a key of that name", "<key>", |call| {
        Box::pin(write(call, None))
    })
    .with_flags(&[TTL]);

pub(super) static UPDATEDIR: Command =
    Command::new("updatedir", "Change the TTL of a directory", "<key>", |call| {
        Box::pin(write(call, Some(true)))
    })
    .with_flags(&[TTL]);

async fn write(call: &Call, prev_exist: Option<bool>) -> Outcome {
    let mut client = Client::connect(call).await?;
    let response = client.set(call.key()?, None, prev_exist, &call.values).await?;
    match call.output().as_str() {
        "simple" => Ok(()),
        format => response.print(format),
    }
}
