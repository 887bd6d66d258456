//! `get` and `ls`: read a key, or the names in a directory.

use cli::failure::Outcome;
use cli::output::print;
use v2_client::keys::Node;

use super::client::Client;
use super::command::{Call, Command, Flag};
use super::error::plain;

const SORT: Flag = Flag::bool(&["sort"], "Sort the keys by name");
const QUORUM: Flag =
    Flag::bool(&["quorum", "q"], "Read through consensus, so that the result is never stale");

pub(super) static GET: Command =
    Command::new("get", "Print the value of a key", "<key>", |call| Box::pin(get(call)))
        .with_flags(&[SORT, QUORUM])
        .with_example("{tool} get /config/mode");

pub(super) static LS: Command =
    Command::new("ls", "List the keys in a directory", "[key]", |call| Box::pin(ls(call)))
        .with_flags(&[
            SORT,
            Flag::bool(&["recursive", "r"], "Also list the keys in subdirectories"),
            Flag::bool(&["p"], "Mark directories with a trailing slash"),
            QUORUM,
        ])
        .with_example("{tool} ls /config --recursive -p");

async fn get(call: &Call) -> Outcome {
    let mut client = Client::connect(call).await?;
    let response = client.get(call.key()?, &call.values).await?;
    if response.node.dir {
        return Err(plain(format!("{}: is a directory", response.node.key)));
    }
    response.print(&call.output())
}

async fn ls(call: &Call) -> Outcome {
    let mut client = Client::connect(call).await?;
    let key = call.args.first().map_or(&b"/"[..], Vec::as_slice);
    let response = client.get(key, &call.values).await?;
    let format = call.output();
    if format != "simple" {
        return response.print(&format);
    }
    let mut out = String::new();
    if !response.node.dir {
        out = format!("{}\n", response.node.key);
    }
    for node in response.node.nodes.iter().flatten() {
        list(node, call.values.bool("p"), &mut out);
    }
    print(out.as_bytes())
}

/// Appends one line for `node` and for each of its descendants.
fn list(node: &Node, marks_dirs: bool, out: &mut String) {
    out.push_str(&node.key);
    out.push_str(if node.dir && marks_dirs { "/\n" } else { "\n" });
    for node in node.nodes.iter().flatten() {
        list(node, marks_dirs, out);
    }
}
