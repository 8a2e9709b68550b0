//! The mount of a directory, from `/proc/self/mountinfo`, and its risks to durability.

use std::fs;
use std::path::{Path, PathBuf};

/// A mounted file system.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mount {
    /// The mount point.
    pub point: PathBuf,
    /// The file system's type.
    pub kind: String,
    /// The mounted device or other source.
    pub device: String,
    /// The options of the mount and of the file system, separated by commas and without duplicates.
    pub options: String,
    /// Whether an ext4 has a file system journal; `None` for other types, or if sysfs doesn't say.
    pub has_journal: Option<bool>,
}

/// A property of a file system that can lose records after they were synced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Risk {
    /// The property and its consequence, as a clause.
    pub problem: &'static str,
    /// The operator's remedy, as an imperative.
    pub remedy: &'static str,
}

const IN_MEMORY: Risk = Risk {
    problem: "the file system is in memory, so a restart of the host loses all records",
    remedy: "put the data directory on a local disk with XFS or ext4",
};
const VOLATILE: Risk = Risk {
    problem: "the volatile mount ignores syncs, so a power cut can lose records",
    remedy: "put the data directory on a volume",
};
const NO_BARRIERS: Risk = Risk {
    problem: "write barriers are off, so a power cut can lose records in the disk's cache",
    remedy: "mount the file system without nobarrier or barrier=0",
};
const NO_JOURNAL: Risk = Risk {
    problem: "this ext4 has no file system journal, so a power cut can lose new files",
    remedy: "use XFS, or unmount the file system and run tune2fs -O has_journal on its device",
};
const NEVER_A_JOURNAL: Risk = Risk {
    problem: "ext2 and FAT have no file system journal, so a power cut can lose new files",
    remedy: IN_MEMORY.remedy,
};
const REMOTE: Risk = Risk {
    problem: "a network or FUSE file system may lose synced records in a power cut",
    remedy: IN_MEMORY.remedy,
};
const OVERLAY: Risk = Risk {
    problem: "the file system is an overlay, so removing the container loses all records",
    remedy: VOLATILE.remedy,
};

impl Mount {
    /// Looks up the mount of an existing directory.
    pub fn of(directory: &Path) -> Option<Mount> {
        let mountinfo = fs::read("/proc/self/mountinfo").ok()?;
        let path = fs::canonicalize(directory).ok()?;
        let mount = mount_of(&String::from_utf8_lossy(&mountinfo), &path)?;
        Some(Mount { has_journal: has_journal(&mount), ..mount })
    }

    /// The risks of this mount, worst first. Both `doctor` and a starting server report them.
    pub fn risks(&self) -> Vec<Risk> {
        let has_option = |name: &str| self.options.split(',').any(|option| option == name);
        let checks = [
            (self.is_memory(), IN_MEMORY),
            (has_option("volatile") || has_option("fsync=volatile"), VOLATILE),
            (has_option("nobarrier") || has_option("barrier=0"), NO_BARRIERS),
            (self.has_journal == Some(false), NO_JOURNAL),
            (["ext2", "vfat", "exfat"].contains(&self.kind.as_str()), NEVER_A_JOURNAL),
            (self.is_remote(), REMOTE),
            (self.kind == "overlay", OVERLAY),
        ];
        checks.into_iter().filter_map(|(applies, risk)| applies.then_some(risk)).collect()
    }

    /// Whether the mount is read-only.
    pub fn is_read_only(&self) -> bool {
        self.options.split(',').any(|option| option == "ro")
    }

    /// Whether the file system keeps its files only in memory.
    pub fn is_memory(&self) -> bool {
        matches!(self.kind.as_str(), "tmpfs" | "ramfs" | "rootfs")
    }

    /// Whether another host keeps the files.
    pub fn is_remote(&self) -> bool {
        let kind = self.kind.as_str();
        ["nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "afs"].contains(&kind)
            || kind.starts_with("fuse.")
    }
}

/// Finds the mount of `path`, which must be absolute and without links. That is the mount with the
/// longest mount point above the path, and the last one if several have that mount point.
fn mount_of(mountinfo: &str, path: &Path) -> Option<Mount> {
    let mounts = mountinfo.lines().filter_map(parse);
    let candidates = mounts.filter(|mount| path.starts_with(&mount.point));
    candidates.max_by_key(|mount| mount.point.components().count())
}

fn has_journal(mount: &Mount) -> Option<bool> {
    // `/dev/mapper/NAME` is a link to the `dm-N` that sysfs knows.
    let device = fs::canonicalize(&mount.device).unwrap_or_else(|_| mount.device.clone().into());
    let device = device.file_name()?.to_str()?;
    let path = format!("/sys/fs/ext4/{device}/journal_task");
    if mount.kind != "ext4" {
        return None;
    }
    // The file has the id of the journal's thread, if there is a journal.
    let task = fs::read_to_string(path).ok()?;
    Some(task.trim().parse::<u32>().is_ok())
}

/// Parses a line of `mountinfo`. Its fields are: id, parent, device number, root, mount point,
/// options, optional fields, a dash, type, source, and the options of the file system.
fn parse(line: &str) -> Option<Mount> {
    let (mount_fields, file_system_fields) = line.split_once(" - ")?;
    let mut mount_fields = mount_fields.split(' ').skip(4);
    let mut file_system_fields = file_system_fields.split(' ');
    let point = mount_fields.next()?;
    let mount_options = mount_fields.next()?;
    let kind = file_system_fields.next()?;
    let device = file_system_fields.next()?;
    let file_system_options = file_system_fields.next().unwrap_or("");

    let mut options: Vec<&str> = mount_options.split(',').collect();
    for option in file_system_options.split(',').filter(|option| !option.is_empty()) {
        // The file system's "rw" says nothing about a mount that is "ro".
        if !options.contains(&option) && option != "rw" {
            options.push(option);
        }
    }
    Some(Mount {
        point: unescaped(point).into(),
        kind: kind.to_owned(),
        device: unescaped(device),
        options: options.join(","),
        has_journal: None,
    })
}

/// Undoes the escapes of `mountinfo`, which writes blanks, tabs, newlines and backslashes as three
/// octal digits.
fn unescaped(text: &str) -> String {
    text.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_that_lose_what_was_synced_are_warned_of() {
        let check = |back: &str| {
            let mount = parse(&format!("1 1 0:1 / / rw - {back}")).expect("a line");
            mount.risks()
        };
        assert_eq!(check("overlay overlay rw,fsync=volatile"), [VOLATILE, OVERLAY]);
        assert_eq!(check("ext4 /dev/sda rw,nobarrier"), [NO_BARRIERS]);
        assert_eq!(check("ext2 /dev/sda rw"), [NEVER_A_JOURNAL]);
        assert_eq!(check("nfs4 box:/export rw"), [REMOTE]);
        assert_eq!(check("ext4 /dev/sda rw,barrier=1"), []);
    }

    const MOUNTINFO: &str = "\
27 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw,discard
30 27 254:1 / /srv rw,noatime - xfs /dev/vdb rw,attr2
31 27 254:2 / /srv ro,noatime - ext4 /dev/vdc rw
32 27 0:40 / /mnt/my\\040disk rw - tmpfs tmpfs rw,size=1k
33 27 0:41 / /srv/nfs rw - nfs4 box:/export rw
";

    fn device(path: &str) -> String {
        mount_of(MOUNTINFO, Path::new(path)).expect("a mount").device
    }

    #[test]
    fn the_longest_and_last_mount_counts() {
        assert_eq!(device("/home/x"), "/dev/vda");
        assert_eq!(device("/srv"), "/dev/vdc");
        assert_eq!(device("/srv/data"), "/dev/vdc");
        assert_eq!(device("/srvdata"), "/dev/vda");
        assert_eq!(device("/srv/nfs/data"), "box:/export");
        assert_eq!(mount_of("", Path::new("/")), None);
        assert_eq!(mount_of("garbage\n1 2 3 - x", Path::new("/")), None);
    }

    #[test]
    fn what_a_mount_says_about_itself() {
        let mount = |path| mount_of(MOUNTINFO, Path::new(path)).expect("a mount");
        assert_eq!(mount("/").options, "rw,relatime,discard");
        assert!(mount("/srv").is_read_only());
        assert!(!mount("/").is_read_only());
        assert!(mount("/mnt/my disk/x").is_memory());
        assert!(mount("/srv/nfs").is_remote());
        assert!(!mount("/srv").is_remote());
    }
}
