//! `set`, `mk` and `update`: write the value of a key.

use cli::failure::Outcome;

use super::client::Client;
use super::command::{Call, Command, Flag};
use super::error::bad_args;

/// The `--ttl` flag of all commands that create or update a key.
pub(super) const TTL: Flag = Flag::int(&["ttl"], "Expire after this many seconds; 0 means never");

pub(super) static SET: Command = Command::new(
    "set",
    "Store a value, from an argument or from stdin, under a key",
    "<key> [value]",
    |call| Box::pin(write(call, None)),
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
        Box::pin(write(call, Some(false)))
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
    |call| Box::pin(write(call, Some(true))),
)
.with_flags(&[TTL])
.with_example("{tool} update /config/mode slow");

/// Writes the second argument, or else stdin.
async fn write(call: &Call, prev_exist: Option<bool>) -> Outcome {
    let mut client = Client::connect(call).await?;
    let key = call.key()?;
    let value = match call.args.get(1) {
        Some(value) => Some(value.clone()),
        None => Some(cli::output::read_stdin()?).filter(|value| !value.is_empty()),
    };
    let value = value.ok_or_else(|| bad_args("value required"))?;
    client.set(key, Some(value), prev_exist, &call.values).await?.print(&call.output())
}
