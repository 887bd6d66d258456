//! `undo`: puts keys back to an earlier revision, which it reads from the cluster's history.

use cli::command::{Args, Call, Command, Group};
use cli::failure::{Outcome, bad_args, fail};
use cli::flag::Flag;
use explore::Spool;
use proto::Rejected;
use tonic::Status;

use crate::explore::{as_error, failed};
use crate::plan::{self, KEEP_NEW, Origin, PREFIX, Plan, Selection, Source, Target};

pub(crate) static UNDO: Command = Command {
    name: "undo",
    short: "Put keys back to an earlier revision",
    long: "Put keys back to an earlier revision that has not been compacted: re-create deleted\n\
           keys, revert changed ones, and delete new ones. The changes are listed, and are made\n\
           after you confirm them. They are ordinary writes, which watchers see.\n\n\
           Keys that have a lease, or had one then, are skipped. So is a key that is written or\n\
           deleted after the preview, and the exit code is then 1. It is 2 or higher after an\n\
           error. It is safe to repeat the command.",
    example: "{tool} undo --prefix /app/ --rev 1200 --dry-run\n\
              {tool} undo --only-key /registry/secrets/shop/db --rev 1200",
    group: Group::KeyValue,
    flags: &[KEEP_NEW, PREFIX, Flag::int("rev", "The revision to go back to")],
    inherited: &plan::FLAGS,
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(async { run(call).await.map_err(as_error)? })),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome<Outcome> {
    let (selection, revision) = (Selection::for_undo(call)?, call.values.int("rev"));
    if revision < 1 {
        return Err(bad_args("name the revision to go back to with --rev; history shows them"));
    }
    let target = Target::connect(call).await?;
    let unreadable = |status: Status| match Rejected::of(status.message()) {
        Some(Rejected::Compacted) => fail(format!(
            "nothing was changed: revision {revision} has been compacted; pass a later --rev, or \
             use \"quorate backup undo\""
        )),
        Some(Rejected::FutureRevision) => fail(format!(
            "nothing was changed: the cluster has not reached revision {revision}; history shows \
             the revisions of a key"
        )),
        _ => failed(status),
    };
    let past =
        target.explorer.spans(selection.spans(), revision, false).await.map_err(unreadable)?;
    plan::require_all(&past)?;
    let (mut rows, mut spool) = (past.rows(), Spool::new(&std::env::temp_dir()).map_err(failed)?);
    while let Some(row) = rows.next().await.map_err(unreadable)? {
        if selection.contains(&row.key)? {
            spool.push(&row).map_err(failed)?;
        }
    }
    let (rows, deletes) = (spool.sort().map_err(failed)?, !call.values.bool(KEEP_NEW.name));
    let source = Source { origin: Origin::History(revision), selection, rows, deletes };
    let plan = Plan::make(&target, &source, &call.values, 0, &mut |_| Ok(())).await?;
    plan.carry_out(&call.values).await
}
