//! `native-exit`: makes a directory one that etcd opens again.

use cli::command::{Call, Command};
use cli::failure::Outcome;
use cli::flag::Flag;
use cli::output;
use worker::bootstrap::Role;

use super::{DATA_DIR, START, WAL_DIR, open};
use crate::fail;

const LONG: &str = "\
Leads the directory of a member that does not run back to etcd. One that has served the v2 API says that
no etcd is to open it, because its log may have requests that no etcd knows. This has the log begin
behind them, and removes what the v2 API had.

Stop all members of the cluster, run this for each, and start etcd on all directories. A run that was
interrupted is finished by the next one.";

pub(crate) static NATIVE_EXIT: Command = Command {
    name: "native-exit",
    hidden: true,
    short: "Makes a data directory that has served the v2 API one that etcd opens again",
    long: LONG,
    flags: &[DATA_DIR, WAL_DIR, Flag::bool("drop-v2", "Remove keys and users of the v2 API")],
    run: Some(|call| Box::pin(async { exit(call) })),
    ..Command::EMPTY
};

fn exit(call: &Call) -> Outcome {
    let dir = call.values.text("data-dir");
    let mut opened = open(call, Role::Tool, false)?;
    let shared = opened.store.handle();
    opened.settle(START).map_err(fail)?;
    if !shared.is_native() {
        opened.wal.close().map_err(fail)?;
        return output::print(format!("{dir} is one that etcd opens\n").as_bytes());
    }
    if let Some(entry) = opened.restored.entries.iter().find(|entry| store::is_native(entry)) {
        return Err(fail(format!(
            "entry {} in the log of {dir} is a request that no etcd knows, and other members may \
             have agreed on it: start the members, and stop them when nobody writes",
            entry.index()
        )));
    }
    let census = shared.v2().census();
    if !census.is_empty() && !call.values.bool("drop-v2") {
        return Err(fail(format!(
            "{dir} has keys of the v2 API ({census}), which etcd does not know: make them keys of v3 \
             by `quorate utl v2-to-v3 --data-dir {dir}`, or give --drop-v2 to lose them"
        )));
    }
    opened.store.leave_native();
    opened.commit().map_err(fail)?;
    opened.wal.close().map_err(fail)?;
    output::print(format!("etcd opens {dir} now; of the v2 API it had {census}\n").as_bytes())
}
