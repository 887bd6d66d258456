//! `get`: reads a key or a range of keys.

use cli::command::{Arg, Args, Call, Command, Group};
use cli::failure::{self, Failure, Outcome, bad_args};
use cli::flag::{Flag, Values};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};

use super::client::{Client, RequestError};
use super::global;
use super::print::{Format, Output};
use super::range::{select, widening};

pub(crate) static GET: Command = Command {
    name: "get",
    usage: "[options] <key> [range_end]",
    short: "Print keys and their values",
    long: "Print a key and its value, or all keys from <key> up to but not including\nrange_end.",
    example: "{tool} get /config/mode\n\
              {tool} get /config/ --prefix --keys-only\n\
              # The value at an earlier revision\n\
              {tool} get /config/mode --rev 42 --print-value-only\n\
              # Count all keys\n\
              {tool} get \"\" --prefix --count-only -w fields",
    group: Group::KeyValue,
    flags: &[
        Flag::text(
            "consistency",
            "l",
            "l (linearizable) is always current; s (serializable) may be stale",
        )
        .one_of(&["l", "s"]),
        Flag::text("order", "", "Sort direction: ASCEND or DESCEND").one_of(&["ASCEND", "DESCEND"]),
        Flag::text("sort-by", "", "Sort by KEY, VALUE, VERSION, CREATE or MODIFY revision")
            .one_of(&["CREATE", "KEY", "MODIFY", "VALUE", "VERSION"]),
        Flag::int("limit", "Print at most this many keys; 0 means all"),
        Flag::bool("prefix", "Read every key that starts with <key>"),
        Flag::bool("from-key", "Read <key> and every key that sorts after it"),
        Flag::int("rev", "Read the keys as they were at this revision; 0 means now"),
        Flag::bool("keys-only", "Omit the values"),
        Flag::bool("count-only", "Print only the number of keys; requires -w fields"),
        Flag::bool("print-value-only", "Omit the keys; requires -w simple"),
        Flag::int("min-create-rev", "Skip keys created before this revision"),
        Flag::int("max-create-rev", "Skip keys created after this revision"),
        Flag::int("min-mod-rev", "Skip keys last changed before this revision"),
        Flag::int("max-mod-rev", "Skip keys last changed after this revision"),
        Flag::bool("stream", "Receive the result in chunks, for very large ranges"),
    ],
    args: Args::AtMost(2),
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let request = request(&call.values, &call.args)?;
    let client = global::connect(call).await?;
    let response = if call.values.bool("stream") {
        stream(&client, &request).await
    } else {
        client.send_repeatable(&rpc::kv::RANGE, &request).await
    }?;
    let mut printer = global::printer(call);
    if call.values.bool("count-only") && printer.format != Format::Fields {
        return Err(bad_args("--count-only is only for `--write-out=fields`"));
    }
    if call.values.bool("print-value-only") {
        if printer.format != Format::Simple {
            return Err(bad_args("print-value-only is only for `--write-out=simple`"));
        }
        printer.value_only = true;
    }
    printer.print(&Output::Get(response))
}

/// Reads with the `RangeStream` RPC and merges the chunks into one response.
async fn stream(
    client: &Client,
    request: &pb::RangeRequest,
) -> Result<pb::RangeResponse, RequestError> {
    let mut stream = client.stream(&rpc::kv::RANGE_STREAM, request).await?;
    let mut response = pb::RangeResponse::default();
    while let Some(piece) = client.next(&mut stream).await? {
        let piece = piece.range_response.unwrap_or_default();
        if let Some(header) = piece.header {
            response.header = Some(header);
        }
        response.kvs.extend(piece.kvs);
        response.more |= piece.more;
        if piece.count != 0 {
            response.count = piece.count;
        }
    }
    Ok(response)
}

/// Whether `--consistency` selects a serializable read. The error for an invalid value quotes
/// `shown`.
pub(crate) fn is_serializable(values: &Values, shown: &str) -> Outcome<bool> {
    match values.text("consistency") {
        "s" => Ok(true),
        "l" => Ok(false),
        _ => {
            let reason = format!("unknown consistency flag \"{shown}\"");
            Err(Failure::new(failure::BAD_FEATURE, reason))
        }
    }
}

/// Builds the request from the flags and arguments of `get`.
pub(crate) fn request(values: &Values, args: &[Arg]) -> Outcome<pb::RangeRequest> {
    let Some(key) = args.first() else {
        return Err(bad_args(
            "get command needs one argument as key and an optional argument as range_end",
        ));
    };
    let widening = widening(values)?;
    let (keys_only, count_only) = (values.bool("keys-only"), values.bool("count-only"));
    if keys_only && count_only {
        return Err(bad_args(
            "`--keys-only` and `--count-only` cannot be set at the same time, choose one",
        ));
    }
    let serializable = is_serializable(values, values.text("consistency"))?;
    let (key, range_end) = select(key, args.get(1), widening)?;
    let (target, order) = sorting(values)?;
    let (min_create_revision, max_create_revision) = revisions(values, "create", "Create")?;
    let (min_mod_revision, max_mod_revision) = revisions(values, "mod", "Mod")?;
    Ok(pb::RangeRequest {
        key,
        range_end,
        limit: values.int("limit"),
        revision: values.int("rev").max(0),
        sort_order: order as i32,
        sort_target: target as i32,
        serializable,
        keys_only,
        count_only,
        min_mod_revision,
        max_mod_revision,
        min_create_revision,
        max_create_revision,
    })
}

fn sorting(values: &Values) -> Outcome<(SortTarget, SortOrder)> {
    let order = values.text("order");
    let sort_by = values.text("sort-by");
    let bad = |what, text| Failure::new(failure::BAD_FEATURE, format!("bad sort {what} {text}"));
    let order = match order.to_uppercase().as_str() {
        "ASCEND" => SortOrder::Ascend,
        "DESCEND" => SortOrder::Descend,
        "" => SortOrder::None,
        _ => return Err(bad("order", order)),
    };
    let target = match sort_by.to_uppercase().as_str() {
        "CREATE" => SortTarget::Create,
        "KEY" | "" => SortTarget::Key,
        "MODIFY" => SortTarget::Mod,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        _ => return Err(bad("target", sort_by)),
    };
    // Keys are returned in ascending order anyway. An explicit order would make the server read all
    // keys to sort them.
    let sorted = target == SortTarget::Key && order == SortOrder::Ascend;
    Ok((target, if sorted { SortOrder::None } else { order }))
}

/// The values of `--min-NAME-rev` and `--max-NAME-rev`. The error message uses `shown` for NAME.
fn revisions(values: &Values, name: &str, shown: &str) -> Outcome<(i64, i64)> {
    let min = values.int(&format!("min-{name}-rev"));
    let max = values.int(&format!("max-{name}-rev"));
    if max > 0 && min > max {
        let reason = format!("getMin{shown}Rev(={min}) > getMax{shown}Rev(={max})");
        return Err(Failure::new(failure::BAD_FEATURE, reason));
    }
    Ok((min.max(0), max.max(0)))
}
