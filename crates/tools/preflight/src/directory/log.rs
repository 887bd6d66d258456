//! Reads the members, the cluster version and the v2 data from the last snapshot file and the log
//! after it, without the database and without a lock.

use std::sync::Arc;

use base::{LogIndex, MemberId};
use proto::etcdserverpb::Metadata;
use storage::datadir::DataDir;
use storage::disk::Real;
use storage::snap::Snapshots;
use storage::wal;
use store::Version;
use store::v2::{Census, Old};

use super::Member;
use crate::release::{FIRST_WITHOUT_V2, Line};

/// Every release sets this cluster version while the version of some member is unknown.
const UNDECIDED: Line = (3, 0);

/// The release line of a cluster version, unless it is undecided.
pub(super) fn decided(version: &Version) -> Option<Line> {
    Some(version.pair()).filter(|line| *line != UNDECIDED)
}

/// The member, and a count of its v2 data if clients have used the v2 API of an etcd before 3.6.
pub(super) fn read(dir: &DataDir) -> Result<(Member, Option<Census>), String> {
    let failed = |error: wal::Error| format!("write-ahead log: {error}");
    let at = wal::snapshots(&Real, dir.wal()).map_err(failed)?.pop().unwrap_or_default();
    let log = wal::read(&Real, dir.wal(), &at).map_err(failed)?;
    let metadata: Metadata = proto::decode(log.metadata.clone())
        .map_err(|error| format!("write-ahead log: cannot decode the metadata record: {error}"))?;
    let mut old = Old::default();
    if at.index() > 0 {
        let recorded = Snapshots::new(Arc::new(Real), dir.snap()).read_recorded(&at);
        let snapshot = recorded.map_err(|error| error.to_string()).and_then(|read| read);
        old = snapshot
            .and_then(|snapshot| {
                Old::read(snapshot.data(), LogIndex(at.index())).map_err(|error| error.to_string())
            })
            .map_err(|why| format!("the snapshot at entry {}: {why}", at.index()))?;
    }

    // The commit index in the log of a running member trails behind, so all entries count.
    let mut membership = old.membership().clone();
    log.entries.iter().for_each(|entry| membership.replay(entry, usize::MAX));
    let cluster_version = membership.version().and_then(decided);
    let has_v2_writes = log.entries.iter().any(store::is_of_users);
    let mut census = None;
    if has_v2_writes || cluster_version.is_none_or(|version| version < FIRST_WITHOUT_V2) {
        log.entries
            .iter()
            .try_for_each(|entry| old.replay(entry))
            .map_err(|error| error.to_string())?;
        census = old.was_used().then(|| old.census());
    }
    let members = membership.members().cloned().collect();
    let id = MemberId(metadata.node_id());
    Ok((Member { id, cluster_version, members, has_v2_writes, ..Member::default() }, census))
}
