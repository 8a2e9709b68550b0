//! Skips the tests that mount file systems on a host that does not allow it.

use std::process::Command;

use crate::skip::skip;

/// Returns whether this process may mount, and otherwise reports the test as skipped.
pub fn can_mount() -> bool {
    succeeds("unshare --mount true", "mounting needs root")
}

/// Returns whether an ext4 or XFS in a file can be mounted, and otherwise reports the test as
/// skipped.
pub fn can_mount_images() -> bool {
    can_mount()
        && succeeds("losetup --find", "there is no loop device")
        && succeeds(
            "command -v mkfs.ext4 && command -v mkfs.xfs",
            "mkfs.ext4 or mkfs.xfs is missing",
        )
}

fn succeeds(script: &str, reason: &str) -> bool {
    let output = Command::new("sh").args(["-c", script]).output().expect("sh runs");
    if !output.status.success() {
        skip(reason);
    }
    output.status.success()
}
