//! `diff`: lists the keys of a subtree that differ between two moments of one timeline.
//!
//! *Invariants.* The output is streamed: only one value of each moment is in memory at a time.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cli::command::{Call, Command};
use cli::failure::{Outcome, bad_args};
use cli::flag::Flag;
use cli::output::{SIMPLE_OR_JSON, print, print_line, wants_json};
use proto::mvccpb::KeyValue;
use serde_json::{Value, json};
use store::View;
use utl::backup_source::{SCRATCH_DIR, Source, format_time};

use crate::moment::Moment;
use crate::past::Past;
use crate::subtree::{Subtree, is_same};
use crate::text::printable;

pub(crate) static DIFF: Command = Command {
    name: "diff",
    short: "Show how the keys with a prefix differ between two moments",
    long: "\
Show the keys that were added, removed or changed between two moments, with their values. A key
has changed if its value or its lease differs. Changes that were reversed in between do not show.

Both moments are restored from one timeline into temporary files, so no cluster is needed. In the
JSON output, keys and values are in base64.",
    example: "\
{tool} diff --prefix /app/ --from \"1h ago\"
{tool} diff --prefix /app/ --from-revision 1200 --to-revision 1300 -w json",
    flags: &[
        Flag::text("prefix", "", "Compare the keys that start with this text; all if omitted"),
        Flag::text("from", "", "Earlier time, such as \"2026-12-18 14:03\" or \"10m ago\""),
        Flag::int("from-revision", "Earlier revision, instead of --from"),
        Flag::text("to", "", "Later time; the end of the backup if omitted"),
        Flag::int("to-revision", "Later revision, instead of --to"),
        SIMPLE_OR_JSON,
        SCRATCH_DIR,
    ],
    run: Some(|call| Box::pin(async { run(call) })),
    ..Command::EMPTY
};

/// A key that differs between the two moments.
enum Difference {
    Added(KeyValue),
    Removed(KeyValue),
    Changed(KeyValue, KeyValue),
}

fn run(call: &Call) -> Outcome {
    let values = &call.values;
    crate::no_arguments(call)?;
    let is_json = wants_json(values)?;
    if !values.changed("from") && !values.changed("from-revision") {
        return Err(bad_args("name the earlier moment with --from or --from-revision"));
    }
    let from = Moment::read(values, "from", "from-revision", None)?;
    let to = Moment::read(values, "to", "to-revision", None)?;
    let source = Source::open(values)?;
    let timeline = source.choose()?;
    let from = Past::restore(values, &source, timeline, &from)?;
    let to = Past::restore(values, &source, timeline, &to)?;
    if is_json {
        let (id, from, to) = (timeline.id, moment_json(&from), moment_json(&to));
        print(format!(r#"{{"timeline":"{id}","from":{from},"to":{to},"changes":["#).as_bytes())?;
    }
    let (mut added, mut removed, mut changed, mut separator) = (0u64, 0u64, 0u64, "");
    compare(&from.view, &to.view, values.text("prefix").as_bytes(), &mut |difference| {
        match difference {
            Difference::Added(_) => added += 1,
            Difference::Removed(_) => removed += 1,
            Difference::Changed(..) => changed += 1,
        }
        let text = match is_json {
            true => format!("{}{}", std::mem::replace(&mut separator, ","), difference.json()),
            false => difference.text(),
        };
        print(text.as_bytes())
    })?;
    let (from, to) = (from.restored.revision, to.restored.revision);
    print_line(match is_json {
        true => format!(r#"],"added":{added},"removed":{removed},"changed":{changed}}}"#),
        false => format!(
            "{added} added, {removed} removed, {changed} changed from revision {from} to {to}"
        ),
    })
}

/// Passes the differences to `visit`, in the order of their keys.
fn compare(
    from: &View,
    to: &View,
    prefix: &[u8],
    visit: &mut dyn FnMut(Difference) -> Outcome,
) -> Outcome {
    let (mut from, mut to) = (Subtree::new(from, prefix), Subtree::new(to, prefix));
    while let Some(new) = to.next_if(|_| true)? {
        while let Some(old) = from.next_if(|key| *key < new.key)? {
            visit(Difference::Removed(old))?;
        }
        match from.next_if(|key| *key == new.key)? {
            None => visit(Difference::Added(new))?,
            Some(old) if is_same(&old, &new) => {}
            Some(old) => visit(Difference::Changed(old, new))?,
        }
    }
    while let Some(old) = from.next_if(|_| true)? {
        visit(Difference::Removed(old))?;
    }
    Ok(())
}

fn moment_json(past: &Past) -> Value {
    json!({"revision": past.restored.revision.0, "time": format_time(past.restored.time_ms)})
}

impl Difference {
    /// The name of the difference, the key, and its versions before and after.
    fn parts(&self) -> (&'static str, &[u8], Option<&KeyValue>, Option<&KeyValue>) {
        match self {
            Self::Added(new) => ("added", &new.key, None, Some(new)),
            Self::Removed(old) => ("removed", &old.key, Some(old), None),
            Self::Changed(old, new) => ("changed", &new.key, Some(old), Some(new)),
        }
    }

    fn text(&self) -> String {
        let (name, key, before, after) = self.parts();
        let line = |sign, version: Option<&KeyValue>| match version {
            None => String::new(),
            Some(KeyValue { value, lease: 0, .. }) => format!("  {sign} {}\n", printable(value)),
            Some(KeyValue { value, lease, .. }) => {
                format!("  {sign} {}\n    with lease {lease:016x}\n", printable(value))
            }
        };
        format!("{name} {}\n{}{}", printable(key), line('-', before), line('+', after))
    }

    fn json(&self) -> Value {
        let (name, key, before, after) = self.parts();
        let version = |it: &KeyValue| {
            let value = STANDARD.encode(&it.value);
            json!({"value": value, "lease": it.lease, "mod_revision": it.mod_revision})
        };
        let (key, before, after) = (STANDARD.encode(key), before.map(version), after.map(version));
        json!({"change": name, "key": key, "before": before, "after": after})
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use prost::Message as _;
    use proto::etcdserverpb::{InternalRaftRequest, PutRequest};
    use proto::raftpb::Entry;
    use storage::bolt::{self, Database};
    use storage::disk::SimDisk;
    use store::{Store, StoreOptions};

    use super::*;

    fn view_of(pairs: impl Iterator<Item = (String, &'static str)>) -> Arc<View> {
        let (disk, now) = (SimDisk::new(0), base::Moment::default());
        let database = Database::open(&disk, Path::new("/db"), bolt::Options::default()).unwrap();
        let mut store = Store::open(database.view(), StoreOptions::default(), now).unwrap();
        for (index, (key, value)) in (1..).zip(pairs) {
            let put = PutRequest { key: key.into(), value: value.into(), ..Default::default() };
            let request = InternalRaftRequest { id: index, put: Some(put), ..Default::default() };
            let data = Some(request.encode_to_vec().into());
            let entry = Entry { index: Some(index), term: Some(1), r#type: None, data };
            store.apply(&entry, now).unwrap();
        }
        store.handle().view()
    }

    #[test]
    fn differences_are_found_across_pages_and_only_within_the_prefix() {
        let key = |number| format!("/a/{number:04}");
        let from = view_of((1..=5000).map(|n| (key(n), "old")).chain([("/a0".into(), "old")]));
        let value = |number| if number == 4096 { "new" } else { "old" };
        let to = view_of((0..5000).filter(|n| *n != 4097).map(|n| (key(n), value(n))));
        let mut text = String::new();
        let mut visit = |difference: Difference| {
            text += &difference.text();
            Ok(())
        };
        compare(&from, &to, b"/a/", &mut visit).unwrap();
        assert_eq!(
            text,
            "added /a/0000\n  + old\nchanged /a/4096\n  - old\n  + new\n\
             removed /a/4097\n  - old\nremoved /a/5000\n  - old\n"
        );
    }
}
