//! A cgroup for one test, in either version of cgroups.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use super::process::Launch;
use super::wait;

const ROOT: &str = "/sys/fs/cgroup";

/// A cgroup with a limit. Servers run in a child of it, which has no limit of its own.
/// Declare it before them: it is removed when it is dropped, which their end must precede.
pub struct Cgroup {
    path: PathBuf,
}

impl Cgroup {
    /// `None`, with the test reported as skipped, where no memory cgroup can be made.
    pub fn limited(mib: u64) -> Option<Cgroup> {
        let (limit, no_swap) = match is_first_version("memory") {
            true => ("memory.limit_in_bytes", "memory.swappiness"),
            false => ("memory.max", "memory.swap.max"),
        };
        let cgroup = Cgroup::new("memory", limit, &(mib << 20).to_string())?;
        // A host without swap may lack the file.
        let _ = fs::write(cgroup.path.join(no_swap), "0");
        Some(cgroup)
    }

    /// Like [`Cgroup::limited`], for [`Cgroup::limit_threads`].
    pub fn for_threads() -> Option<Cgroup> {
        Cgroup::new("pids", "pids.max", "max")
    }

    fn new(controller: &str, limit: &str, value: &str) -> Option<Cgroup> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name =
            format!("uringlog-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let root = Path::new(ROOT).join(if is_first_version(controller) { controller } else { "" });
        let cgroup = Cgroup { path: root.join(name) };
        let made = fs::create_dir(&cgroup.path).and_then(|()| {
            let mut file = fs::File::options().write(true).open(cgroup.path.join(limit))?;
            file.write_all(value.as_bytes())?;
            fs::create_dir(cgroup.child())
        });
        if made.is_err() {
            crate::skip::skip(&format!("it needs root and a {controller} cgroup"));
        }
        made.ok().map(|()| cgroup)
    }

    pub fn limit_threads(&self, threads: u64) {
        fs::write(self.path.join("pids.max"), threads.to_string()).expect("it is ours");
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

fn is_first_version(controller: &str) -> bool {
    Path::new(ROOT).join(controller).is_dir()
}
