//! `set`, `mk` and `update`: write the value of a key.

use cli::command::Arg;
use cli::failure::Outcome;

use super::client::Client;
use super::command::{Call, Command, Flag};
use super::error::{SERVER_ERROR, bad_args};
use super::keys::Write;

/// The `--ttl` flag of all commands that create or update a key.
pub(super) const TTL: Flag = Flag::int(&["ttl"], "Expire after this many seconds; 0 means never");

pub(super) static SET: Command = Command::new(
    "set",
    "Store a value, from an argument or from stdin, under a key",
    "<key> [value]",
    |call| Box::pin(set(call)),
)
.with_flags(&[
    TTL,
    Flag::text(&["swap-with-value"], "Write only if the key has this value"),
    Flag::int(&["swap-with-index"], "Write only if the key was last modified at this index"),
])
.with_example(
    "{tool} set /config/mode fast --ttl 60\n\
         # A value that starts with a dash needs --\n\
         {tool} set -- /offset -5",
);

pub(super) static MK: Command =
    Command::new("mk", "Create a key, and fail if it exists", "<key> [value]", |call| {
        Box::pin(mk(call))
    })
    .with_flags(&[
        Flag::bool(&["in-order"], "Treat <key> as a directory, and append a numbered key to it"),
        TTL,
    ])
    .with_example("{tool} mk /owner host-a\n{tool} mk --in-order /queue job-1");

pub(super) static UPDATE: Command = Command::new(
    "update",
    "Change the value of a key, and fail if it does not exist",
    "<key> [value]",
    |call| Box::pin(update(call)),
)
.with_flags(&[TTL])
.with_example("{tool} update /config/mode slow");

/// The key and the write to send. The value is the second argument, or else stdin.
fn key_and_write(call: &Call) -> Outcome<(&Arg, Write)> {
    let key = call.key()?;
    let value = call.args.get(1).cloned().or_else(cli::output::read_stdin);
    let value = value.ok_or_else(|| bad_args("value required"))?;
    let ttl = call.values.int("ttl");
    Ok((key, Write { value: Some(value), ttl, ..Write::default() }))
}

async fn set(call: &Call) -> Outcome {
    let mut client = Client::connect(call).await?;
    let (key, write) = key_and_write(call)?;
    let write = Write {
        prev_value: call.values.bytes("swap-with-value").to_vec(),
        prev_index: call.values.int("swap-with-index").cast_unsigned(),
        ..write
    };
    let response = client.set(key, &write).await.map_err(|error| error.fail(SERVER_ERROR))?;
    response.print(&call.output())
}

async fn mk(call: &Call) -> Outcome {
    let mut client = Client::connect(call).await?;
    let (key, write) = key_and_write(call)?;
    let response = if call.values.bool("in-order") {
        client.create_in_order(key, &write).await
    } else {
        client.set(key, &Write { prev_exist: Some(false), ..write }).await
    };
    response.map_err(|error| error.fail(SERVER_ERROR))?.print(&call.output())
}

async fn update(call: &Call) -> Outcome {
    let mut client = Client::connect(call).await?;
    let (key, write) = key_and_write(call)?;
    let write = Write { prev_exist: Some(true), ..write };
    let response = client.set(key, &write).await.map_err(|error| error.fail(SERVER_ERROR))?;
    response.print(&call.output())
}
