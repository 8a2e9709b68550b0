//! The properties of the block device that holds a file, as sysfs shows them.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};

use super::fs;

/// Returns the folder in sysfs of the file's device. It exists only for a block device.
///
/// # Errors
/// The file cannot be examined.
pub fn folder_of(file: &Path) -> std::io::Result<PathBuf> {
    let device = fs::metadata(file)?.dev();
    Ok(format!("/sys/dev/block/{}:{}", major(device), minor(device)).into())
}

/// Whether one request is known to make a write durable, because the file's device has no volatile
/// cache or can bypass it (FUA).
pub(crate) fn writes_through(file: &Path) -> bool {
    folder_of(file).is_ok_and(|folder| device_writes_through(&folder))
}

fn device_writes_through(device: &Path) -> bool {
    // A partition has no queue of its own, and its folder lies in that of its disk.
    let queue = if fs::exists(device.join("partition")) { "../queue" } else { "queue" };
    let says = |name: &str, value: &[u8]| {
        fs::read(device.join(queue).join(name)).is_ok_and(|text| text.trim_ascii() == value)
    };
    says("fua", b"1") || says("write_cache", b"write through")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the answers for a disk with these properties, and for its partition.
    fn check(write_cache: &str, fua: &str) -> [bool; 2] {
        let sysfs = tempfile::tempdir().expect("a temporary directory");
        let files = [("queue/write_cache", write_cache), ("queue/fua", fua), ("a1/partition", "1")];
        for (name, text) in files {
            let path = sysfs.path().join("a").join(name);
            std::fs::create_dir_all(path.parent().expect("it has one")).expect("it is made");
            std::fs::write(path, format!("{text}\n")).expect("it is written");
        }
        std::os::unix::fs::symlink("a/a1", sysfs.path().join("8:1")).expect("it is made");
        ["a", "8:1"].map(|device| device_writes_through(&sysfs.path().join(device)))
    }

    #[test]
    fn only_a_volatile_cache_without_fua_needs_a_flush() {
        assert_eq!(check("write back", "0"), [false; 2]);
        assert_eq!(check("write back", "1"), [true; 2]);
        assert_eq!(check("write through", "0"), [true; 2]);
    }

    #[test]
    fn an_unknown_device_may_need_a_flush() {
        assert!(!writes_through(Path::new("/proc/self/stat")));
    }
}
