//! Reads the members, the cluster version and the v2 data from the last snapshot file and the log
//! after it, without the database and without a lock.

use std::sync::Arc;

use storage::datadir::DataDir;
use storage::disk::{Disk, Real};
use storage::wal;
use store::Version;
use store::v2::Old;
use worker::bootstrap::{Identity, StartError};
use worker::recorded::{Recorded, UNDECIDED, replay_v2};

use super::Member;
use crate::release::{FIRST_WITHOUT_V2, Line};

/// The release line of a cluster version, unless it is undecided.
pub(super) fn decided(version: &Version) -> Option<Line> {
    Some(version.pair()).filter(|line| *line != UNDECIDED)
}

/// The member, and its v2 store if the cluster may have had an etcd before 3.6.
pub(super) fn read(dir: &DataDir) -> Result<(Member, Option<Old>), StartError> {
    let disk: Arc<dyn Disk> = Arc::new(Real);
    let log = wal::read(&Real, dir.wal(), &wal::last_snapshot(&Real, dir.wal())?)?;
    let id = Identity::decode(&log.metadata).map_err(StartError::Metadata)?.member;
    let recorded = Recorded { disk: &disk, dir, log: &log };
    let mut old = recorded.snapshot()?;
    // The commit index in the log of a running member trails behind, so all entries count.
    let membership = recorded.members_at(&old, u64::MAX, usize::MAX);
    let cluster_version = membership.version().and_then(decided);
    let has_v2_writes = log.entries.iter().any(store::is_of_users);
    let may_have_v2 = has_v2_writes || cluster_version < Some(FIRST_WITHOUT_V2);
    if may_have_v2 {
        replay_v2(&mut old, &log.entries, u64::MAX)?;
    }
    let members = membership.members().cloned().collect();
    let member = Member { id, cluster_version, members, has_v2_writes, ..Member::default() };
    Ok((member, may_have_v2.then_some(old)))
}
