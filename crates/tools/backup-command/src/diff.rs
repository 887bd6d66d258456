//! `diff`: lists the keys of a subtree that differ between two moments of one timeline.
//!
//! *Invariants.* Only one value of each moment is in memory at a time, and a key that has the same
//! mod revision at both moments is not read.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cli::command::{Call, Command};
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::Flag;
use cli::output::{Buffered, SIMPLE_OR_JSON, wants_json};
use ctl::{Printer, SHOW_MANAGED_FIELDS, SHOW_SECRETS};
use explore::Span;
use proto::mvccpb::KeyValue;
use serde_json::{Value, json};
use utl::backup_source::{SCRATCH_DIR, Source, format_time};

use crate::keys::Keys;
use crate::moment::Moment;
use crate::past::Past;

pub(crate) static DIFF: Command = Command {
    name: "diff",
    short: "Show how the keys with a prefix differ between two moments",
    long: "\
Show the keys that were added, removed or changed between two moments, with the lines that
differ. A key has changed if its value or its lease differs. Changes that were reversed in between
do not show. Kubernetes objects are shown as YAML, other binary values by size, and secrets not.

Both moments are restored from one timeline into temporary files, so no cluster is needed. The JSON
output has all keys and values, in base64.",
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
        SHOW_MANAGED_FIELDS,
        SHOW_SECRETS,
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
    let later = Past::restore(values, &source, timeline, &to)?;
    let (printer, mut out) = (Printer::of(values), Buffered::default());
    let earlier;
    // The JSON has the time of each moment, which only a restore finds.
    let from = match (!is_json).then(|| later.recall(timeline, &from)).flatten() {
        Some(keys) => keys,
        None => {
            earlier = Past::restore(values, &source, timeline, &from)?;
            if is_json {
                let (id, from, to) = (timeline.id, moment_json(&earlier), moment_json(&later));
                out.print(format!(r#"{{"timeline":"{id}","from":{from},"to":{to},"changes":["#))?;
            }
            earlier.keys()
        }
    };
    let (mut added, mut removed, mut changed, mut separator) = (0u64, 0u64, 0u64, "");
    compare(from, later.keys(), values.text("prefix").as_bytes(), &mut |difference| {
        match difference {
            Difference::Added(_) => added += 1,
            Difference::Removed(_) => removed += 1,
            Difference::Changed(..) => changed += 1,
        }
        out.print(match is_json {
            true => format!("{}{}", std::mem::replace(&mut separator, ","), difference.json()),
            false => difference.text(printer),
        })
    })?;
    let (from, to) = (from.revision, later.keys().revision);
    out.print(match is_json {
        true => format!("],\"added\":{added},\"removed\":{removed},\"changed\":{changed}}}\n"),
        false => format!(
            "{added} added, {removed} removed, {changed} changed from revision {from} to {to}\n"
        ),
    })?;
    out.finish()
}

/// Passes the differences to `visit`, in the order of their keys.
fn compare(
    from: Keys<'_>,
    to: Keys<'_>,
    prefix: &[u8],
    visit: &mut dyn FnMut(Difference) -> Outcome,
) -> Outcome {
    let mut old = list(from, prefix)?.into_iter().peekable();
    for (key, mod_revision) in list(to, prefix)? {
        while let Some((removed, _)) = old.next_if(|(old, _)| *old < key) {
            visit(Difference::Removed(get(from, &removed)?))?;
        }
        match old.next_if(|(old, _)| *old == key) {
            None => visit(Difference::Added(get(to, &key)?))?,
            Some((_, before)) if before == mod_revision => {}
            Some(_) => {
                let (old, new) = (get(from, &key)?, get(to, &key)?);
                if old.value != new.value || old.lease != new.lease {
                    visit(Difference::Changed(old, new))?;
                }
            }
        }
    }
    old.try_for_each(|(removed, _)| visit(Difference::Removed(get(from, &removed)?)))
}

/// The keys with `prefix`, each with its mod revision.
fn list(keys: Keys<'_>, prefix: &[u8]) -> Outcome<Vec<(Bytes, i64)>> {
    let mut all = Vec::new();
    keys.each(&Span::prefix(prefix), true, &mut |row| {
        all.push((row.key, row.mod_revision));
        Ok(())
    })?;
    Ok(all)
}

fn get(keys: Keys<'_>, key: &Bytes) -> Outcome<KeyValue> {
    keys.get(key)?.ok_or_else(|| fail("the restored database has lost a key that its index lists"))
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

    fn text(&self, printer: Printer) -> String {
        let (name, key, before, after) = self.parts();
        let [old, new] = [before, after].map(|row| row.map(|row| &row.value[..]));
        let mut text = format!("{name} {}\n{}", ctl::word(key), printer.difference(key, old, new));
        for (when, row) in [("before", before), ("afterwards", after)] {
            if let Some(KeyValue { lease, .. }) = row.filter(|row| row.lease != 0) {
                text += &format!("({when} with lease {lease:016x})\n");
            }
        }
        text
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
    use proto::etcdserverpb::{DeleteRangeRequest, InternalRaftRequest, PutRequest};
    use proto::raftpb::Entry;
    use storage::bolt::{self, Database};
    use storage::disk::SimDisk;
    use store::{Store, StoreOptions, View};

    use super::*;

    /// Applies puts, and a deletion for each empty value.
    fn view_of(pairs: &[(&'static str, &'static str)]) -> Arc<View> {
        let (disk, now) = (SimDisk::new(0), base::Moment::default());
        let database = Database::open(&disk, Path::new("/db"), bolt::Options::default()).unwrap();
        let mut store = Store::open(database.view(), StoreOptions::default(), now).unwrap();
        for (index, &(key, value)) in (1..).zip(pairs) {
            let put = PutRequest { key: key.into(), value: value.into(), ..Default::default() };
            let mut request = InternalRaftRequest { id: index, ..Default::default() };
            if value.is_empty() {
                request.delete_range =
                    Some(DeleteRangeRequest { key: put.key, ..Default::default() });
            } else {
                request.put = Some(put);
            }
            let data = Some(request.encode_to_vec().into());
            let entry = Entry { index: Some(index), term: Some(1), r#type: None, data };
            store.apply(&entry, now).unwrap();
        }
        store.handle().view()
    }

    #[test]
    fn differences_are_found_only_within_the_prefix() {
        let old = ["/a/1", "/a/2", "/a/3", "/a/4", "/a/5", "/a0"].map(|key| (key, "old"));
        let new = [("/a/0", "new"), ("/a/2", "new"), ("/a/3", ""), ("/a/4", "old"), ("/a/5", "")];
        let view = view_of(&[&old[..], &new, &[("/a0", "new")]].concat());
        let [from, to] = [7, 13].map(|revision| Keys { view: &view, revision });
        let mut text = String::new();
        let mut visit = |difference: Difference| {
            text += &difference.text(Printer::default());
            Ok(())
        };
        compare(from, to, b"/a/", &mut visit).unwrap();
        assert_eq!(
            text,
            "added /a/0\n+ new\nchanged /a/2\n- old\n+ new\n\
             removed /a/3\n- old\nremoved /a/5\n- old\n"
        );
    }
}
