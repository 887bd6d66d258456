//! `du`: shows what fills the database.

use std::cmp::Reverse;

use cli::command::{Call, Command, Group};
use cli::failure::{Outcome, bad_args};
use cli::flag::Flag;
use proto::quorate::v1::usage_request::Order;
use proto::quorate::v1::{ListRequest, UsageEntry, UsageRequest, UsageResponse};
use serde_json::{Value, json};

use super::{CONSISTENCY, Context, EXACT, QUOTED, SEPARATOR, encoded, failed, ls, text};

pub(crate) static DU: Command = Command {
    name: "du",
    usage: "[prefix]",
    short: "Show the space that each entry of one level takes, and the largest keys",
    long: "Show the space that each entry of one level takes, and the largest keys.\n\n\
           LIVE is the size of the current keys and values. HISTORY is the size of the old\n\
           versions and deletions, which a compaction frees; etcd does not reveal it. The prefix\n\
           is completed as for ls.\n\
           The exit code is 1 if no key has the prefix, and 2 or higher after an error.",
    example: "{tool} du\n\
              {tool} du /registry --limit 10 --largest 20",
    group: Group::KeyValue,
    flags: &[
        CONSISTENCY,
        EXACT,
        Flag::int("largest", "Number of the largest keys to show, at most 1000").or("5"),
        Flag::int("limit", "Number of the largest entries to show; 0 means all").or("30"),
        QUOTED,
        SEPARATOR,
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// The limits of the Usage call.
const PAGE_ENTRIES_MAX: i64 = 10_000;
const LARGEST_MAX: i64 = 1000;

async fn run(call: &mut Call) -> Outcome {
    let level = ListRequest {
        prefix: super::optional_prefix(call)?,
        separator: super::separator(call)?,
        serializable: super::is_serializable(call)?,
        ..ListRequest::default()
    };
    let (limit, largest) = (super::limit(call)?, super::number(call, "largest")?);
    if largest > LARGEST_MAX {
        return Err(bad_args(format!("--largest must be at most {LARGEST_MAX}")));
    }
    let context = Context::open(call, "Measuring").await?;
    let prefix = context.directory(call, &level).await?;
    // The measurement has a long timeout, so a short request first shows that the cluster answers.
    let probe = ListRequest { prefix: prefix.clone(), limit: 1, ..level.clone() };
    context.explorer.list(&probe).await.map_err(failed)?;
    let request = UsageRequest {
        prefix: prefix.clone(),
        separator: level.separator,
        serializable: level.serializable,
        largest,
        ..UsageRequest::default()
    };
    let usage = measure(&context, request, limit).await?;
    if context.is_json {
        context.print(&format!("{}\n", context.marked(json(&prefix, &usage))))?;
    } else if usage.total_entries > 0 {
        context.print(&table(&context, &usage))?;
    }
    context.require_all(&prefix).await?;
    if usage.total_entries == 0 { ls::no_keys(&context, &prefix) } else { Ok(()) }
}

/// Returns the `limit` largest entries. If one page cannot hold them, all are read in key order.
async fn measure(
    context: &Context,
    mut request: UsageRequest,
    limit: i64,
) -> Outcome<UsageResponse> {
    request.limit = limit.min(PAGE_ENTRIES_MAX);
    request.order = if limit > PAGE_ENTRIES_MAX { Order::Key } else { Order::Size } as i32;
    let mut all = context.explorer.usage(&request).await.map_err(failed)?;
    while !all.next.is_empty() {
        request.start = all.next;
        let page = context.explorer.usage(&request).await.map_err(failed)?;
        add(all.total.get_or_insert_default(), &page.total.unwrap_or_default(), 1);
        all.total_entries += page.total_entries;
        all.is_history_unknown |= page.is_history_unknown;
        all.entries.extend(page.entries);
        all.largest.extend(page.largest);
        retain_largest(&mut all.largest, request.largest);
        all.next = page.next;
    }
    retain_largest(&mut all.entries, limit);
    Ok(all)
}

fn size(entry: &UsageEntry) -> i64 {
    entry.live_bytes + entry.history_bytes
}

fn retain_largest(entries: &mut Vec<UsageEntry>, count: i64) {
    entries.sort_by_key(|entry| Reverse(size(entry)));
    entries.truncate(usize::try_from(count).unwrap_or(usize::MAX));
}

/// Adds `entry` to `sum`, multiplied by `sign`.
fn add(sum: &mut UsageEntry, entry: &UsageEntry, sign: i64) {
    sum.keys += sign * entry.keys;
    sum.live_bytes += sign * entry.live_bytes;
    sum.history_revisions += sign * entry.history_revisions;
    sum.history_bytes += sign * entry.history_bytes;
}

fn table(context: &Context, usage: &UsageResponse) -> String {
    let total = usage.total.clone().unwrap_or_default();
    let row = |[share, live, history, keys, name]: [&str; 5]| {
        format!("{share:>6} {live:>8} {history:>8} {keys:>9}  {name}\n")
    };
    let line = |entry: &UsageEntry, name: &str| {
        let share = format!("{:.1}%", 100.0 * size(entry) as f64 / size(&total).max(1) as f64);
        let history = text::size(entry.history_bytes);
        let history = if usage.is_history_unknown { "?" } else { &history };
        row([&share, &text::size(entry.live_bytes), history, &entry.keys.to_string(), name])
    };
    let mut out = row(["SHARE", "LIVE", "HISTORY", "KEYS", "NAME"]);
    let mut rest = total.clone();
    for entry in &usage.entries {
        out += &line(entry, &context.show(&entry.key));
        add(&mut rest, entry, -1);
    }
    let hidden = usage.total_entries - usage.entries.len() as i64;
    if hidden > 0 {
        out += &line(&rest, &format!("({hidden} more; see --limit)"));
    }
    out += &line(&total, "(in total)");
    if !usage.largest.is_empty() {
        out += "\nLargest keys:\n";
        out.extend(usage.largest.iter().map(|key| line(key, &context.show(&key.key))));
    }
    if usage.is_history_unknown {
        out += "\netcd does not reveal the size of the history.\n";
    }
    out
}

fn json(prefix: &[u8], usage: &UsageResponse) -> Value {
    let known = |number: i64| (!usage.is_history_unknown).then_some(number);
    let entry = |entry: &UsageEntry| {
        json!({
            "key": encoded(&entry.key),
            "key_text": text::word(&entry.key),
            "is_directory": entry.is_directory,
            "keys": entry.keys,
            "live_bytes": entry.live_bytes,
            "history_revisions": known(entry.history_revisions),
            "history_bytes": known(entry.history_bytes),
        })
    };
    json!({
        "prefix": encoded(prefix),
        "revision": usage.header.unwrap_or_default().revision,
        "total": entry(&usage.total.clone().unwrap_or_default()),
        "total_entries": usage.total_entries,
        "entries": usage.entries.iter().map(entry).collect::<Value>(),
        "largest": usage.largest.iter().map(entry).collect::<Value>(),
    })
}
