//! The limits of the process's cgroup and its ancestors, in either version of cgroups.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// The first version writes "no limit" as a number just below 2^63.
const UNLIMITED_FROM_BYTES: u64 = 1 << 62;

pub(super) struct Cgroups {
    /// The text of `/proc/self/cgroup`.
    membership: String,
    mount: PathBuf,
}

impl Cgroups {
    pub fn of_process() -> Cgroups {
        let membership = read_to_string("/proc/self/cgroup").unwrap_or_default();
        Cgroups { membership, mount: PathBuf::from("/sys/fs/cgroup") }
    }

    /// The lowest memory limit.
    pub fn memory_bytes(&self) -> Option<u64> {
        let names = ["memory.max", "memory.high", "memory.limit_in_bytes"];
        let groups = self.groups("memory");
        let files = groups.iter().flat_map(|group| names.map(|name| group.join(name)));
        let limits = files.filter_map(|file| read_to_string(file).ok()?.trim().parse().ok());
        // A container does not see its ancestors, but the first version tells it their limit.
        let inherited = groups.iter().filter_map(|group| {
            let stat = read_to_string(group.join("memory.stat")).ok()?;
            stat.lines().find_map(|it| it.strip_prefix("hierarchical_memory_limit ")?.parse().ok())
        });
        limits.chain(inherited).min().filter(|it| *it < UNLIMITED_FROM_BYTES)
    }

    /// The lowest CPU quota, rounded up as the JVM does, so that all of it can be used.
    pub fn cpus(&self) -> Option<usize> {
        let of_group = |group: &PathBuf| {
            let read = |name: &str| read_to_string(group.join(name)).ok();
            let first_version =
                || Some(format!("{} {}", read("cpu.cfs_quota_us")?, read("cpu.cfs_period_us")?));
            let text = read("cpu.max").or_else(first_version)?;
            // No quota is written as "max" or -1.
            let mut numbers =
                text.split_whitespace().map(|it| it.parse::<usize>().ok().filter(|it| *it != 0));
            Some(numbers.next()??.div_ceil(numbers.next()??))
        };
        self.groups("cpu").iter().filter_map(of_group).min()
    }

    /// A container sees its own cgroup at the root of the mount, whatever its path says.
    fn groups(&self, controller: &str) -> Vec<PathBuf> {
        let of_line = |line: &str| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let root = match controllers {
                "" => self.mount.clone(),
                _ if controllers.split(',').any(|it| it == controller) => {
                    self.mount.join(controller)
                }
                _ => return None,
            };
            let ancestors = Path::new(path.trim_start_matches('/')).ancestors();
            Some(Vec::from_iter(ancestors.map(|it| root.join(it))))
        };
        self.membership.lines().filter_map(of_line).flatten().collect()
    }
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
