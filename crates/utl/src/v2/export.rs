//! `v2-to-v3`: makes keys of v3 out of those of the v2 API.

use std::time::SystemTime;

use cli::command::{Call, Command};
use cli::failure::Outcome;
use cli::flag::Flag;
use cli::output;
use store::v2::{Census, Made, ToV3};
use worker::bootstrap::Role;

use super::{DATA_DIR, START, WAL_DIR, open};
use crate::fail;

const LONG: &str = "\
Makes keys of v3 out of the keys of the v2 API in the directory of a member that does not run: one of
etcd 2.3 to 3.5, or of Quorate with --enable-v2. /a/b becomes PREFIX/a/b with the same value, and with
a lease if it expires. Directories, and users and roles of the v2 API, have no counterpart and are left
out. Afterwards nothing of the v2 API is left in the directory, and etcd of this version starts on it.

Copy the directory first. A run that was interrupted is finished by the next one.

Of a cluster of several members, stop all, run this with --force-new-cluster on one, start that, and
add the others again with empty directories: they get the new keys from it.";

pub(crate) static V2_TO_V3: Command = Command {
    name: "v2-to-v3",
    hidden: true,
    short: "Makes keys of v3 out of those of the v2 API",
    long: LONG,
    flags: &[
        DATA_DIR,
        WAL_DIR,
        Flag::text("prefix", "", "What the names of the new keys begin with"),
        Flag::bool("no-ttl", "Leave out keys that expire"),
        Flag::bool("force-new-cluster", "Make the member a cluster of its own"),
    ],
    run: Some(|call| Box::pin(async { export(call) })),
    ..Command::EMPTY
};

fn export(call: &Call) -> Outcome {
    let is_forced = call.values.bool("force-new-cluster");
    let role = if is_forced { Role::Leaver } else { Role::Tool };
    let mut opened = open(call, role, true)?;
    let shared = opened.store.handle();
    let members = shared.members().len();
    if !is_forced && members > 1 {
        return Err(fail(format!(
            "{} is of a cluster of {members} members, who would differ afterwards: stop all of \
             them, and give --force-new-cluster for one",
            call.values.text("data-dir")
        )));
    }
    let how = ToV3 {
        prefix: call.values.text("prefix").to_owned().into(),
        time: now(),
        takes_expiring: !call.values.bool("no-ttl"),
    };
    // Before the first change: after a failure here the directory still works with the etcd that
    // was there.
    opened.catch_up(START).map_err(fail)?;
    opened.store.check_v3(opened.old_keys(), &how).map_err(fail)?;
    if is_forced {
        opened.leave_others().map_err(fail)?;
    }
    opened.settle(START).map_err(fail)?;
    let census = shared.v2().census();
    let made = opened.store.make_v3(&how, START).map_err(fail)?;
    opened.commit().map_err(fail)?;
    opened.wal.close().map_err(fail)?;
    let Made { keys, leased, left_out } = made;
    let mut text = format!("made {keys} keys of v3, {leased} of them with a lease\n");
    if left_out > 0 {
        text += &format!("left out {left_out} keys that expire\n");
    }
    let users = Census { keys: 0, directories: 0, ..census };
    if !users.is_empty() {
        text += &format!("left out of the v2 API: {users}\n");
    }
    output::print(text.as_bytes())
}

/// Nanoseconds since 1970.
fn now() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_nanos()).unwrap_or(i64::MAX)
}
