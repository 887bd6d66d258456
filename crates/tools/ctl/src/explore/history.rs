//! `history`: shows the changes of one key.

use std::collections::VecDeque;

use cli::command::{Call, Command, Group};
use cli::failure::{self, Failure, Outcome, bad_args};
use cli::flag::Flag;
use proto::Rejected;
use proto::mvccpb::Event;
use proto::quorate::v1::{HistoryRequest, ListRequest};
use rpc::events::is_deletion;
use serde_json::{Value, json};

use super::printer::{Printer, SHOW_MANAGED_FIELDS, SHOW_SECRETS};
use super::{CONSISTENCY, Context, JsonList, QUOTED, encoded, failed, text};

pub(crate) static HISTORY: Command = Command {
    name: "history",
    usage: "<key>",
    short: "Show the changes of a key, with the lines that differ",
    long: "Show the changes of a key, newest first, with the lines that differ.\n\n\
           The history includes deletions, and reaches back to the last compaction. Kubernetes\n\
           objects are shown as YAML, and other binary values by size; -w json has the complete\n\
           values.\n\
           The exit code is 1 if the key has no history, and 2 or higher after an error.",
    example: "{tool} history /app/config\n\
              {tool} history /app/config --limit 3",
    group: Group::KeyValue,
    flags: &[
        CONSISTENCY,
        Flag::int("limit", "Most changes to show; 0 means all"),
        QUOTED,
        Flag::int("rev", "Start at this revision; 0 means the current one"),
        SHOW_MANAGED_FIELDS,
        SHOW_SECRETS,
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// The number of changes in a page.
const PAGE_EVENTS: i64 = 200;

async fn run(call: &mut Call) -> Outcome {
    let [key] = call.exactly("history takes one key")?;
    let limit = super::limit(call)?;
    let mut request = HistoryRequest {
        key: super::argument(call, key)?,
        revision: super::number(call, "rev")?,
        // The change after the last one that is shown has the value to compare with.
        limit: limit.saturating_add(1).min(PAGE_EVENTS),
        serializable: super::is_serializable(call)?,
    };
    if request.key.is_empty() {
        return Err(bad_args("the key must not be empty"));
    }
    let context = Context::open(call, "Reading changes").await?;
    let printer = Printer::of(&call.values);
    let mut page = context.explorer.history(&request).await.map_err(failed)?;
    if context.is_json {
        let head = json!({"key": encoded(&request.key), "compact_revision": page.compact_revision});
        context.print(&JsonList::start(&context.marked(head), "changes"))?;
    }
    let mut events = VecDeque::from(std::mem::take(&mut page.events));
    let (mut list, mut shown) = (JsonList::default(), 0);
    while shown < limit {
        while events.len() < 2 && page.next != 0 {
            request.revision = page.next;
            page = context.explorer.history(&request).await.map_err(failed)?;
            events.extend(page.events.drain(..));
        }
        let Some(event) = events.pop_front() else { break };
        context.print(&match context.is_json {
            true => list.item(&json(&event)),
            false => describe(&event, events.front(), printer, context.is_hex),
        })?;
        shown += 1;
        context.bar.add(1);
    }
    let compacted = match page.compact_revision {
        0 => String::new(),
        revision => format!("A compaction has removed the history before revision {revision}."),
    };
    if context.is_json {
        context.print(JsonList::END)?;
    } else if !events.is_empty() {
        context.print("There are more changes than --limit allows.\n")?;
    } else if shown > 0 && !compacted.is_empty() {
        context.print(&format!("{compacted}\n"))?;
    }
    if shown > 0 {
        return Ok(());
    }
    Err(no_history(&context, &request, page.compact_revision, &compacted).await)
}

/// Explains why `request` has found no change. `compacted` describes the last compaction.
async fn no_history(
    context: &Context,
    request: &HistoryRequest,
    compact_revision: i64,
    compacted: &str,
) -> Failure {
    if (1..compact_revision).contains(&request.revision) {
        let reason = format!("{}; pass --rev {compact_revision} or later", Rejected::Compacted);
        return Failure::new(failure::BAD_CONNECTION, reason);
    }
    let key = context.show(&request.key);
    let mut message = format!("The key {key} has no history. {compacted}").trim_end().to_owned();
    let below = ListRequest {
        prefix: [request.key.strip_suffix(b"/").unwrap_or(&request.key), b"/"].concat().into(),
        separator: "/".into(),
        limit: 1,
        serializable: request.serializable,
        ..ListRequest::default()
    };
    if context.explorer.list(&below).await.is_ok_and(|level| level.keys > 0) {
        message += "\nHint: this is a directory, and history takes one key; list the keys with ls.";
    }
    super::nothing(&message, &request.key)
}

/// Describes `event`. `older` is the change before it, if that is still stored.
fn describe(event: &Event, older: Option<&Event>, printer: Printer, is_hex: bool) -> String {
    let row = event.kv.clone().unwrap_or_default();
    if is_deletion(event) {
        return format!("revision {}: deleted\n\n", row.mod_revision);
    }
    let old = older.filter(|older| !is_deletion(older)).and_then(|older| older.kv.as_ref());
    let what = match (row.version, old) {
        (1, _) => "created".to_owned(),
        (version, Some(_)) => format!("version {version}"),
        (version, None) => format!("version {version}, the oldest that is stored"),
    };
    let lease = if row.lease == 0 { String::new() } else { format!(", lease {:016x}", row.lease) };
    let body = match is_hex {
        true => format!("  {}\n", text::hex(&row.value)),
        false => printer.difference(&row.key, old.map(|old| &old.value[..]), Some(&row.value)),
    };
    let size = text::size(row.value.len() as i64);
    format!("revision {}: {what}, {size}{lease}\n{body}\n", row.mod_revision)
}

fn json(event: &Event) -> Value {
    let row = event.kv.clone().unwrap_or_default();
    json!({
        "type": if is_deletion(event) { "DELETE" } else { "PUT" },
        "mod_revision": row.mod_revision,
        "create_revision": row.create_revision,
        "version": row.version,
        "lease": row.lease,
        "value": encoded(&row.value),
    })
}
