//! Validates, enables and cancels cluster downgrades. The caller has waited for a read index.
//!
//! *Absent.* The node moves the cluster to the target version and finishes the downgrade, based on
//! the member versions that `crate::tasks` collects.

use node::requests::{Rejected, versions};
use proto::etcdserverpb::InternalRaftRequest;
use proto::membershippb::DowngradeInfoSetRequest;
use store::Version;

use crate::state::core::Core;

/// The cluster version, or `None` if it is not decided yet.
fn cluster_version(core: &Core) -> Option<Version> {
    core.store.cluster_version().as_deref().and_then(Version::parse)
}

/// The cluster version as `major.minor`, for a downgrade response.
pub(crate) fn response_version(core: &Core) -> Result<String, Rejected> {
    let version = cluster_version(core).ok_or(Rejected::ClusterVersionUnavailable)?;
    Ok(format!("{}.{}", version.major, version.minor))
}

/// Checks that the cluster can be downgraded to `target`, and returns the parsed version.
pub(crate) fn validate(core: &Core, target: &str) -> Result<Version, Rejected> {
    let target = versions::parse_target(target)?;
    cluster_version(core).ok_or(Rejected::ClusterVersionUnavailable)?;
    versions::check_downgrade(cluster_version(core).as_ref(), &core.store.downgrade(), &target)?;
    Ok(target)
}

/// Starts a downgrade to the `target` version.
pub(crate) async fn enable(core: &Core, target: &str) -> Result<(), Rejected> {
    let begun = async { set(core, Some(&validate(core, target)?)).await }.await;
    if let Err(error) = &begun {
        logging::warn("reject downgrade request").text("error", error).emit();
    }
    begun
}

/// Cancels the downgrade in progress. As in etcd, the client gets no error if no downgrade is in
/// progress or if the proposal fails.
pub(crate) async fn cancel(core: &Core) {
    let ended = match core.store.downgrade().enabled {
        true => set(core, None).await,
        false => Err(Rejected::NoInflightDowngrade),
    };
    if let Err(error) = ended {
        logging::warn("failed to cancel downgrade").text("error", &error).emit();
    }
}

async fn set(core: &Core, target: Option<&Version>) -> Result<(), Rejected> {
    let ver = target.map(Version::to_string).unwrap_or_default();
    let set = DowngradeInfoSetRequest { enabled: target.is_some(), ver };
    let request = InternalRaftRequest { downgrade_info_set: Some(set), ..Default::default() };
    core.propose(request).await.map(drop)
}
