//! `import`: makes the keys of a cluster equal to an export or a directory.
//!
//! *Invariants.* Only `--prune` deletes, and never for an empty prefix, source or subdirectory.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use bytes::Bytes;
use cli::command::{Call, Command, Group};
use cli::failure::{Outcome, bad_args};
use cli::flag::Flag;
use cli::output::report;
use explore::Spool;
use proto::mvccpb::KeyValue;

use super::directory;
use super::format::{Reader, invalid, unreadable};
use crate::explore::{argument, as_error, failed, kubernetes, text};
use crate::plan::{self, Origin, Plan, Selection, Source, Target};

pub(crate) static IMPORT: Command = Command {
    name: "import",
    usage: "<file or directory>",
    short: "Write the keys of an export or a directory to the cluster",
    long: "Write the keys of an export or a directory to the cluster. The file - is stdin. Each\n\
           file of a directory is the value of the key that --prefix and its path form.\n\n\
           The entire source is checked first. Then the changes are listed, and are made after\n\
           you confirm them. Keys that are not in the source stay, unless you pass --prune.\n\
           --only-prefix, --only-key and --match name keys as they are in the cluster.\n\n\
           Keys that have a lease on either side are skipped. So is a key that is written or\n\
           deleted after the preview, and the exit code is then 1. It is 3 for an unreadable or\n\
           invalid source, and 2 or higher after another error. It is safe to repeat the command.",
    example: "{tool} import app.jsonl --prefix /staging/app/\n\
              {tool} import config --prefix /app/ --prune --dry-run --diff\n\
              {tool} import config --prefix /app/ --prune --atomic --yes",
    group: Group::KeyValue,
    flags: &[
        Flag::text("prefix", "", "Write below this prefix, instead of the exported one"),
        Flag::bool("prune", "Delete the selected keys that the source lacks"),
    ],
    inherited: &plan::FLAGS,
    run: Some(|call| Box::pin(async { run(call).await.map_err(as_error)? })),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome<Outcome> {
    let (source, kubernetes_revision, empty) = load(call)?;
    let target = Target::connect(call).await?;
    let plan = Plan::make(&target, &source, &call.values, 0, &mut |_| Ok(())).await?;
    let prefix = &source.selection.prefix[..];
    // The only empty directory that git checks out is a submodule that was not fetched.
    if let Some(name) = empty.iter().find(|it| plan.deletes_below(&[prefix, it, b"/"].concat())) {
        return Err(invalid(format!(
            "the subdirectory {} is empty, so --prune would delete the keys below it; fetch it if \
             it is a submodule, and otherwise remove it",
            text::line(name)
        )));
    }
    if kubernetes_revision > plan.revision {
        report(format!(
            "Warning: these Kubernetes objects are from revision {kubernetes_revision}, but the \
             cluster is at {}. Their resourceVersions will go back, and watches will miss changes \
             without an error. To move Kubernetes, use `snapshot save --prefix`.",
            plan.revision
        ));
    }
    plan.carry_out(&call.values).await
}

/// Reads and checks the entire source. Also returns the revision of an export that has Kubernetes
/// objects, or else 0, and the empty subdirectories.
fn load(call: &Call) -> Outcome<(Source, i64, Vec<Vec<u8>>)> {
    let [typed] = call.exactly("import takes one file or directory, or - for stdin")?;
    let path = Path::new(OsStr::from_bytes(typed));
    let name = if typed == b"-" { "stdin".to_owned() } else { text::line(typed) };
    let input: Option<Box<dyn BufRead>> = match &typed[..] {
        b"-" => Some(Box::new(io::stdin().lock())),
        _ if path.is_dir() => None,
        _ => Some(Box::new(BufReader::new(File::open(path).map_err(|it| unreadable(&name, &it))?))),
    };
    let mut reader = input.map(|input| Reader::new(&name, input)).transpose()?;
    let deletes = call.values.bool("prune");
    let exported = reader.as_ref().map(|reader| &reader.selection.prefix);
    let selection = Selection::of(call, destination(call, exported, deletes)?)?;
    let mut spool = Spool::new(&std::env::temp_dir()).map_err(failed)?;
    let (mut is_empty, mut has_objects, mut empty) = (true, false, Vec::new());
    let mut add = |rest: &[u8], value: Vec<u8>, has_lease: bool| {
        let key = Bytes::from([&selection.prefix[..], rest].concat());
        is_empty = false;
        if key.is_empty() {
            return Err(invalid(format!(
                "a key of {name} would be empty; choose another --prefix"
            )));
        } else if !selection.contains(&key)? {
            return Ok(());
        }
        has_objects = has_objects || kubernetes::is_object(&value);
        let (value, lease) = (value.into(), has_lease.into());
        spool.push(&KeyValue { key, value, lease, ..KeyValue::default() }).map_err(failed)
    };
    if let Some(reader) = &mut reader {
        if reader.is_possibly_stale {
            report(format!("Warning: {name} is possibly stale: it was exported without a quorum."));
        }
        while let Some(row) = reader.next()? {
            add(&row.key[reader.selection.prefix.len()..], row.value, row.has_lease)?;
        }
    } else {
        empty = directory::read(path, &mut |rest, value| add(rest, value, false))?;
    }
    if deletes && is_empty {
        return Err(invalid(format!(
            "{name} has no keys, so --prune would delete all of them; if you mean that, use del"
        )));
    }
    let rows = spool.sort().map_err(failed)?;
    if let Some(key) = rows.duplicate() {
        let key = text::word(key);
        return Err(invalid(format!("{name} has two lines for the key {key}; remove one")));
    }
    let revision = reader.as_ref().filter(|_| has_objects).map_or(0, |reader| reader.revision);
    let origin = Origin::Import(reader.map(|reader| reader.selection));
    Ok((Source { origin, selection, rows, deletes }, revision, empty))
}

/// The prefix in the cluster. `exported` is the prefix of an export, and `None` for a directory.
fn destination(call: &Call, exported: Option<&Bytes>, deletes: bool) -> Outcome<Bytes> {
    let prefix = match exported {
        _ if call.values.changed("prefix") => {
            argument(call, call.values.text("prefix").as_bytes())?
        }
        Some(exported) => exported.clone(),
        None => return Err(bad_args("a directory needs --prefix, such as --prefix /app/")),
    };
    // Without the slash, `/app` would put `mode` at `/appmode`, and prune `/apples`.
    let is_directory = |exported: &Bytes| exported.last().is_none_or(|last| *last == b'/');
    let needs_slash = exported.is_none_or(|exported| deletes && is_directory(exported));
    if deletes && prefix.is_empty() {
        Err(bad_args("--prune needs a prefix that is not empty"))
    } else if needs_slash && !prefix.ends_with(b"/") {
        Err(bad_args(format!("--prefix {} must end in /", text::word(&prefix))))
    } else {
        Ok(prefix)
    }
}
