//! `native-exit`: removes the v2 API from a data directory, so that etcd can open it again.

use std::sync::Arc;

use cli::command::{Args, Call, Command};
use cli::failure::Outcome;
use cli::flag::Flag;
use storage::disk::Disk;
use worker::bootstrap::Role;

use super::{DATA_DIR, START, WAL_DIR, open, try_then_run};
use crate::fail;

const LONG: &str = "\
Remove the v2 API from a stopped member's data directory, so that etcd can open it again.

A directory that has served the v2 API is marked so that etcd rejects it, because its log may
contain requests that etcd does not know. This command records a snapshot after those requests,
and removes the mark and the v2 data. To keep the v2 keys, run `{tool} v2-to-v3` instead.

Stop all members, run this on each directory, and then start etcd. If the command is
interrupted, run it again. If it rejects the directory, nothing has changed. Quorate only.";

pub(crate) static NATIVE_EXIT: Command = Command {
    name: "native-exit",
    short: "Remove the v2 API from a data directory, so that etcd can open it again",
    long: LONG,
    example: "{tool} native-exit --data-dir default.etcd --drop-v2",
    flags: &[DATA_DIR, WAL_DIR, Flag::bool("drop-v2", "Delete the keys and users of the v2 API")],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(async { try_then_run(call, exit) })),
    ..Command::EMPTY
};

fn exit(call: &Call, disk: Arc<dyn Disk>) -> Outcome<String> {
    let dir = call.values.text("data-dir");
    let mut opened = open(call, &disk, Role::Tool, false)?;
    let shared = opened.store.handle();
    opened.settle(START).map_err(fail)?;
    if !shared.is_native() {
        opened.wal.close().map_err(fail)?;
        return Ok(format!("etcd can already open {dir}\n"));
    }
    if let Some(entry) = opened.restored.entries.iter().find(|entry| store::is_native(entry)) {
        return Err(fail(format!(
            "entry {} in the log of {dir} is a request that etcd does not know, and other members \
             may have committed it; start all members, then stop them while no client is writing",
            entry.index()
        )));
    }
    let census = shared.v2().census();
    if !census.is_empty() && !call.values.bool("drop-v2") {
        return Err(fail(format!(
            "{dir} has keys of the v2 API ({census}), which etcd does not support; convert them \
             with `quorate utl v2-to-v3 --data-dir {dir}`, or delete them with --drop-v2"
        )));
    }
    opened.store.leave_native();
    opened.commit().map_err(fail)?;
    opened.wal.close().map_err(fail)?;
    Ok(format!("etcd can now open {dir}; removed from the v2 API: {census}\n"))
}
