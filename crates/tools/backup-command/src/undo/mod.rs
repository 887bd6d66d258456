//! `undo`: puts one subtree of a running cluster back to a past moment.
//!
//! ```text
//!  backup ──► the past ─┬─► plan ─► preview ─► confirmation ─► guarded transactions ─► result
//!  cluster ─► the present, at one revision
//! ```
//!
//! *Invariants.* Only previewed changes are made, and only after a confirmation. A key that was
//! written after the preview is never overwritten or deleted.
//!
//! *Absent.* Atomicity: clients can see a subtree that is partly put back. Old revision numbers and
//! leases that have ended cannot be brought back.

mod end;
mod origin;
mod plan;

use backup::Target;
use cli::command::{Call, Command};
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::{Flag, HIDDEN, Values};
use cli::output::{Format, print_line, report, unsupported};
use ctl::Requester;
use ctl::guarded::{self, Write};
use store::View;
use utl::backup_source::{SCRATCH_DIR, Source};

use crate::moment::{AT, Moment, REVISION};
use crate::past::Past;
use crate::subtree;
use crate::text::printable;
use origin::Doubt;
use plan::{Action, Change, Options, Plan};

const LONG: &str = "\
Put the keys with a prefix in a running Quorate or etcd cluster back to a past moment: re-create
deleted keys, revert changed ones, and delete new ones. The changes are listed first, and are made
only after you confirm them. They are ordinary writes with new revisions, which watchers see.

A key that is written or deleted after the preview is skipped and listed, and the exit code is
then 1. A missing key that is created and deleted again after the preview cannot be told from an
untouched one, so it is re-created. The changes are made in several transactions, not atomically.
It is safe to repeat the command, which makes a new preview.

A key gets its lease back if that still exists. If the lease has ended, the key is skipped, because
it would never expire; --without-leases puts it back anyway.

The cluster must be the one that wrote the timeline, or one that was restored from it and backs up
to the same location. Any other cluster needs --allow-other-cluster, and so does a cluster whose
revision is behind the backup, or that has left the timeline before the requested moment.

A time after the end of the backup is refused if the cluster has later writes. The command first
waits up to five seconds for their upload.

The connection flags and the ETCDCTL_* variables are those of etcdctl.";

const ALLOW_OTHER_CLUSTER: Flag =
    Flag::bool("allow-other-cluster", "Change the cluster even if this is not its backup");

/// etcdctl's global flags, with the meanings that they have here. The flags for the output have no
/// effect, but must exist for their `ETCDCTL_*` variables.
static CONNECTION_FLAGS: [Flag; ctl::GLOBAL_FLAGS.len()] = {
    let (mut flags, mut at) = ([ALLOW_OTHER_CLUSTER; ctl::GLOBAL_FLAGS.len()], 0);
    while at < flags.len() {
        let flag = &ctl::GLOBAL_FLAGS[at];
        let usage = match flag.name.as_bytes() {
            b"hex" | b"write-out" => HIDDEN,
            b"command-timeout" => "Time limit of each request",
            b"max-recv-bytes" => "Largest response to accept, in bytes; 0 means 64 MiB",
            _ => flag.usage,
        };
        flags[at] = Flag { usage, ..*flag };
        at += 1;
    }
    flags
};

pub(crate) static UNDO: Command = Command {
    name: "undo",
    short: "Put the keys with a prefix in a running cluster back to a past moment",
    long: LONG,
    example: "\
{tool} undo --prefix /app/ --at \"10m ago\" --dry-run
{tool} undo --prefix /app/ --revision 1200 --endpoints 10.0.0.1:2379 --yes",
    flags: &[
        Flag::text("prefix", "", "Put back the keys that start with this text"),
        AT,
        REVISION,
        Flag::bool("yes", "Make the changes without asking"),
        Flag::bool("dry-run", "Only list the changes"),
        Flag::bool("keep-new", "Leave the keys that did not exist at that moment"),
        Flag::bool("without-leases", "Put keys whose lease has ended back without a lease"),
        ALLOW_OTHER_CLUSTER,
        SCRATCH_DIR,
    ],
    inherited: &CONNECTION_FLAGS,
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// Checks the command line, and returns the prefix and the moment.
fn read_flags(call: &mut Call) -> Outcome<(Vec<u8>, Moment)> {
    crate::no_arguments(call)?;
    let prefix = call.values.text("prefix").as_bytes().to_vec();
    if prefix.is_empty() {
        return Err(bad_args(
            "--prefix must name a subtree; to put back everything, use \"backup restore\"",
        ));
    }
    if !call.values.changed(AT.name) && !call.values.changed(REVISION.name) {
        return Err(bad_args("name the moment to go back to with --at or --revision"));
    }
    if Format::of(&call.values)? != Format::Simple {
        return Err(unsupported(call.values.text("write-out")));
    }
    if call.values.bool("hex") {
        return Err(bad_args("undo does not support --hex; it escapes unprintable bytes in keys"));
    }
    Ok((prefix, Moment::read(&call.values, AT.name, REVISION.name, None)?))
}

async fn run(call: &mut Call) -> Outcome {
    let (prefix, moment) = read_flags(call)?;
    // The ETCDCTL_* variables set exactly the flags in this list.
    call.inherited = CONNECTION_FLAGS.iter().collect();
    let cluster = Requester::connect(call, plan::RESPONSE_BYTES_MAX).await?;
    let values = &call.values;
    let mut source = Source::open(values)?;
    source.default_to_current()?;
    let first_revision = plan::header(&cluster, &prefix).await?.revision;
    end::await_upload(&mut source, moment.target, first_revision).await?;
    let timeline = source.choose()?;
    let past = Past::restore(values, &source, timeline, &moment)?;
    let revision = past.restored.revision.0;
    let is_time = matches!(moment.target, Target::Time(_));
    let wanted = origin::Wanted { timeline: timeline.id, revision, is_time };
    let doubt = find_doubt(&cluster, &source, &past.view, &prefix, wanted, first_revision).await?;
    // The revision of another cluster says nothing about this timeline.
    let reached = if doubt.is_none() { first_revision } else { 0 };
    if let Some(doubt) = doubt {
        refuse_or_warn(doubt, values)?;
    }
    end::check(&past.restored, moment.target, reached.max(timeline.highest_revision().0))?;
    let options =
        Options { keeps_new: values.bool("keep-new"), drops_leases: values.bool("without-leases") };
    let plan = plan::make(&cluster, &past.view, &prefix, 0, options).await?;
    preview(&plan, revision)?;
    if !guarded::confirm(values, !plan.changes.is_empty()).await? {
        return Ok(());
    }
    let applied = guarded::apply(&cluster, &plan.changes, |change| write(&past.view, change));
    applied.await.conclude(printable)
}

/// The reason to doubt that `past` is the past of `cluster`, if there is one. `first_revision` is
/// the cluster's revision before the wait for the upload.
async fn find_doubt(
    cluster: &Requester,
    source: &Source,
    past: &View,
    prefix: &[u8],
    wanted: origin::Wanted,
    first_revision: i64,
) -> Outcome<Option<Doubt>> {
    // Read after the backup was last listed, so that the cluster's own timeline is not ahead of it.
    let header = plan::header(cluster, prefix).await?;
    let present = (base::ClusterId(header.cluster_id), first_revision..=header.revision);
    let doubt = origin::judge(&source.history()?, wanted, present);
    let is_refuted = matches!(doubt, Some(Doubt::Fork(_)))
        && !wanted.is_time
        && plan::had(cluster, past, prefix, wanted.revision).await;
    Ok(doubt.filter(|_| !is_refuted))
}

/// Fails with `doubt`, unless the user has allowed another cluster. A dry run only warns.
fn refuse_or_warn(doubt: Doubt, values: &Values) -> Outcome {
    if values.bool(ALLOW_OTHER_CLUSTER.name) {
        return Ok(());
    }
    let (Doubt::Cluster(doubt) | Doubt::Fork(doubt)) = doubt;
    let advice = "or pass --allow-other-cluster";
    if !values.bool("dry-run") {
        return Err(fail(format!("nothing was changed: {doubt}, {advice}")));
    }
    report(format!("Warning: {doubt}, {advice}"));
    Ok(())
}

/// The write that makes `change`, with the value in `past`.
fn write(past: &View, change: &Change) -> Outcome<Write> {
    let value = match change.action {
        Action::Delete => None,
        Action::Recreate | Action::Revert => Some(subtree::get(past, change.key.clone())?.value),
    };
    Ok(Write {
        key: change.key.clone(),
        value,
        lease: change.lease,
        mod_revision: change.mod_revision,
    })
}

/// Lists the changes that lead back to `revision`.
fn preview(plan: &Plan, revision: i64) -> Outcome {
    for change in &plan.changes {
        let verb = match change.action {
            Action::Recreate => "re-create",
            Action::Revert => "revert",
            Action::Delete => "delete",
        };
        print_line(format!("{verb} {}", printable(&change.key)))?;
    }
    for (key, lease) in &plan.expired {
        print_line(format!("skip {}: its lease {lease:016x} has ended", printable(key)))?;
    }
    let count = |action| plan.changes.iter().filter(|change| change.action == action).count();
    print_line(format!(
        "From revision {} of the cluster back to revision {revision} of the backup: {} to \
         re-create, {} to revert, {} to delete.",
        plan.revision,
        count(Action::Recreate),
        count(Action::Revert),
        count(Action::Delete)
    ))?;
    let notes = [
        ("Keys skipped because their lease has ended (see --without-leases)", plan.expired.len()),
        ("Keys that lose their lease and will never expire", plan.without_lease),
        ("New keys that are kept", plan.retained),
    ];
    let mut notes = notes.iter().filter(|(_, count)| *count > 0);
    notes.try_for_each(|(what, count)| print_line(format!("{what}: {count}.")))
}
