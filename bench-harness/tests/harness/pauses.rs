//! Runs on a machine that is paused.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{PROGRAM, folder, json, values, whole_report};

const RUN: &str = "run reads --quick --engines plain-file --set load=warm --set turn_ms=500 --out";

/// A cgroup with a fifth of a core, which is removed when it is dropped. It has the highest weight,
/// because on a busy machine it might otherwise get less than its quota, and never be throttled.
struct Quota(PathBuf);

impl Quota {
    fn create() -> Option<Quota> {
        let membership = fs::read_to_string("/proc/self/cgroup").ok()?;
        membership.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let settings = match controllers {
                "cpu" | "cpu,cpuacct" => [("cpu.cfs_quota_us", "20000"), ("cpu.shares", "262144")],
                "" => [("cpu.max", "20000"), ("cpu.weight", "10000")],
                _ => return None,
            };
            let name = format!("/sys/fs/cgroup/{controllers}{path}/quota-{}", std::process::id());
            fs::create_dir(&name).ok()?;
            let quota = Quota(name.into());
            let is_set = |(name, value): &(&str, &str)| {
                let file = quota.0.join(name);
                file.exists() && fs::write(file, value).is_ok()
            };
            settings.iter().all(is_set).then_some(quota)
        })
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        drop(fs::remove_dir(&self.0));
    }
}

#[track_caller]
fn assert_spoiled(out: &Path, cause: &str) {
    let results = json(&out.join("results.json"));
    assert_eq!(values(&results, "fetch_p50", &[]).len(), 1);
    assert!(values(&results, "fetch_p99", &[]).is_empty());
    let report = whole_report(out);
    assert_eq!(report.matches("The machine was paused").count(), 1, "{report}");
    assert!(report.contains(cause) && report.contains("B/s‡ |"), "{report}");
}

#[test]
fn a_cpu_quota_is_named_and_leaves_no_tail_latency() {
    let Some(quota) = Quota::create() else {
        return crate::skip::skip("it needs a cgroup with a CPU quota");
    };
    let folder = folder();
    let out = folder.path().join("out");
    let mut command = Command::new("sh");
    command.args(["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#]).arg(&quota.0);
    let output = command.arg(PROGRAM).args(RUN.split(' ')).arg(&out).output().expect("it starts");
    assert!(output.status.success(), "{output:?}");
    assert_spoiled(&out, "the CPU quota of a cgroup");
}

#[test]
fn pauses_that_no_counter_shows_are_seen_by_a_sleeping_thread() {
    let folder = folder();
    let out = folder.path().join("out");
    let mut command = Command::new(PROGRAM);
    command.args(RUN.split(' ')).arg(&out).stdout(Stdio::null()).stderr(Stdio::null());
    let mut harness = command.spawn().expect("it starts");
    while harness.try_wait().expect("it is ours").is_none() {
        for (signal, ms) in [(Signal::STOP, 90), (Signal::CONT, 30)] {
            kill_process(Pid::from_child(&harness), signal).expect("it is not reaped");
            std::thread::sleep(Duration::from_millis(ms));
        }
    }
    assert_spoiled(&out, "A sleeping thread woke late");
}
