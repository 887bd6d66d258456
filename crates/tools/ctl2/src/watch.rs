//! `watch`: prints changes of a key as they happen.

use cli::failure::Outcome;
use cli::output::print;
use cli::signals::{SignalKind, signal};

use super::client::Client;
use super::command::{Call, Command, Flag};
use super::node::Response;

pub(super) const AFTER_INDEX: Flag =
    Flag::int(&["after-index"], "Start with the first change after this index");
pub(super) const RECURSIVE: Flag =
    Flag::bool(&["recursive", "r"], "Also watch every key below <key>");

pub(super) static WATCH: Command =
    Command::new("watch", "Wait for the next change of a key, and print it", "<key>", |call| {
        Box::pin(run(call))
    })
    .with_flags(&[
        Flag::bool(&["forever", "f"], "Keep printing changes until interrupted"),
        AFTER_INDEX,
        RECURSIVE,
    ])
    .with_example("{tool} watch /config --recursive --forever");

async fn run(call: &Call) -> Outcome {
    let mut client = Client::connect(call).await?;
    let key = call.key()?;
    let is_recursive = call.values.bool("recursive");
    let after = call.values.int("after-index").cast_unsigned();
    let show = |change: &Response| -> Outcome<bool> {
        if change.node.dir {
            return Ok(true);
        }
        if is_recursive {
            print(format!("[{}] {}\n", change.action, change.node.key).as_bytes())?;
        }
        change.print(&call.output())?;
        Ok(call.values.bool("forever"))
    };
    until_interrupted(client.watch(key, is_recursive, after, &show)).await
}

/// Runs `work` until it finishes or the user presses Ctrl-C, which counts as success.
pub(super) async fn until_interrupted(work: impl Future<Output = Outcome>) -> Outcome {
    let mut interrupts = signal(SignalKind::interrupt()).map_err(cli::failure::fail)?;
    tokio::select! {
        outcome = work => outcome,
        _ = interrupts.recv() => Ok(()),
    }
}
