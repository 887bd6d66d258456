//! `import`: writes the keys of an export to a cluster.
//!
//! ```text
//!  file ─► check ─► keys in memory, values in a temporary file ─┬─► preview ─► confirmation
//!  cluster ─► the keys with the prefix, at one revision ────────┘                   │
//!                                                         guarded transactions ◄────┘
//! ```
//!
//! *Invariants.* Nothing is written before the entire file has been checked. The file is read
//! once, so the values that are written are those that were checked. No key is deleted.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;

use base::go;
use bytes::Bytes;
use cli::command::{Call, Command, Group};
use cli::failure::{self, Failure, Outcome, fail};
use cli::flag::Flag;
use serde_json::{Value, json};

use super::format::{Reader, invalid, unreadable};
use crate::explore::{Context, QUOTED, argument, as_error, encoded, failed, kubernetes, text};
use crate::guarded::{self, Applied, Write};

pub(crate) static IMPORT: Command = Command {
    name: "import",
    usage: "<file>",
    short: "Write the keys of an export to the cluster",
    long: "Write the keys of an export to the cluster. The file - is stdin.\n\n\
           The entire file is checked first. Then the changes are listed, and are made after you\n\
           confirm them. Keys that are not in the file stay. A key that is written or deleted\n\
           after the preview is skipped, and the exit code is then 1. It is 3 for an unreadable\n\
           or invalid file, and 2 or higher after another error.\n\
           The changes are made in several transactions, not atomically. It is safe to repeat\n\
           the command.\n\n\
           A key that had a lease is skipped, because it would never expire. A key that has a\n\
           lease in the cluster keeps it.",
    example: "{tool} import app.jsonl --dry-run\n\
              {tool} import app.jsonl --prefix /staging/app/ --yes",
    group: Group::KeyValue,
    flags: &[
        Flag::bool("dry-run", "Only list the changes"),
        Flag::text("prefix", "", "Replace the exported prefix with this one"),
        QUOTED,
        Flag::bool("without-leases", "Also import the keys that had a lease, without that lease"),
        Flag::bool("yes", "Make the changes without asking").short('y'),
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Create,
    Change,
    /// The key has the value already.
    Leave,
    /// The key had a lease.
    Skip,
}

/// A key of the file, under its new prefix.
struct Item {
    key: Bytes,
    /// The position of the value in [`Import::values`].
    offset: u64,
    length: usize,
    action: Action,
    /// The key's mod revision and lease in the cluster, or 0.
    mod_revision: i64,
    lease: i64,
}

struct Import {
    /// The prefix in the cluster.
    prefix: Bytes,
    /// Sorted by key.
    items: Vec<Item>,
    values: File,
    /// The number of keys with the prefix that are only in the cluster.
    others: usize,
    /// The revision of the export, if it has Kubernetes objects.
    kubernetes_revision: Option<i64>,
}

async fn run(call: &mut Call) -> Outcome {
    match import(call).await.map_err(as_error)? {
        Some(applied) if applied.has_failed() => applied.outcome().map_err(as_error),
        Some(applied) => applied.outcome(),
        None => Ok(()),
    }
}

/// Previews and makes the changes, and prints the result. Returns `None` if none were attempted.
async fn import(call: &mut Call) -> Outcome<Option<Applied>> {
    let mut import = load(call)?;
    let context = Context::open(call, "Comparing").await?;
    import.compare(&context).await?;
    // This ends the progress bar, which would draw over the question.
    let (cluster, is_json, is_hex) = (context.cluster.clone(), context.is_json, context.is_hex);
    drop(context);
    let show = if is_hex { text::hex } else { text::word };
    let is_write = |item: &&Item| matches!(item.action, Action::Create | Action::Change);
    let changes: Vec<&Item> = import.items.iter().filter(is_write).collect();
    let is_idle = changes.is_empty() || call.values.bool("dry-run");
    if is_json && is_idle {
        return cli::output::print_line(import.json(0)).map(|()| None);
    } else if is_json && !call.values.bool("yes") {
        return Err(failure::bad_args("with -w json, pass --dry-run or --yes"));
    } else if !is_json {
        import.preview(show).map_err(|failure| match is_idle {
            true => failure,
            false => {
                guarded::not_printed("nothing was changed: cannot print the preview", &failure)
            }
        })?;
    }
    if !guarded::confirm(&call.values, !changes.is_empty()).await? {
        return Ok(None);
    }
    let write = |item: &&Item| {
        let (key, value) = (item.key.clone(), Some(value(&import.values, item)?.into()));
        Ok(Write { key, value, lease: item.lease, mod_revision: item.mod_revision })
    };
    let mut applied = guarded::apply(&cluster, &changes, write).await;
    let printed = match is_json {
        true => cli::output::print_line(import.json(applied.done)),
        false => applied.print(show),
    };
    applied.unprinted = printed.err();
    Ok(Some(applied))
}

/// Reads and checks the entire file.
fn load(call: &Call) -> Outcome<Import> {
    let [path] = call.exactly("import takes one file, or - for stdin")?;
    let name = if path == b"-" { "stdin".to_owned() } else { text::line(path) };
    let input: Box<dyn BufRead> = match &path[..] {
        b"-" => Box::new(io::stdin().lock()),
        path => {
            let file = File::open(OsStr::from_bytes(path));
            Box::new(BufReader::new(file.map_err(|error| unreadable(&name, &error))?))
        }
    };
    let mut reader = Reader::new(&name, input)?;
    if reader.is_possibly_stale {
        cli::output::report(format!(
            "Warning: {name} is possibly stale: it was exported without a quorum."
        ));
    }
    let prefix = match call.values.changed("prefix") {
        true => argument(call, call.values.text("prefix").as_bytes())?,
        false => Bytes::copy_from_slice(&reader.prefix),
    };
    let mut values = BufWriter::new(tempfile::tempfile().map_err(no_scratch)?);
    let (mut items, mut offset) = (Vec::new(), 0);
    let mut has_objects = false;
    while let Some(row) = reader.next()? {
        has_objects = has_objects || kubernetes::is_object(&row.value);
        let key = Bytes::from([&prefix[..], &row.key[reader.prefix.len()..]].concat());
        if key.is_empty() {
            let key = text::word(&row.key);
            return Err(invalid(format!("the key {key} would be empty; choose another --prefix")));
        }
        let is_skipped = row.has_lease && !call.values.bool("without-leases");
        let action = if is_skipped { Action::Skip } else { Action::Create };
        values.write_all(&row.value).map_err(no_scratch)?;
        let length = row.value.len();
        items.push(Item { key, offset, length, action, mod_revision: 0, lease: 0 });
        offset += length as u64;
    }
    items.sort_by(|a, b| a.key.cmp(&b.key));
    if let Some(pair) = items.windows(2).find(|pair| pair[0].key == pair[1].key) {
        let key = text::word(&pair[0].key);
        return Err(invalid(format!("{name} has two lines for the key {key}; remove one")));
    }
    let values = values.into_inner().map_err(|error| no_scratch(error.into_error()))?;
    let kubernetes_revision = has_objects.then_some(reader.revision);
    Ok(Import { prefix, items, values, others: 0, kubernetes_revision })
}

fn value(values: &File, item: &Item) -> Outcome<Vec<u8>> {
    let mut value = vec![0; item.length];
    values.read_exact_at(&mut value, item.offset).map_err(no_scratch)?;
    Ok(value)
}

fn no_scratch(error: io::Error) -> Failure {
    let cause = go::error_text(&error);
    fail(format!("cannot use a temporary file: {cause}; set TMPDIR to another directory"))
}

impl Import {
    /// Decides what to do with each key that the cluster has already.
    async fn compare(&mut self, context: &Context) -> Outcome {
        let subtree = context.explorer.subtree(&self.prefix, 0, false).await.map_err(failed)?;
        if let Some(item) =
            self.items.iter().find(|it| it.action != Action::Skip && !subtree.includes(&it.key))
        {
            let key = context.show(&item.key);
            return Err(fail(format!("nothing was changed: you may not read the key {key}")));
        }
        if let Some(exported) = self.kubernetes_revision.filter(|it| *it > subtree.revision) {
            context.note(&format!(
                "Warning: these Kubernetes objects are from revision {exported}, but the cluster \
                 is at {}. Their resourceVersions will go back, and watches will miss changes \
                 without an error. To move Kubernetes, use `snapshot save --prefix`.",
                subtree.revision
            ));
        }
        context.bar.set_total(subtree.keys.cast_unsigned());
        let mut rows = subtree.rows();
        while let Some(row) = rows.next().await.map_err(failed)? {
            context.bar.add(1);
            let Ok(index) = self.items.binary_search_by(|item| item.key.cmp(&row.key)) else {
                self.others += 1;
                continue;
            };
            let item = &mut self.items[index];
            if item.length == row.value.len() && value(&self.values, item)? == row.value {
                item.action = Action::Leave;
            } else if item.action == Action::Create {
                item.action = Action::Change;
                (item.mod_revision, item.lease) = (row.mod_revision, row.lease);
            }
        }
        Ok(())
    }

    fn with(&self, action: Action) -> impl Iterator<Item = &Item> {
        self.items.iter().filter(move |item| item.action == action)
    }

    fn preview(&self, show: fn(&[u8]) -> String) -> Outcome {
        for item in &self.items {
            let key = show(&item.key);
            cli::output::print_line(match item.action {
                Action::Create => format!("create {key}"),
                Action::Change => format!("change {key}"),
                Action::Skip => format!("skip {key}: it had a lease; see --without-leases"),
                Action::Leave => continue,
            })?;
        }
        let [create, change, leave, skip] =
            [Action::Create, Action::Change, Action::Leave, Action::Skip]
                .map(|action| self.with(action).count());
        cli::output::print_line(format!(
            "Under {}: {create} to create, {change} to change, {leave} equal, {skip} skipped, {} \
             only in the cluster and left there.",
            show(&self.prefix),
            self.others
        ))
    }

    /// The preview, with the number of changes that were made.
    fn json(&self, written: usize) -> Value {
        let keys = |action| self.with(action).map(|item| encoded(&item.key)).collect::<Value>();
        json!({
            "prefix": encoded(&self.prefix),
            "create": keys(Action::Create),
            "change": keys(Action::Change),
            "skip": keys(Action::Skip),
            "equal": self.with(Action::Leave).count(),
            "only_in_cluster": self.others,
            "written": written,
        })
    }
}
