//! `undo`: puts keys of a running cluster back to a past moment, with the plan of [`ctl::plan`].
//!
//! *Invariants.* Without `--allow-other-cluster`, nothing is changed unless the moment is the
//! cluster's own past, as far as its ID, its revision and its keys show.

mod ancestry;
mod end;
mod witness;

use backup::{Target, Timeline};
use cli::command::{Call, Command};
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::{Flag, Values};
use cli::output::report;
use ctl::plan::{self, KEEP_NEW, Origin, PREFIX, Plan, Selection};
use explore::Spool;
use utl::backup_source::{SCRATCH_DIR, ScratchDir, Source};

use crate::keys::Keys;
use crate::moment::{AT, Moment, REVISION};
use crate::past::Past;
use ancestry::Doubt;
use witness::Witness;

const LONG: &str = "\
Put keys of a running Quorate or etcd cluster back to a past moment: re-create deleted keys, revert
changed ones, and delete new ones. The changes are listed, and are made after you confirm them.
They are ordinary writes, which watchers see.

Keys that have a lease, or had one then, are skipped. So is a key that is written or deleted after
the preview, and the exit code is then 1. It is 2 or higher after an error. It is safe to repeat
the command.

The cluster must be the one that wrote the timeline, or one that was restored from it and backs up
to the same location. Any other cluster needs --allow-other-cluster, and so does a cluster whose
revision is behind the backup, that has a key which contradicts the backup, or that has left the
timeline before the requested moment.

A time after the end of the backup is refused if the cluster has later writes. The command first
waits up to five seconds for their upload.

The connection flags and the ETCDCTL_* variables are those of etcdctl.";

const ALLOW_OTHER_CLUSTER: Flag =
    Flag::bool("allow-other-cluster", "Change the cluster even if this is not its backup");

/// The flags of every plan, and etcdctl's global flags.
static SHARED_FLAGS: [Flag; plan::FLAGS.len() + ctl::GLOBAL_FLAGS.len()] = {
    let (mut flags, mut at) = ([ALLOW_OTHER_CLUSTER; _], 0);
    while at < flags.len() {
        flags[at] = match at.checked_sub(plan::FLAGS.len()) {
            Some(at) => ctl::GLOBAL_FLAGS[at],
            None => plan::FLAGS[at],
        };
        at += 1;
    }
    flags
};

pub(crate) static UNDO: Command = Command {
    name: "undo",
    short: "Put keys of a running cluster back to a past moment",
    long: LONG,
    example: "\
{tool} undo --prefix /app/ --at \"10m ago\" --dry-run
{tool} undo --only-key /app/config --revision 1200 --endpoints 10.0.0.1:2379 --yes",
    flags: &[PREFIX, AT, REVISION, KEEP_NEW, ALLOW_OTHER_CLUSTER, SCRATCH_DIR],
    inherited: &SHARED_FLAGS,
    run: Some(|call| Box::pin(async { run(call).await.map_err(ctl::as_error)? })),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome<Outcome> {
    crate::no_arguments(call)?;
    let selection = Selection::for_undo(call)?;
    if !call.values.changed(AT.name) && !call.values.changed(REVISION.name) {
        return Err(bad_args("name the moment to go back to with --at or --revision"));
    }
    let moment = Moment::read(&call.values, AT.name, REVISION.name, None)?;
    // The ETCDCTL_* variables set exactly the flags in this list.
    call.inherited = ctl::GLOBAL_FLAGS.iter().collect();
    let cluster = plan::Target::connect(call).await?;
    let values = &call.values;
    let mut backup = Source::open(values)?;
    backup.default_to_current()?;
    let first_revision = cluster.open(&selection, 0).await?.revision;
    end::await_upload(&mut backup, moment.target, first_revision).await?;
    let (timeline, history) = (backup.choose()?, backup.history()?);
    let is_checked = !values.bool(ALLOW_OTHER_CLUSTER.name);
    // A cluster on a descendant shares only the past with this timeline, and not its end.
    let has_fork = history.timelines.iter().any(|it| history.descends(it.id, timeline.id.0));
    let newest = if is_checked && !has_fork { newest(values, &backup, timeline) } else { None };
    let recalled = newest.as_ref().and_then(|newest| newest.recall(timeline, &moment));
    let own;
    let (past, restored) = match recalled {
        Some(keys) => (keys, None),
        None => {
            own = Past::restore(values, &backup, timeline, &moment)?;
            (own.keys(), Some(&own.restored))
        }
    };
    let scratch = ScratchDir::create(values)?;
    let source = load(past, selection, values, &scratch)?;

    // Read after the backup was last listed, so that the cluster's own timeline is not ahead of it.
    let header = cluster.open(&source.selection, 0).await?.header;
    let is_time = matches!(moment.target, Target::Time(_));
    let wanted = ancestry::Wanted { timeline: timeline.id, revision: past.revision, is_time };
    let present = (base::ClusterId(header.cluster_id), first_revision..=header.revision);
    let mut doubt = ancestry::judge(&history, wanted, present);
    if matches!(doubt, Some(Doubt::Fork(_))) && !is_time {
        // The cluster's own history may show that it had these keys.
        let then = Plan::make(&cluster, &source, values, past.revision, &mut |_| Ok(())).await;
        doubt.take_if(|_| then.is_ok_and(|plan| plan.is_equal()));
    }
    // The revision of another cluster says nothing about this timeline.
    let reached = if doubt.is_none() { first_revision } else { 0 };
    let mut witness = Witness { keys: newest.as_ref().map_or(past, Past::keys), doubt };
    let plan = Plan::make(&cluster, &source, values, 0, &mut |live| witness.inspect(live)).await?;
    if is_checked {
        witness.sample(&cluster).await?;
        witness.doubt.map_or(Ok(()), |doubt| refuse_or_warn(doubt, values))?;
    }
    if let Some(restored) = restored {
        end::check(restored, moment.target, reached.max(timeline.highest_revision().0))?;
    }
    plan.carry_out(values).await
}

/// The last state of `timeline`. Damage after the wanted moment must not prevent an undo.
fn newest(values: &Values, backup: &Source, timeline: &Timeline) -> Option<Past> {
    let newest = Past::with(values, |file| backup.restore(timeline, Target::Latest, file));
    let what = "Warning: the cluster is compared with the backup only up to the requested moment";
    newest.inspect_err(|failure| report(format!("{what}: {}", failure.reason()))).ok()
}

/// Copies the selected keys of `past`.
fn load(
    past: Keys<'_>,
    selection: Selection,
    values: &Values,
    scratch: &ScratchDir,
) -> Outcome<plan::Source> {
    let mut spool = Spool::new(&scratch.file().with_file_name("")).map_err(ctl::failed)?;
    for span in selection.spans() {
        past.each(&span, false, &mut |row| match selection.contains(&row.key)? {
            true => spool.push(&row).map_err(ctl::failed),
            false => Ok(()),
        })?;
    }
    let (rows, deletes) = (spool.sort().map_err(ctl::failed)?, !values.bool(KEEP_NEW.name));
    Ok(plan::Source { origin: Origin::Backup(past.revision), selection, rows, deletes })
}

/// Fails with `doubt`. A dry run only warns.
fn refuse_or_warn(doubt: Doubt, values: &Values) -> Outcome {
    let (Doubt::Cluster(doubt) | Doubt::Fork(doubt)) = doubt;
    let advice = "or pass --allow-other-cluster";
    if !plan::is_dry_run(values) {
        return Err(fail(format!("nothing was changed: {doubt}, {advice}")));
    }
    report(format!("Warning: {doubt}, {advice}"));
    Ok(())
}
