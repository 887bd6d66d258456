//! The cluster version: how the leader raises it, and how a downgrade lowers it.
//!
//! *Invariants.* Only the major and minor version count. The cluster version is never above the
//! version of a member that has joined.
//!
//! *Absent.* Fetching the members' versions. The storage version, which `store` updates when it
//! applies a new cluster version.
//!
//! *Contract.* `server/etcdserver/version` and `convertToClusterVersion` of
//! `server/etcdserver/cluster_util.go` of etcd v3.7.

use base::limits::PEER_VERSION_MIN;
use store::{Downgrade, Version};
use thiserror::Error;

use super::Rejected;

/// The cluster version until the versions of all members are known.
const LOWEST: (u64, u64) = (3, 0);

/// The members cannot be downgraded to the requested version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("invalid downgrade target")]
pub struct BadTarget;

/// Parses a downgrade target: `major.minor`, or `major.minor.patch` with the patch ignored.
pub fn parse_target(text: &str) -> Result<Version, Rejected> {
    Version::parse(text)
        .or_else(|| Version::parse(&format!("{text}.0")))
        .map(|version| Version::new(version.major, version.minor))
        .ok_or(Rejected::WrongDowngradeVersionFormat)
}

/// Whether `to` is exactly one minor version below `from`.
fn is_one_below(from: (u64, u64), to: (u64, u64)) -> bool {
    from.0 == to.0 && to.1.checked_add(1) == Some(from.1)
}

/// Checks that the cluster may be downgraded to `target` now. The caller must pass state from a
/// linearizable read.
pub fn check_downgrade(
    cluster: Option<&Version>,
    under_way: &Downgrade,
    target: &Version,
) -> Result<(), Rejected> {
    let cluster = cluster.ok_or(Rejected::ClusterVersionUnavailable)?;
    if !is_one_below(cluster.pair(), target.pair()) || target.pair() < PEER_VERSION_MIN {
        return Err(Rejected::InvalidDowngradeTargetVersion);
    }
    if under_way.enabled {
        return Err(Rejected::DowngradeInProcess);
    }
    Ok(())
}

/// Returns the cluster version that the leader should set, if any. `lowest` is the lowest version
/// of all members, or `None` while any of them is unknown.
pub fn decide(
    cluster: Option<&Version>,
    lowest: Option<&Version>,
    downgrade: &Downgrade,
) -> Result<Option<Version>, BadTarget> {
    let of = |(major, minor)| Version::new(major, minor);
    let Some(cluster) = cluster.map(Version::pair) else {
        return Ok(Some(of(lowest.map_or(LOWEST, Version::pair))));
    };
    let Some(lowest) = lowest.map(Version::pair) else { return Ok(None) };
    if downgrade.enabled {
        let target = Version::parse(&downgrade.target_version).ok_or(BadTarget)?.pair();
        if target == cluster {
            return Ok(None);
        }
        let is_valid = is_one_below(cluster, target) && is_one_below(lowest, target);
        return if is_valid { Ok(Some(of(target))) } else { Err(BadTarget) };
    }
    let is_raise = cluster.0 == lowest.0 && cluster < lowest;
    Ok(is_raise.then(|| of(lowest)))
}

/// Whether a downgrade is complete: every member is known to run the target version.
pub fn is_downgraded<'a>(
    target: &Version,
    members: impl IntoIterator<Item = Option<&'a Version>>,
) -> bool {
    members.into_iter().all(|member| member.is_some_and(|member| member.pair() == target.pair()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(text: &str) -> Option<Version> {
        Version::parse(text)
    }

    fn to(target: &str) -> Downgrade {
        Downgrade { target_version: target.to_owned(), enabled: true }
    }

    #[test]
    fn targets_have_two_or_three_numbers() {
        let parsed = |text| parse_target(text).map(|version| version.to_string());
        assert_eq!(parsed("3.6").as_deref(), Ok("3.6.0"));
        assert_eq!(parsed("3.6.14").as_deref(), Ok("3.6.0"));
        for text in ["3", "", "3.x", "3.6.0.1", "v3.6", "3.6-rc"] {
            assert_eq!(parsed(text), Err(Rejected::WrongDowngradeVersionFormat), "{text}");
        }
    }

    #[test]
    fn a_downgrade_goes_one_minor_down_once() {
        use Rejected::*;
        for (cluster, under_way, target, expected) in [
            ("3.7.0", Downgrade::default(), "3.6.0", Ok(())),
            ("3.7.0", Downgrade::default(), "3.7.0", Err(InvalidDowngradeTargetVersion)),
            ("3.7.0", Downgrade::default(), "3.5.0", Err(InvalidDowngradeTargetVersion)),
            ("3.7.0", Downgrade::default(), "2.6.0", Err(InvalidDowngradeTargetVersion)),
            ("3.7.0", to("3.6.0"), "3.6.0", Err(DowngradeInProcess)),
            ("3.7.0", to("3.6.0"), "3.5.0", Err(InvalidDowngradeTargetVersion)),
            ("3.6.0", to("3.6.0"), "3.5.0", Err(DowngradeInProcess)),
            ("3.6.0", Downgrade::default(), "3.5.0", Ok(())),
            ("3.5.0", Downgrade::default(), "3.4.0", Err(InvalidDowngradeTargetVersion)),
            ("", Downgrade::default(), "3.6.0", Err(ClusterVersionUnavailable)),
        ] {
            let target = version(target).unwrap();
            let checked = check_downgrade(version(cluster).as_ref(), &under_way, &target);
            assert_eq!(checked, expected, "{cluster} {target}");
        }
    }

    #[test]
    fn the_leader_sets_the_lowest_version() {
        let none = Downgrade::default();
        for (cluster, lowest, downgrade, decided) in [
            ("", "3.7.1", &none, Ok(Some("3.7.0"))),
            ("", "", &none, Ok(Some("3.0.0"))),
            ("3.7.0", "", &none, Ok(None)),
            ("3.0.0", "3.6.14", &none, Ok(Some("3.6.0"))),
            ("3.6.0", "3.7.1", &none, Ok(Some("3.7.0"))),
            ("3.7.0", "3.7.1", &none, Ok(None)),
            // A member that is older than the cluster changes nothing by itself.
            ("3.7.0", "3.6.0", &none, Ok(None)),
            ("3.7.0", "4.0.0", &none, Ok(None)),
            ("3.7.0", "3.7.1", &to("3.6.0"), Ok(Some("3.6.0"))),
            ("3.6.0", "3.7.1", &to("3.6.0"), Ok(None)),
            ("3.7.0", "3.6.0", &to("3.6.0"), Err(BadTarget)),
            ("3.7.0", "3.7.1", &to("3.5.0"), Err(BadTarget)),
            ("3.7.0", "", &to("3.6.0"), Ok(None)),
        ] {
            let set = decide(version(cluster).as_ref(), version(lowest).as_ref(), downgrade);
            let set = set.map(|set| set.map(|set| set.to_string()));
            assert_eq!(set, decided.map(|set| set.map(str::to_owned)), "{cluster} {lowest}");
        }
    }

    #[test]
    fn a_downgrade_is_over_when_every_member_is_there() {
        let (target, new) = (version("3.6.0").unwrap(), version("3.7.1").unwrap());
        let old = version("3.6.14").unwrap();
        assert!(is_downgraded(&target, [Some(&old), Some(&old)]));
        assert!(!is_downgraded(&target, [Some(&old), Some(&new)]));
        assert!(!is_downgraded(&target, [Some(&old), None]));
    }
}
