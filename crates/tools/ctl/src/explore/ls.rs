//! `ls`: lists one level of the key tree.

use cli::command::{Call, Command, Group};
use cli::failure::Outcome;
use cli::flag::Flag;
use proto::quorate::v1::{ListEntry, ListRequest};
use serde_json::{Value, json};

use super::{CONSISTENCY, Context, EXACT, JsonList, QUOTED, REV, SEPARATOR, encoded, failed, text};

pub(crate) static LS: Command = Command {
    name: "ls",
    usage: "[prefix]",
    short: "List one level of the key tree",
    long: "List one level of the key tree, with the number of keys below each entry.\n\n\
           If there are keys below the prefix and a separator, that level is listed. Without a\n\
           prefix, the level / is listed if all keys start with it. All pages are read at one\n\
           revision.\n\
           The exit code is 1 if no key has the prefix, and 2 or higher after an error.",
    example: "{tool} ls\n\
              {tool} ls /registry/pods\n\
              {tool} ls user: --separator : -w json",
    group: Group::KeyValue,
    flags: &[
        CONSISTENCY,
        EXACT,
        Flag::int("limit", "Most entries to list; 0 means all"),
        QUOTED,
        REV,
        SEPARATOR,
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// The number of entries in a page. It is small enough for the first lines to appear soon.
const PAGE_ENTRIES: i64 = 2000;

async fn run(call: &mut Call) -> Outcome {
    let mut request = ListRequest {
        prefix: super::optional_prefix(call)?,
        separator: super::separator(call)?,
        revision: super::number(call, REV.name)?,
        serializable: super::is_serializable(call)?,
        ..ListRequest::default()
    };
    let mut remaining = super::limit(call)?;
    let context = Context::open(call, "Listing").await?;
    request.prefix = context.directory(call, &request).await?;
    let (mut list, mut listed) = (JsonList::default(), 0);
    loop {
        request.limit = remaining.min(PAGE_ENTRIES);
        let page = context.explorer.list(&request).await.map_err(failed)?;
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
        let mut out = String::new();
        if request.start.is_empty() && context.is_json {
            let (prefix, revision) = (encoded(&request.prefix), request.revision);
            let head = json!({"prefix": prefix, "revision": revision, "keys": page.keys});
            out = JsonList::start(&context.marked(head), "entries");
        } else if request.start.is_empty() && !page.entries.is_empty() {
            out = row(["KEYS", "SIZE", "REVISION", "VERSION", "NAME"]);
        }
        for entry in &page.entries {
            out += &if context.is_json { list.item(&json(entry)) } else { line(&context, entry) };
            listed += entry.keys;
        }
        context.print(&out)?;
        context.bar.set_total(page.keys.cast_unsigned());
        context.bar.set(listed.cast_unsigned());
        remaining -= page.entries.len() as i64;
        request.start = page.next;
        if request.start.is_empty() || remaining <= 0 {
            break;
        }
    }
    if context.is_json {
        context.print(JsonList::END)?;
    }
    if !request.start.is_empty() {
        context.note("There are more entries than --limit allows.");
    }
    context.require_all(&request.prefix).await?;
    if listed == 0 { no_keys(&context, &request.prefix) } else { Ok(()) }
}

/// Reports that no key has `prefix`. An empty store is not a failure.
pub(super) fn no_keys(context: &Context, prefix: &[u8]) -> Outcome {
    if prefix.is_empty() {
        context.note("There are no keys.");
        return Ok(());
    }
    let message = format!("No key starts with {}.", context.show(prefix));
    Err(super::nothing(&message, prefix))
}

fn line(context: &Context, entry: &ListEntry) -> String {
    let name = context.show(&entry.key);
    if entry.is_directory {
        return row([&entry.keys.to_string(), "-", "-", "-", &name]);
    }
    let (revision, version) = (entry.mod_revision.to_string(), entry.version.to_string());
    row(["-", &text::size(entry.bytes), &revision, &version, &name])
}

fn row([keys, size, revision, version, name]: [&str; 5]) -> String {
    format!("{keys:>9} {size:>8} {revision:>11} {version:>8}  {name}\n")
}

fn json(entry: &ListEntry) -> Value {
    json!({
        "key": encoded(&entry.key),
        "key_text": text::word(&entry.key),
        "is_directory": entry.is_directory,
        "keys": entry.keys,
        "bytes": entry.bytes,
        "mod_revision": entry.mod_revision,
        "version": entry.version,
    })
}
