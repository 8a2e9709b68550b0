//! What the device under a directory needs for a durable write.

use std::fs::read_to_string;
use std::path::Path;

use rustix::fs::{major, minor, stat};

/// Whether a durable write there is a write and then a flush of the device's cache: it has a
/// volatile one, and no writes that pass it (FUA). `false` where the kernel does not tell.
pub fn needs_flush(directory: &Path) -> bool {
    stat(directory).is_ok_and(|status| {
        let device = format!("/sys/dev/block/{}:{}", major(status.st_dev), minor(status.st_dev));
        described_needs_flush(Path::new(&device))
    })
}

fn described_needs_flush(device: &Path) -> bool {
    // A partition has the queue of its disk.
    let queue = if device.join("partition").exists() { "../queue" } else { "queue" };
    let says = |name: &str, value: &str| {
        read_to_string(device.join(queue).join(name)).is_ok_and(|it| it.trim_end() == value)
    };
    says("write_cache", "write back") && says("fua", "0")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_a_volatile_cache_without_fua_needs_a_flush() {
        let top = tempfile::tempdir().expect("a temporary directory");
        let (disk, partition) = (top.path().join("sda"), top.path().join("8:1"));
        fs::create_dir_all(disk.join("queue")).expect("it is made");
        fs::create_dir(disk.join("sda1")).expect("it is made");
        fs::write(disk.join("sda1/partition"), "1\n").expect("it is written");
        std::os::unix::fs::symlink(disk.join("sda1"), &partition).expect("it is linked");
        assert!(!described_needs_flush(&disk), "nothing is told");
        for (cache, fua, expected) in
            [("back", 0, true), ("back", 1, false), ("through", 0, false), ("through", 1, false)]
        {
            fs::write(disk.join("queue/write_cache"), format!("write {cache}\n")).expect("written");
            fs::write(disk.join("queue/fua"), format!("{fua}\n")).expect("it is written");
            let found = [&disk, &partition].map(|it| described_needs_flush(it));
            assert_eq!(found, [expected; 2], "{cache}, {fua}");
        }
        assert!(!needs_flush(Path::new("/proc")), "it has no device");
    }
}
