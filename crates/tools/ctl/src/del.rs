//! `del`: deletes a key or a range of keys.

use std::time::Duration;

use base::go;
use cli::command::{Arg, Call, Command, Group};
use cli::failure::{Outcome, bad_args};
use cli::flag::{Flag, Values};
use cli::output::report;
use proto::etcdserverpb as pb;

use super::global;
use super::print::Output;
use super::range::{reject_empty_prefix, select, widening};

/// How long the user has to interrupt the deletion of a range without `--range`.
const WARNING_TIME: Duration = Duration::from_secs(2);

pub(crate) static DEL: Command = Command {
    name: "del",
    usage: "[options] <key> [range_end]",
    short: "Delete keys, and print how many were deleted",
    long: "Delete a key, or all keys from <key> up to but not including range_end, and print\n\
           how many were deleted.",
    example: "{tool} del /config/mode\n\
              {tool} del /cache/ --prefix\n\
              {tool} del --range /log/2024 /log/2025",
    group: Group::KeyValue,
    flags: &[
        Flag::bool("prefix", "Delete every key that starts with <key>"),
        Flag::bool("prev-kv", "Also print the deleted keys and values"),
        Flag::bool("from-key", "Delete <key> and every key that sorts after it"),
        Flag::bool("range", "Delete up to range_end without the two-second warning"),
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let request = request(&call.values, &call.args).await?;
    let client = global::connect(call).await?;
    let response = client.send(&rpc::kv::DELETE_RANGE, &request).await?;
    global::printer(call).print(&Output::Del(response))
}

/// Builds the request from the flags and arguments of `del`. For a range given as two keys without
/// `--range`, prints a warning and waits so that the user can interrupt.
pub(crate) async fn request(values: &Values, args: &[Arg]) -> Outcome<pb::DeleteRangeRequest> {
    let ([key] | [key, _]) = args else { return Err(bad_args(USAGE)) };
    let flags = widening(values)?;
    reject_empty_prefix(values, key, "delete")?;
    let (key, range_end) = select(key, args.get(1), flags)?;
    if args.len() > 1 && !values.bool("range") {
        report(format!(
            "Warning: Keys between {} and {} will be deleted. Please interrupt the command within \
             next {} seconds to cancel. You can provide `--range` flag to avoid the delay.",
            go::quote(&key),
            go::quote(&range_end),
            WARNING_TIME.as_secs()
        ));
        tokio::time::sleep(WARNING_TIME).await;
    }
    Ok(pb::DeleteRangeRequest { key, range_end, prev_kv: values.bool("prev-kv") })
}

const USAGE: &str = "del command needs one argument as key and an optional argument as range_end";
