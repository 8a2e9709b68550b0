//! The write cache of a server: how large it is, and whether it can be used in the directory.

use std::fs::read_to_string;
use std::path::Path;

use crate::broker::config::ServerConfig;
use crate::disk::plain::path_of;
use crate::shard::write_behind::{NoDirectWrites, check_direct_writes};
use crate::shard::{JournalFile, WriteBehind};
use crate::units::{ByteCount, u64_of};

const CACHE_BYTES_MAX: u64 = 256 << 20;
/// By default the cache takes at most one part in so many of a cgroup's memory.
const CGROUP_SHARE: u64 = 8;
/// The reserve grows by at most this much for records that only the journals have.
const UNWRITTEN_BYTES_MAX: u64 = 128 << 20;

/// Why segments are written through the page cache, before each acknowledgement.
#[derive(Debug, thiserror::Error)]
pub(super) enum WriteThrough {
    #[error("uringlog.write.cache.bytes.max is 0")]
    Disabled,
    #[error("there is no journal")]
    NoJournal,
    #[error(transparent)]
    Directory(#[from] NoDirectWrites),
}

/// One shard's share of the cache; `None` if it is turned off.
pub(super) fn of_shard(config: &ServerConfig, shards: usize) -> Option<WriteBehind> {
    let bytes = config.write_cache_bytes_max.unwrap_or_else(default_bytes);
    let mut share = WriteBehind::new(ByteCount(bytes.0 / u64_of(shards)));
    share.is_direct_on_plain_files = config.writes_plain_files_directly;
    (0 < bytes.0).then_some(share)
}

/// The disk space that the records in all shards' caches may need after a crash.
///
/// # Errors
/// Why the shards use no cache with these journals.
pub(super) fn unwritten_bytes_max(
    config: &ServerConfig,
    journals: &[JournalFile],
) -> Result<ByteCount, WriteThrough> {
    let journal = journals.first().ok_or(WriteThrough::NoJournal)?;
    let share = of_shard(config, journals.len()).ok_or(WriteThrough::Disabled)?;
    check_direct_writes(&path_of(&journal.place))?;
    // Segments are synced long before a journal is half full, and the rest of the cache is room.
    let of_shard = share.cache_bytes_max.min(config.journal.bytes).0 / 2;
    Ok(ByteCount(UNWRITTEN_BYTES_MAX.min(of_shard.saturating_mul(u64_of(journals.len())))))
}

fn default_bytes() -> ByteCount {
    let membership = read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limit = cgroup_limit(&membership, Path::new("/sys/fs/cgroup"));
    ByteCount(limit.map_or(CACHE_BYTES_MAX, |it| CACHE_BYTES_MAX.min(it / CGROUP_SHARE)))
}

/// The lowest memory limit of the process's cgroup and its ancestors, in either version of cgroups.
/// A container sees its own cgroup at the root of the mount, whatever its path says.
fn cgroup_limit(membership: &str, mount: &Path) -> Option<u64> {
    let files = membership.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, names): (_, &[&str]) = match controllers {
            "" => (mount.to_owned(), &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|it| it == "memory") => {
                (mount.join("memory"), &["memory.limit_in_bytes"])
            }
            _ => return None,
        };
        let groups =
            Path::new(path.trim_start_matches('/')).ancestors().map(move |it| root.join(it));
        Some(groups.flat_map(move |group| names.iter().map(move |name| group.join(name))))
    });
    files.flatten().filter_map(|file| read_to_string(file).ok()?.trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn check(membership: &str, files: &[(&str, &str)]) -> Option<u64> {
        let mount = tempfile::tempdir().expect("a temporary directory");
        for (name, text) in files {
            let path = mount.path().join(name);
            fs::create_dir_all(path.parent().expect("it lies in the mount")).expect("it is made");
            fs::write(path, text).expect("it is written");
        }
        cgroup_limit(membership, mount.path())
    }

    #[test]
    fn the_lowest_limit_on_the_way_to_the_root_counts() {
        let nested =
            [("a/b/memory.max", "max\n"), ("a/memory.max", "900\n"), ("c/memory.max", "1")];
        assert_eq!(check("0::/a/b\n", &nested), Some(900));
        assert_eq!(check("0::/a\n", &[("a/memory.max", "9\n"), ("a/memory.high", "7\n")]), Some(7));
        assert_eq!(check("0::/\n", &[("memory.max", "max\n")]), None);
        let container = [("memory/memory.limit_in_bytes", "500\n")];
        assert_eq!(check("5:cpu,cpuacct:/x\n4:memory:/docker/1f\n", &container), Some(500));
    }
}
