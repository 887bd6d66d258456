//! `find`: searches keys or values.

use cli::command::{Call, Command, Group};
use cli::failure::{Outcome, bad_args};
use cli::flag::Flag;
use proto::quorate::v1::find_request::Target;
use proto::quorate::v1::{FindMatch, FindRequest};
use serde_json::{Value, json};

use super::printer::is_secret;
use super::{CONSISTENCY, Context, JsonList, QUOTED, REV, argument, encoded, failed, text};

pub(crate) static FIND: Command = Command {
    name: "find",
    usage: "<pattern>",
    short: "Search keys or values for a text or a regular expression",
    long: "Search keys or values for a text or a regular expression.\n\n\
           Each line has a key. If its value matches, an excerpt follows in quotes. All pages\n\
           are read at one revision.\n\
           The exit code is 1 if nothing matches, and 2 or higher after an error.",
    example: "{tool} find nginx\n\
              {tool} find -i password --values --prefix /app/\n\
              {tool} find --regex 'node-[0-9]+$'",
    group: Group::KeyValue,
    flags: &[
        CONSISTENCY,
        Flag::bool("ignore-case", "Treat upper and lower case as equal").short('i'),
        Flag::bool("keys", "With --values, search the keys too"),
        Flag::int("limit", "Most matches to list; 0 means all"),
        Flag::text("prefix", "", "Search only the keys that start with this text"),
        QUOTED,
        Flag::bool("regex", "Treat the pattern as a regular expression").short('E'),
        REV,
        Flag::bool("show-secrets", "Also print excerpts of values in a directory named secrets"),
        Flag::bool("values", "Search the values instead of the keys"),
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// The number of matches in a page.
const PAGE_MATCHES: i64 = 2000;

/// Replaces the excerpt of a secret. In JSON, the excerpt is empty.
const HIDDEN: &str = "(a secret; --show-secrets prints the match)";

fn request(call: &Call) -> Outcome<FindRequest> {
    let [pattern] = &call.args[..] else {
        return Err(bad_args("find takes one pattern; name a part of the tree with --prefix"));
    };
    let target = match (call.values.bool("keys"), call.values.bool("values")) {
        (_, false) => Target::Keys,
        (false, true) => Target::Values,
        (true, true) => Target::KeysAndValues,
    };
    Ok(FindRequest {
        prefix: argument(call, call.values.text("prefix").as_bytes())?,
        pattern: argument(call, pattern)?,
        revision: super::number(call, REV.name)?,
        serializable: super::is_serializable(call)?,
        target: target as i32,
        is_regex: call.values.bool("regex"),
        ignore_case: call.values.bool("ignore-case"),
        ..FindRequest::default()
    })
}

async fn run(call: &mut Call) -> Outcome {
    let (mut request, limit) = (request(call)?, super::limit(call)?);
    let shows_secrets = call.values.bool("show-secrets");
    let context = Context::open(call, "Searching").await?;
    let (mut list, mut found, mut searched) = (JsonList::default(), 0, 0);
    loop {
        request.limit = (limit - found).min(PAGE_MATCHES);
        let page = context.explorer.find(&request).await.map_err(failed)?;
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
        let mut out = String::new();
        if request.start.is_empty() && context.is_json {
            let head = json!({"revision": request.revision, "keys": page.keys});
            out = JsonList::start(&context.marked(head), "matches");
        }
        for hit in &page.matches {
            let is_hidden = !shows_secrets && !hit.excerpt.is_empty() && is_secret(&hit.key);
            out += &match context.is_json {
                true => list.item(&json(hit, is_hidden)),
                false if is_hidden => format!("{}  {HIDDEN}\n", context.show(&hit.key)),
                false => line(&context, hit),
            };
        }
        context.print(&out)?;
        (found, searched) = (found + page.matches.len() as i64, searched + page.searched);
        context.bar.set_total(page.keys.cast_unsigned());
        context.bar.set(searched.cast_unsigned());
        request.start = page.next;
        if request.start.is_empty() || found >= limit {
            break;
        }
    }
    if context.is_json {
        context.print(JsonList::END)?;
    }
    if !request.start.is_empty() {
        context.note("The search has stopped at --limit.");
    }
    context.require_all(&request.prefix).await?;
    if found > 0 { Ok(()) } else { Err(super::nothing(&no_match(&request, searched), &[])) }
}

/// Reports that nothing matches, with the flag that the user may have missed.
fn no_match(request: &FindRequest, searched: i64) -> String {
    let has_operator = request.pattern.iter().any(|byte| b"*^$[|".contains(byte));
    let hint = match request.target() {
        _ if has_operator && !request.is_regex => " The pattern is plain text without --regex.",
        Target::Keys => " Values are searched only with --values.",
        _ => "",
    };
    format!("No match in {}.{hint}", text::count(searched, "key"))
}

fn line(context: &Context, hit: &FindMatch) -> String {
    let key = context.show(&hit.key);
    match &hit.excerpt[..] {
        [] => format!("{key}\n"),
        excerpt if context.is_hex => format!("{key}  {}\n", text::hex(excerpt)),
        excerpt => format!("{key}  {}\n", text::quote(excerpt)),
    }
}

fn json(hit: &FindMatch, is_hidden: bool) -> Value {
    json!({
        "key": encoded(&hit.key),
        "key_text": text::word(&hit.key),
        "bytes": hit.bytes,
        "mod_revision": hit.mod_revision,
        "excerpt": encoded(if is_hidden { &[] } else { &hit.excerpt }),
    })
}
