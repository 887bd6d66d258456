//! `backup restore`: builds a data directory or a snapshot file from a moment of the backup.
//!
//! *Invariants.*
//! 1. The flags and the destination are checked before anything is downloaded.
//! 2. The result appears complete and durable or not at all, and replaces nothing.
//! 3. Members form one cluster only if they were restored to the same state and revision.

use backup::history::{Cause, Finding};
use backup::{Parent, Restored, Timeline, TimelineId};
use base::Revision;
use cli::cleanup::Cleanup;
use cli::command::{Call, Command};
use cli::failure::{Outcome, bad_args};
use cli::flag::{Flag, Kind, Values};
use cli::output::{print_line, report};
use utl::SnapshotFile;
use utl::backup_source::{NewMember, Source};
use utl::bump::{self, REVISION_MARGIN};

use crate::moment::{AT, INDEX, Moment, REVISION};

const LONG: &str = "\
Restore the latest state, or an earlier moment, with its keys, leases, users and roles. The result
is the data directory of a new cluster's member, or a snapshot file that etcd can restore too.

To restore a cluster of Quorate members, it is simpler to start them with --restore-from. With
this command, restore the first member; the command then prints the flags that give the others
the same state. The restored cluster backs up into a new timeline.

By default, the new revision is 1000000000 above every revision in the backup, and the history
before it is marked as compacted. Otherwise revisions would go back, and clients that remember
them, as Kubernetes does, would keep stale caches and miss changes.

An interrupted restore is safe to repeat.";

const SNAPSHOT_FILE: Flag =
    Flag::text("snapshot-file", "", "Snapshot file to create, instead of a data directory");
const BUMP_REVISION: Flag = Flag::new(
    "bump-revision",
    Kind::Uint,
    "0",
    "Add this number to the restored revision instead; 0 keeps the revision and the history",
);
const MARK_COMPACTED: Flag =
    Flag::bool("mark-compacted", "Accepted for compatibility; a bump always compacts the history");

static FLAGS: [Flag; 13] = {
    let [data_dir, wal_dir, name, cluster, token, urls, config_file] = NewMember::FLAGS;
    [
        AT,
        REVISION,
        INDEX,
        SNAPSHOT_FILE,
        BUMP_REVISION,
        MARK_COMPACTED,
        data_dir,
        wal_dir,
        name,
        cluster,
        token,
        urls,
        config_file,
    ]
};

pub(crate) static RESTORE: Command = Command {
    name: "restore",
    short: "Create a data directory or a snapshot file from any moment",
    long: LONG,
    example: "\
# Restore the latest state as a one-member cluster
{tool} restore --backup-from s3://bucket/prod --data-dir restored.etcd
# Restore member m1 of a three-member cluster to ten minutes ago
{tool} restore --backup-from s3://bucket/prod --at \"10m ago\" --name m1 \\
  --initial-advertise-peer-urls http://host1:2380 \\
  --initial-cluster m1=http://host1:2380,m2=http://host2:2380,m3=http://host3:2380
# Write a snapshot file of one revision
{tool} restore --backup-from s3://bucket/prod --revision 4711 --snapshot-file backup.db",
    flags: &FLAGS,
    run: Some(|call| Box::pin(async { run(call) })),
    ..Command::EMPTY
};

fn run(call: &Call) -> Outcome {
    crate::no_arguments(call)?;
    let values = &call.values;
    let moment = Moment::read(values, AT.name, REVISION.name, Some(INDEX.name))?;
    let bump = read_bump(values)?;
    if values.changed(SNAPSHOT_FILE.name) {
        to_snapshot_file(values, &moment, bump)
    } else {
        to_data_dir(values, &moment, bump)
    }
}

/// Reads `--bump-revision`; `None` if it is omitted.
fn read_bump(values: &Values) -> Outcome<Option<u64>> {
    let bump = bump::given(values)?;
    if bump::add(Revision(0), bump.unwrap_or_default()).is_err() {
        return Err(bad_args(
            "--bump-revision is too large: it leaves no room for later revisions; omit it, or pass \
             a smaller number",
        ));
    }
    Ok(bump)
}

fn to_data_dir(values: &Values, moment: &Moment, bump: Option<u64>) -> Outcome {
    let member = NewMember::begin(values)?;
    let cleanup = Cleanup::of(&member.unfinished())?;
    let source = Source::open(values)?;
    let timeline = source.choose()?;
    let restored = moment.restore(&source, timeline, &member.file())?;
    let plan = Plan::new(&source, timeline.id, &restored, bump)?;
    let (id, index) = (timeline.id, restored.position.index);
    let (root, members) = (member.root().display().to_string(), member.members);
    drop(restored.store);
    drop(cleanup);
    member.finish(
        restored.database,
        plan.bumped(),
        &format!("{id}/{index}/{}", plan.new),
        plan.parent.clone(),
    )?;
    plan.explain();
    print_line(format!("Restored the data directory {root} at revision {}.", plan.new))?;
    if members > 1 {
        print_line(format!(
            "Restore each other member with the same cluster flags, and name the state exactly \
             like this, or the members will reject each other:\n  \
             --timeline {id} --index {index} --bump-revision {}",
            plan.new.0 - plan.restored.0
        ))?;
    }
    Ok(())
}

fn to_snapshot_file(values: &Values, moment: &Moment, bump: Option<u64>) -> Outcome {
    if let Some(Flag { name, .. }) = NewMember::FLAGS.iter().find(|it| values.changed(it.name)) {
        return Err(bad_args(format!(
            "--{name} is for a data directory; pass either that flag or --snapshot-file"
        )));
    }
    let path = values.text(SNAPSHOT_FILE.name);
    let file = SnapshotFile::begin(path)?;
    let source = Source::open(values)?;
    let timeline = source.choose()?;
    let restored = moment.restore(&source, timeline, &file.database())?;
    let plan = Plan::new(&source, timeline.id, &restored, bump)?;
    drop(restored.store);
    file.finish(restored.database, plan.bumped(), Some(&plan.parent))?;
    plan.explain();
    print_line(format!("Restored the snapshot file {path} at revision {}.", plan.new))
}

/// The revision that the result gets, and what the user must know about it.
struct Plan {
    restored: Revision,
    new: Revision,
    /// The highest revision of any timeline at the location.
    highest: Revision,
    /// The names of the active alarms.
    alarms: Vec<&'static str>,
    /// Whether the state has data of the v2 API, on which etcd does not start.
    is_native: bool,
    /// The origin of the restored cluster's timeline.
    parent: Parent,
    /// The timelines with writes that the result lacks.
    left_behind: Vec<Finding>,
}

impl Plan {
    fn new(
        source: &Source,
        timeline: TimelineId,
        restored: &Restored,
        bump: Option<u64>,
    ) -> Outcome<Self> {
        let revisions = source.timelines.iter().map(Timeline::highest_revision);
        let highest = revisions.fold(restored.revision, Revision::max);
        let new = match bump {
            Some(bump) => bump::add(restored.revision, bump)?,
            None => bump::add(highest, REVISION_MARGIN)?,
        };
        let alarms = restored.store.handle().alarms();
        let mut alarms: Vec<_> = alarms.iter().map(|it| it.alarm().as_str_name()).collect();
        alarms.sort_unstable();
        alarms.dedup();
        let is_native = restored.store.handle().is_native();
        let restored = restored.revision;
        let parent = Parent::new(timeline, Some(restored.0), Cause::Restored);
        let left_behind = source.history()?.left_behind(timeline.0, restored.0);
        Ok(Self { restored, new, highest, alarms, is_native, parent, left_behind })
    }

    fn bumped(&self) -> Option<Revision> {
        (self.new > self.restored).then_some(self.new)
    }

    fn explain(&self) {
        let Self { restored, new, highest, alarms, is_native, left_behind, .. } = self;
        for finding in left_behind {
            report(format!("Not included: {finding}. That data stays in the backup."));
        }
        if new > restored {
            report(format!(
                "Raised the revision from {restored} to {new} and marked the history as compacted, \
                 so that clients which remember revisions, as Kubernetes does, list again instead \
                 of keeping stale caches. --bump-revision 0 turns this off."
            ));
        }
        if new < highest {
            report(format!(
                "Warning: clients may have seen revisions up to {highest}, which will be used \
                 again; restart those clients, or restore without --bump-revision"
            ));
        }
        if *is_native {
            report(
                "Note: the cluster has used the v2 API, so etcd does not start on this data until \
                 \"quorate utl native-exit\" has converted the restored directory",
            );
        }
        if !alarms.is_empty() {
            report(format!(
                "Warning: the restored state has active alarms ({}), which block writes; once the \
                 cluster runs, remove their cause and run \"etcdctl alarm disarm\"",
                alarms.join(", ")
            ));
        }
    }
}
