//! A file system that fails on order (`faulty_disk.py`), in a mount namespace of its own.

use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use super::process::{Launch, SharedDirectory, directory};

pub struct FaultyDisk {
    holder: Child,
    answers: Lines<BufReader<ChildStdout>>,
    below: SharedDirectory,
    at: SharedDirectory,
}

/// Heals the disk when it is dropped: a process can't end while a call of it stalls.
pub struct Fault<'a>(&'a mut FaultyDisk);

impl FaultyDisk {
    /// `None`, with the reason printed, where FUSE can't be mounted.
    pub fn mount() -> Option<FaultyDisk> {
        let (below, at) = (directory(), directory());
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/faulty_disk.py");
        let mut command = Command::new("unshare");
        command.args(["--mount", "python3", script]).args([below.path(), at.path()]);
        let holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut holder = holder.expect("unshare (util-linux) is needed");
        let answers = BufReader::new(holder.stdout.take().expect("it is piped")).lines();
        let mut disk = FaultyDisk { holder, answers, below, at };
        if disk.answers.next().is_none() {
            // Not by `eprintln!`, which the test runner swallows.
            writeln!(std::io::stderr(), "skipped: it needs root and /dev/fuse").expect("stderr");
            return None;
        }
        Some(disk)
    }

    /// A server on a folder of it.
    pub fn launch(&self, engine: &str, folder: &str) -> Launch {
        let namespace = format!("--mount=/proc/{}/ns/mnt", self.holder.id());
        Launch::at(engine, &self.at.path().join(folder)).wrapped(["nsenter", &namespace, "--"])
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
        self.answers.next().expect("it answers").expect("text").parse().expect("a count")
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
        self.holder.kill().expect("it is ours");
        self.holder.wait().expect("it is ours");
    }
}
