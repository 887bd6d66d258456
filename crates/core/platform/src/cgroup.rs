//! Reads the memory limit and the CPU throttling of this process from cgroup v1 or v2.

use std::fs;
use std::path::{Path, PathBuf};

/// cgroup v1 expresses "no limit" as a huge number. Values from this one up mean unlimited.
const UNLIMITED_MIN: u64 = 1 << 60;

/// The lowest memory limit among the cgroups of this process; `None` if there is no limit.
pub fn memory_limit() -> Option<u64> {
    limit_below(Path::new("/"))
}

fn limit_below(root: &Path) -> Option<u64> {
    let limit = |(group, is_version_2): &(PathBuf, bool)| match is_version_2 {
        true => version_2_limit(group),
        false => version_1_limit(group),
    };
    groups(root, "memory").iter().filter_map(limit).min()
}

/// What the kernel has counted for one CPU limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CpuPeriods {
    /// The periods, usually of 100 ms, in which the cgroup wanted to run.
    pub all: u64,
    /// Those in which it was stopped, because it had used up its limit.
    pub throttled: u64,
}

/// The counters of each cgroup of this process that has had a CPU limit, by its directory.
pub fn cpu_periods() -> Vec<(PathBuf, CpuPeriods)> {
    periods_below(Path::new("/"))
}

fn periods_below(root: &Path) -> Vec<(PathBuf, CpuPeriods)> {
    let read = |(group, _): (PathBuf, bool)| {
        let stat = fs::read_to_string(group.join("cpu.stat")).ok()?;
        let count = |name| stat.lines().find_map(|line| parse(line.strip_prefix(name)?));
        let periods = CpuPeriods { all: count("nr_periods ")?, throttled: count("nr_throttled ")? };
        (periods.all > 0).then_some((group, periods))
    };
    groups(root, "cpu").into_iter().filter_map(read).collect()
}

/// The directories of this process's cgroups and of their ancestors, and whether each is of
/// version 2. Inside a container, `PATH` in a line `ID:CONTROLLERS:PATH` may be the host's path
/// while only the root of the tree is visible; that root is then the container's own cgroup.
fn groups(root: &Path, controller: &str) -> Vec<(PathBuf, bool)> {
    let mut all = Vec::new();
    for line in fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default().lines() {
        let [id, controllers, path] = Vec::from_iter(line.splitn(3, ':'))[..] else { continue };
        let is_version_2 = id == "0" && controllers.is_empty();
        if is_version_2 || controllers.split(',').any(|it| it == controller) {
            let tree = root.join("sys/fs/cgroup").join(if is_version_2 { "" } else { controller });
            let ancestors = Path::new(path.trim_start_matches('/')).ancestors();
            all.extend(ancestors.map(|group| (tree.join(group), is_version_2)));
        }
    }
    all
}

/// Above `memory.max` the kernel kills the process. Above `memory.high` it throttles the process so
/// much that a member misses its heartbeats.
fn version_2_limit(group: &Path) -> Option<u64> {
    let read = |file| parse(&fs::read_to_string(group.join(file)).ok()?);
    ["memory.max", "memory.high"].into_iter().filter_map(read).min()
}

/// `memory.stat` includes the limits of the parent groups, which a container cannot see.
fn version_1_limit(group: &Path) -> Option<u64> {
    let read = |file| fs::read_to_string(group.join(file)).unwrap_or_default();
    let (own, stat) = (read("memory.limit_in_bytes"), read("memory.stat"));
    let inherited = stat.lines().filter_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    inherited.chain([own.as_str()]).filter_map(parse).min()
}

fn parse(limit: &str) -> Option<u64> {
    limit.trim().parse().ok().filter(|bytes| *bytes < UNLIMITED_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A fake file system with this `/proc/self/cgroup` and these cgroup files.
    fn system(groups: &str, files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().expect("a directory");
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            fs::write(path, text).expect("written");
        };
        write("proc/self/cgroup", groups);
        for (path, text) in files {
            write(&format!("sys/fs/cgroup/{path}"), text);
        }
        root
    }

    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        limit_below(system(groups, files).path())
    }

    #[test]
    fn every_cpu_limit_above_the_process_is_counted() {
        let (stat, free) = ("nr_periods 9\nnr_throttled 4\n", "nr_periods 0\nnr_throttled 0\n");
        for (groups, files) in [
            ("0::/a/b\n", [("a/cpu.stat", stat), ("a/b/cpu.stat", "usage_usec 1\n")]),
            ("0::/\n", [("cpu.stat", stat), ("other/cpu.stat", stat)]),
            ("3:cpu,cpuacct:/a\n2:cpuset:/a\n", [("cpu/a/cpu.stat", stat), ("cpu/cpu.stat", free)]),
        ] {
            let found = periods_below(system(groups, &files).path());
            let found = Vec::from_iter(found.into_iter().map(|it| it.1));
            assert_eq!(found, [CpuPeriods { all: 9, throttled: 4 }], "{groups}");
        }
    }

    #[test]
    fn the_lowest_limit_among_the_ancestors_applies() {
        let files = [("a/b/memory.max", "max\n"), ("a/memory.max", "1000000\n")];
        assert_eq!(limit("0::/a/b\n", &files), Some(1_000_000));
        assert_eq!(limit("0::/\n", &files), None);
        assert_eq!(limit("0::/\n", &[("memory.max", "5000\n")]), Some(5_000));
    }

    #[test]
    fn the_limit_that_throttles_counts_too() {
        let files = |max, high| [("a/memory.max", max), ("a/memory.high", high)];
        assert_eq!(limit("0::/a/b\n", &files("max\n", "4000\n")), Some(4_000));
        assert_eq!(limit("0::/a\n", &files("5000\n", "4000\n")), Some(4_000));
        assert_eq!(limit("0::/a\n", &files("5000\n", "max\n")), Some(5_000));
    }

    #[test]
    fn version_1_reports_the_limit_of_an_invisible_parent() {
        let own = ("memory/memory.limit_in_bytes", "9223372036854771712\n");
        let stat = "cache 1\nhierarchical_memory_limit 6000\nhierarchical_memsw_limit 2\n";
        assert_eq!(limit("4:memory:/pod/1\n", &[own, ("memory/memory.stat", stat)]), Some(6_000));
        let stat = "hierarchical_memory_limit 9223372036854771712\n";
        assert_eq!(limit("4:memory:/pod/1\n", &[own, ("memory/memory.stat", stat)]), None);
    }

    #[test]
    fn version_1_and_containers_that_see_only_themselves() {
        let groups = "9:name=systemd:/x\n4:cpu,memory:/docker/1234\n0::/\n";
        let own = ("memory/memory.limit_in_bytes", "300000000\n");
        assert_eq!(limit(groups, &[own]), Some(300_000_000));
        let unlimited = ("memory/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(limit(groups, &[unlimited]), None);
        let inner = ("memory/docker/1234/memory.limit_in_bytes", "7000\n");
        assert_eq!(limit(groups, &[unlimited, inner]), Some(7_000));
        assert_eq!(limit("", &[own]), None);
    }
}
