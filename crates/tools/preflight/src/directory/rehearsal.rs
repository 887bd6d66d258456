//! Opens the directory of a stopped member as the server does, with all writes held in memory.

use std::sync::Arc;

use base::Moment;
use config::Config;
use proto::etcdserverpb::AlarmType;
use storage::datadir::DataDir;
use storage::disk::Disk;
use store::{StoreOptions, Version};
use utl::Overlay;
use worker::bootstrap::{self, FileOptions, Identity, Role, StartError};

use super::{Member, REPAIR, log, report_dropped_v2, report_imported_v2, store_options};
use crate::report::{Report, Topic};

/// The time given to the store. Its value does not matter, because no lease expires here.
const START: Moment = Moment::from_nanos(0);

/// Opens the directory and applies its committed entries. Fails as the server's start would.
pub(super) fn run(
    dir: &DataDir,
    config: &Config,
    report: &mut Report,
) -> Result<Member, StartError> {
    let disk: Arc<dyn Disk> = Arc::new(Overlay::without_locks());
    let options =
        |identity: Identity| StoreOptions { member: identity.member, ..store_options(config) };
    let role = if config.force_new_cluster { Role::Leaver } else { Role::Member };
    let mut opened = bootstrap::open(&disk, dir, &FileOptions::default(), options, START, role)?;
    if config.force_new_cluster {
        opened.leave_others()?;
    }
    let dropped = opened.dropped_v2();
    if let Some(census) = dropped {
        report_dropped_v2(census, report);
    }
    if let Some(census) = opened.migrate_v2(START)? {
        report_imported_v2(census, report);
    }
    if let Some(damage) = &opened.damage {
        let message = format!("{damage}; Quorate would serve only if another member sent a copy");
        report.unchecked(Topic::Directory, message, REPAIR);
    } else {
        opened.catch_up(START)?;
    }

    let (id, state) = (opened.identity.member, opened.store.handle());
    if state.is_removed(id) {
        let message = format!("member {id} was removed from its cluster");
        report.blocked(Topic::Directory, message, "Add a new member with an empty directory.");
    }
    for alarm in state.alarms() {
        report.alarm(AlarmType::try_from(alarm.alarm).map_or("unknown", |it| it.as_str_name()));
    }
    let downgrade = state.downgrade();
    if downgrade.enabled {
        report.downgrade(&downgrade.target_version);
    }
    let version = state.cluster_version().as_deref().and_then(Version::parse);
    let cluster_version = version.as_ref().and_then(log::decided);
    let (members, drops_v2_keys) = (state.members(), dropped.is_some());
    Ok(Member { id, cluster_version, members, drops_v2_keys, ..Member::default() })
}
