//! Memory cgroups for servers, in either version, below the cgroup that the harness is in.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::failure::{DoingTo, ExperimentError};

const MOUNT: &str = "/sys/fs/cgroup";
/// A killed server's last threads keep its cgroup busy for a moment.
const REMOVAL_MAX: Duration = Duration::from_secs(10);

/// The harness's own cgroup, ready to have capped children. It must outlive them.
pub struct Parent {
    folder: PathBuf,
    is_v2: bool,
    /// Where the harness waits meanwhile: in version 2, a cgroup with processes caps no children.
    aside: Option<Cgroup>,
}

/// A child; removed when it is dropped.
pub struct Cgroup {
    folder: PathBuf,
    is_v2: bool,
}

impl Parent {
    /// # Errors
    /// Without a memory controller or the permission. In version 2 also when the harness shares its
    /// cgroup with other processes.
    pub fn find() -> Result<Parent, ExperimentError> {
        let own = Path::new("/proc/self/cgroup");
        let membership = fs::read_to_string(own).doing_to("read", own)?;
        let (mount, path, is_v2) = place(&membership);
        // A container may see its own cgroup at the root of the mount, whatever its path says.
        let folder = Some(mount.join(path)).filter(|folder| folder.is_dir()).unwrap_or(mount);
        let mut parent = Parent { folder, is_v2, aside: None };
        let is_enabled = read(&parent.folder, "cgroup.subtree_control").contains("memory");
        if is_v2 && !is_enabled {
            let aside = parent.aside.insert(parent.child("self")?);
            write(&aside.folder, "cgroup.procs", std::process::id())?;
            write(&parent.folder, "cgroup.subtree_control", "+memory")?;
        }
        Ok(parent)
    }

    /// A child whose processes and their page cache may take so many bytes.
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
        if self.aside.is_some() {
            // If this fails the harness stays in a cgroup without limits of its own.
            drop(write(&self.folder, "cgroup.subtree_control", "-memory"));
            drop(write(&self.folder, "cgroup.procs", std::process::id()));
        }
    }
}

impl Cgroup {
    /// A process joins by writing its id to this file.
    pub fn processes(&self) -> PathBuf {
        self.folder.join("cgroup.procs")
    }

    /// Memory that is charged to it now, page cache included.
    pub fn used_bytes(&self) -> u64 {
        let text = read(&self.folder, self.file("memory.usage_in_bytes", "memory.current"));
        text.trim().parse().unwrap_or_default()
    }

    /// Processes that the kernel has killed at the cap.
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
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers
                .split(',')
                .any(|name| name == controller)
                .then(|| path.trim_start_matches('/'))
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

/// Never creates a file, so that a folder that is no cgroup doesn't pass for one.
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
