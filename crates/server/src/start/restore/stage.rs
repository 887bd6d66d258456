//! Builds the staged database from the source. Every call blocks.
//!
//! *Invariants.* The source is streamed. A failure removes what was written, and is one line.

use std::fs;
use std::io::Read;

use backup::choice::{self, format_time};
use backup::history::Cause;
use backup::{Archive, Parent, Progress, RestoreError, Scratch, Target, Timeline};
use base::Revision;
use config::{Config, Restore};
use node::join::{Content, Record};
use storage::bolt::{self, Batch, Database, View};
use storage::disk::Real;
use store::{Version, schema};
use worker::restored::{bumped, first_revision};
use worker::staging::{Staging, revision_of};

use super::progress::Monitor;
use super::source::Source;
use super::write_behind::syncing;
use crate::features::backup::keys;
use crate::settings::refusal::Refusal;
use crate::settings::start_error::StartError;

/// The page cache for a snapshot, of which only a few rows are read.
const CACHE_BYTES: usize = 16 << 20;

type Failure = Box<dyn std::error::Error>;

/// Stages the database, and returns its record.
pub(super) fn run(
    config: &Config,
    staging: &Staging,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<Record, StartError> {
    let mut monitor = Monitor::new(staging.dir.root().to_owned(), is_cancelled);
    build(config, staging, &mut monitor).map_err(|error| {
        if !is_cancelled() {
            // If this fails too, the next start removes the file.
            drop(staging.discard());
            // This removes only empty directories.
            let dir = &staging.dir;
            drop(fs::remove_dir(dir.snap()).and_then(|()| fs::remove_dir(dir.member())));
        }
        let cause = monitor.shortage.map_or(error, Failure::from);
        Refusal::Restore(cause.to_string()).into()
    })
}

fn build(config: &Config, staging: &Staging, monitor: &mut Monitor<'_>) -> Result<Record, Failure> {
    let (flags, source) = (&config.restore, Source::open(&config.restore.from)?);
    logging::info("restore: reading the source").field("source", &staging.source).emit();
    staging.begin()?;
    let scratch = Scratch { disk: &Real, path: &staging.file() };
    let State { database, revision, highest, checksum, parent } = match source {
        Source::File(file, size) => from_snapshot(flags, file, size, scratch, monitor)?,
        Source::Object(bucket, name) => {
            from_snapshot(flags, bucket.get(&name)?, 0, scratch, monitor)?
        }
        Source::Backup(archive, timelines) => {
            let identities = keys::identities(&config.backup.identity_file, &[])?;
            from_backup(flags, &Archive { identities, ..archive }, &timelines, scratch, monitor)?
        }
    };
    check(&database.view())?;
    let raised = match flags.bump {
        Some(bump) => bumped(highest, bump),
        None => first_revision(highest, platform::clock::since_epoch()),
    };
    let raised = raised
        .ok_or("the bump leaves no room for later revisions; lower --restore-bump-revision")?;
    let content = Content { revision: revision.0, bump: flags.bump, checksum };
    let record = staging.seal(database, content, raised)?;
    let (member, timeline) =
        (staging.dir.member(), backup::record::Record { parent, ..Default::default() });
    backup::record::write(&Real, &member, &timeline)
        .map_err(|error| format!("cannot write to {}: {error}", member.display()))?;
    logging::info("restore: the data is ready").text("restored", &content).emit();
    Ok(record)
}

/// What a source has yielded.
struct State {
    database: Database,
    revision: Revision,
    /// The highest revision that clients are known to have seen.
    highest: Revision,
    checksum: u64,
    parent: Option<Parent>,
}

fn from_snapshot(
    flags: &Restore,
    reader: impl Read,
    total: u64,
    scratch: Scratch<'_>,
    monitor: &mut Monitor<'_>,
) -> Result<State, Failure> {
    let name = &flags.from;
    if flags.at_ms.is_some() || flags.revision.is_some() || !flags.timeline.is_empty() {
        let remedy = "remove --restore-at, --restore-revision and --restore-timeline";
        return Err(format!("{name} is a snapshot, which has only one state; {remedy}").into());
    }
    monitor.check_space(total)?;
    let mut done = 0;
    let mut advance = |bytes| {
        done += bytes;
        monitor.report(Progress { done, total }).continue_value().ok_or(RestoreError::Cancelled)
    };
    let copied =
        syncing(scratch.path, || backup::copy_snapshot(name, reader, scratch, &mut advance))
            .map_err(|error| format!("cannot sync {}: {error}", scratch.path.display()))?;
    let checksum = copied.map_err(|error| match error.is_damage() {
        true => backup::packed_reason(scratch.disk, scratch.path, name).unwrap_or_else(|| {
            format!(
                "{name} is damaged or is no snapshot, because its checksum does not match; use a \
             complete file from `etcdctl snapshot save` or `quorate utl rescue --snapshot-file`"
            )
        }),
        false => error.to_string(),
    })?;
    let unusable =
        |error: bolt::Error| format!("{name}: {}; use another snapshot", error.finding());
    let options = bolt::Options { cache_bytes: CACHE_BYTES, sync: false, ..Default::default() };
    let mut database = Database::open(scratch.disk, scratch.path, options).map_err(unusable)?;
    let revision = revision_of(&database.view()).map_err(unusable)?;
    let mut batch = Batch::default();
    let parent = backup::record::take_parent(&database.view(), &mut batch).map_err(unusable)?;
    if parent.is_some() {
        database.commit(batch)?;
    }
    Ok(State { database, revision, highest: revision, checksum, parent })
}

fn from_backup(
    flags: &Restore,
    archive: &Archive,
    timelines: &[Timeline],
    scratch: Scratch<'_>,
    monitor: &mut Monitor<'_>,
) -> Result<State, Failure> {
    let timeline = match flags.timeline.trim() {
        "" => choice::only(timelines, "restore-timeline")?,
        prefix => choice::by_prefix(timelines, &prefix.to_ascii_lowercase())?,
    };
    let target = match (flags.at_ms, flags.revision) {
        (Some(at), _) if u128::from(at) > platform::clock::since_epoch().as_millis() => {
            return Err("--restore-at is in the future; check its date and zone".into());
        }
        (Some(at), _) => Target::Time(at),
        (_, Some(revision)) => Target::Revision(Revision(revision.try_into().unwrap_or(i64::MAX))),
        _ => Target::Latest,
    };
    let restored = archive.restore(timeline, target, scratch, &mut |it| monitor.report(it));
    let restored = restored.map_err(explain)?;
    for error in restored.damaged.iter().chain(&timeline.check_end(timeline).err()) {
        logging::warn("restore: the backup is damaged").text("error", error).emit();
    }
    let revision = restored.revision;
    logging::info("restore: replayed the backup")
        .text("timeline", &timeline.id)
        .field("revision", &revision.0)
        .field("last-change", &format_time(restored.time_ms))
        .emit();
    Ok(State {
        checksum: worker::origin::of(&restored.store)?.digest,
        database: restored.database,
        revision,
        highest: timelines.iter().map(Timeline::highest_revision).fold(revision, Revision::max),
        parent: Some(Parent::new(timeline.id, Some(revision.0), Cause::Restored)),
    })
}

/// Words a backup's error for a member. Its remedies name the flags of `quorate backup restore`.
fn explain(error: RestoreError) -> String {
    let text = error.to_string().replace(" --identity", " --backup-identity-file");
    let hint = match error {
        RestoreError::WrongKey(_) => " in --backup-identity-file",
        RestoreError::OnlyLater(_) | RestoreError::Stopped { .. } | RestoreError::Forked { .. } => {
            "; for --index or --exclude, first run `quorate backup restore --snapshot-file`"
        }
        _ => "",
    };
    text.replace("--revision", "--restore-revision") + hint
}

/// Rejects a database of a later etcd, and warns of alarms.
fn check(view: &View) -> Result<(), Failure> {
    let row = view.get(schema::META, schema::STORAGE_VERSION)?.unwrap_or_default();
    if let Some(version) = Version::parse(&String::from_utf8_lossy(&row))
        && version.is_above(base::etcd::LINE)
    {
        return Err(format!("storage version {version} is too new; use a later release").into());
    }
    if view.scan(schema::ALARM, &[]).next_row()?.is_some() {
        logging::warn(
            "restore: the data has active alarms, which block writes; once the cluster runs, \
             remove their cause and run `etcdctl alarm disarm`",
        )
        .emit();
    }
    Ok(())
}
