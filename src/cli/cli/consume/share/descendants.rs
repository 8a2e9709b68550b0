//! Finds the processes below this one, whatever process groups and sessions they have made.

use std::collections::HashMap;
use std::fs;
use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};

/// The lines of `/proc/PID/status` that place a process in the tree.
struct Status {
    parent: i32,
    /// The process's id in each PID namespace, from that of `/proc` inwards.
    ids: Vec<i32>,
}

/// Sends a signal to all descendants, parents first. Returns whether any has got it.
pub(super) fn signal_all(signal: Signal) -> bool {
    let mut has_signalled = false;
    for id in find() {
        has_signalled |= kill_process(id, signal).is_ok();
    }
    has_signalled
}

fn find() -> Vec<Pid> {
    let Some(own) = Status::read(Path::new("/proc/self")) else { return Vec::new() };
    let mut by_parent = HashMap::<i32, Vec<Status>>::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        if let Some(status) = Status::read(&entry.path()) {
            by_parent.entry(status.parent).or_default().push(status);
        }
    }

    // `/proc` may belong to an outer namespace, whose ids mean other processes here.
    let own_level = own.ids.len() - 1;
    let mut descendants = Vec::new();
    let mut parents = vec![own.ids[0]];
    while let Some(parent) = parents.pop() {
        for child in by_parent.remove(&parent).unwrap_or_default() {
            parents.push(child.ids[0]);
            descendants.extend(child.ids.get(own_level).copied().and_then(Pid::from_raw));
        }
    }
    descendants
}

impl Status {
    fn read(folder: &Path) -> Option<Status> {
        let bytes = fs::read(folder.join("status")).ok()?;
        // A process's name need not be UTF-8.
        let text = String::from_utf8_lossy(&bytes);
        let field = |name| text.lines().find_map(|line| line.strip_prefix(name));
        let parent = field("PPid:")?.trim().parse().ok()?;
        let ids = field("NSpid:").or_else(|| field("Pid:"))?.split_whitespace();
        let ids: Vec<i32> = ids.filter_map(|id| id.parse().ok()).collect();
        (!ids.is_empty()).then_some(Status { parent, ids })
    }
}
