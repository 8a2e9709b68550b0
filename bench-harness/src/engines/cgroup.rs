//! Memory cgroups (version 1 or 2) for servers, created below the harness's own cgroup.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::failure::{DoingTo, ExperimentError};

/// The advice for a user who may make no cgroup.
pub const REMEDY: &str =
    "run the harness under `systemd-run --user --scope -p Delegate=yes`, or as root";

const MOUNT: &str = "/sys/fs/cgroup";
/// A killed server's last threads keep its cgroup busy for a moment.
const REMOVAL_MAX: Duration = Duration::from_secs(10);

/// The harness's own cgroup, ready to have capped children. It must outlive them.
pub struct Parent {
    folder: PathBuf,
    is_v2: bool,
    /// A child that the harness has moved itself into. In version 2, a cgroup that holds processes
    /// cannot limit its children.
    harness_child: Option<Cgroup>,
}

/// A child cgroup, which is removed when it is dropped.
pub struct Cgroup {
    folder: PathBuf,
    is_v2: bool,
}

impl Parent {
    /// Finds the harness's cgroup, and enables the memory controller for its children.
    ///
    /// # Errors
    /// Fails without a memory controller or without permission. In version 2 it also fails if the
    /// harness shares its cgroup with other processes.
    pub fn find() -> Result<Parent, ExperimentError> {
        let membership_file = Path::new("/proc/self/cgroup");
        let membership = fs::read_to_string(membership_file).doing_to("read", membership_file)?;
        let (mount, path, is_v2) = place(&membership);
        // A container may see its own cgroup at the root of the mount, whatever its path says.
        let nested = mount.join(path);
        let folder = if nested.is_dir() { nested } else { mount };
        let mut parent = Parent { folder, is_v2, harness_child: None };
        let is_enabled = read(&parent.folder, "cgroup.subtree_control").contains("memory");
        if is_v2 && !is_enabled {
            let child = parent.child("self")?;
            let child = parent.harness_child.insert(child);
            write(&child.folder, "cgroup.procs", std::process::id())?;
            write(&parent.folder, "cgroup.subtree_control", "+memory")?;
        }
        Ok(parent)
    }

    /// Creates a child whose processes may use `bytes` of memory, including their page cache.
    pub fn capped(&self, name: &str, bytes: u64) -> Result<Cgroup, ExperimentError> {
        let child = self.child(name)?;
        write(&child.folder, child.file("memory.limit_in_bytes", "memory.max"), bytes)?;
        // A kernel without swap has no such file.
        drop(write(&child.folder, child.file("memory.swappiness", "memory.swap.max"), 0));
        Ok(child)
    }

    fn child(&self, name: &str) -> Result<Cgroup, ExperimentError> {
        let folder = self.folder.join(format!("bench-harness-{}-{name}", std::process::id()));
        fs::create_dir(&folder).doing_to("make the cgroup", &folder)?;
        Ok(Cgroup { folder, is_v2: self.is_v2 })
    }
}

impl Drop for Parent {
    fn drop(&mut self) {
        if self.harness_child.is_some() {
            // If this fails the harness stays in a cgroup without limits of its own.
            drop(write(&self.folder, "cgroup.subtree_control", "-memory"));
            drop(write(&self.folder, "cgroup.procs", std::process::id()));
        }
    }
}

impl Cgroup {
    /// Returns a command that joins the cgroup before it executes `program`. The program therefore
    /// sees the memory limit, and all its memory is charged to the cgroup.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ >"$0" && exec "$@""#]);
        command.arg(self.folder.join("cgroup.procs")).arg(program);
        command
    }

    /// Returns the memory that is charged to the cgroup now, including page cache.
    pub fn used_bytes(&self) -> u64 {
        let text = read(&self.folder, self.file("memory.usage_in_bytes", "memory.current"));
        text.trim().parse().unwrap_or_default()
    }

    /// Counts the processes that the kernel has killed for exceeding the limit.
    pub fn oom_kills(&self) -> u64 {
        let text = read(&self.folder, self.file("memory.oom_control", "memory.events"));
        text.lines()
            .find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok())
            .unwrap_or_default()
    }

    fn file(&self, v1: &'static str, v2: &'static str) -> &'static str {
        if self.is_v2 { v2 } else { v1 }
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let until = Instant::now() + REMOVAL_MAX;
        while fs::remove_dir(&self.folder).is_err() && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// The mount with the memory controller, the process's path below it, and whether it is version 2.
fn place(membership: &str) -> (PathBuf, &str, bool) {
    let path_of = |controller: &str| {
        membership.lines().find_map(|line| {
            let (_id, rest) = line.split_once(':')?;
            let (controllers, path) = rest.split_once(':')?;
            let has_controller = controllers.split(',').any(|name| name == controller);
            has_controller.then(|| path.trim_start_matches('/'))
        })
    };
    match path_of("memory") {
        Some(path) => (Path::new(MOUNT).join("memory"), path, false),
        None => (MOUNT.into(), path_of("").unwrap_or_default(), true),
    }
}

fn read(folder: &Path, name: &str) -> String {
    fs::read_to_string(folder.join(name)).unwrap_or_default()
}

/// Writes to a control file. It never creates the file, so it fails in an ordinary folder.
fn write(folder: &Path, name: &str, value: impl ToString) -> Result<(), ExperimentError> {
    use std::io::Write;
    let path = folder.join(name);
    let file = fs::OpenOptions::new().write(true).open(&path);
    file.and_then(|mut file| file.write_all(value.to_string().as_bytes())).doing_to("write", &path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_controller_is_found_in_either_version() {
        let mixed = "5:devices:/\n4:cpu,memory:/a/b\n0::/c\n";
        assert_eq!(place(mixed), ("/sys/fs/cgroup/memory".into(), "a/b", false));
        assert_eq!(place("0::/c.scope\n"), ("/sys/fs/cgroup".into(), "c.scope", true));
    }
}
