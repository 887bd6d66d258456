//! `snapshot save --prefix`: builds a snapshot of the keys with a prefix from ordinary reads.
//!
//! *Invariants.* The file holds all of the source's keys with the prefix at one revision, with
//! their own revisions and leases. Anything less is an error, and leaves no file.
//!
//! *Contract.* Only requests that kine answers too: ranges that are neither sorted nor
//! serializable.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use base::{LeaseId, Revision, go};
use cli::bar::{Bar, Unit};
use cli::cleanup::Cleanup;
use cli::command::Call;
use cli::failure::{Failure, Outcome};
use cli::output::{print_line, report};
use explore::{Explorer, Subtree};
use futures_util::future::try_join_all;
use proto::Rejected;
use tonic::{Code, Status};
use utl::bump::REVISION_MARGIN;
use utl::{KeySorter, SnapshotBuilder};

use super::part::Part;
use super::{directory_of, interrupted, not_written, open_part, pipe, publish};
use crate::Requester;
use crate::explore::text;

/// The most TTL queries that are open at once.
const LEASE_QUERIES_MAX: usize = 64;
/// The TTL of a lease that has ended: the shortest that a member with default timeouts grants.
const ENDED_TTL_SECONDS: i64 = 2;
/// kine's answer to a TTL query. Its leases have their TTL as their ID.
const KINE_HAS_NO_TTL: &str = "lease time to live is not supported";

/// Saves the keys that `--prefix` selects at `path`, and explains how to restore them.
pub(super) async fn save(call: &mut Call, path: &Path) -> Outcome {
    let prefix = call.values.text(super::PREFIX.name).as_bytes().to_vec();
    let pipe = pipe::open(path)?;
    let cluster = Requester::connect(call, explore::RESPONSE_BYTES_MAX).await?;
    let explorer = Explorer::new(Arc::new(cluster));
    let subtree = explorer.subtree(&prefix, 0, false).await.map_err(unread)?;
    let shown = text::word(&prefix);
    if subtree.is_restricted {
        return Err(unsaved(format!(
            "you may read only a part of {shown}; log in as a user who may read all of it"
        )));
    } else if subtree.keys == 0 {
        return Err(unsaved(format!("no key starts with {shown}; check the prefix")));
    }
    let transfer = Transfer { subtree: &subtree, prefix: &prefix, path };
    let Summary { leases, ended, latest } = match &pipe {
        Some(pipe) => transfer.stream(pipe).await?,
        None => transfer.run(open_part(path)?).await?,
    };

    let (keys, revision) = (text::count(subtree.keys, "key"), subtree.revision);
    let saved = format!("Snapshot saved at {}", path.display());
    match pipe {
        Some(_) => report(saved),
        None => print_line(saved)?,
    }
    let leases = text::count(leases, "lease");
    report(format!("It has {keys} and {leases} as of revision {revision}. Prefix: {shown}"));
    if ended > 0 {
        let ended = text::count(ended, "lease");
        report(format!("Ended during the copy, and will expire after a restore: {ended}."));
    }
    if latest > revision {
        report(format!(
            "Warning: the source has advanced to revision {latest}. Any write to {shown} after \
             revision {revision} is missing; stop its writers before the final save."
        ));
    }
    let file = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let file = if pipe.is_some() { "FILE".into() } else { file.to_string_lossy() };
    let file = diagnosis::text::shell_word(&file);
    report(format!(
        "The file has no users or roles, so a restored cluster has authentication off.\n\
         Restore it into a new cluster, with that cluster's flags. Both commands raise the \
         revision:\n  quorate --restore-from {file}\n  \
         etcdutl snapshot restore {file} --bump-revision {REVISION_MARGIN} --mark-compacted"
    ));
    Ok(())
}

#[derive(Default)]
struct Summary {
    leases: i64,
    /// The number of leases that had ended when their TTL was read.
    ended: i64,
    /// The source's revision after the last read.
    latest: i64,
}

struct Transfer<'a> {
    subtree: &'a Subtree<'a>,
    prefix: &'a [u8],
    path: &'a Path,
}

impl Transfer<'_> {
    /// Builds the snapshot in the temporary directory, because its pages are not written in order.
    async fn stream(&self, mut pipe: &File) -> Outcome<Summary> {
        let scratch = tempfile::tempdir().map_err(|error| {
            unsaved(format!("cannot create a temporary directory: {error}; set TMPDIR"))
        })?;
        let _cleanup = Cleanup::of(scratch.path())?;
        let path = &scratch.path().join("snapshot.db");
        let summary = Transfer { path, ..*self }.run(open_part(path)?).await?;
        let copied = File::open(path).and_then(|mut file| io::copy(&mut file, &mut pipe));
        copied.and_then(|_| pipe::sync(pipe)).map_err(|error| not_written(self.path, &error))?;
        Ok(summary)
    }

    async fn run(&self, mut part: Part) -> Outcome<Summary> {
        let _cleanup = Cleanup::of(&part.path)?;
        // A killed run may have left data in the file.
        part.file.set_len(0).map_err(|error| self.unwritten(error))?;
        let mut builder = self.read_keys().await?;
        let mut summary = self.read_leases(&mut builder).await?;
        summary.latest = self.subtree.latest_revision().await.map_err(unread)?;
        let written = builder.write(&mut part.file).and_then(|()| {
            let _shown = Bar::spinner("Syncing the snapshot");
            part.file.sync_all()
        });
        written.map_err(|error| self.unwritten(error))?;
        publish(&part, self.path).map(|()| summary)
    }

    async fn read_keys(&self) -> Outcome<SnapshotBuilder> {
        let unwritten = |error| self.unwritten(error);
        let Subtree { revision, keys: counted, .. } = *self.subtree;
        let sorter = KeySorter::new(directory_of(self.path), Revision(revision));
        let (mut sorter, mut rows, mut keys) = (sorter.map_err(unwritten)?, self.subtree.rows(), 0);
        let bar = Bar::delayed("Reading the keys", counted.cast_unsigned(), Unit::Pieces);
        // kine lists wrong keys for some ranges, without an error.
        let wrong = |what: String| {
            unsaved(format!("the server {what}; for kine, use a prefix that ends in /, such as /"))
        };
        while let Some(row) = rows.next().await.map_err(unread)? {
            keys += 1;
            if row.key.is_empty() || !row.key.starts_with(self.prefix) {
                return Err(wrong(format!("sent {}, outside the prefix", text::word(&row.key))));
            } else if keys > counted {
                return Err(wrong(format!("counted {counted} keys, but sent more")));
            }
            sorter.add(row).map_err(unwritten)?;
            bar.add(1);
        }
        if keys < counted {
            return Err(wrong(format!("counted {counted} keys, but sent {keys}")));
        }
        sorter.finish().map_err(unwritten)
    }

    async fn read_leases(&self, builder: &mut SnapshotBuilder) -> Outcome<Summary> {
        let unwritten = |error| self.unwritten(error);
        let bar = Bar::delayed("Reading the leases", 0, Unit::Pieces);
        let mut summary = Summary::default();
        loop {
            let ids = std::iter::from_fn(|| builder.next_lease().transpose());
            let ids: io::Result<Vec<LeaseId>> = ids.take(LEASE_QUERIES_MAX).collect();
            let ids = ids.map_err(unwritten)?;
            if ids.is_empty() {
                return Ok(summary);
            }
            let ttls = try_join_all(ids.iter().map(|id| self.ttl(*id))).await?;
            for (id, ttl) in ids.into_iter().zip(ttls) {
                // Without its lease, a key would never expire.
                builder.add_lease(id, ttl.unwrap_or(ENDED_TTL_SECONDS)).map_err(unwritten)?;
                summary.leases += 1;
                summary.ended += i64::from(ttl.is_none());
                bar.add(1);
            }
        }
    }

    /// The TTL with which a lease was granted, or `None` if the lease has ended.
    async fn ttl(&self, LeaseId(id): LeaseId) -> Outcome<Option<i64>> {
        match self.subtree.lease(id).await {
            Ok(lease) => Ok((lease.ttl >= 0).then_some(lease.granted_ttl)),
            Err(status) if status.message() == KINE_HAS_NO_TTL => Ok(Some(id)),
            Err(status) => Err(unread(status)),
        }
    }

    fn unwritten(&self, error: io::Error) -> Failure {
        let (path, cause) = (self.path.display(), go::error_text(&error));
        unsaved(match error.kind() {
            ErrorKind::InvalidData => format!("{error}; check the source with `get -w json`"),
            ErrorKind::StorageFull => {
                format!("cannot write {path}: {cause}; it needs room for twice the snapshot")
            }
            _ => format!("cannot write {path}: {cause}"),
        })
    }
}

fn unsaved(reason: String) -> Failure {
    interrupted(format!("nothing was saved: {reason}"))
}

/// The failure for a request that has failed.
fn unread(status: Status) -> Failure {
    let remedy = match (Rejected::of(status.message()), explore::code_of(&status)) {
        (Some(Rejected::Compacted), _) => {
            "; repeat the command, and let the source keep more history meanwhile"
        }
        (_, Code::PermissionDenied) => "; log in as a user who may read the entire prefix",
        (_, Code::DeadlineExceeded) => "; check the source, or raise --command-timeout",
        _ => "",
    };
    unsaved(format!("{}{remedy}", text::line(status.message().as_bytes())))
}
