//! Any number of open files on a disk that can hold only so many.
//!
//! While there is room, a plan passes through whole. Beyond that, the file that was used least is
//! *parked*: closed below, still open for its owner, and opened again by name when a step needs it.
//! A plan then runs in pieces, each as long as its files allow.
//!
//! A file that was written is synced before it is parked, and a failure of that is the outcome of
//! its owner's next sync: the kernel may forget a failed writeback of a file that nobody has open.

mod table;

use std::collections::VecDeque;
use std::path::Path;

use rustc_hash::FxHashMap;

use crate::disk::plan::Steps;
use crate::disk::{
    Aligned, Disk, DiskError, FileId, Finished, Listed, Plan, PlanTag, Step, StepFailure, errors,
};
use crate::units::{ByteCount, Position, u64_of, usize_of};
use table::{FileIds, Obstacle, Table};

/// At most one file in so many is held for work that is no plan: that may last for ever.
const HELD_SHARE: usize = 4;

/// A [`Disk`] that keeps at most so many files of another one open.
#[derive(Debug)]
pub struct Reopening<D> {
    below: D,
    table: Table,
    /// Plans with a piece below, by the number in that piece's tag.
    running: Vec<Option<(Job, Piece)>>,
    free: Vec<usize>,
    /// Plans that wait for a file that can be parked, oldest first.
    wanting: VecDeque<Job>,
    /// Plans whose file is being parked or opened for another.
    following: FxHashMap<FileId, Vec<Job>>,
    finished: VecDeque<Finished>,
    holds_left: usize,
    /// Whether a piece was submitted in this round of [`Disk::reap`].
    has_submitted: bool,
}

/// A plan on its way.
#[derive(Debug)]
struct Job {
    tag: PlanTag,
    /// Both are empty, and cost no allocation, for a plan that passes through whole.
    done: Vec<Step>,
    rest: VecDeque<Step>,
}

/// What is below on behalf of a plan.
#[derive(Debug)]
enum Piece {
    /// Some of its steps, and the files that they keep from being parked.
    Steps(FileIds),
    Park(FileId),
    Reopen(FileId),
}

impl<D: Disk> Reopening<D> {
    /// `below` must be able to hold `files_max` files, and has none yet.
    pub fn new(below: D, files_max: usize) -> Reopening<D> {
        Reopening {
            below,
            table: Table::new(files_max),
            running: Vec::new(),
            free: Vec::new(),
            wanting: VecDeque::new(),
            following: FxHashMap::default(),
            finished: VecDeque::new(),
            holds_left: files_max / HELD_SHARE,
            has_submitted: false,
        }
    }

    /// The disk below, for what is no plan. A parked file is not open there.
    pub fn below(&mut self) -> &mut D {
        &mut self.below
    }

    /// Keeps a file open below until [`Reopening::release`]; `false` when it is parked, or too many
    /// are held.
    pub fn hold(&mut self, file: FileId) -> bool {
        let is_held = 0 < self.holds_left && self.table.hold(file);
        self.holds_left -= usize::from(is_held);
        is_held
    }

    /// Ends a [`Reopening::hold`].
    pub fn release(&mut self, file: FileId) {
        self.holds_left += 1;
        self.table.release(file);
    }

    /// Another disk may give the file's name to another file. So it is not parked any more, and if
    /// it is parked, its steps fail. `false` while it is being parked or opened again.
    pub fn forget_name(&mut self, file: FileId) -> bool {
        self.table.forget_name(file)
    }

    /// Takes a plan as far as it can go now; gives it back when it has to wait for room.
    fn advance(&mut self, mut job: Job) -> Option<Job> {
        while let Some(step) = job.rest.front() {
            match self.table.obstacle(step) {
                None => {
                    let (count, files) = self.table.admit(&job.rest);
                    let steps = job.rest.drain(..count).collect();
                    self.start(job, Piece::Steps(files), steps);
                }
                Some(Obstacle::Closed(file)) => {
                    self.table.forget(file);
                    job.done.extend(job.rest.pop_front());
                    continue;
                }
                Some(Obstacle::Failed(error)) => self.fail(job, error),
                Some(Obstacle::Moving(file)) => self.following.entry(file).or_default().push(job),
                Some(Obstacle::Parked(file)) => {
                    let steps = self.table.reopen(file);
                    self.start(job, Piece::Reopen(file), steps);
                }
                Some(Obstacle::Full) => match self.table.park(step) {
                    Some((file, steps)) => self.start(job, Piece::Park(file), steps),
                    None if self.free.len() < self.running.len() => return Some(job),
                    None => self.fail(job, errors::table_full()),
                },
            }
            return None;
        }
        self.finish(job, Ok(()));
        None
    }

    fn advance_or_wait(&mut self, job: Job) {
        let waits = self.advance(job);
        self.wanting.extend(waits);
    }

    fn start(&mut self, job: Job, piece: Piece, steps: Steps) {
        let index = self.free.pop().unwrap_or_else(|| {
            self.running.push(None);
            self.running.len() - 1
        });
        self.below.submit(Plan { tag: PlanTag { number: u64_of(index), ..job.tag }, steps });
        self.running[index] = Some((job, piece));
        self.has_submitted = true;
    }

    /// A piece is over. Its plan goes on before any other, so the room that it made is its own.
    fn complete(&mut self, finished: Finished) {
        let index = usize_of(finished.plan.tag.number);
        let (job, piece) = self.running[index].take().expect("every piece was started here");
        self.free.push(index);
        let followers = match piece {
            Piece::Steps(_) => None,
            Piece::Park(file) | Piece::Reopen(file) => self.following.remove(&file),
        };
        self.go_on(job, piece, finished);
        followers.into_iter().flatten().for_each(|job| self.advance_or_wait(job));
    }

    fn go_on(&mut self, mut job: Job, piece: Piece, Finished { mut plan, result }: Finished) {
        match piece {
            Piece::Steps(files) => {
                self.table.complete(&plan.steps, result, &files);
                let before = job.done.len();
                if before == 0 && job.rest.is_empty() {
                    plan.tag = job.tag;
                    return self.finished.push_back(Finished { plan, result });
                }
                job.done.extend(plan.steps);
                if let Err(failure) = result {
                    return self
                        .finish(job, Err(StepFailure { step: before + failure.step, ..failure }));
                }
            }
            Piece::Park(file) => self.table.parked(file, result),
            Piece::Reopen(file) => {
                self.table.reopened(file, result.is_ok());
                if let Err(failure) = result {
                    return self.fail(job, failure.error);
                }
            }
        }
        self.advance_or_wait(job);
    }

    fn wake(&mut self) {
        while let Some(job) = self.wanting.pop_front() {
            if let Some(job) = self.advance(job) {
                return self.wanting.push_front(job);
            }
        }
    }

    fn fail(&mut self, job: Job, error: DiskError) {
        let failure = errors::failure(job.done.len(), &job.rest[0], 0, error);
        self.finish(job, Err(failure));
    }

    fn finish(&mut self, Job { tag, done, rest }: Job, result: Result<(), StepFailure>) {
        let steps = done.into_iter().chain(rest).collect();
        self.finished.push_back(Finished { plan: Plan { tag, steps }, result });
    }
}

impl<D: Disk> Disk for Reopening<D> {
    fn submit(&mut self, Plan { tag, mut steps }: Plan) {
        assert!(!steps.is_empty(), "a plan has at least one step");
        let (count, files) = self.table.admit(&steps);
        let job = Job { tag, done: Vec::new(), rest: steps.drain(count..).collect() };
        match count {
            0 => self.advance_or_wait(job),
            _ => self.start(job, Piece::Steps(files), steps),
        }
    }

    fn enter(&mut self) {
        self.below.enter();
    }

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        while self.finished.is_empty() {
            let piece = self.below.reap(wait)?;
            self.has_submitted = false;
            self.complete(piece);
            self.wake();
            if self.has_submitted {
                self.below.enter();
            }
        }
        self.finished.pop_front()
    }

    fn register(&mut self, buffer: &mut Aligned) {
        self.below.register(buffer);
    }

    fn unregister_dropped(&mut self) {
        self.below.unregister_dropped();
    }

    fn sample(
        &mut self,
        directory: &Path,
        places: &[(String, Position)],
        length: usize,
    ) -> Vec<Option<Box<[u8]>>> {
        self.below.sample(directory, places, length)
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        self.below.list(directory)
    }

    fn list_with(&mut self, directory: &Path, part: &str) -> Result<Vec<Listed>, DiskError> {
        self.below.list_with(directory, part)
    }

    fn length(&mut self, directory: &Path, name: &str) -> Result<ByteCount, DiskError> {
        self.below.length(directory, name)
    }
}
