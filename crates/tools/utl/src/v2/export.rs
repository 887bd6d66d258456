//! `v2-to-v3`: converts the keys of the v2 API into v3 keys.

use std::sync::Arc;

use base::time::Timestamp;

use cli::command::{Args, Call, Command};
use cli::failure::Outcome;
use cli::flag::Flag;
use node::start::Stamp;
use storage::disk::Disk;
use store::v2::{Census, Made, ToV3};
use worker::bootstrap::Role;

use super::{DATA_DIR, START, WAL_DIR, open, try_then_run};
use crate::fail;
use crate::files::data_dir;

const LONG: &str = "\
Convert the v2 keys in a stopped member's data directory to v3 keys.

The directory may come from etcd 2.3 to 3.5, or from Quorate with --enable-v2. The key /a/b
becomes PREFIX/a/b with the same value, and gets a lease if it has a TTL. Directories, users and
roles of the v2 API have no v3 equivalent and are dropped. Afterwards the directory has no v2
data, and both Quorate and the matching etcd release can open it.

Back up the directory first. If the command is interrupted, run it again. If it rejects the
directory, nothing has changed.

For a cluster of several members: stop all of them, run this with --force-new-cluster on one,
start that member, and add the others again with new directories. Quorate only.";

pub(crate) static V2_TO_V3: Command = Command {
    name: "v2-to-v3",
    short: "Convert the v2 keys in a data directory to v3 keys",
    long: LONG,
    example: "{tool} v2-to-v3 --data-dir default.etcd --prefix /v2",
    flags: &[
        DATA_DIR,
        WAL_DIR,
        Flag::text("prefix", "", "Text to put before the name of each converted key"),
        Flag::bool("no-ttl", "Drop the keys that have a TTL"),
        Flag::bool("force-new-cluster", "Remove all other members from the cluster"),
    ],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(async { try_then_run(call, export) })),
    ..Command::EMPTY
};

fn export(call: &Call, disk: Arc<dyn Disk>) -> Outcome<String> {
    let is_forced = call.values.bool("force-new-cluster");
    let role = if is_forced { Role::Leaver } else { Role::Tool };
    let mut opened = open(call, &disk, role, true)?;
    let shared = opened.store.handle();
    let members = shared.members().len();
    if !is_forced && members > 1 {
        return Err(fail(format!(
            "{} belongs to a cluster of {members} members, whose data would diverge; stop all of \
             them, and convert one with --force-new-cluster",
            call.values.text("data-dir")
        )));
    }
    let how = ToV3 {
        prefix: call.values.text("prefix").to_owned().into(),
        time: i64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX),
        takes_expiring: !call.values.bool("no-ttl"),
    };
    // Look for name conflicts before the import, after which the old etcd cannot use the directory.
    opened.catch_up(START).map_err(fail)?;
    opened.store.check_v3(opened.old_keys(), &how).map_err(fail)?;
    if is_forced {
        let dir = data_dir(call.values.text("data-dir"), call.values.text("wal-dir"));
        let mut fresh = [0; 8];
        platform::fill_random(&mut fresh).map_err(fail)?;
        let fresh = Stamp(u64::from_le_bytes(fresh));
        worker::stamps::fork(&*disk, &dir, &opened, fresh).map_err(fail)?;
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
    Ok(text)
}
