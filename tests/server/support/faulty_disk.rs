//! A file system that fails on order (`faulty_disk.py`), in a mount namespace of its own.

use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use super::process::{Launch, SharedDirectory, directory};

/// The rule `marked-write` strikes the writes that contain this.
pub const MARK: &str = "[marked]";

pub struct FaultyDisk {
    holder: Child,
    responses: Lines<BufReader<ChildStdout>>,
    below: SharedDirectory,
    at: SharedDirectory,
    /// Where an ext4 is mounted whose device is a file of this file system.
    ext4: Option<SharedDirectory>,
}

/// Heals the disk when it is dropped: a process can't end while a call of it stalls.
pub struct Fault<'a>(&'a mut FaultyDisk);

impl FaultyDisk {
    /// `None`, with the test reported as skipped, where FUSE can't be mounted.
    pub fn mount() -> Option<FaultyDisk> {
        if !crate::mounting::can_mount() {
            return None;
        }
        let below = directory();
        let at = directory();
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/faulty_disk.py");
        let mut command = Command::new("unshare");
        command.args(["--mount", "python3", "-S", script]).args([below.path(), at.path()]);
        let holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut holder = holder.expect("unshare (util-linux) is needed");
        let responses = BufReader::new(holder.stdout.take().expect("it is piped")).lines();
        let mut disk = FaultyDisk { holder, responses, below, at, ext4: None };
        if disk.responses.next().is_none() {
            crate::skip::skip("it needs root and /dev/fuse");
            return None;
        }
        Some(disk)
    }

    /// Mounts a faulty disk with an ext4 on top, so that faults come through the page cache.
    pub fn with_ext4() -> Option<FaultyDisk> {
        if !crate::mounting::can_mount_images() {
            return None;
        }
        let mut disk = FaultyDisk::mount()?;
        disk.ext4 = Some(directory());
        let image = disk.below().join("image");
        let mut make = Command::new("mkfs.ext4");
        let made = make.args(["-qF", "-b", "4096"]).arg(image).arg("64M").output();
        assert!(made.expect("e2fsprogs is needed").status.success());
        disk.run("mount -o loop \"$1/image\" \"$0\"");
        Some(disk)
    }

    /// Drops the page cache of the ext4, so that it shows what its device has.
    pub fn remount(&self) {
        super::wait::until("no ring holds its files", || {
            self.shell("umount \"$0\"").output().expect("it runs").status.success()
        });
        self.run("mount -o loop \"$1/image\" \"$0\"");
    }

    /// A command that writes dirty pages as the kernel would, and leaves each file its error.
    pub fn write_back(&self) -> Command {
        self.shell("sync --file-system \"$0\"")
    }

    /// A server on a folder of it.
    pub fn launch(&self, engine: &str, folder: &str) -> Launch {
        Launch::at(engine, &self.top().join(folder)).wrapped(["nsenter", &self.namespace(), "--"])
    }

    fn top(&self) -> &Path {
        self.ext4.as_ref().unwrap_or(&self.at).path()
    }

    fn namespace(&self) -> String {
        format!("--mount=/proc/{}/ns/mnt", self.holder.id())
    }

    /// A script in the namespace. `$0` is the topmost file system, and `$1` the faulty one.
    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args([&self.namespace(), "--", "sh", "-c", script]);
        command.args([self.top(), self.at.path()]);
        command
    }

    fn run(&self, script: &str) {
        let done = self.shell(script).output().expect("it runs");
        assert!(done.status.success(), "{done:?}");
    }

    /// Where its files really are.
    pub fn below(&self) -> &Path {
        self.below.path()
    }

    /// A file by way of the mount, so that the kernel's caches see a change.
    pub fn above(&self, name: &str) -> String {
        format!("/proc/{}/root{}/{name}", self.holder.id(), self.at.path().display())
    }

    /// Puts a rule in force.
    pub fn fail(&mut self, rule: &str) -> Fault<'_> {
        self.say(rule);
        Fault(self)
    }

    fn say(&mut self, line: &str) -> u64 {
        let input = self.holder.stdin.as_mut().expect("it is piped");
        input.write_all(format!("{line}\n").as_bytes()).expect("it listens");
        self.responses.next().expect("it answers").expect("text").parse().expect("a count")
    }
}

impl Fault<'_> {
    /// How many calls it has met.
    pub fn strikes(&mut self) -> u64 {
        self.0.say("")
    }
}

impl Drop for Fault<'_> {
    fn drop(&mut self) {
        self.0.say("EIO none . 0");
    }
}

impl Drop for FaultyDisk {
    fn drop(&mut self) {
        if self.ext4.is_some() {
            // Otherwise the holder's exit would unmount it, and wait for the holder's own
            // responses.
            drop(self.shell("umount --lazy \"$0\"").output());
        }
        self.holder.kill().expect("it is ours");
        self.holder.wait().expect("it is ours");
    }
}
