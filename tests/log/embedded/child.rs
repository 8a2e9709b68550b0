//! Starts this test program again as a child, which carries out one task.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{self, Command, Output};
use std::time::{Duration, Instant};
use std::{env, panic, thread};

use rustix::process::{Signal, getpid, kill_process};
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};
use serde::{Deserialize, Serialize};
use uringlog::{Durability, EngineKind, Store, StoreOptions};

use super::history::{Event, History, State};
use super::subject::Subject;
use super::{
    forks, full_disk, guest, panics, random_calls, removals, reopening_when_full, room, shortages,
    workload,
};
use crate::refusal::{lacks_io_uring, runnable};

const ENTRY: &str = "embedded::child::a_child_reports_a_broken_promise";
const TASK_VARIABLE: &str = "STORE_TASK";
/// A child that hangs fails after this time.
const PATIENCE: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Role {
    Work,
    Check,
    Remove,
    CheckRemovals,
    FillDisk,
    FreeDisk,
    MakeRoom,
    UseFullDiskAndDie,
    UseFullDiskAndClose,
    OpenWithoutRoom,
    CallAndDie,
    CallAndClose,
    Guest,
    Fork,
    Panic,
    FewDescriptors,
    CutWithoutDescriptors,
    LittleLockedMemory,
}

/// `tests/system/power_cuts/store.py` writes these fields too.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Task {
    pub role: Role,
    pub directory: PathBuf,
    pub history: PathBuf,
    pub seed: u64,
    /// Each opening of a store that writes has a number of its own.
    pub run: u64,
    pub threads: usize,
    pub has_io_uring: bool,
    /// Without syncs, a power cut must break the promises.
    pub syncs: bool,
    /// The time of a power cut. Later events of the history do not count.
    pub moment_ns: Option<i64>,
}

impl Task {
    /// The store and its history are in `folder`.
    pub fn new(role: Role, folder: &Path, has_io_uring: bool) -> Task {
        Task {
            role,
            directory: folder.join("store"),
            history: folder.join("history"),
            seed: env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().expect("a number")),
            run: 0,
            threads: 1,
            has_io_uring: has_io_uring && !lacks_io_uring(),
            syncs: true,
            moment_ns: None,
        }
    }

    pub fn durability(&self) -> Durability {
        if self.syncs { Durability::Device } else { Durability::PageCache }
    }

    pub fn open_store(&self) -> Store {
        let options = StoreOptions::new().threads(self.threads);
        let store = Store::open_with(&self.directory, options).wait().expect("the store opens");
        self.check_engine();
        store
    }

    /// Call this after the first opening, so that the store is the one that probes the kernel.
    pub fn check_engine(&self) {
        assert_eq!(EngineKind::fastest() == EngineKind::Ring, self.has_io_uring);
    }

    /// Runs the child through the command `wrapper`, and panics unless it ends as its role does.
    pub fn run(&self, wrapper: &[OsString]) -> Output {
        let output = self.output(wrapper);
        let is_expected = match self.role {
            Role::Work
            | Role::Remove
            | Role::FillDisk
            | Role::CallAndDie
            | Role::UseFullDiskAndDie => output.status.signal() == Some(libc::SIGKILL),
            _ => output.status.success(),
        };
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(is_expected, "{self:?} ends with {}:\n{said}", output.status);
        output
    }

    fn output(&self, wrapper: &[OsString]) -> Output {
        let mut words = wrapper.to_vec();
        words.push(env::current_exe().expect("this program").into());
        Command::new(&words[0])
            .args(&words[1..])
            .args([ENTRY, "--exact", "--nocapture"])
            .env(TASK_VARIABLE, serde_json::to_string(self).expect("plain data"))
            .output()
            .expect("the child starts")
    }
}

/// Runs a child with io_uring, and one without.
pub fn run_on_both_engines(role: Role) {
    for has_io_uring in runnable([true, false]) {
        let folder = tempfile::tempdir().expect("a temporary directory");
        Task::new(role, folder.path(), has_io_uring).run(&[]);
    }
}

pub fn kill_self() {
    // A kill must not hide a failure whose message is being written.
    let _stderr = std::io::stderr().lock();
    kill_process(getpid(), Signal::KILL).expect("a process may kill itself");
}

pub fn wait_until(what: &str, mut is_done: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < PATIENCE / 3, "waited in vain for {what}");
        thread::sleep(Duration::from_millis(1));
    }
}

/// A test program can only be entered through a test, so every child starts here too.
#[test]
fn a_child_reports_a_broken_promise() {
    if let Ok(task) = env::var(TASK_VARIABLE) {
        return carry_out(serde_json::from_str(&task).expect("a task"));
    }
    let folder = tempfile::tempdir().expect("a temporary directory");
    let task = Task::new(Role::Check, folder.path(), true);
    let history = History::open(&task.history);
    history.note(0, Event::Asked(Some(State { incarnation: 0, version: 0, start: 0 })));
    history.note(0, Event::Changed);
    let output = task.output(&[]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("first is gone"), "{said}");
}

fn carry_out(task: Task) {
    panic::set_hook(Box::new(move |panic| {
        if matches!(task.role, Role::Panic) && panics::note_if_expected(panic) {
            return;
        }
        let _stderr = std::io::stderr().lock();
        eprintln!("{panic}");
        process::exit(1);
    }));
    if !task.has_io_uring {
        refuse_io_uring();
    }
    thread::spawn(|| {
        thread::sleep(PATIENCE);
        panic!("the child hangs");
    });
    match task.role {
        Role::Work => workload::run(&task),
        Role::Check => Subject::open(&task).store.close().wait().expect("the store closes"),
        Role::Remove => removals::workload::run(&task),
        Role::CheckRemovals => removals::judge::run(&task),
        Role::FillDisk => full_disk::fill(&task),
        Role::FreeDisk => full_disk::free(&task),
        Role::MakeRoom => room::run(&task),
        Role::CallAndDie | Role::CallAndClose => random_calls::run(&task),
        Role::UseFullDiskAndDie | Role::UseFullDiskAndClose => reopening_when_full::run(&task),
        Role::OpenWithoutRoom => reopening_when_full::open_without_room(&task),
        Role::Guest => guest::visit(&task),
        Role::Fork => forks::run(&task),
        Role::Panic => panics::run(&task),
        Role::FewDescriptors => shortages::keep_to_descriptors(&task),
        Role::CutWithoutDescriptors => shortages::cut_without_descriptors(&task),
        Role::LittleLockedMemory => shortages::keep_to_locked_memory(&task),
    }
}

/// Makes io_uring's system calls fail for this process, as container runtimes do.
fn refuse_io_uring() {
    let calls = [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register];
    let rules = calls.into_iter().map(|call| (call, Vec::new())).collect();
    let refusal = SeccompAction::Errno(libc::EPERM.unsigned_abs());
    let machine = env::consts::ARCH.try_into().expect("seccomp knows this architecture");
    let filter = SeccompFilter::new(rules, SeccompAction::Allow, refusal, machine);
    let program = filter.and_then(BpfProgram::try_from).expect("the filter is valid");
    seccompiler::apply_filter_all_threads(&program).expect("a process may restrict itself");
}
