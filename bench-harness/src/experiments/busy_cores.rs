//! Keeps cores busy, as other programs do on a shared machine.

use std::process::{Child, Command, Stdio};

use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_setaffinity};

use crate::failure::{Doing, ExperimentError};

/// The loop also ends if the harness is killed.
const LOOP: &str = "while kill -0 $PPID; do :; done";

/// A sentence for the method of a load beside [`BusyCores`].
pub const METHOD: &str = "*Beside busy cores*, every core also runs an endless loop. The loops \
    have the contender's priority, and are in its scheduling group.";

/// A loop on each core, until this is dropped. The loops are processes, so their CPU time does not
/// count as the load generator's.
pub struct BusyCores(Vec<Child>);

impl BusyCores {
    pub fn start(cores: &[usize]) -> Result<BusyCores, ExperimentError> {
        let mut busy = BusyCores(Vec::new());
        for core in cores {
            let mut command = Command::new("sh");
            let child = command.args(["-c", LOOP]).stderr(Stdio::null()).spawn();
            let child = busy.0.push_mut(child.doing("start a busy loop")?);
            let mut set = CpuSet::new();
            set.set(*core);
            sched_setaffinity(Some(Pid::from_child(child)), &set).doing("pin a busy loop")?;
        }
        Ok(busy)
    }
}

impl Drop for BusyCores {
    fn drop(&mut self) {
        for child in &mut self.0 {
            // Ctrl-C may have ended it already.
            drop(child.kill());
            drop(child.wait());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use uringlog::ring::affinity::allowed_cores;

    use super::*;
    use crate::measure::proc_field;

    #[test]
    fn each_core_has_a_loop_until_the_end() {
        let cores = allowed_cores();
        let busy = BusyCores::start(&cores).expect("they start");
        let paths = Vec::from_iter(busy.0.iter().map(|child| format!("/proc/{}", child.id())));
        assert_eq!(paths.len(), cores.len());
        for (path, core) in paths.iter().zip(cores) {
            let status = fs::read_to_string(format!("{path}/status")).expect("it runs");
            assert_eq!(proc_field(&status, "Cpus_allowed_list"), Some(core.to_string().as_str()));
        }
        drop(busy);
        assert!(paths.iter().all(|path| !fs::exists(path).expect("/proc is readable")));
    }
}
