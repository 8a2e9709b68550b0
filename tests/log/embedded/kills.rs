//! A busy program is killed again and again. Each run first checks what the earlier runs left.

use super::child::{Role, Task};
use super::history::Promises;
use crate::size::sized;

#[test]
fn what_has_returned_survives_kills() {
    kill_repeatedly(true);
}

#[test]
fn what_has_returned_survives_kills_without_io_uring() {
    kill_repeatedly(false);
}

#[test]
fn removals_of_records_are_atomic_in_kills() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let task = Task::new(Role::Remove, folder.path(), true);
    for run in 0..sized(5, 40) {
        let threads = if run % 4 < 2 { 1 } else { 2 };
        let has_io_uring = task.has_io_uring && run % 3 < 2;
        Task { run, threads, has_io_uring, ..task.clone() }.run(&[]);
    }
    Task { role: Role::CheckRemovals, ..task }.run(&[]);
}

fn kill_repeatedly(has_io_uring: bool) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let task = Task::new(Role::Work, folder.path(), has_io_uring);
    for run in 0..sized(8, 40) {
        let threads = if run % 4 < 2 { 1 } else { 2 };
        Task { run, threads, ..task.clone() }.run(&[]);
    }
    Task { role: Role::Check, ..task.clone() }.run(&[]);
    let [kept, ..] = Promises::read(&task.history, i64::MAX);
    assert!(!kept.offsets.is_empty(), "the log that keeps all its records has none");
}
