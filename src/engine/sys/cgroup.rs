//! The limits of the process's cgroup and its ancestors, in either version of cgroups.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Cgroups v1 writes "no limit" as a number just below 2^63.
const UNLIMITED_FROM_BYTES: u64 = 1 << 62;

/// The cgroups of a process.
pub struct Cgroups {
    /// The text of `/proc/self/cgroup`.
    membership: String,
    mount: PathBuf,
}

impl Cgroups {
    /// Finds the cgroups of this process.
    pub fn of_process() -> Cgroups {
        let membership = read_to_string("/proc/self/cgroup").unwrap_or_default();
        Cgroups { membership, mount: PathBuf::from("/sys/fs/cgroup") }
    }

    /// The lowest limit on threads.
    pub fn threads(&self) -> Option<u64> {
        self.directories("pids")
            .iter()
            .filter_map(|directory| read_number(&directory.join("pids.max")))
            .min()
    }

    /// The lowest memory limit.
    pub fn memory_bytes(&self) -> Option<u64> {
        let directories = self.directories("memory");
        let mut limits = Vec::new();
        for directory in &directories {
            for name in ["memory.max", "memory.high", "memory.limit_in_bytes"] {
                limits.extend(read_number(&directory.join(name)));
            }
        }
        limits.extend(directories.iter().filter_map(|directory| inherited_memory_limit(directory)));
        limits.into_iter().min().filter(|&limit| limit < UNLIMITED_FROM_BYTES)
    }

    /// The lowest CPU quota, rounded up as the JVM does, so that all of it can be used.
    pub fn cpus(&self) -> Option<usize> {
        self.directories("cpu").iter().filter_map(|directory| cpu_quota(directory)).min()
    }

    /// The directories of the process's cgroup and of all its ancestors, for one controller. The
    /// root is included, because a container sees its own cgroup there, whatever its path says.
    fn directories(&self, controller: &str) -> Vec<PathBuf> {
        let mut directories = Vec::new();
        // Each line is `ID:CONTROLLERS:PATH`. In cgroups v2 the list of controllers is empty.
        for line in self.membership.lines() {
            let Some((_id, rest)) = line.split_once(':') else { continue };
            let Some((controllers, path)) = rest.split_once(':') else { continue };
            let root = if controllers.is_empty() {
                self.mount.clone()
            } else if controllers.split(',').any(|name| name == controller) {
                self.mount.join(controller)
            } else {
                continue;
            };
            for ancestor in Path::new(path.trim_start_matches('/')).ancestors() {
                directories.push(root.join(ancestor));
            }
        }
        directories
    }
}

fn read_number(file: &Path) -> Option<u64> {
    read_to_string(file).ok()?.trim().parse().ok()
}

/// A container does not see its ancestors, but cgroups v1 reports their limit in `memory.stat`.
fn inherited_memory_limit(directory: &Path) -> Option<u64> {
    let stat = read_to_string(directory.join("memory.stat")).ok()?;
    stat.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok())
}

/// The quota of one cgroup in whole CPUs, rounded up.
fn cpu_quota(directory: &Path) -> Option<usize> {
    let read = |name: &str| read_to_string(directory.join(name)).ok();
    // Cgroups v2 has the quota and the period in one file, and v1 has them in two.
    let text = match read("cpu.max") {
        Some(text) => text,
        None => format!("{} {}", read("cpu.cfs_quota_us")?, read("cpu.cfs_period_us")?),
    };
    // The absence of a quota is written as "max" or -1, which fails to parse.
    let mut words = text.split_whitespace();
    let quota_us: usize = words.next()?.parse().ok()?;
    let period_us: usize = words.next()?.parse().ok()?;
    if quota_us == 0 || period_us == 0 {
        return None;
    }
    Some(quota_us.div_ceil(period_us))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn check(membership: &str, files: &[(&str, &str)]) -> (Option<u64>, Option<usize>) {
        let mount = tempfile::tempdir().expect("a temporary directory");
        for (name, text) in files {
            let path = mount.path().join(name);
            fs::create_dir_all(path.parent().expect("it lies in the mount")).expect("it is made");
            fs::write(path, text).expect("it is written");
        }
        let cgroups = Cgroups { membership: membership.to_owned(), mount: mount.path().to_owned() };
        (cgroups.memory_bytes(), cgroups.cpus())
    }

    #[test]
    fn the_lowest_limit_on_the_way_to_the_root_counts() {
        let nested =
            [("a/b/memory.max", "max\n"), ("a/memory.max", "900\n"), ("c/memory.max", "1")];
        assert_eq!(check("0::/a/b\n", &nested).0, Some(900));
        let both = [("a/memory.max", "9\n"), ("a/memory.high", "7\n")];
        assert_eq!(check("0::/a\n", &both).0, Some(7));
        assert_eq!(check("0::/\n", &[("memory.max", "max\n")]).0, None);
        let container = [("memory/memory.limit_in_bytes", "500\n")];
        assert_eq!(check("5:cpu,cpuacct:/x\n4:memory:/docker/1f\n", &container).0, Some(500));
        let unlimited = ("memory/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(check("4:memory:/\n", &[unlimited]).0, None);
        let parent = ("memory/memory.stat", "rss 1\nhierarchical_memory_limit 300\n");
        assert_eq!(check("4:memory:/\n", &[unlimited, parent]).0, Some(300));
    }

    #[test]
    fn a_cpu_quota_is_rounded_up() {
        for (quota, cpus) in [("199000", Some(2)), ("200000", Some(2)), ("1000", Some(1))]
            .into_iter()
            .chain([("max", None), ("-1", None)])
        {
            let second = format!("{quota} 100000\n");
            let nested = [("a/cpu.max", second.as_str()), ("a/b/cpu.max", "max 100000\n")];
            assert_eq!(check("0::/a/b\n", &nested).1, cpus, "{quota}");
            let first = [("cpu/cpu.cfs_quota_us", quota), ("cpu/cpu.cfs_period_us", "100000\n")];
            assert_eq!(check("5:cpu,cpuacct:/docker/1f\n", &first).1, cpus, "{quota}");
        }
    }
}
