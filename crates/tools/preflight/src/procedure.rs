//! Chooses the migration procedure from the versions of the cluster and of its members.
//!
//! *Contract.* The rules are those of `discovery::old_peers` and of `docs/tasks/migration.md`.

use std::collections::{BTreeMap, BTreeSet};

use base::MemberId;
use base::etcd::LINE;
use base::limits::PEER_VERSION_MIN;
use net::Url;

use crate::directory::Member;
use crate::release::{FIRST_WITHOUT_V2, Line, show};
use crate::report::{Procedure, Report, Topic};

/// What the directory, the peer ports and the endpoints have shown about the cluster.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    /// The member whose directory was read.
    pub(crate) own: Option<MemberId>,
    /// Whether that member is known to be stopped.
    pub(crate) is_own_stopped: bool,
    /// Whether that member is known to run Quorate already.
    pub(crate) is_own_quorate: bool,
    pub(crate) cluster_version: Option<Line>,
    pub(crate) members: BTreeSet<MemberId>,
    pub(crate) learners: BTreeSet<MemberId>,
    /// The release of each member that responded.
    pub(crate) running: BTreeMap<MemberId, Line>,
    /// The members whose peer port could not be asked for lack of TLS settings.
    pub(crate) not_asked: BTreeSet<MemberId>,
    /// The members whose peer port did not respond, each with the error.
    pub(crate) silent_peers: BTreeMap<MemberId, String>,
    /// The members that were added to the cluster, but have never started.
    pub(crate) never_started: BTreeSet<MemberId>,
    /// The URLs at which each member serves clients.
    pub(crate) client_urls: BTreeMap<MemberId, Vec<Url>>,
}

impl Observed {
    pub(crate) fn add_directory(&mut self, member: &Member) {
        self.own = Some(member.id);
        self.is_own_stopped = !member.is_running;
        self.cluster_version = member.cluster_version;
        self.members.extend(member.members.iter().map(|member| member.id));
        let all = || member.members.iter().flat_map(|it| &it.client_urls);
        // A URL that several members advertise, such as one on localhost, identifies none of them.
        let is_unique = |url: &&String| all().filter(|other| other == url).count() == 1;
        for listed in &member.members {
            self.learners.extend(listed.is_learner.then_some(listed.id));
            self.never_started.extend(listed.client_urls.is_empty().then_some(listed.id));
            let urls = listed.client_urls.iter().filter(is_unique);
            let urls = urls.filter_map(|url| Url::parse(url).ok());
            self.client_urls.insert(listed.id, urls.collect());
        }
    }

    /// The cluster version, or else the oldest release that runs.
    pub(crate) fn version(&self) -> Option<Line> {
        self.cluster_version.or_else(|| self.running.values().copied().min())
    }

    /// The members that would run beside the first Quorate member.
    fn others(&self) -> Vec<MemberId> {
        let is_other = |id: &MemberId| self.members.len() > 1 && Some(*id) != self.own;
        self.members.iter().copied().filter(is_other).collect()
    }
}

/// Sets the procedure, and reports the versions that stand in its way.
pub(crate) fn choose(observed: &Observed, report: &mut Report) {
    let Some(version) = observed.version() else { return };
    if version > LINE {
        let message = format!("the cluster version {} is newer than Quorate's", show(version));
        let remedy = format!("Run `etcdctl downgrade enable {}` first.", show(LINE));
        report.blocked(Topic::Version, message, &remedy);
        report.procedure = Some(Procedure::DowngradeFirst);
        return;
    }
    report.procedure = Some(check_old_members(observed, version, report));
    let is_running = |line| observed.running.values().any(|running| *running == line);
    if is_running(PEER_VERSION_MIN) && is_running(FIRST_WITHOUT_V2) {
        let message = "the members run both etcd 3.5 and etcd 3.6";
        report.blocked(Topic::Version, message, "Finish that upgrade or downgrade first.");
    }
    if version < LINE {
        let remedy = match version < PEER_VERSION_MIN || observed.members.len() == 1 {
            true => "Save a snapshot first; it is the way back to this release.",
            false => "Keep one etcd member until you are sure that you will not go back.",
        };
        let message = format!(
            "once all members run Quorate, the cluster version rises from {} to {}, and the old \
             release no longer starts on the data",
            show(version),
            show(LINE)
        );
        report.warning(Topic::Version, message, remedy);
    }
    let voters = observed.members.difference(&observed.learners).count();
    if voters == 1 {
        report.info(Topic::Cluster, "the cluster has one voter, so clients wait while it restarts");
    } else if voters == 2 && report.procedure == Some(Procedure::InPlace) {
        let message = "the cluster has two voters, so it has no quorum while one restarts";
        report.warning(Topic::Cluster, message, "Add a third voter first, or accept the pause.");
    }
}

/// Reports `--force-new-cluster`, which is often left over from a recovery.
pub(crate) fn check_forced_start(observed: &Observed, report: &mut Report) {
    let message = "--force-new-cluster is set, so the next start removes all other members";
    let is_in_use = !observed.is_own_stopped || !observed.running.is_empty();
    if observed.members.len() > 1 && is_in_use {
        let remedy = "Remove it from the member's files, and check those instead of --pid. If you \
                      intend this, stop all members and check again.";
        report.blocked(Topic::Settings, message, remedy);
    } else {
        report.warning(Topic::Settings, message, "Remove the setting unless you intend that.");
    }
}

/// Reports the members that run, or may run, a release that cannot share a cluster with Quorate.
fn check_old_members(observed: &Observed, version: Line, report: &mut Report) -> Procedure {
    let list =
        |ids: &[MemberId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let (mut old, silent): (Vec<_>, Vec<_>) =
        observed.others().into_iter().partition(|id| observed.running.contains_key(id));
    old.retain(|id| observed.running[id] < PEER_VERSION_MIN);
    // A member that is down while an old member runs was not stopped for the migration.
    let is_missing = |id: &MemberId| {
        observed.never_started.contains(id) || !old.is_empty() && !observed.not_asked.contains(id)
    };
    let missing: Vec<_> = silent.iter().copied().filter(is_missing).collect();
    if version < PEER_VERSION_MIN && !missing.is_empty() {
        let message = format!(
            "Quorate serves only once it has reached every member of an etcd {} cluster, but these \
             are down or have never started: {}",
            show(version),
            list(&missing)
        );
        let remedy = "Unless you will start Quorate on them, remove them with `etcdctl member \
                      remove` while etcd is running.";
        report.blocked(Topic::Cluster, message, remedy);
    }
    if !old.is_empty() {
        let message = format!(
            "Quorate refuses to start while other members run etcd 3.4 or older: {}",
            list(&old)
        );
        let remedy = "Upgrade all members to etcd 3.5. Or stop all members, and check again \
                      without --endpoints and with ETCDCTL_ENDPOINTS unset.";
        report.blocked(Topic::Version, message, remedy);
        let is_upgrading = observed.running.values().any(|line| *line == PEER_VERSION_MIN);
        return if is_upgrading { Procedure::UpgradeFirst } else { Procedure::AllStopped };
    }
    if version >= PEER_VERSION_MIN || silent.is_empty() {
        return Procedure::InPlace;
    }
    if silent.iter().any(|id| observed.not_asked.contains(id)) {
        let message = format!("other members may run etcd {}: {}", show(version), list(&silent));
        let remedy = "Name the member's settings, so that its peer certificate can be used.";
        report.unchecked(Topic::Version, message, remedy);
    } else {
        let message = format!(
            "other members do not respond and may return as etcd {}, so Quorate waits for them: {}",
            show(version),
            list(&silent)
        );
        report.warning(Topic::Version, message, "Start Quorate on all members within ten minutes.");
    }
    Procedure::AllStopped
}

#[cfg(test)]
mod tests {
    use super::Procedure::{AllStopped, DowngradeFirst, InPlace, UpgradeFirst};
    use super::*;
    use crate::report::Verdict::{Blocked, Ready, Unchecked};

    #[test]
    fn versions_decide_the_procedure() {
        const DOWN: u64 = 0;
        const NOT_ASKED: u64 = 1;
        const NEVER_STARTED: u64 = 2;
        // The minor version of the cluster, and that of each member besides the one being checked.
        for (cluster, others, procedure, verdict) in [
            (3, &[][..], InPlace, Ready),
            (4, &[4, 4], AllStopped, Blocked),
            (4, &[4, 5], UpgradeFirst, Blocked),
            (4, &[5, 5], InPlace, Ready),
            (4, &[7, DOWN], AllStopped, Ready),
            (4, &[DOWN, NEVER_STARTED], AllStopped, Blocked),
            (5, &[5, NEVER_STARTED], InPlace, Ready),
            (4, &[NOT_ASKED, NOT_ASKED], AllStopped, Unchecked),
            (5, &[NOT_ASKED, DOWN], InPlace, Ready),
            (7, &[8, 8], InPlace, Ready),
            (8, &[8, 8], DowngradeFirst, Blocked),
        ] {
            let mut observed = Observed {
                own: Some(MemberId(1)),
                cluster_version: Some((3, cluster)),
                members: BTreeSet::from([MemberId(1)]),
                ..Observed::default()
            };
            for (id, minor) in (2..).map(MemberId).zip(others) {
                observed.members.insert(id);
                if *minor == NOT_ASKED {
                    observed.not_asked.insert(id);
                } else if *minor == NEVER_STARTED {
                    observed.never_started.insert(id);
                } else if *minor != DOWN {
                    observed.running.insert(id, (3, *minor));
                }
            }
            let mut report = Report::default();
            choose(&observed, &mut report);
            let result = (report.procedure, report.verdict());
            assert_eq!(result, (Some(procedure), verdict), "{cluster} {others:?}");
        }
    }
}
