//! `export`: writes the keys with a prefix to a file.
//!
//! *Invariants.* All keys are read at one revision, and written in the order of their bytes, so
//! that equal keys give equal checksums. A file appears under its name only when it is
//! complete and durable, and only its owner may read it.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use base::go;
use cli::cleanup::Cleanup;
use cli::command::{Call, Command, Group};
use cli::failure::{self, Failure, Outcome, bad_args};
use explore::Subtree;

use super::format::{self, Summary};
use crate::explore::{
    CONSISTENCY, Context, QUOTED, REV, argument, as_error, failed, nothing, number, text,
};
use crate::plan::Selection;
use crate::plan::selection::{MATCH, ONLY_KEY, ONLY_PREFIX};

pub(crate) static EXPORT: Command = Command {
    name: "export",
    usage: "<prefix> [file]",
    short: "Write the keys with a prefix to a file",
    long: "Write the keys with a prefix to a file, or to stdout, for the import command.\n\n\
           The file has the exact keys and values of one revision, as lines of JSON. It marks the\n\
           keys that have a lease, but has neither the leases nor the history. The prefix \"\"\n\
           selects all keys. --only-prefix, --only-key and --match narrow the prefix; the file\n\
           records them, so that import --prune deletes no other key.\n\
           The exit code is 1 if no key is selected, and 2 or higher after an error.",
    example: "{tool} export /app/ app.jsonl\n\
              {tool} export /app/ before.jsonl --rev 1200\n\
              {tool} export /app/ rescued.jsonl --consistency s",
    group: Group::KeyValue,
    flags: &[CONSISTENCY, MATCH, ONLY_KEY, ONLY_PREFIX, QUOTED, REV],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// The size of the pieces in which the export is written.
const PIECE_BYTES: usize = 64 << 10;

async fn run(call: &mut Call) -> Outcome {
    let (prefix, file) = match &call.args[..] {
        [prefix] => (prefix, None),
        [prefix, file] => (prefix, Some(file.clone()).filter(|file| file != b"-")),
        _ => return Err(bad_args("export takes a prefix, which may be \"\", and a file")),
    };
    let (prefix, revision) = (argument(call, prefix)?, number(call, REV.name)?);
    let selection = Selection::of(call, prefix.clone())?;
    // The terminal of `kubectl exec -t` merges stderr into the export. So no progress is drawn
    // there, and the notes are comments.
    let is_merged = file.is_none() && io::stdout().is_terminal();
    if is_merged {
        cli::bar::disable();
    }
    let context = Context::open(call, "Exporting").await?;
    let mark = if is_merged { "# " } else { "" };
    let subtree = context.explorer.spans(selection.spans(), revision, context.is_serializable);
    let subtree = subtree.await.map_err(failed)?;
    if subtree.is_restricted {
        return Err(context.restricted("nothing was exported", &prefix));
    }
    let subtree = subtree.sorted().await.map_err(failed)?;
    let export = Export { context: &context, subtree: &subtree, selection: &selection };
    let (keys, leased) = match &file {
        Some(file) => export.save(Path::new(OsStr::from_bytes(file))).await?,
        None => export.write(&mut |text| context.print(text)).await?,
    };
    let keys = text::count(keys, "key");
    context.note(&format!("{mark}Exported {keys} as of revision {}.", subtree.revision));
    if leased > 0 {
        context.note(&format!("{mark}Keys with a lease, which import skips by default: {leased}."));
    }
    Ok(())
}

struct Export<'a> {
    context: &'a Context,
    subtree: &'a Subtree<'a>,
    selection: &'a Selection,
}

impl Export<'_> {
    /// Passes the export to `output` in pieces, and returns the number of keys and of those with a
    /// lease. Without a selected key, it fails before any output.
    async fn write(&self, output: &mut dyn FnMut(&str) -> Outcome) -> Outcome<(i64, u64)> {
        self.context.bar.set_total(self.subtree.keys.cast_unsigned());
        let (mut rows, mut summary, mut leased) = (self.subtree.rows(), Summary::default(), 0);
        let mut piece =
            format::header(self.selection, self.subtree.revision, self.context.is_serializable);
        while let Some(row) = rows.next().await.map_err(failed)? {
            self.context.bar.add(1);
            if !self.selection.contains(&row.key)? {
                continue;
            }
            summary.row(&mut piece, &row.key, &row.value, row.lease);
            leased += u64::from(row.lease != 0);
            if piece.len() >= PIECE_BYTES {
                output(&piece)?;
                piece.clear();
            }
        }
        if summary.keys == 0 {
            let Selection { prefix, selectors, .. } = self.selection;
            let key = if selectors.is_empty() { "key" } else { "selected key" };
            let shown = self.context.show(prefix);
            let message = format!("Nothing was exported: no {key} starts with {shown}.");
            return Err(nothing(&message, prefix));
        }
        output(&(piece + &summary.trailer()))?;
        Ok((summary.keys, leased))
    }

    /// Like [`Export::write`], to the file at `path`.
    async fn save(&self, path: &Path) -> Outcome<(i64, u64)> {
        let unwritable = |error: io::Error| {
            let name = text::line(path.as_os_str().as_bytes());
            let reason = format!("cannot write {name}: {}", go::error_text(&error));
            Failure::new(failure::BAD_CONNECTION, reason)
        };
        let fill = async |mut file: &File| {
            self.write(&mut |text| file.write_all(text.as_bytes()).map_err(unwritable)).await
        };
        // A pipe or a device must be written, not replaced.
        if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
            return fill(&File::options().write(true).open(path).map_err(unwritable)?).await;
        }
        let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path));
        let path = path.map_err(unwritable)?;
        let directory = File::open(path.parent().unwrap_or(&path)).map_err(unwritable)?;
        let part = tempfile::NamedTempFile::with_prefix_in(".export-", path.with_file_name(""));
        let part = part.map_err(|error| unwritable(error.kind().into()))?;
        let _cleanup = Cleanup::of(part.path()).map_err(as_error)?;
        let counts = fill(part.as_file()).await?;
        part.as_file().sync_all().map_err(unwritable)?;
        part.persist(&path).map_err(|failed| unwritable(failed.error))?;
        directory.sync_all().map_err(unwritable)?;
        cli::output::warn_unless_private(&path);
        Ok(counts)
    }
}
