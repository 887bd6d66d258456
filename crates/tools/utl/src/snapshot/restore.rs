//! `snapshot restore`: builds the data directory of a new cluster's member from a snapshot file.
//!
//! ```text
//!  FILE ─► copy and verify ─► replace the members, bump the revision ─► member/snap/db
//!  flags ─► one conf change per member, a snapshot record ─► member/wal, member/snap/*.snap
//! ```
//!
//! *Invariants.*
//! 1. The snapshot file is read once, under a lock that keeps writers out. Only the copy is
//!    validated and changed. A failure leaves no files behind.
//! 2. All members that are restored with the same cluster flags write the same log entries.
//!
//! *Contract.* `Restore` of `etcdutl/snapshot/v3_snapshot.go` of etcd v3.7. Unlike etcdutl, this
//! command rejects a storage version that is too new, instead of leaving that to the member's
//! start.

use std::fs::File;
use std::io::{Read as _, Seek as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use backup::{Parent, record};
use base::{Revision, go};
use cli::command::{Call, Command};
use cli::failure::Outcome;
use cli::flag::{Flag, Kind};
use cli::output::report;
use logging::Level;
use storage::bolt::{self, Batch, Database, View};
use storage::datadir::DataDir;
use storage::disk::Real;
use store::{RevKey, Version, schema};
use worker::restored;

use super::bump;
use super::cluster::Cluster;
use super::directory::{Directory, check_free};
use super::settings::{CONFIG_FILE, MemberSettings};
use super::status::{hash_and_copy, status, storage_version, too_new};
use crate::files::{check_unpacked, damage, io_failure, lock_to_read, open_copy, path};
use crate::{bad_args, fail, spinner};

const LONG: &str = "\
Create the data directory of a new cluster's member from a snapshot.

Run this once for each member, with the same snapshot and the same flags except for --name,
--initial-advertise-peer-urls and the directories. --config-file takes these settings from the
member's own file. Quorate members need no such command: see --restore-from in `quorate --help`.

The revision is raised by 1000000000, and the history is marked as compacted. Otherwise the
cluster would reuse revisions that clients remember, as Kubernetes does: watches would miss
changes, and an outdated update could overwrite a newer value. 1000000000 covers 1000 writes a
second for 11 days; the bump must exceed the writes since the snapshot.
If another restore has followed the snapshot, that bump is too small; see docs/tasks/backup.md.

All members need the same bump, so restore them with the same tool. Under the names etcdutl and
etcdctl, the result equals that of etcd's tool: the revision is raised only if you pass
--bump-revision and --mark-compacted.";

// These flags are shared with `etcdctl snapshot restore` of etcd 3.4.
pub(crate) const DATA_DIR: Flag =
    Flag::text("data-dir", "", "Data directory to create; NAME.etcd if omitted");
pub(crate) const WAL_DIR: Flag =
    Flag::text("wal-dir", "", "WAL directory to create; inside the data directory if omitted");
pub(crate) const INITIAL_CLUSTER: Flag = Flag::text(
    "initial-cluster",
    "default=http://localhost:2380",
    "All members of the new cluster, as NAME=PEER-URL,...",
);
pub(crate) const INITIAL_CLUSTER_TOKEN: Flag = Flag::text(
    "initial-cluster-token",
    "etcd-cluster",
    "Token from which the new IDs are derived; use the same one for all members",
);
pub(crate) const PEER_URLS: Flag = Flag::text(
    "initial-advertise-peer-urls",
    "http://localhost:2380",
    "URLs at which other members will reach this one, separated by commas",
);
pub(crate) const NAME: Flag =
    Flag::text("name", "default", "Which member of --initial-cluster to restore");
pub(crate) const SKIP_HASH_CHECK: Flag = Flag::bool(
    "skip-hash-check",
    "Do not verify the SHA-256 digest; needed for a copy of member/snap/db, which has none",
);

// These flags are shared with `rescue` too.
pub(crate) const BUMP_REVISION: Flag = Flag::new(
    "bump-revision",
    Kind::Uint,
    "0",
    "Add this number to the revision instead of 1000000000; 0 keeps the revision and the history",
);
pub(crate) const MARK_COMPACTED: Flag = Flag::bool(
    "mark-compacted",
    "Compact the history up to the bumped revision, which a bump implies",
);

pub(super) static RESTORE: Command = Command {
    name: "restore",
    usage: "<filename> --data-dir {output dir} [options]",
    short: "Create a member's data directory from a snapshot",
    long: LONG,
    example: "\
# Restore a one-member cluster
{tool} snapshot restore backup.db --data-dir restored.etcd
# Restore member m1 of a three-member cluster
{tool} snapshot restore backup.db --name m1 --initial-advertise-peer-urls http://host1:2380 \\
  --initial-cluster m1=http://host1:2380,m2=http://host2:2380,m3=http://host3:2380",
    flags: &[
        DATA_DIR,
        WAL_DIR,
        INITIAL_CLUSTER,
        INITIAL_CLUSTER_TOKEN,
        PEER_URLS,
        NAME,
        CONFIG_FILE,
        SKIP_HASH_CHECK,
        Flag::new(
            "initial-memory-map-size",
            Kind::Uint,
            "10737418240",
            "Accepted for compatibility; has no effect, because the database is not memory-mapped",
        ),
        BUMP_REVISION,
        MARK_COMPACTED,
    ],
    run: Some(|call| Box::pin(async { run(call) })),
    ..Command::EMPTY
};

/// The newest storage version that this release supports.
pub(crate) const VERSION_MAX: (u64, u64) = base::etcd::LINE;
/// A snapshot file with a digest is this much longer than a multiple of `SECTOR_BYTES`.
pub(super) const DIGEST_BYTES: u64 = 32;
pub(super) const SECTOR_BYTES: u64 = 512;

fn run(call: &Call) -> Outcome {
    let [file] = call.exactly("snapshot restore requires exactly one argument")?;
    let values = &call.values;
    // The other members may be restored by etcd's own tool, and must get the same data.
    let is_link = cli::tool::is_etcd_link();
    let bump = if is_link { values.uint(BUMP_REVISION.name) } else { bump::amount(values)? };
    if is_link && (bump > 0) != values.bool(MARK_COMPACTED.name) {
        return Err(bad_args("--mark-compacted required if --revision-bump > 0"));
    }
    let MemberSettings { name, members, token, urls, dir } = MemberSettings::read(values)?;
    let cluster = Cluster::read(&name, &members, &token, &urls, true).map_err(fail)?;
    check_free("data-dir", &dir)?;
    Restore { call, file: path(file), dir, cluster }.run(bump)?;
    if bump > 0 && !values.changed(BUMP_REVISION.name) {
        report(format!(
            "The revision is raised by {bump}, and the history is marked as compacted; \
             --bump-revision 0 keeps both.\nRestore all members with this same tool. etcdutl and \
             Quorate 1 give the same result only with --bump-revision {bump} --mark-compacted."
        ));
    }
    Ok(())
}

struct Restore<'a> {
    call: &'a Call,
    file: PathBuf,
    dir: DataDir,
    cluster: Cluster,
}

impl Restore<'_> {
    fn run(&self, bump: u64) -> Outcome {
        self.log("restoring snapshot");
        let mut source = self.open_source()?;
        let directory = Directory::begin(self.dir.root(), self.dir.wal())?;
        let database = directory.database();
        self.copy(&mut source, &database)?;
        drop(source);
        let parent = self.change_database(&database, bump)?;
        directory.finish(&self.cluster, parent)?;
        self.log("restored snapshot");
        Ok(())
    }

    #[track_caller]
    fn log(&self, message: &str) {
        logging::tool(Level::Info, message)
            .text("path", &self.file.display())
            .text("wal-dir", &self.dir.wal().display())
            .text("data-dir", &self.dir.root().display())
            .text("snap-dir", &self.dir.snap().display())
            .field("initial-memory-map-size", &self.call.values.uint("initial-memory-map-size"))
            .emit();
    }

    /// Opens the snapshot file, checks that it is long enough to hold a digest, and locks it
    /// against writers.
    fn open_source(&self) -> Outcome<File> {
        let shown = self.file.display();
        check_unpacked(&self.file)?;
        let mut file = File::open(&self.file).map_err(io_failure("open", &self.file))?;
        let kind = file.metadata().map_err(io_failure("stat", &self.file))?;
        if kind.is_dir() {
            return Err(fail(format!("read {shown}: is a directory")));
        }
        if kind.len() < DIGEST_BYTES {
            return Err(fail(format!("seek {shown}: invalid argument")));
        }
        file.rewind().map_err(io_failure("seek", &self.file))?;
        lock_to_read(self.call, &file, &self.file)?;
        Ok(file)
    }

    /// Copies the database out of the snapshot file, and verifies its digest.
    fn copy(&self, source: &mut File, to: &Path) -> Outcome {
        let shown = self.file.display().to_string();
        let failed = |error: std::io::Error| {
            fail(format!("copy {shown} to {}: {}", to.display(), go::error_text(&error)))
        };
        let skip = self.call.values.bool("skip-hash-check");
        let len = source.metadata().map_err(failed)?.len();
        let has_digest = len % SECTOR_BYTES == DIGEST_BYTES;
        if !has_digest && !skip {
            return Err(fail("snapshot missing hash but --skip-hash-check=false"));
        }
        let mut copy =
            File::options().write(true).create_new(true).mode(0o600).open(to).map_err(failed)?;
        platform::owner::inherit(to);
        let len = if has_digest { len - DIGEST_BYTES } else { len };
        let found =
            hash_and_copy(source, len, &mut copy, "Copying the snapshot").map_err(failed)?;
        if has_digest && !skip {
            let mut expected = [0; DIGEST_BYTES as usize];
            source.read_exact(&mut expected).map_err(failed)?;
            if expected != found.as_ref() {
                let list =
                    |bytes: &[u8]| bytes.iter().map(u8::to_string).collect::<Vec<_>>().join(" ");
                let (expected, found) = (list(&expected), list(found.as_ref()));
                return Err(fail(format!("expected sha256 [{expected}], got [{found}]")));
            }
        }
        Ok(())
    }

    /// Replaces the members in the copied database, and bumps its revision, in one commit. Returns
    /// the backup timeline that the snapshot names as its parent.
    fn change_database(&self, path: &Path, bump: u64) -> Outcome<Option<Parent>> {
        // Errors name the snapshot file, not the temporary copy.
        let view = open_copy(path, &self.file)?;
        if self.call.values.bool("skip-hash-check") {
            // The digest was not verified, so validate every row instead.
            status(&view, &self.file)?;
        }
        let version = storage_version(&view, &self.file)?;
        if let Some(found) = Version::parse(&version)
            && found.is_above(VERSION_MAX)
        {
            return Err(too_new(&self.file, "storage", &found));
        }
        logging::tool(Level::Info, "Trimming membership information from the backend...").emit();
        let mut batch = self.cluster.batch(&view, &self.file, bump)?;
        let parent = record::take_parent(&view, &mut batch).map_err(damage)?;
        drop(view);
        let write = || Database::open(&Real, path, bolt::Options::default())?.commit(batch);
        spinner("Writing the database", write).map(|_| parent).map_err(damage)
    }
}

impl Cluster {
    /// The changes that turn the database in `view` into the first state of this cluster. `file` is
    /// the path that errors name.
    pub(crate) fn batch(&self, view: &View, file: &Path, bump: u64) -> Outcome<Batch> {
        let mut batch = restored::replace_members(view, &self.members).map_err(damage)?;
        if bump > 0 {
            let latest = spinner("Finding the newest revision", || latest(view, file))?;
            let bumped = bump::add(latest, bump)?.0;
            logging::tool(Level::Info, "bumping latest revision")
                .field("latest-revision", &latest.0)
                .field("bump-amount", &bump)
                .field("new-latest-revision", &bumped)
                .emit();
            logging::tool(Level::Info, "marking revision compacted")
                .field("revision", &bumped)
                .emit();
            bump::write(&mut batch, Revision(bumped));
        }
        for member in self.members.iter().filter(|_| self.is_logged) {
            logging::tool(Level::Info, "added member")
                .text("cluster-id", &self.id)
                .field("local-member-id", "0")
                .text("added-peer-id", &member.id)
                .field("added-peer-peer-urls", &member.peer_urls)
                .field("added-peer-is-learner", &false)
                .emit();
        }
        Ok(batch)
    }
}

/// The newest revision in a database, or 0 if it has no keys.
fn latest(view: &View, file: &Path) -> Outcome<Revision> {
    let mut rows = view.scan(schema::KEY, &[]);
    let mut latest = Revision(0);
    while let Some((name, _)) = rows.next_row().map_err(damage)? {
        let Some((at, _)) = RevKey::decode(name) else {
            let (file, name) = (file.display(), name.escape_ascii());
            return Err(fail(format!("{file}: bucket key, row {name}: not a revision")));
        };
        latest = latest.max(at.main);
    }
    Ok(latest)
}
