//! Reads the memory limit of this process from cgroup v1 or v2.

use std::fs;
use std::path::Path;

/// cgroup v1 expresses "no limit" as a huge number. Values from this one up mean unlimited.
const UNLIMITED_MIN: u64 = 1 << 60;

/// The lowest memory limit among the cgroups of this process; `None` if there is no limit.
pub fn memory_limit() -> Option<u64> {
    limit_below(Path::new("/"))
}

fn limit_below(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    groups.lines().filter_map(|line| limit_of(root, line)).min()
}

/// The lowest limit of the cgroup in a line `ID:CONTROLLERS:PATH` and of its ancestors. Inside a
/// container, `PATH` may be the host's path while only the root of the tree is visible; that root
/// is then the container's own cgroup.
fn limit_of(root: &Path, line: &str) -> Option<u64> {
    let mut parts = line.splitn(3, ':');
    let (id, controllers, path) = (parts.next()?, parts.next()?, parts.next()?);
    let (tree, limit_in): (_, fn(&Path) -> Option<u64>) = if id == "0" && controllers.is_empty() {
        ("sys/fs/cgroup", version_2_limit)
    } else if controllers.split(',').any(|controller| controller == "memory") {
        ("sys/fs/cgroup/memory", version_1_limit)
    } else {
        return None;
    };
    let groups = Path::new(path).ancestors().map(|group| group.strip_prefix("/").unwrap_or(group));
    groups.filter_map(|group| limit_in(&root.join(tree).join(group))).min()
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

    /// The limit found in a fake file system with this `/proc/self/cgroup` and these cgroup files.
    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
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
        limit_below(root.path())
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
