//! Random calls from several threads against a model in memory, for each allowed combination of
//! options. The store is closed and killed, and another program fills and frees its disk.

mod follower;
mod model;
mod subject;

use std::fs;
use std::thread;

use super::child::{self, Role, Task};
use super::full_disk::take_free_blocks;
use super::mount::Mount;
use super::random::Random;
use model::Kind;
use subject::Subject;

const DISK_MIB: u32 = 160;
/// The combinations of options are spread over this many stores.
const STORES: usize = 3;
const THREADS: usize = 4;
/// The number of calls for each log between an opening and the close.
const CALLS: usize = 24;

#[test]
fn random_calls_agree_with_the_model_on_tmpfs() {
    let mount = crate::mounting::can_mount().then(|| Mount::tmpfs(&format!("size={DISK_MIB}m")));
    run_history(0, mount, true);
}

#[test]
fn random_calls_agree_with_the_model_on_ext4() {
    run_history(1, crate::mounting::can_mount_images().then(|| Mount::ext4(DISK_MIB)), true);
}

#[test]
fn random_calls_agree_with_the_model_without_io_uring() {
    run_history(2, crate::mounting::can_mount_images().then(|| Mount::ext4(DISK_MIB)), false);
}

/// Without a file system of its own, the store's disk never fills.
fn run_history(store: u64, mount: Option<Mount>, has_io_uring: bool) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut task = Task::new(Role::CallAndClose, folder.path(), has_io_uring);
    task.seed = task.seed.wrapping_add(store);
    fs::create_dir(&task.history).expect("the folder is new");
    if let Some(mount) = &mount {
        task.directory = mount.path().join("store");
    }
    let wrapper = mount.as_ref().map(Mount::wrapper).unwrap_or_default();

    let is_large = std::env::var("TEST_SIZE").is_ok_and(|size| size == "large");
    for run in 0..if is_large { 40 } else { 4 } {
        let role = if run % 2 == 0 { Role::CallAndDie } else { Role::CallAndClose };
        let threads = if run % 3 == 2 { 2 } else { 1 };
        Task { role, run, threads, ..task.clone() }.run(&wrapper);
    }
}

/// The file with which another program takes the rest of the disk.
pub struct Filler<'a>(&'a Task);

impl Filler<'_> {
    /// Whether the store has a small disk for itself.
    fn is_allowed(&self) -> bool {
        self.0.directory.parent() != self.0.history.parent()
    }

    fn fill(&self) {
        if self.is_allowed() {
            take_free_blocks(self.0);
        }
    }

    fn free(&self) {
        let path = self.0.directory.with_file_name("filler");
        if let Ok(file) = fs::File::options().write(true).open(path) {
            file.set_len(0).expect("a file can always be emptied");
        }
    }
}

pub fn run(task: &Task) {
    let filler = Filler(task);
    let store = task.open_store();
    let first = usize::try_from(task.seed % STORES as u64).expect("it is small");
    let kinds = Kind::all().into_iter().enumerate().skip(first).step_by(STORES);
    let mut subjects =
        Vec::from_iter(kinds.map(|(number, kind)| Subject::open(&store, task, number, kind)));

    let logs_per_thread = subjects.len().div_ceil(THREADS);
    thread::scope(|scope| {
        for (number, own) in (0..).zip(subjects.chunks_mut(logs_per_thread)) {
            let seed = task.seed.wrapping_mul(1_000_000).wrapping_add(task.run * 100 + number);
            let filler = &filler;
            scope.spawn(move || {
                make_calls(own, filler, &mut Random::new(seed));
                // The other threads are then in the middle of their calls.
                if matches!(task.role, Role::CallAndDie) {
                    child::kill_self();
                }
            });
        }
    });

    filler.free();
    for subject in &mut subjects {
        subject.finish(&filler);
    }
    store.close().wait().expect("every failure was reported");
}

fn make_calls(subjects: &mut [Subject], filler: &Filler<'_>, random: &mut Random) {
    for _ in 0..CALLS {
        for subject in &mut *subjects {
            match random.below(60) {
                0 => filler.fill(),
                1 | 2 => filler.free(),
                _ => {}
            }
            subject.call(filler, random);
        }
    }
}
