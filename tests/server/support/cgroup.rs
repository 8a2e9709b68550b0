//! A memory cgroup for one test, in either version of cgroups.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use super::process::Launch;
use super::wait;

/// A cgroup with a memory limit. Servers run in a child of it, which has no limit of its own.
/// Declare it before them: it is removed when it is dropped, which their end must precede.
pub struct Cgroup {
    path: PathBuf,
}

impl Cgroup {
    /// `None`, with the test reported as skipped, where no memory cgroup can be made.
    pub fn limited(mib: u64) -> Option<Cgroup> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name =
            format!("uringlog-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let first_version = Path::new("/sys/fs/cgroup/memory");
        let (root, limit, no_swap) = match first_version.is_dir() {
            true => (first_version, "memory.limit_in_bytes", "memory.swappiness"),
            false => (Path::new("/sys/fs/cgroup"), "memory.max", "memory.swap.max"),
        };
        let cgroup = Cgroup { path: root.join(name) };
        let made = fs::create_dir(&cgroup.path).and_then(|()| {
            let mut file = fs::File::options().write(true).open(cgroup.path.join(limit))?;
            file.write_all((mib << 20).to_string().as_bytes())?;
            // A host without swap may lack the file.
            let _ = fs::write(cgroup.path.join(no_swap), "0");
            fs::create_dir(cgroup.child())
        });
        if made.is_err() {
            crate::skip::skip("it needs root and a memory cgroup");
        }
        made.ok().map(|()| cgroup)
    }

    /// Has a launch start its server in this cgroup.
    pub fn around(&self, launch: Launch) -> Launch {
        let script = format!("echo $$ > {}/cgroup.procs && exec \"$@\"", self.child().display());
        launch.wrapped(["sh", "-c", &script, "sh"])
    }

    fn child(&self) -> PathBuf {
        self.path.join("server")
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // The kernel's workers of a killed server stay in it for a moment.
        for path in [self.child(), self.path.clone()] {
            wait::until("the cgroup is removed", || {
                !path.exists() || fs::remove_dir(&path).is_ok()
            });
        }
    }
}
