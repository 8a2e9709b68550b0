//! File systems for one test, seen by its processes only: they live in a mount namespace, and are
//! gone with the process that holds it. Needs root, and says so.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::fs::{FallocateFlags, fallocate};

use super::process::{SharedDirectory, directory};

/// A file system of limited size on a directory.
pub struct Mount {
    holder: Child,
    at: SharedDirectory,
}

impl Mount {
    /// Mounts a tmpfs with these options (`size=16m`, `ro`).
    pub fn tmpfs(options: &str) -> Mount {
        Mount::by(&format!("mount -t tmpfs -o {options} uringlog-test \"$0\""))
    }

    /// An ext4 with a journal, of so many MiB.
    pub fn ext4(mib: u32) -> Mount {
        Mount::image(mib, "mkfs.ext4 -qF -b 4096 -m 0", "defaults")
    }

    /// An ext4 that keeps 2% of its blocks for root, if root is to use it. Tests fill a disk as
    /// root, and would thereby take from any other user the blocks that it frees next.
    pub fn ext4_for(mib: u32, is_root: bool) -> Mount {
        let percent = if is_root { 2 } else { 0 };
        Mount::image(mib, &format!("mkfs.ext4 -qF -b 4096 -m {percent}"), "defaults")
    }

    /// An XFS on sectors of 4 KiB; it needs 300 MiB at least.
    pub fn xfs(mib: u32) -> Mount {
        Mount::image(mib, "mkfs.xfs -qf -s size=4096", "defaults")
    }

    /// A file system in a file, which the mount hides. Its loop device goes with the mount.
    pub fn image(mib: u32, make: &str, options: &str) -> Mount {
        let image = "\"$0/image\"";
        let made = format!("truncate -s {mib}M {image} && {make} {image} >&2");
        Mount::by(&format!("{made} && mount -o loop,{options} {image} \"$0\""))
    }

    /// Runs a shell command that mounts something on the directory `$0`.
    fn by(command: &str) -> Mount {
        let at = directory();
        let script = format!("{command} && echo mounted && read -r _");
        let mut holder = Command::new("unshare")
            .args(["--mount", "sh", "-c", &script])
            .arg(at.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("unshare (util-linux) is needed");
        let mut said = [0; 8];
        let mounted = holder.stdout.take().expect("it is piped").read_exact(&mut said);
        if mounted.is_err() {
            let mut why = String::new();
            let from = holder.stderr.take().expect("it is piped").read_to_string(&mut why);
            from.expect("it ended");
            panic!("this test needs root and the right to mount: {why}");
        }
        Mount { holder, at }
    }

    /// The directory, as processes in the namespace name it.
    pub fn path(&self) -> &Path {
        self.at.path()
    }

    /// A file of it, as this process names it.
    pub fn outside(&self, name: &str) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.holder.id()));
        let inside = self.at.path().strip_prefix("/").expect("it is absolute");
        root.join(inside).join(name)
    }

    /// Makes a file that takes every free block.
    pub fn fill(&self, name: &str) {
        File::create(self.outside(name)).expect("there is room for its name");
        self.fill_further(name);
    }

    /// Grows a file by every free block. A disk without room for a new file is full already.
    pub fn fill_further(&self, name: &str) {
        let Ok(file) = File::options().create(true).append(true).open(self.outside(name)) else {
            return;
        };
        let mut length = file.metadata().expect("it is open").len();
        for bytes in [16 << 20, 1 << 20, 64 << 10, 4096] {
            while fallocate(&file, FallocateFlags::empty(), length, bytes).is_ok() {
                length += bytes;
            }
        }
    }

    /// What to run a program by so that it sees the file system.
    pub fn wrapper(&self) -> Vec<OsString> {
        let namespace = format!("--mount=/proc/{}/ns/mnt", self.holder.id());
        ["nsenter", &namespace, "--"].map(OsString::from).to_vec()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        self.holder.kill().expect("it is ours");
        self.holder.wait().expect("it is ours");
    }
}
